// MARK and MUTANT: macros that test the simulation's own coverage.
//
// MARK(name) records that a rare branch ran. Thus a set of random runs can show which rare branches
// it never reached. `if (MUTANT(name))` puts a known bug back, chosen at run time. Thus the tests
// can show whether they find it. Builds without KVD_SIM contain no code for either.
#pragma once

#ifdef KVD_SIM

#include <cstdlib>
#include <functional>
#include <string>
#include <string_view>

namespace kv {

inline std::function<void(std::string_view name)>& TheMarkHook() {
  static std::function<void(std::string_view name)> hook;
  return hook;
}

inline void HitMark(std::string_view name) {
  if (TheMarkHook()) TheMarkHook()(name);
}

// The name of the active mutant, or empty. Every test program that is built with mutants reads it
// from the environment variable KVD_MUTANT.
inline std::string the_mutant =
    std::getenv("KVD_MUTANT") == nullptr ? "" : std::getenv("KVD_MUTANT");

inline bool IsMutant(std::string_view name) { return the_mutant == name; }

}  // namespace kv

#define MARK(name) ::kv::HitMark(name)
#define MUTANT(name) (!::kv::the_mutant.empty() && ::kv::IsMutant(name))

#else

#define MARK(name) static_cast<void>(0)
#define MUTANT(name) false

#endif
