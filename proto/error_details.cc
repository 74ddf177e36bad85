#include "proto/error_details.h"

#include <string>
#include <utility>

#include "proto/etcd/errors.h"

namespace kv {
namespace {

using Code = absl::StatusCode;

ErrorDetails::Reason ReasonOfCode(Code code) {
  switch (code) {
    case Code::kInvalidArgument:
    case Code::kOutOfRange:
      return ErrorDetails::REASON_INVALID_REQUEST;
    case Code::kNotFound:
      return ErrorDetails::REASON_NOT_FOUND;
    case Code::kAlreadyExists:
      return ErrorDetails::REASON_ALREADY_EXISTS;
    case Code::kPermissionDenied:
      return ErrorDetails::REASON_PERMISSION_DENIED;
    case Code::kUnauthenticated:
      return ErrorDetails::REASON_CREDENTIALS_REJECTED;
    case Code::kResourceExhausted:
      return ErrorDetails::REASON_LIMIT_REACHED;
    case Code::kFailedPrecondition:
    case Code::kAborted:
      return ErrorDetails::REASON_WRONG_STATE;
    case Code::kUnimplemented:
      return ErrorDetails::REASON_UNSUPPORTED;
    case Code::kUnavailable:
      return ErrorDetails::REASON_NOT_READY;
    case Code::kDataLoss:
      return ErrorDetails::REASON_MEMBER_CORRUPT;
    case Code::kDeadlineExceeded:
      return ErrorDetails::REASON_TIMED_OUT;
    case Code::kCancelled:
      return ErrorDetails::REASON_CANCELED;
    default:
      return ErrorDetails::REASON_INTERNAL;
  }
}

ErrorDetails::Outcome OutcomeOf(Code code, ErrorDetails::Reason reason) {
  if (reason == ErrorDetails::REASON_RESPONSE_LOST) return ErrorDetails::OUTCOME_APPLIED;
  const bool is_unknown = reason == ErrorDetails::REASON_TIMED_OUT || code == Code::kUnknown ||
                          code == Code::kInternal || code == Code::kDeadlineExceeded ||
                          code == Code::kCancelled;
  return is_unknown ? ErrorDetails::OUTCOME_UNKNOWN : ErrorDetails::OUTCOME_NOT_APPLIED;
}

}  // namespace

absl::Status WithDetails(absl::Status error, const ErrorDetails& details) {
  return kErrorDetailsTag.AddTo(std::move(error), details.SerializeAsString());
}

absl::Status WithReason(ErrorDetails::Reason reason, absl::Status error,
                        std::optional<uint64_t> limit) {
  ErrorDetails details;
  details.set_reason(reason);
  if (limit) details.set_limit(static_cast<int64_t>(*limit));
  return WithDetails(std::move(error), details);
}

absl::Status WithOutcome(ErrorDetails::Outcome outcome, absl::Status error) {
  ErrorDetails details = DetailsOf(error);
  details.set_outcome(outcome);
  return WithDetails(std::move(error), details);
}

ErrorDetails DetailsOf(const absl::Status& status) {
  ErrorDetails details;
  if (status.ok()) return details;
  if (!details.ParseFromString(kErrorDetailsTag.SubjectOf(status).value_or(""))) {
    details.Clear();
    details.set_outcome(ErrorDetails::OUTCOME_UNKNOWN);
  }
  if (details.reason() == ErrorDetails::REASON_UNSPECIFIED) {
    const api::EtcdError* known = api::FindEtcdError(Message(status));
    details.set_reason(known != nullptr ? known->reason : ReasonOfCode(status.code()));
  }
  if (details.outcome() == ErrorDetails::OUTCOME_UNSPECIFIED) {
    details.set_outcome(OutcomeOf(status.code(), details.reason()));
  }
  return details;
}

}  // namespace kv
