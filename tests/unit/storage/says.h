// Assertions about a status.
#pragma once

#include <catch2/catch_test_macros.hpp>
#include <string_view>

#include "absl/status/status.h"
#include "base/status.h"

namespace kv::test {

inline void Must(const absl::Status& status) {
  INFO(Describe(status));
  REQUIRE(status.ok());
}

// Whether an error contains certain words.
inline bool Says(const absl::Status& status, std::string_view words) {
  INFO(Describe(status));
  return Message(status).find(words) != std::string_view::npos;
}

}  // namespace kv::test
