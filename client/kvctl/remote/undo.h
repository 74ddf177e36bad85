// Confirmation and undo hints for bulk changes, which `kvctl revert` can roll back.
#pragma once

#include <cstdint>

#include "client/kvctl/remote/requests.h"
#include "client/kvctl/remote/session.h"

namespace kv::kvctl {

// On a terminal, changes to more than this many keys require confirmation.
inline constexpr int64_t kConfirmationThreshold = 100;

// In an interactive session, prints the `kvctl revert` command that would take the keys selected by
// `arguments` back to `revision`.
void PrintUndo(const Session& session, const RangeArguments& arguments, int64_t revision);

}  // namespace kv::kvctl
