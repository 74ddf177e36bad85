// Two ways for a command to handle SIGINT and SIGTERM.
#pragma once

#include <atomic>
#include <functional>

namespace kv::kvctl {

// Calls `then` on a dedicated thread at the first SIGINT or SIGTERM, and ignores later signals.
// Call it before starting any other thread, because threads inherit the signal mask.
void OnInterrupt(std::function<void()> then);
// Makes SIGINT and SIGTERM set the Interrupted() flag instead of terminating the process.
void CatchInterrupts();
bool Interrupted();
const std::atomic<bool>& InterruptFlag();  // The variable that Interrupted() reads.

}  // namespace kv::kvctl
