// FAILPOINT: a place in the code where a test can make the process crash. Tests with real processes
// and real machines use it to crash at an exact step.
//
// Two environment variables control it. FAILPOINT is the name of the place. FAILPOINT_ONCE is the
// path of a file: the process creates it and dies. After a restart the file exists, so the process
// lives on. The names have no prefix KVD_, because that marks settings.
//
// Only the program kvd_failpoints contains failpoints (KVD_FAILPOINTS). The product contains none;
// tests/system/e2e/founding_test.py checks this.
#pragma once

#ifdef KVD_FAILPOINTS

#include <fcntl.h>

#include <cstdlib>
#include <string_view>

namespace kv {

inline void DieIfToldTo(std::string_view point) {
  const char* wanted = std::getenv("FAILPOINT");
  const char* once = std::getenv("FAILPOINT_ONCE");
  if (wanted == nullptr || once == nullptr || point != wanted) return;
  // Exit instead of raising SIGKILL, because PID 1 of a container ignores its own signals.
  if (open(once, O_CREAT | O_EXCL | O_WRONLY | O_CLOEXEC, 0600) >= 0) std::_Exit(137);
}

}  // namespace kv

#define FAILPOINT(name, when) ((when) ? ::kv::DieIfToldTo(name) : static_cast<void>(0))

#else

// Does not evaluate `when`.
#define FAILPOINT(name, when) static_cast<void>(sizeof(when))

#endif
