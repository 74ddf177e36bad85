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
// See docs/upgrade.md.
#pragma once

#include <cstdint>
#include <string_view>

#include "absl/status/status.h"

namespace kv {

// The version of a state that is empty or was imported from etcd. 0.3.0 started every cluster at
// this version and served clients before it raised it, so the state machine keeps the rules of
// versions 1 and 2 for the logs and backups of those clusters.
inline constexpr uint32_t kInitialClusterVersion = 1;

// These constants are defined out of line so that upgrade tests can link in other values.
extern const uint32_t kMaxClusterVersion;  // The newest version that this program supports.
// Every member supports this version, so a leader raises the cluster to it without waiting for the
// members' reports.
extern const uint32_t kMinClusterVersion;
// This program does not try to join a running cluster whose version is lower than this.
extern const uint32_t kOldestVersionToJoin;

// Returns FAILED_PRECONDITION if `version` is above `newest`. `subject` names the owner of that
// version in the message, for example "the state".
absl::Status CheckCanApply(std::string_view subject, uint32_t version, uint32_t newest);

// Checks the version of a data directory or backup before it is used. Like CheckCanApply, but also
// rejects versions above kInitialClusterVersion and below kMinClusterVersion.
absl::Status CheckClusterVersion(std::string_view subject, uint32_t version, uint32_t newest);

}  // namespace kv
