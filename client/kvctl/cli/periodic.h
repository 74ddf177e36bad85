// Repeats a task in the background while a command waits.
#pragma once

#include <functional>
#include <thread>

#include "absl/time/time.h"

namespace kv::kvctl {

// Calls `task` after each `period`, until the returned thread is destroyed.
std::jthread RunEvery(absl::Duration period, std::function<void()> task);

}  // namespace kv::kvctl
