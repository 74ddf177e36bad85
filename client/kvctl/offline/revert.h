// What the commands that change many keys share with `kvctl revert`, which undoes them.
#pragma once

#include <cstdint>

#include "client/kvctl/cli/requests.h"
#include "client/kvctl/cli/session.h"

namespace kv::kvctl {

// On a terminal, the user must confirm a change of more keys than this.
inline constexpr int64_t kKeysWithoutQuestion = 100;

// If Interactive(), prints the command that reverts the keys of `arguments` to `revision`.
void PrintUndo(const Session& session, const RangeArguments& arguments, int64_t revision);

}  // namespace kv::kvctl
