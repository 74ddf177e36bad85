// Coverage points for the simulation.
//
// COVER(name) records that a rare branch was taken, so that randomized tests can report the
// branches they never reach. It has no other effect, and compiles to nothing without KVD_SIM.
#pragma once

#ifdef KVD_SIM

#include <functional>
#include <string_view>

namespace kv {

inline std::function<void(std::string_view name)>& CoverageHook() {
  static std::function<void(std::string_view name)> hook;
  return hook;
}

inline void HitCoveragePoint(std::string_view name) {
  if (CoverageHook()) CoverageHook()(name);
}

}  // namespace kv

#define COVER(name) ::kv::HitCoveragePoint(name)

#else

#define COVER(name) static_cast<void>(0)

#endif
