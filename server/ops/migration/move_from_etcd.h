// The error for an operator who starts kvd on a directory of etcd that kvd cannot convert.
#pragma once

#include <string>

#include "server/member/start_plan.h"

namespace kv {

// The `reason` from ReadPendingMembers, and the commands that move the data of --data-dir.
// Several lines; each command stands alone on an indented line, and can be pasted into a shell.
std::string HowToMoveFromEtcd(const StartOptions& config, const absl::Status& reason);

}  // namespace kv
