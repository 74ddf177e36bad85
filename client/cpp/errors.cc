#include <kvd/errors.h>

#include "base/status.h"
#include "base/status_tag.h"
#include "client/cpp/backend.h"
#include "proto/error_details.h"
#include "proto/etcd/errors.h"

namespace kv::client {
namespace {

constexpr StatusTag kOutcomeUnknownTag{"kvd/outcome-unknown"};

}  // namespace

absl::Status Backend::ErrorOf(const absl::Status& error, WriteOutcome outcome,
                              const std::string& endpoint) {
  const bool outcome_unknown = outcome != WriteOutcome::kNotDone;
  const bool endpoint_timed_out = !endpoint.empty() && absl::IsDeadlineExceeded(error);
  if (!outcome_unknown && !endpoint_timed_out) return error;
  absl::Status annotated = Annotate(error, "{} (at {}{})", Message(error), endpoint,
                                    outcome_unknown ? "; the write may have been applied" : "");
  return outcome_unknown ? kOutcomeUnknownTag.AddTo(annotated) : annotated;
}

}  // namespace kv::client

namespace kvd {

bool OutcomeUnknown(const absl::Status& error) {
  return kv::client::kOutcomeUnknownTag.IsOn(error);
}

bool IsCompacted(const absl::Status& error) {
  return kv::Message(error).starts_with(kv::api::Error::kCompacted.text) ||
         kv::client::ClusterIdGuard::IsMismatch(error);
}

ErrorKind KindOf(const absl::Status& status) {
  using Details = kv::ErrorDetails;
  if (status.ok()) return ErrorKind::kNone;
  if (OutcomeUnknown(status)) return ErrorKind::kOutcomeUnknown;
  if (IsCompacted(status)) return ErrorKind::kCompacted;
  if (absl::IsUnavailable(status) || absl::IsDeadlineExceeded(status)) {
    return ErrorKind::kUnavailable;
  }
  switch (kv::ReasonOf(status)) {
    case Details::REASON_CREDENTIALS_MISSING:
    case Details::REASON_CREDENTIALS_REJECTED:
    case Details::REASON_TOKEN_INVALID:
      return ErrorKind::kUnauthenticated;
    case Details::REASON_PERMISSION_DENIED:
      return ErrorKind::kPermissionDenied;
    case Details::REASON_CONDITION_FAILED:
      return ErrorKind::kConditionFailed;
    case Details::REASON_LOCK_HELD:
      return ErrorKind::kLockHeld;
    case Details::REASON_LOCK_LOST:
      return ErrorKind::kLockLost;
    case Details::REASON_LEASE_NOT_FOUND:
      return ErrorKind::kLeaseLost;
    case Details::REASON_UNSUPPORTED:
    case Details::REASON_CLUSTER_VERSION_TOO_LOW:
      return ErrorKind::kUnsupported;
    case Details::REASON_NOT_A_NUMBER:
    case Details::REASON_OVERFLOW:
    case Details::REASON_REQUEST_TOO_LARGE:
      return ErrorKind::kInvalidRequest;
    default:
      return absl::IsInvalidArgument(status) ? ErrorKind::kInvalidRequest : ErrorKind::kOther;
  }
}

bool IsPermanent(const absl::Status& status) {
  const ErrorKind kind = KindOf(status);
  return kind == ErrorKind::kUnauthenticated || kind == ErrorKind::kPermissionDenied ||
         kind == ErrorKind::kUnsupported || kind == ErrorKind::kInvalidRequest ||
         kind == ErrorKind::kOther;
}

}  // namespace kvd
