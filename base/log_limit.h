// Rate limiting and escaping for log lines that repeat or that an untrusted client can trigger.
#pragma once

#include <fmt/format.h>

#include <algorithm>
#include <cstddef>
#include <string>
#include <string_view>

#include "absl/strings/escaping.h"
#include "absl/time/time.h"

namespace kv {

// A token bucket that allows `burst` lines at once, then one per `interval`. Not thread-safe.
struct LogLimit {
  bool Allow(absl::Duration now) {
    const absl::Duration next = std::max(paid_until, now) + interval;
    if (next > now + burst * interval) return false;
    paid_until = next;
    return true;
  }

  absl::Duration interval = absl::Seconds(10);
  int burst = 1;
  absl::Duration paid_until = -absl::InfiniteDuration();  // When the bucket will be full again.
};

// Quotes and truncates untrusted text. The result is printable ASCII, so it cannot forge a log line
// or inject terminal escape sequences.
inline std::string QuoteForLog(std::string_view text) {
  constexpr size_t kBytesMax = 200;
  std::string quoted = '"' + absl::CHexEscape(std::string(text.substr(0, kBytesMax))) + '"';
  if (text.size() > kBytesMax) quoted += fmt::format("... ({} bytes)", text.size());
  return quoted;
}

}  // namespace kv
