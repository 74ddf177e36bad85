// Summarizes the write-ahead log and newest Raft snapshot of etcd 3.4 to 3.7 (see README.md). kvd
// never replays this log; it only needs to know whether the database next to it has all of the
// cluster's data. The functions block.
#pragma once

#include <cstdint>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "storage/disk/files.h"

namespace kv {

struct EtcdLog {
  uint64_t member_id = 0;
  std::set<uint64_t> members;  // Voters and learners. A removal counts only once it is committed.
  uint64_t last_index = 0;
  uint64_t last_write = 0;  // No entry after this index can change a key, lease, user or role.
  // The --initial-cluster of the `etcdutl snapshot restore` that created the log. Empty if the log
  // was created otherwise, or if there has been an election since.
  std::string restored_initial_cluster;
};

// Verifies all checksums, and holds one record in memory at a time. Returns DataLoss if the log is
// missing, corrupt or incomplete, including when a crash has torn its last record.
absl::StatusOr<EtcdLog> ReadEtcdLog(rocksdb::Env* env, const std::string& wal_dir,
                                    const std::string& snap_dir);

// Returns the paths of etcd's files with this suffix, the oldest first. `folder` may be missing.
absl::StatusOr<std::vector<std::string>> FilesWithSuffix(rocksdb::Env* env,
                                                         const std::string& folder,
                                                         std::string_view suffix);

// Whether etcd's newest snapshot in `snap_dir` or its WAL in `wal_dir` has v2 API keys. A restore
// can't migrate those, because they are not in etcd's database.
absl::StatusOr<bool> HasV2Keys(rocksdb::Env* env, const std::string& snap_dir,
                               const std::string& wal_dir);

// Returns a warning if etcd's snapshots or WAL beside `database` (member/snap/db) have v2 keys, or
// are unreadable. It does not replay the WAL, so the keys may have been deleted since.
std::optional<std::string> WarningAboutV2Keys(rocksdb::Env* env, const std::string& database);

}  // namespace kv
