// A machine version is a set of commands, their effects, and the formats in which they are stored.
// It lets members of two releases apply the same log with the same results.
//
// A release supports a range of versions, and a new cluster begins at the oldest one. Each member
// reports its newest version in the handshake. The leader raises the cluster version to the minimum
// of these reports with a log entry. Members refuse a command whose min_version (command.h) is
// above the cluster version. A release refuses any data or cluster whose version is outside its
// range. See docs/upgrade.md.
#pragma once

#include <cstdint>
#include <string_view>

#include "absl/status/status.h"

namespace kv {

// The newest and the oldest version that this program supports. They are defined in a file of their
// own, so that the upgrade tests can link programs with other ranges.
extern const uint32_t kMachineVersion;
extern const uint32_t kOldestMachineVersion;

// Returns FAILED_PRECONDITION unless `version` is between kOldestMachineVersion and `newest`.
// `subject` names the owner of that version in the message, for example "the state".
absl::Status CheckMachineVersion(std::string_view subject, uint32_t version, uint32_t newest);

}  // namespace kv
