// The parsers for sizes and durations.
#include <fmt/format.h>

#include <catch2/catch_test_macros.hpp>
#include <cstdint>
#include <random>
#include <string>
#include <utility>

#include "base/byte_size.h"
#include "base/text.h"

namespace kv {
namespace {

constexpr std::pair<const char*, int64_t> kSizeUnits[] = {{"", 1},
                                                          {"k", 1000},
                                                          {"K", 1000},
                                                          {"M", 1'000'000},
                                                          {"G", 1'000'000'000},
                                                          {"T", 1'000'000'000'000},
                                                          {"Ki", int64_t{1} << 10},
                                                          {"Mi", int64_t{1} << 20},
                                                          {"Gi", int64_t{1} << 30},
                                                          {"Ti", int64_t{1} << 40}};

// Inserts a character that no size or duration contains.
std::string WithJunk(std::string text, std::mt19937_64& random) {
  constexpr std::string_view kJunk("x,_/*=\0\xff", 8);
  const size_t at = random() % (text.size() + 1);
  return text.insert(at, 1, kJunk[random() % kJunk.size()]);
}

TEST_CASE("a size is its number times its unit, unless that overflows") {
  std::mt19937_64 random(1);
  for (int i = 0; i < 5000; ++i) {
    const auto [unit, bytes] = kSizeUnits[random() % std::size(kSizeUnits)];
    const uint64_t shift = random() % 64;
    const uint64_t number = random() >> shift;
    const std::string text =
        fmt::format("{}{}{}{}", number, i % 3 == 0 ? " " : "", unit, i % 2 == 0 ? "B" : "");
    CAPTURE(text);
    int64_t expected = 0;
    const bool overflows = __builtin_mul_overflow(number, bytes, &expected);
    REQUIRE(ParseBytes(text) == (overflows ? std::nullopt : std::optional(expected)));
    REQUIRE(!ParseBytes("-" + text));
    REQUIRE(!ParseBytes(WithJunk(text, random)));
  }
}

TEST_CASE("a fraction of a unit is rounded up to whole bytes") {
  std::mt19937_64 random(2);
  for (int i = 0; i < 2000; ++i) {
    const auto [unit, bytes] = kSizeUnits[1 + random() % (std::size(kSizeUnits) - 1)];
    const auto thousandths = static_cast<int64_t>(random() % 1'000'000);
    const std::string text =
        fmt::format("{}.{:03}{}", thousandths / 1000, thousandths % 1000, unit);
    CAPTURE(text);
    REQUIRE(ParseBytes(text) == (thousandths * bytes + 999) / 1000);
  }
}

TEST_CASE("sizes at the edges") {
  CHECK(ParseBytes("010") == 10);
  CHECK(ParseBytes("9223372036854775807") == INT64_MAX);
  for (const char* text : {"", "B", "Gi", "1.5", "1.Gi", ".5Gi", "1.2.3Gi", "512m", "2gb", "2Gib",
                           "2GiBB", "2Gi2", "1i", "8388608Ti", "9223372036854775808"}) {
    CAPTURE(text);
    CHECK(!ParseBytes(text));
  }
}

TEST_CASE("a duration is the sum of its parts") {
  const std::pair<const char*, absl::Duration> units[] = {
      {"d", absl::Hours(24)},        {"h", absl::Hours(1)},         {"m", absl::Minutes(1)},
      {"s", absl::Seconds(1)},       {"ms", absl::Milliseconds(1)}, {"us", absl::Microseconds(1)},
      {"µs", absl::Microseconds(1)}, {"ns", absl::Nanoseconds(1)}};
  std::mt19937_64 random(3);
  for (int i = 0; i < 5000; ++i) {
    std::string text;
    absl::Duration expected;
    for (const auto& [unit, length] : units) {
      if (random() % 2 == 0) continue;
      const auto halves = static_cast<int64_t>(random() % 10'000);
      text += fmt::format("{}{}{}", halves / 2, halves % 2 == 1 ? ".5" : "", unit);
      expected += halves * length / 2;
    }
    if (text.empty()) continue;
    CAPTURE(text);
    REQUIRE(ParseDuration(text) == expected);
    REQUIRE(ParseDuration("-" + text) == -expected);
    REQUIRE(ParseDuration(absl::FormatDuration(expected)) == expected);
    REQUIRE(!ParseDuration(text + "5"));
    REQUIRE(!ParseDuration(WithJunk(text, random)));
  }
}

TEST_CASE("durations at the edges") {
  CHECK(ParseDuration("0") == absl::ZeroDuration());
  CHECK(ParseDuration("7d") == absl::Hours(168));
  for (const char* text : {"", "7", "d", "-d", "7dd", "7D", "7 d", "7days", "1w", "1h1d", "1d-1h",
                           "inf", "-inf", "999999999999999d", "99999999999999999999s"}) {
    CAPTURE(text);
    CHECK(!ParseDuration(text));
  }
}

}  // namespace
}  // namespace kv
