// A spill file for the entries that the leader's log drops while a follower is down or receiving a
// snapshot (raft::Output::backlog_append). The follower catches up from it, without another
// snapshot.
//
// The file is never synced, and is deleted at the next start. Not thread-safe: one loop owns it.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "base/entry.h"
#include "server/raft/core.h"
#include "storage/disk/files.h"

namespace kv {

class Backlog {
 public:
  // The parent directory of `path` must exist, but the file itself must not exist yet.
  Backlog(rocksdb::Env* env, std::string path) : env_(env), path_(std::move(path)) {}
  Backlog(const Backlog&) = delete;
  Backlog& operator=(const Backlog&) = delete;

  // Appends entries, which must directly follow the previous ones. Fails if the file is larger than
  // 25% of the free disk space.
  absl::Status Append(const raft::BacklogEntries& kept);

  struct Part {
    Position prev;  // The index and term of the entry just before `entries`.
    std::vector<EntryPtr> entries;
  };
  // Returns the entries that follow index `after`, up to about `bytes_max` bytes. The first entry
  // is returned even if it is larger. If `bytes_max` is 0, only Part::prev is filled in.
  absl::StatusOr<Part> Read(Index after, uint64_t bytes_max) const;

  void Clear();  // Deletes the file.
  uint64_t bytes() const { return bytes_; }

 private:
  // An element of the file's sparse index: the offset at which a log entry starts.
  struct SeekPoint {
    Position before;  // The index and term of the preceding entry.
    uint64_t offset = 0;
  };

  rocksdb::Env* const env_;
  const std::string path_;
  std::optional<OutputFile> file_;  // Unset while the backlog is empty.
  std::vector<SeekPoint> seek_points_;
  Position last_;
  uint64_t bytes_ = 0;
};

}  // namespace kv
