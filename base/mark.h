// Coverage marks for the simulation.
//
// MARK(name) records that a rare branch ran, so the tests can report the branches that their random
// runs never reach. It has no other effect, and compiles to nothing without KVD_SIM.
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
