// The cluster version determines which commands exist, what they do, and how the state is stored.
// It lets members that run different releases apply the same log with the same results.
//
// Each member reports the highest version it supports in the peer handshake, and the leader commits
// a log entry that raises the cluster version to the lowest of these reports. Members reject a
// command whose min_version (command.h) is above the cluster version.
//
// Because the version changes only through the log, a member that replays the log applies every
// entry under the same rules as the others did. An empty state has kInitialClusterVersion, and a
// new cluster's first command raises it to the highest version that all initial members support.
// See docs/operate/upgrade.md.
#pragma once

#include <cstdint>
#include <string_view>

#include "absl/status/status.h"

namespace kv {

// The version of a state that is empty or was imported from etcd. The state machine implements
// every version from this one on, so that it can replay the logs and backups of all releases.
inline constexpr uint32_t kInitialClusterVersion = 1;

// These constants are defined out of line so that upgrade tests can link in other values.
extern const uint32_t kMaxClusterVersion;  // The newest version that this program supports.
// The newest version of the previous release. Peers that don't support it are rejected, so a leader
// raises the cluster to it before any client command, without waiting for the members' reports.
// Stored data may have any lower version.
extern const uint32_t kMinClusterVersion;

// Returns FAILED_PRECONDITION if `version` is above `newest`. The error message uses `subject`,
// such as "the state", to say what needs that version.
absl::Status CheckCanApply(std::string_view subject, uint32_t version, uint32_t newest);

}  // namespace kv
