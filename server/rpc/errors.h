// The errors of etcd's API: code and exact text. Clients compare the texts, so
// neither may change.
#pragma once

#include <cstdint>
#include <span>
#include <string_view>

#include "absl/status/status.h"
#include "server/replica/replica.h"

namespace kv::api {

enum class Error : uint8_t {
  kEmptyKey,
  kKeyNotFound,
  kValueProvided,
  kLeaseProvided,
  kTooManyOps,
  kDuplicateKey,
  kInvalidClientApiVersion,
  kInvalidSortOption,
  kMemberBadUrls,
  kRequestTooLarge,
  kUserEmpty,
  kRoleEmpty,
  kAuthFailed,
  kPermissionNotGiven,
  kInvalidAuthMgmt,
  kAuthOldRevision,
  kWrongDowngradeVersionFormat,
  kInvalidDowngradeTargetVersion,
  kCompacted,
  kFutureRevision,
  kLeaseTtlTooLarge,
  kNoSpace,
  kTooManyRequests,
  kLeaseNotFound,
  kMemberNotFound,
  kLeaseExists,
  kMemberExists,
  kPeerUrlExists,
  kMemberNotEnoughStarted,
  kMemberNotLearner,
  kLearnerNotReady,
  kTooManyLearners,
  kClusterIdMismatch,
  kRootUserNotExist,
  kRootRoleNotExist,
  kUserAlreadyExists,
  kUserNotFound,
  kRoleAlreadyExists,
  kRoleNotFound,
  kRoleNotGranted,
  kPermissionNotGranted,
  kAuthNotEnabled,
  kNotLeader,
  kNotCapable,
  kNotSupportedForLearner,
  kBadLeaderTransferee,
  kClusterVersionUnavailable,
  kDowngradeInProcess,
  kNoInflightDowngrade,
  kNoLeader,
  kLeaderChanged,
  kStopped,
  kTimeout,
  kTimeoutDueToLeaderFail,
  kTimeoutDueToConnectionLost,
  kTimeoutWaitAppliedIndex,
  kUnhealthy,
  kCorrupt,
  kPermissionDenied,
  kInvalidAuthToken,
  kWatchCanceled,
  kCanceled,
  kDeadlineExceeded,
};

struct ContractError {
  Error error;
  absl::StatusCode code;
  std::string_view text;
};

// All errors, in the order of the enumeration.
std::span<const ContractError> ContractErrors();

absl::Status ToStatus(Error error);

// The client's error for a failed request to the replica. Only after kUnknown may a write have
// happened; no client retries a write automatically on that text.
absl::Status ToStatus(ReplicaError error);

// For a request whose client has disconnected, has canceled it, or has timed out.
absl::Status CanceledError();
// The client's error for a failed read. A read that was cancelled although its client still waits
// had to end for the reads of other connections.
absl::Status OfRead(absl::Status status);

}  // namespace kv::api
