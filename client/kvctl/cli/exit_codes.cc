#include "client/kvctl/cli/exit_codes.h"

#include "proto/error_details.h"

namespace kv::kvctl {

Exit ExitCodeOf(const absl::Status& error, Exit otherwise) {
  if (Quirks().etcd_exit_codes || !kErrorDetailsTag.IsOn(error)) return otherwise;
  const ErrorDetails details = DetailsOf(error);
  if (!IsNotApplied(details)) return kOutcomeUnknown;
  switch (details.reason()) {
    case ErrorDetails::REASON_NO_LEADER:
    case ErrorDetails::REASON_LEADER_CHANGED:
    case ErrorDetails::REASON_STOPPING:
    case ErrorDetails::REASON_NOT_READY:
    case ErrorDetails::REASON_NO_MEMBER:
    case ErrorDetails::REASON_TIMED_OUT:
      return kBadConnection;
    case ErrorDetails::REASON_KEY_NOT_FOUND:
      return kKeyNotFound;
    case ErrorDetails::REASON_CONDITION_FAILED:
      return kConflict;
    default:
      return kError;
  }
}

}  // namespace kv::kvctl
