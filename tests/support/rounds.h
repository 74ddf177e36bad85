// The length of randomized tests.
#pragma once

namespace kv::test {

// Returns `rounds`, or a tenth of them under a sanitizer. A sanitizer makes a test five to twenty
// times slower, and `./dev test` runs all rounds without one.
constexpr int Rounds(int rounds) {
#ifdef __has_feature
#if __has_feature(address_sanitizer) || __has_feature(thread_sanitizer)
  rounds /= 10;
#endif
#endif
  return rounds;
}

}  // namespace kv::test
