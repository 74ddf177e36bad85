// kvctl's exit codes.
#pragma once

#include <string>

#include "absl/status/status.h"
#include "base/status.h"
#include "client/kvctl/cli/etcd_quirks.h"

namespace kv::kvctl {

// The exit codes of etcdctl, plus 7 to 9, which only kvctl has.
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
  kConflict = 9,  // The condition of a write or a transaction was false.
  kBadArguments = 128,
};

// The exit code for an unknown command or flag, or a flag with an invalid value.
inline Exit ParseErrorCode() { return Quirks().etcd_exit_codes ? kError : kBadArguments; }

// Changes an error's code to Unknown, so that kvctl exits with 1 whatever code the server sent.
inline absl::Status AsGeneralError(const absl::Status& status) {
  return status.ok() ? status : absl::UnknownError(std::string(Message(status)));
}

}  // namespace kv::kvctl
