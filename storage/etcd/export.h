// Converts a snapshot file from kvd's format to etcd's, with all key versions, leases and users.
#pragma once

#include <string>

#include "absl/status/statusor.h"
#include "storage/snapshot/snapshot_file.h"

namespace kv {

// Verifies the snapshot file `path`, and writes the new file `target`, which etcdutl 3.6 and 3.7
// restore. The file appears only when it is complete and durable. Meanwhile the directory
// `target`.part holds the extracted snapshot, a sorted copy of its keys, and the new file. Memory
// is bounded. Returns the description of the snapshot file. Blocks.
absl::StatusOr<SnapshotInfo> ConvertToEtcd(rocksdb::Env* env, const std::string& path,
                                           const std::string& target, const OnProgress& progress);

}  // namespace kv
