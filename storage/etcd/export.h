// Converts a snapshot file or live store to etcd's format, with all key versions, leases and users.
#pragma once

#include <memory>
#include <string>

#include "absl/status/statusor.h"
#include "storage/snapshot/snapshot_file.h"

namespace kv {

class View;

// Verifies the snapshot file `path` and converts it to `target`, which etcdutl 3.6 and 3.7 can
// restore. `target` appears only once it is complete and durable; until then, the directory
// `target`.part holds the extracted snapshot, a sorted copy of its keys and the output. Blocks, and
// uses bounded memory. Returns a description of the input.
absl::StatusOr<SnapshotInfo> ConvertToEtcd(rocksdb::Env* env, const std::string& path,
                                           const std::string& target, const OnProgress& progress);

// Streams etcd's format from a view of the latest revision. It creates the directory `scratch` for
// a sorted copy of the keys and their inline values; the directory grows only during kSortingStep.
// The result owns `scratch`, but after an error the caller must remove it. Blocks.
absl::StatusOr<std::unique_ptr<SnapshotFileSource>> ExportToEtcd(rocksdb::Env* env,
                                                                 const View& view,
                                                                 const std::string& scratch,
                                                                 const OnProgress& progress);

}  // namespace kv
