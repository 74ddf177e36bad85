// FinalRefusal is the startup error for settings, a release or a user that do not match the data
// directory. The data is unchanged, and a restart would fail again. So kvd exits with status 2, and
// systemd does not restart it.
#pragma once

#include <string>

#include "absl/status/status.h"
#include "base/status_tag.h"

namespace kv {

inline constexpr StatusTag kFinalRefusalTag{"kvd/final-refusal"};

inline absl::Status FinalRefusal(const std::string& message) {
  return kFinalRefusalTag.AddTo(absl::InvalidArgumentError(message));
}

// The exit status of kvd after a start has failed with `error`.
inline int ExitStatusOf(const absl::Status& error) { return kFinalRefusalTag.IsOn(error) ? 2 : 1; }

}  // namespace kv
