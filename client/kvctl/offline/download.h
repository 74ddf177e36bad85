// Downloads a snapshot file from a store, etcd or kvd.
#pragma once

#include <string>

#include "absl/status/statusor.h"
#include "client/client.h"
#include "storage/snapshot/snapshot_file.h"

namespace kv::kvctl {

// Writes the file `path` as SnapshotFileWriter does, or to standard output if it is "-". Returns
// the version that the server reports for it, which may be empty. The message of an error is for
// the user. The call blocks.
absl::StatusOr<std::string> DownloadSnapshot(client::Client& client, const std::string& path,
                                             absl::Duration timeout, const OnProgress& progress);

}  // namespace kv::kvctl
