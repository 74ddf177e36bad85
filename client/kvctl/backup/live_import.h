// Implements `kvctl snapshot restore ENDPOINTS --follow`, which migrates a live etcd or kvd store.
//
// The import starts a watch on all keys, then downloads and imports a snapshot. From there it
// applies the watched changes with their original revisions and mirrors the source's compactions.
// On Ctrl-C, it rereads the leases and catches up with the source, so the cutover time does not
// depend on the store size. Users and roles come from the snapshot, because the API does not expose
// password hashes.
#pragma once

#include <string>
#include <string_view>

#include "absl/status/statusor.h"
#include "client/kvctl/remote/session.h"
#include "storage/snapshot/snapshot_file.h"

namespace kv::kvctl {

// Copies a running cluster into `data_dir`, preserving its revisions, and keeps applying its
// changes until Ctrl-C. Fails if Ctrl-C comes before the snapshot is imported, or if users or roles
// change. If the watch breaks, it starts over, up to a few times. Prints its progress to standard
// error.
absl::StatusOr<SnapshotInfo> RunLiveImport(const Session& session, const std::string& data_dir,
                                           std::string_view initial_cluster);

}  // namespace kv::kvctl
