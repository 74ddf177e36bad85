#include "storage/mvcc/read_ahead.h"

#include <algorithm>
#include <atomic>
#include <map>
#include <mutex>
#include <shared_mutex>
#include <string>
#include <utility>
#include <vector>

#include "storage/mvcc/mvcc.h"

namespace kv {
namespace {

// Threads::sleeps is a system call, so it is checked after 1, 2, 4, ... reads, and then at this
// interval.
constexpr size_t kCheckIntervalMax = 16;
// Reading ahead reads each row twice, which isn't worth it if the loop waits less often than this.
constexpr uint64_t kReadsPerSleepMax = 16;
constexpr size_t kRowsAheadMax = 1024;
// Each thread holds a copy of the value that it reads, so this bounds their memory. Reading a
// larger value is limited by the disk's bandwidth rather than its latency anyway.
constexpr uint64_t kValueBytesAheadMax = uint64_t{128} << 10;

bool IsWorthReadingAhead(const RecordView& record) {
  return !record.has_value() && record.value_bytes() <= kValueBytesAheadMax;
}

}  // namespace

struct ReadAhead::Job {
  using Rows = std::map<std::string, bool>;  // Whether to read the value that the row refers to.

  void Add(std::string row, bool with_value) {
    const auto [at, is_new] = rows.try_emplace(std::move(row), false);
    at->second = at->second || with_value;
    if (is_new) order.emplace_back(at);
  }

  void Run() {
    const std::shared_lock lock(running);
    for (size_t i = next++; i < order.size(); i = next++) {
      const auto& [row, with_value] = *order[i];
      const std::optional<std::string> bytes = database->Prefetch(row);
      RecordView record;
      if (with_value && bytes && DecodeKeyRecord(*bytes, record) && IsWorthReadingAhead(record)) {
        database->Prefetch(ValueKey(record.mod, record.sub));
      }
    }
  }

  // A queued task may start after the database has closed, but it then finds no row left to read.
  const Database* database = nullptr;
  Rows rows;
  std::vector<Rows::const_iterator> order;
  std::atomic<size_t> next = 0;  // An index into `order`.
  std::shared_mutex running;
};

void ReadAhead::BeforeRead(size_t rows) {
  const size_t earlier_reads = std::exchange(reads_, reads_ + rows);
  if (earlier_reads < next_check_ || !store_.read_ahead_.sleeps) return;
  const uint64_t sleeps = store_.read_ahead_.sleeps();
  if (!baseline_) baseline_ = {.reads = earlier_reads, .sleeps = sleeps};
  if ((sleeps - baseline_->sleeps) * kReadsPerSleepMax <= earlier_reads - baseline_->reads) {
    next_check_ = earlier_reads + check_interval_;
    check_interval_ = std::min(2 * check_interval_, kCheckIntervalMax);
    return;
  }
  Start();
  // Start over once the loop has used up these rows. Listing them can be expensive even if there
  // are few, so back off exponentially too.
  job_interval_ = std::clamp(2 * job_interval_, kCheckIntervalMax, kRowsAheadMax);
  next_check_ = earlier_reads + std::max(job_->order.size(), job_interval_);
  check_interval_ = 1;
  baseline_.reset();
}

void ReadAhead::Cancel() {
  if (job_ == nullptr) return;
  job_->next = job_->order.size();
  const std::lock_guard wait(job_->running);
}

void ReadAhead::Start() {
  Cancel();
  job_ = std::make_shared<Job>();
  job_->database = store_.database_.get();
  upcoming_(*this);
  for (size_t i = 0; i < std::min<size_t>(job_->order.size(), kThreadsPerLoop); ++i) {
    store_.read_ahead_.post([weak = std::weak_ptr(job_)] {
      if (const std::shared_ptr<Job> job = weak.lock()) job->Run();
    });
  }
}

void ReadAhead::AddKey(std::string_view key, bool with_value) {
  if (full() || key.size() >= kLongKeyBytes) return;
  if (store_.cache_.Find(key, RecordCache::Origin::kWriter)) return;
  job_->Add(CurrentKey(key), with_value);
}

void ReadAhead::AddValue(const RecordView& record) {
  if (full() || !IsWorthReadingAhead(record)) return;
  job_->Add(ValueKey(record.mod, record.sub), /*with_value=*/false);
}

bool ReadAhead::full() const { return job_->order.size() >= kRowsAheadMax; }

}  // namespace kv
