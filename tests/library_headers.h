// The headers of libraries that most source files include. A build of tests precompiles them.
#pragma once

#include <bits/stdc++.h>
#include <fmt/format.h>
#include <fmt/ranges.h>
#include <google/protobuf/extension_set.h>
#include <google/protobuf/generated_message_reflection.h>
#include <google/protobuf/message.h>
#include <rocksdb/env.h>
#include <spdlog/spdlog.h>

#include "absl/functional/any_invocable.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"

#ifndef __OPTIMIZE__  // Nearly all test cases are compiled without optimization.
#include <catch2/catch_test_macros.hpp>
#include <catch2/matchers/catch_matchers_string.hpp>
#endif

// Makes the compiler instantiate the templates of fmt here, and not in each source file.
inline std::string InstantiateFmt() { return fmt::format("{}{}{}{}", std::string(), 0, 0UL, 0.0); }
