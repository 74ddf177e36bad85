// What must happen before RocksDB opens a directory, and how to explain a failure to open it.
#pragma once

#include <rocksdb/env.h>

#include <string>

#include "absl/status/status.h"

namespace kv {

// Fails if there is data but no CURRENT file, because RocksDB would create a new database over it.
absl::Status CheckPresence(rocksdb::Env* env, const std::string& path, bool create_if_missing);
// Syncs the write-ahead log before RocksDB reads it. If the last process died before its sync, the
// newest records are visible, but a power loss could still erase them after recovery has used them.
absl::Status SyncWhatRecoveryReads(rocksdb::Env* env, const std::string& path);

absl::Status DescribeOpenFailure(rocksdb::Env* env, const std::string& path,
                                 const rocksdb::Status& status);

}  // namespace kv
