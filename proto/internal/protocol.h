// The versions of the protocol between members (peer.proto) that this build speaks. The handshake
// and the calls that make a process a member name the sender's versions.
#pragma once

#include <fmt/format.h>

#include <cstdint>

#include "absl/status/status.h"

namespace kv {

inline constexpr uint32_t kProtocolMin = 2;
inline constexpr uint32_t kProtocolMax = 2;

// Fails if this build cannot work with a process that speaks the protocols `min` to `max`. The
// message is meant to follow the name of that process.
inline absl::Status CheckProtocol(uint32_t min, uint32_t max) {
  if (max >= kProtocolMin && min <= kProtocolMax) return absl::OkStatus();
  return absl::FailedPreconditionError(
      fmt::format("speaks protocols {} to {}, but this kvd speaks {} to {}; upgrade the older one, "
                  "one release at a time",
                  min, max, kProtocolMin, kProtocolMax));
}

}  // namespace kv
