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

// The version of a state that is empty or was imported from etcd. kvd 0.3.0 started every cluster
// at this version and served clients before raising it. To replay the logs and backups of those
// clusters, the state machine still implements versions 1 and 2.
inline constexpr uint32_t kInitialClusterVersion = 1;

// These constants are defined out of line so that upgrade tests can link in other values.
extern const uint32_t kMaxClusterVersion;  // The newest version that this program supports.
// Every member supports this version, so a leader raises the cluster to it without waiting for the
// members' reports.
extern const uint32_t kMinClusterVersion;
// This program does not try to join a running cluster whose version is lower than this.
extern const uint32_t kOldestVersionToJoin;

// Returns FAILED_PRECONDITION if `version` is above `newest`. The error message uses `subject`,
// such as "the state", to say what needs that version.
absl::Status CheckCanApply(std::string_view subject, uint32_t version, uint32_t newest);

// Checks the version of a data directory or backup before it is used. Like CheckCanApply, but also
// rejects versions below kMinClusterVersion, except for kInitialClusterVersion.
absl::Status CheckClusterVersion(std::string_view subject, uint32_t version, uint32_t newest);

}  // namespace kv
