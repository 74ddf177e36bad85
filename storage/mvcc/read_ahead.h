// Overlaps the disk reads of a loop that looks up many rows one after another.
//
// The loop calls BeforeRead for each lookup. While the rows are cached, that only counts. Once the
// loop has had to wait for the disk, ReadAhead asks for the rows that are still to come and reads
// them on other threads, so that the loop finds them in RocksDB's or the kernel's cache.
//
// Reading ahead is only a hint. Its results and errors are dropped, so it can't change what the
// loop reads, and it never reports corruption. However, the loop waits at its end for any read that
// is still in progress, because the database may close afterwards.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string_view>
#include <utility>

#include "storage/mvcc/key_record.h"

namespace kv {

class Mvcc;

// Used by one thread, for the duration of one loop.
class ReadAhead {
 public:
  static constexpr int kThreadsPerLoop = 24;
  // The size of the work queue. It lets the apply loop and two client reads run at full speed.
  static constexpr int kThreads = 3 * kThreadsPerLoop;
  struct Threads {
    // Returns how often the calling thread has blocked so far. If null, nothing is read ahead.
    std::function<uint64_t()> sleeps = {};
    std::function<void(std::function<void()>)> post = {};  // Runs the task on another thread.
  };

  // `upcoming` names the rows that the loop has yet to read, in order, by calling AddKey and
  // AddValue. BeforeRead calls it when needed. `store` must outlive this object.
  using Upcoming = std::function<void(ReadAhead&)>;
  ReadAhead(const Mvcc& store, Upcoming upcoming) : store_(store), upcoming_(std::move(upcoming)) {}
  ~ReadAhead() { Cancel(); }
  ReadAhead(const ReadAhead&) = delete;
  ReadAhead& operator=(const ReadAhead&) = delete;

  void BeforeRead(size_t rows = 1);

  // Adds the key's current record, and its out-of-line value if `with_value` is set.
  void AddKey(std::string_view key, bool with_value);
  void AddValue(const RecordView& record);  // Does nothing if the record already has its value.
  bool full() const;                        // Whether further rows would be ignored.

 private:
  struct Job;
  struct Counts {
    size_t reads = 0;
    uint64_t sleeps = 0;
  };

  void Start();
  void Cancel();  // Drops the remaining rows, and waits for the reads in progress.

  const Mvcc& store_;
  const Upcoming upcoming_;
  size_t reads_ = 0;
  size_t next_check_ = 0;  // The value of reads_ at which to look at the thread's sleep count.
  size_t check_interval_ = 1;
  size_t job_interval_ = 0;         // The minimum number of reads between two calls of `upcoming`.
  std::optional<Counts> baseline_;  // Taken at the first check, and again after each job.
  std::shared_ptr<Job> job_;
};

}  // namespace kv
