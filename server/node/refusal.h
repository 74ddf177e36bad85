// The error of a start whose settings or program do not fit the disk. The data is unchanged, and a
// restart would fail in the same way. So kvd exits with status 2, and systemd does not restart it.
#pragma once

#include <string>

#include "absl/status/status.h"
#include "absl/strings/cord.h"

namespace kv {

inline constexpr char kFinalRefusalMark[] = "kvd/final-refusal";

// Not FAILED_PRECONDITION: under discovery, the process would stay up and answer others as HALTED.
inline absl::Status FinalRefusal(const std::string& message) {
  absl::Status status = absl::InvalidArgumentError(message);
  status.SetPayload(kFinalRefusalMark, absl::Cord());
  return status;
}

inline bool IsFinalRefusal(const absl::Status& status) {
  return status.GetPayload(kFinalRefusalMark).has_value();
}

}  // namespace kv
