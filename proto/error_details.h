// Attaches kvd.v1.ErrorDetails to errors and reads them back, in the server and in its clients.
//
// An error gets its reason where it is created. Those without one, such as etcd's, are classified
// by DetailsOf.
#pragma once

#include <cstdint>
#include <optional>

#include "absl/status/status.h"
#include "base/status_tag.h"
#include "proto/kvd/v1/kv.pb.h"

namespace kv {

using ErrorDetails = kvd::v1::ErrorDetails;

inline constexpr char kErrorTrailer[] = "kvd-error-bin";
// The tag's subject is an encoded ErrorDetails.
inline constexpr StatusTag kErrorDetailsTag{"kvd/error-details"};

absl::Status WithDetails(absl::Status error, const ErrorDetails& details);
absl::Status WithReason(ErrorDetails::Reason reason, absl::Status error,
                        std::optional<uint64_t> limit = std::nullopt);
absl::Status WithOutcome(ErrorDetails::Outcome outcome, absl::Status error);

// Returns the attached details. A missing reason comes from etcd's definition of the error, or else
// from the status code, and a missing outcome follows from the code and the reason. That outcome
// only holds for a member's own errors. An OK status has empty details.
ErrorDetails DetailsOf(const absl::Status& status);
inline ErrorDetails::Reason ReasonOf(const absl::Status& status) {
  return DetailsOf(status).reason();
}

// Whether this attempt certainly changed nothing.
inline bool IsNotApplied(const ErrorDetails& details) {
  return details.outcome() == ErrorDetails::OUTCOME_NOT_APPLIED;
}

}  // namespace kv
