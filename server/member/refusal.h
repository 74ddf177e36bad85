// A PermanentStartupError is a startup error that a restart can't fix, because the settings, the
// release or the user don't match the data directory. The data is left unchanged, and kvd exits
// with status 2 so that systemd does not restart it.
#pragma once

#include <string>

#include "absl/status/status.h"
#include "base/status_tag.h"

namespace kv {

inline constexpr StatusTag kPermanentStartupErrorTag{"kvd/final-refusal"};

inline absl::Status PermanentStartupError(const std::string& message) {
  return kPermanentStartupErrorTag.AddTo(absl::InvalidArgumentError(message));
}

// The exit status of kvd after a start has failed with `error`.
inline int ExitStatusOf(const absl::Status& error) {
  return kPermanentStartupErrorTag.IsOn(error) ? 2 : 1;
}

}  // namespace kv
