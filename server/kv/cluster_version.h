// A machine version is a set of commands, their effects, and the formats in which they are stored.
// It lets members of two releases apply the same log with the same results.
//
// Each member reports its newest version in the handshake, and the leader raises the cluster
// version to the minimum of these reports with a log entry. Members refuse a command whose
// min_version (command.h) is above the cluster version.
//
// Only the log changes the version, so a member that replays the log from its start applies every
// entry under the same rules as the others did. An empty state therefore has
// kInitialClusterVersion, and the first command of a new cluster raises it to the newest version
// that its founders support. See docs/upgrade.md.
#pragma once

#include <cstdint>
#include <string_view>

#include "absl/status/status.h"

namespace kv {

// The version of a state that is empty or was imported from etcd. 0.3.0 started every cluster at
// this version and served clients before it raised it, so the state machine keeps the rules of
// versions 1 and 2 for the logs and backups of those clusters.
inline constexpr uint32_t kInitialClusterVersion = 1;

// These three are defined in a file of their own, so that the upgrade tests can link programs with
// other values.
extern const uint32_t kMaxClusterVersion;  // The newest version that this program supports.
// Every member must support at least this version, so a leader raises a cluster to it without
// waiting for anybody.
extern const uint32_t kMinClusterVersion;
// The lowest version of a running cluster that this program asks to join.
extern const uint32_t kOldestVersionToJoin;

// Returns FAILED_PRECONDITION if `version` is above `newest`. `subject` names the owner of that
// version in the message, for example "the state".
absl::Status CheckCanApply(std::string_view subject, uint32_t version, uint32_t newest);

// Checks the version of a data directory or a backup that is about to be used. Like CheckCanApply,
// but also refuses data that was raised to a version below kMinClusterVersion.
absl::Status CheckClusterVersion(std::string_view subject, uint32_t version, uint32_t newest);

}  // namespace kv
