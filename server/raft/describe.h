// The reason why the core refused a change of members, as text for error messages.
#pragma once

#include <string_view>

#include "server/raft/members.h"

namespace kv::raft {

std::string_view Describe(ChangeRefusal refusal);

}  // namespace kv::raft
