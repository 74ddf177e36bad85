// kvctl's exit codes.
#pragma once

#include <string>

#include "absl/status/status.h"
#include "base/status.h"
#include "base/status_tag.h"
#include "client/kvctl/cli/etcd_quirks.h"

namespace kv::kvctl {

// The exit codes of etcdctl, plus 7 to 10, which only kvctl has.
enum Exit : int {
  kOk = 0,
  kError = 1,
  kBadConnection = 2,
  kInvalidInput = 3,
  kBadFeature = 4,
  kNotHealthy = 5,
  kInterrupted = 5,  // Interrupted by a signal, or the server closed a stream.
  kInputOutput = 6,
  kPartial = 7,  // An export or a debug bundle is incomplete.
  kKeyNotFound = 8,
  kConflict = 9,         // The condition of a write or a transaction was false.
  kOutcomeUnknown = 10,  // A write may have been applied.
  kBadArguments = 128,
};

// The exit code for an unknown command or flag, or a flag with an invalid value.
inline Exit ParseErrorCode() { return Quirks().etcd_exit_codes ? kError : kBadArguments; }

// Returns the exit code for an error that has details (proto/error_details.h), which the errors of
// calls do. For other errors, and when kvctl runs as etcdctl, it returns `otherwise`.
Exit ExitCodeOf(const absl::Status& error, Exit otherwise = kError);

// Returns an error with this text and the details of `cause`. Without any, kvctl exits with 1.
inline absl::Status Reworded(const absl::Status& cause, const std::string& text) {
  return WithTagsOf(cause, absl::UnknownError(text));
}
// Keeps an error's status code from choosing the exit code.
inline absl::Status AsGeneralError(const absl::Status& status) {
  return status.ok() ? status : Reworded(status, std::string(Message(status)));
}

}  // namespace kv::kvctl
