// The range of peer protocol versions (peer.proto) that this build supports. A process sends its
// range in the handshake and in the calls that it makes to become a member.
#pragma once

#include <fmt/format.h>

#include <cstdint>

#include "absl/status/status.h"

namespace kv {

inline constexpr uint32_t kProtocolMin = 2;
inline constexpr uint32_t kProtocolMax = 2;

// Fails if this build supports none of the protocol versions from `min` to `max`. The caller should
// prefix the error message with the peer's name.
inline absl::Status CheckProtocol(uint32_t min, uint32_t max) {
  if (max >= kProtocolMin && min <= kProtocolMax) return absl::OkStatus();
  return absl::FailedPreconditionError(
      fmt::format("speaks protocols {} to {}, but this kvd speaks {} to {}; upgrade the older one, "
                  "one release at a time",
                  min, max, kProtocolMin, kProtocolMax));
}

}  // namespace kv
