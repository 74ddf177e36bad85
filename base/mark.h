// Coverage points for the simulation.
//
// COVER(name) records that a rare branch was taken, so that randomized tests can report the
// branches they never reach. It has no other effect, and compiles to nothing without KVD_SIM.
#pragma once

#ifdef KVD_SIM

#include <functional>
#include <string_view>

namespace kv {

inline std::function<void(std::string_view name)>& TheMarkHook() {
  static std::function<void(std::string_view name)> hook;
  return hook;
}

inline void HitMark(std::string_view name) {
  if (TheMarkHook()) TheMarkHook()(name);
}

}  // namespace kv

#define MARK(name) ::kv::HitMark(name)

#else

#define MARK(name) static_cast<void>(0)

#endif
