// Classifies disk errors. An error is given its type once, where it enters kvd, and later code
// decides by that type rather than by the message. Add context with Annotate or WithTagsOf
// (base/status_tag.h), because a status rebuilt from the message alone loses the type.
//
// The messages name local files, so they are logged but never sent to clients.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>
#include <utility>

#include "absl/status/status.h"
#include "base/check.h"
#include "base/status.h"
#include "base/status_tag.h"

namespace rocksdb {
class Status;
}

namespace kv {

// These values are persisted in the `repairs` file. They are printable characters because
// kDiskErrorTag stores them as text in a status.
enum class DiskErrorType : uint8_t {
  kOther = 'o',  // No error, or an unclassified one such as "permission denied".
  // EIO, ESTALE, or a lost connection to a network or FUSE file system. Disks return these errors
  // during an outage, so the file itself may be intact.
  kTransient = 't',
  kCorrupt = 'c',     // The read succeeded, but the data is wrong or incomplete.
  kBadValue = 'v',    // A large value fails its own checksum, although its file is intact.
  kOutOfSpace = 's',  // ENOSPC.
};

// These functions classify an error where it enters kvd.
DiskErrorType TypeOfErrno(int error);
DiskErrorType TypeOfRocksError(const rocksdb::Status& status);
// Classifies an error from a `repairs` file of format 1, which has the message but no type.
DiskErrorType TypeOfLegacyMessage(std::string_view text);
// Whether Env::LockFile failed because the lock is already held, by this process or another one.
bool IsLockedByOther(const rocksdb::Status& status);

inline constexpr StatusTag kDiskErrorTag{"kvd/disk-error"};  // Carries the DiskErrorType.

// Marks `status` as a disk error of the given type.
absl::Status DiskError(absl::Status status, DiskErrorType type = DiskErrorType::kOther);
inline bool IsDiskError(const absl::Status& status) { return kDiskErrorTag.IsOn(status); }
// Returns the type that DiskError set. DataLoss without a more specific type is kCorrupt.
DiskErrorType TypeOfDiskError(const absl::Status& status);
inline bool IsTransientDiskError(const absl::Status& status) {
  return TypeOfDiskError(status) == DiskErrorType::kTransient;
}
inline bool IsOutOfDiskSpace(const absl::Status& status) {
  return TypeOfDiskError(status) == DiskErrorType::kOutOfSpace;
}

// A disk error that a member keeps so that it can report it to the operator. Empty by default.
struct DiskErrorReport {
  std::string text = {};
  DiskErrorType type = DiskErrorType::kOther;

  static DiskErrorReport Of(const absl::Status& error) {
    return {std::string(Message(error)), TypeOfDiskError(error)};
  }
  bool empty() const { return text.empty(); }
  bool transient() const { return type == DiskErrorType::kTransient; }
  // Whether this error should replace `previous` in the report. From least to most severe, the
  // order is kTransient, kBadValue, and then all other types.
  bool IsMoreSevereThan(const DiskErrorReport& previous) const;
  friend bool operator==(const DiskErrorReport&, const DiskErrorReport&) = default;
};

// Called by RequireDisk with the error. The hook should terminate the process. If it returns, or if
// no hook is set, RequireDisk aborts.
using DiskErrorHook = std::function<void(const absl::Status&)>;
inline DiskErrorHook& TheDiskErrorHook() {
  static DiskErrorHook hook;
  return hook;
}

// Terminates the process if `status` is an error. Use it for reads and writes that the state
// machine needs, because a member that skipped one would diverge from the other members.
inline void RequireDisk(const absl::Status& status) {
  if (status.ok()) [[likely]]
    return;
  if (TheDiskErrorHook()) TheDiskErrorHook()(status);
  FailCheck(__FILE__, __LINE__, "the disk works", Describe(status));
}

}  // namespace kv
