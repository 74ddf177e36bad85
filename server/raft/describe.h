// Explains why the core rejected a membership change, for error messages.
#pragma once

#include <string_view>

#include "server/raft/members.h"

namespace kv::raft {

std::string_view Describe(ChangeRefusal refusal);

}  // namespace kv::raft
