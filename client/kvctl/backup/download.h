// Downloads a snapshot file from an etcd or kvd server.
#pragma once

#include <string>

#include "absl/status/statusor.h"
#include "client/cpp/rpc_client.h"
#include "storage/snapshot/snapshot_file.h"

namespace kv::kvctl {

// Downloads a snapshot to `path` ("-" for stdout), and verifies its checksum. Blocks. Returns the
// server's version, which may be empty. Error messages are meant for the user.
absl::StatusOr<std::string> DownloadSnapshot(client::RpcClient& client, const std::string& path,
                                             absl::Duration timeout, const OnProgress& progress);

}  // namespace kv::kvctl
