// The log watermark: a lower bound on what the durable Raft log contains, kept in a separate file.
//
// Its purpose is to detect log corruption. RocksDB's WAL recovery silently stops at the first bad
// checksum, even if later records had been synced and acknowledged. The watermark records a term, a
// commit index and a last position that were once durable, so a log that falls short of it has lost
// data. It also lets a restarted member apply the log up to that commit index without a leader.
//
// A power loss alone never fails the check, because the watermark is raised only to what the log
// has synced, and is lowered before the log is truncated below it.
//
// Not thread-safe: call Open before the loops start, and everything else on the log loop. After a
// failed write, the caller must terminate the process. Format: storage/README.md.
#pragma once

#include <cstdint>
#include <memory>
#include <span>
#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "base/entry.h"
#include "storage/log/log_store.h"

namespace rocksdb {
class Env;
class RandomRWFile;
}  // namespace rocksdb

namespace kv {

class LogWatermark {
 public:
  // The member that the log belongs to. Open rejects another member's watermark.
  struct Owner {
    uint64_t cluster_id = 0;
    MemberId member_id = 0;
    friend bool operator==(const Owner&, const Owner&) = default;
  };
  struct Mark {
    Term term = 0;      // The log's hard state reached this term.
    MemberId vote = 0;  // The hard state had this vote in `term`.
    Index commit = 0;   // The log reached this index, and entries up to it never change.
    Position last;      // The log reached this position. If its term is 0, only the index is known.
    friend bool operator==(const Mark&, const Mark&) = default;
  };

  // Reads the watermark from `path` (<data>/member/log/FLOOR in production) and checks the log
  // against it. `contents` is the result of LogStore::Load, and the log must not have changed
  // since. A missing file is created if the log is empty, and is an error otherwise. With
  // `read_only`, the file is never created or modified.
  static absl::StatusOr<std::unique_ptr<LogWatermark>> Open(rocksdb::Env* env,
                                                            const std::string& path, Owner owner,
                                                            const LogStore::Contents& contents,
                                                            bool read_only = false);
  // Returns the owner that is recorded in the file. Fails if the file is missing or corrupt.
  static absl::StatusOr<Owner> ReadOwner(rocksdb::Env* env, const std::string& path);
  ~LogWatermark();

  // Durably raises the watermark to the current end of `log`, unless it is already there. Entries
  // up to `commit` must be committed. Call it every 200 ms while the log changes, and on clean
  // shutdown, because the watermark can't detect the loss of writes made since the last call.
  absl::Status Raise(Index commit, const LogStore& log);

  // Must be called before LogStore::Commit(updates). Durably lowers the watermark if the updates
  // would truncate the log below it.
  absl::Status LowerFor(std::span<const LogUpdate> updates);

  // Writes and syncs the unchanged watermark, to measure the latency of an idle disk.
  absl::Status Rewrite() { return Write(mark_); }

  const Mark& mark() const { return mark_; }

 private:
  LogWatermark(rocksdb::Env* env, std::string path, Owner owner);

  absl::Status Read();
  absl::Status Create();
  absl::Status Check(const LogStore::Contents& contents) const;
  absl::Status Write(const Mark& mark);
  std::string EncodeSlot(const Mark& mark, uint64_t sequence) const;

  rocksdb::Env* const env_;
  const std::string path_;
  const Owner owner_;
  Mark mark_;
  uint64_t sequence_ = 0;  // The sequence number of the slot with mark_, or 0 if there is no file.
  std::unique_ptr<rocksdb::RandomRWFile> file_;
};

}  // namespace kv
