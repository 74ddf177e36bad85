// Errors of the disk. Their texts name files of this machine: its operator needs the names, but a
// client must not see them.
#pragma once

#include <functional>
#include <utility>

#include "absl/status/status.h"
#include "absl/strings/cord.h"
#include "base/check.h"
#include "base/status.h"

namespace kv {

inline constexpr char kDiskErrorMark[] = "kvd/disk-error";

// Marks an error as one of the disk. Copies keep the mark; a new status with the same text does not
// have it.
inline absl::Status DiskError(absl::Status status) {
  status.SetPayload(kDiskErrorMark, absl::Cord());
  return status;
}
inline bool IsDiskError(const absl::Status& status) {
  return status.GetPayload(kDiskErrorMark).has_value();
}

// Called by RequireDisk with the error. It must end the process. The server installs it; tests have
// none.
using DiskErrorHook = std::function<void(const absl::Status&)>;
inline DiskErrorHook& TheDiskErrorHook() {
  static DiskErrorHook hook;
  return hook;
}

// Ends the process if `status` is an error. For reads and writes that the state machine cannot go
// on without: a member that skipped one would differ from the others.
inline void RequireDisk(const absl::Status& status) {
  if (status.ok()) [[likely]]
    return;
  if (TheDiskErrorHook()) TheDiskErrorHook()(status);
  FailCheck(__FILE__, __LINE__, "the disk works", Describe(status));
}

}  // namespace kv
