// A machine version is a set of commands and their effects. It lets members of two releases apply
// the same log with the same results.
//
// A cluster begins at version 1. Members tell their version in the handshake, and the leader raises
// the cluster to the lowest of them with an entry of the log. A command names the version that it
// needs (command.h), and all members refuse it until the cluster has reached that version. A member
// that is too old for its cluster cannot join, apply that entry or open its state.
#pragma once

#include <cstdint>

namespace kv {

// The newest version that this program supports. It is defined in a file of its own, so that the
// upgrade test can link a program with the next version.
extern const uint32_t kMachineVersion;

}  // namespace kv
