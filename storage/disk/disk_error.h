// Errors of the disk. Their texts name files of this machine: its operator needs the names, but a
// client must not see them.
#pragma once

#include <functional>
#include <utility>

#include "absl/status/status.h"
#include "base/check.h"
#include "base/status.h"
#include "base/status_tag.h"

namespace kv {

inline constexpr StatusTag kDiskErrorTag{"kvd/disk-error"};

inline absl::Status DiskError(absl::Status status) {
  return kDiskErrorTag.AddTo(std::move(status));
}
inline bool IsDiskError(const absl::Status& status) { return kDiskErrorTag.IsOn(status); }

// Called by RequireDisk with the error. The hook should end the process. If it returns, or if no
// hook is set, RequireDisk aborts.
using DiskErrorHook = std::function<void(const absl::Status&)>;
inline DiskErrorHook& TheDiskErrorHook() {
  static DiskErrorHook hook;
  return hook;
}

// Ends the process if `status` is an error. Use it for reads and writes that the state machine
// needs, because a member that skipped one would diverge from the other members.
inline void RequireDisk(const absl::Status& status) {
  if (status.ok()) [[likely]]
    return;
  if (TheDiskErrorHook()) TheDiskErrorHook()(status);
  FailCheck(__FILE__, __LINE__, "the disk works", Describe(status));
}

}  // namespace kv
