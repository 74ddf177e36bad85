// Commonly used library headers, which KVD_FAST_BUILD precompiles. Source files must not rely on
// this header; `./dev lint` compiles without it.
#pragma once

#include <bits/stdc++.h>
#include <fmt/format.h>
#include <fmt/ranges.h>
#include <google/protobuf/extension_set.h>
#include <google/protobuf/generated_message_reflection.h>
#include <google/protobuf/message.h>
#include <rocksdb/db.h>
#include <spdlog/spdlog.h>

#include "absl/functional/any_invocable.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"

// Debian 12's spdlog would instantiate fmt 9's formatter in every file that logs, so declare it
// extern and compile it once.
#if FMT_VERSION / 10000 == 9
extern template void fmt::detail::vformat_to<char>(buffer<char>&, string_view, format_args,
                                                   locale_ref);
#endif

// This function is never called. It makes the compiler instantiate fmt's templates once, in the
// precompiled header, instead of in each source file.
inline std::string InstantiateFmt() { return fmt::format("{}{}{}{}", std::string(), 0, 0UL, 0.0); }
