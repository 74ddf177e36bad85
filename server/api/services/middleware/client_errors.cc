#include "server/api/services/middleware/client_errors.h"

#include "proto/error_details.h"
#include "server/kv/kv_store.h"

namespace kv::api {

absl::Status ClientErrors::operator()(const absl::Status& error) const {
  ErrorDetails details = DetailsOf(error);
  const ErrorDetails::Reason reason = details.reason();
  if (effect == Effect::kNone) details.set_outcome(ErrorDetails::OUTCOME_NOT_APPLIED);
  if (effect == Effect::kInSteps && reason == ErrorDetails::REASON_STOPPING) {
    details.set_outcome(ErrorDetails::OUTCOME_UNKNOWN);
  }
  if (reason == ErrorDetails::REASON_COMPACTED) {
    details.set_compacted_revision(store->applied_state().compacted);
  } else if (reason == ErrorDetails::REASON_TOO_MANY_OPERATIONS) {
    details.set_limit(static_cast<int64_t>(options->txn_ops_max));
  } else if (reason == ErrorDetails::REASON_REQUEST_TOO_LARGE && !details.has_limit()) {
    details.set_limit(static_cast<int64_t>(options->request_bytes_max));
  }
  return WithDetails(error, details);
}

}  // namespace kv::api
