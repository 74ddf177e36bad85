/// @file
/// Classifies the errors of the library.
#pragma once

#include <absl/status/status.h>

namespace kvd {

/// What went wrong. The Python and Go libraries have the same kinds. After any error but
/// kOutcomeUnknown, the call has changed no key.
enum class ErrorKind {
  kNone,              ///< The status is OK.
  kOutcomeUnknown,    ///< The write may have taken effect, or still may.
  kUnavailable,       ///< No member with a leader answered in time.
  kUnauthenticated,   ///< The credentials are missing, wrong or expired.
  kPermissionDenied,  ///< The user's roles don't cover the keys.
  kConditionFailed,   ///< PutOptions::if_mod_revision doesn't match.
  kCompacted,         ///< The revision is gone. See IsCompacted().
  kLockHeld,          ///< Another client holds the lock.
  kLockLost,          ///< The lock is no longer held.
  kLeaseLost,         ///< The lease has expired or was revoked.
  kUnsupported,       ///< The server is etcd, or its cluster version is too low.
  kInvalidRequest,    ///< The request or a setting is invalid, or the value is not a counter.
  kOther,             ///< Anything else, such as an exceeded quota.
};

/// Returns the kind of a status from this library.
ErrorKind KindOf(const absl::Status& status);

/// Whether a failed write may have taken effect, or still may. If false, it changed nothing.
bool OutcomeUnknown(const absl::Status& error);
/// Whether a call failed because its revision is gone: it was compacted, or the cluster ID has
/// changed in a restore or a migration. In both cases, read the keys again.
bool IsCompacted(const absl::Status& error);
/// Whether starting over is pointless until someone fixes the cause, such as a wrong password. It
/// is false for OK, an outage, an unknown outcome, a compaction, a conflict, and a lost lock or
/// lease.
bool IsPermanent(const absl::Status& status);

}  // namespace kvd
