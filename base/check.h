// KV_CHECK aborts the process if an internal invariant is violated.
//
// Checks are enabled in all builds, because a cluster survives a crashed member but may not survive
// one that keeps running with a broken invariant. The macro isn't called CHECK because test
// frameworks would silently redefine that name.
#pragma once

#include <cstdio>
#include <cstdlib>
#include <functional>
#include <string>
#include <string_view>

namespace kv {

// Called with the text of the failed check before the process aborts. The simulation installs a
// hook that prints its seed and virtual time.
using CheckHook = std::function<void(std::string_view failure)>;
inline CheckHook& TheCheckHook() {
  static CheckHook hook;
  return hook;
}

[[noreturn]] inline void FailCheck(const char* file, int line, const char* condition,
                                   std::string_view detail = {}) {
  std::string text =
      std::string(file) + ":" + std::to_string(line) + ": check failed: " + condition;
  if (!detail.empty()) text.append(": ").append(detail);
  if (TheCheckHook()) TheCheckHook()(text);
  std::fprintf(stderr, "%s\n", text.c_str());
  std::fflush(stderr);
  std::abort();
}

}  // namespace kv

// KV_CHECK(condition) or KV_CHECK(condition, text). `text` is evaluated only if the check fails.
#define KV_CHECK(condition, ...)                                                  \
  do {                                                                            \
    if (!(condition)) [[unlikely]] {                                              \
      ::kv::FailCheck(__FILE__, __LINE__, #condition __VA_OPT__(, ) __VA_ARGS__); \
    }                                                                             \
  } while (false)
