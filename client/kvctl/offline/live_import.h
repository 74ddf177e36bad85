// `kvctl snapshot restore ENDPOINTS --follow`: restores from a store that is in use.
//
// It opens a watch of all keys, downloads a snapshot, and imports it. Then it appends the changes
// from the watch, each with its revision, and repeats the store's compactions. After an interrupt
// it reads the leases once more and catches up with the store's revision. So that last step does
// not depend on the size of the store. Users and roles come from the snapshot, because the API does
// not give the hashes of passwords. The source may be etcd or kvd.
#pragma once

#include <string>
#include <string_view>

#include "absl/status/statusor.h"
#include "client/kvctl/cli/session.h"
#include "storage/snapshot/snapshot_file.h"

namespace kv::kvctl {

// Restores a running store into `data_dir` with its revisions, and follows it until Ctrl-C. Fails
// if Ctrl-C comes before the snapshot is imported, or if users or roles change. Starts over, a few
// times at most, if the watch ends. Prints its progress to standard error.
absl::StatusOr<SnapshotInfo> FollowIntoRestore(const Session& session, const std::string& data_dir,
                                               std::string_view initial_cluster);

}  // namespace kv::kvctl
