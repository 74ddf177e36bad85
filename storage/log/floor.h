// The log floor: the minimum that the durable Raft log must contain, recorded in a file beside it.
//
// It detects a damaged log. When RocksDB recovers its write-ahead log, it stops at the first bad
// checksum and reports no error, even if the records after it had been synced and acknowledged. The
// floor records a term, a commit index and a last position that were durable in the log. A log that
// contains less has lost data. After a restart, a member applies its log up to the floor's commit
// index without waiting for a leader.
//
// A power loss alone never makes the check fail: the floor is raised only to what a sync of the log
// has covered, and it is lowered before the log is cut below it.
//
// Not thread-safe: call Open before the loops start, and everything else on the log loop. After a
// failed write the caller must end the process. Format: storage/README.md.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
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

class Floor {
 public:
  // The member that the log belongs to. The floor of another member is refused.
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

  // Reads the floor from the file `path` (<data>/member/log/FLOOR in production) and checks the log
  // against it. If the file is missing, it is created for an empty log; a log with content is
  // refused. Every error names the file and both positions. Call it with the result
  // of LogStore::Load, before anything changes the log. With `read_only`, the file never changes.
  static absl::StatusOr<std::unique_ptr<Floor>> Open(rocksdb::Env* env, const std::string& path,
                                                     Owner owner,
                                                     const LogStore::Contents& contents,
                                                     bool read_only = false);
  // Returns the owner that the file names. Fails if the file is missing or damaged.
  static absl::StatusOr<Owner> ReadOwner(rocksdb::Env* env, const std::string& path);
  ~Floor();

  // Raises the floor to the current content of `log`, durably. Its entries up to `commit` must be
  // committed. Call it every 200 ms while the log changes, and at a clean shutdown. Fewer calls
  // detect less damage. Does nothing if the floor would not change.
  absl::Status Raise(Index commit, const LogStore& log);

  // Call it before LogStore::Commit(updates). If the updates cut the log below the floor, lowers
  // the floor first, durably. Otherwise does nothing.
  absl::Status LowerFor(std::span<const LogUpdate> updates);

  // Writes and syncs the unchanged floor, to measure an idle disk.
  absl::Status Rewrite() { return Write(mark_); }

  const Mark& mark() const { return mark_; }

 private:
  Floor(rocksdb::Env* env, std::string path, Owner owner);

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
