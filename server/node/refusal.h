// The error of a start whose settings or program do not fit the disk. The data is unchanged, and a
// restart would fail in the same way. So kvd exits with status 2, and systemd does not restart it.
#pragma once

#include <string>

#include "absl/status/status.h"
#include "base/status_tag.h"

namespace kv {

inline constexpr StatusTag kFinalRefusalTag{"kvd/final-refusal"};

// Not FAILED_PRECONDITION: under discovery, the process would stay up and answer others as HALTED.
inline absl::Status FinalRefusal(const std::string& message) {
  return kFinalRefusalTag.AddTo(absl::InvalidArgumentError(message));
}

inline bool IsFinalRefusal(const absl::Status& status) { return kFinalRefusalTag.IsOn(status); }

}  // namespace kv
