// FAILPOINT marks a place where an end-to-end test can crash a real process at an exact step.
//
// The environment variable FAILPOINT selects the failpoint by name. FAILPOINT_ONCE names a file
// that the process creates just before it exits. The failpoint doesn't fire if that file exists, so
// the restarted process survives. Neither name starts with KVD_, which is reserved for settings.
//
// Failpoints are compiled only into the kvd_failpoints binary (KVD_FAILPOINTS), never into kvd;
// tests/system/e2e/bootstrap_test.py verifies this.
#pragma once

#ifdef KVD_FAILPOINTS

#include <fcntl.h>

#include <cstdlib>
#include <string_view>

namespace kv {

inline void ExitIfSelected(std::string_view point) {
  const char* wanted = std::getenv("FAILPOINT");
  const char* once = std::getenv("FAILPOINT_ONCE");
  if (wanted == nullptr || once == nullptr || point != wanted) return;
  // O_EXCL fails if the failpoint has fired before. Exit with the status of a killed process
  // instead of raising SIGKILL, because PID 1 of a container ignores its own signals.
  if (open(once, O_CREAT | O_EXCL | O_WRONLY | O_CLOEXEC, 0600) >= 0) std::_Exit(137);
}

}  // namespace kv

#define FAILPOINT(name, when) ((when) ? ::kv::ExitIfSelected(name) : static_cast<void>(0))

#else

// sizeof marks the variables in `when` as used, without evaluating it.
#define FAILPOINT(name, when) static_cast<void>(sizeof(when))

#endif
