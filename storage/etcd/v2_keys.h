// Detects v2 API keys in an etcd data directory. A restore can't migrate them, because they exist
// only in etcd's Raft snapshots and write-ahead log, not in its database.
#pragma once

#include <optional>
#include <string>

#include "absl/status/statusor.h"

namespace rocksdb {
class Env;
}  // namespace rocksdb

namespace kv {

// Whether etcd's newest snapshot in `snap_dir` or its WAL in `wal_dir` has v2 keys.
absl::StatusOr<bool> HasV2Keys(rocksdb::Env* env, const std::string& snap_dir,
                               const std::string& wal_dir);

// Returns a warning if etcd's snapshots or WAL beside `database` (member/snap/db) have v2 keys, or
// are unreadable. It does not replay the WAL, so the keys may have been deleted since.
std::optional<std::string> WarningAboutV2Keys(rocksdb::Env* env, const std::string& database);

}  // namespace kv
