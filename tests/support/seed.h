// The seeds of randomized tests.
//
// They are fixed, so that the same code always gives the same result. KVD_FIRST_SEED=N searches for
// new bugs: it begins with another seed and takes four times as many. `./dev test seeds` chooses N
// at random. KVD_SEED=N replays the one seed that a failed test has printed.
#pragma once

#include <cstdint>
#include <cstdlib>
#include <numeric>
#include <vector>

namespace kv::test {

// Whether only one seed is replayed. Checks of the statistics over all seeds do not hold then.
inline bool Replays() { return std::getenv("KVD_SEED") != nullptr; }

// The seed of a test that needs only one.
inline uint64_t Seed() {
  const char* const text = std::getenv(Replays() ? "KVD_SEED" : "KVD_FIRST_SEED");
  return text == nullptr ? 1 : std::strtoull(text, nullptr, 10);
}

// The seeds of a test that runs `count` times in CI.
inline std::vector<uint64_t> Seeds(uint64_t count) {
  if (std::getenv("KVD_FIRST_SEED") != nullptr) count *= 4;
  std::vector<uint64_t> seeds(Replays() ? 1 : count);
  std::iota(seeds.begin(), seeds.end(), Seed());
  return seeds;
}

}  // namespace kv::test
