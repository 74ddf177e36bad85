// State machine errors that are specific to kvd. etcd's errors are in proto/etcd/errors.h.
#pragma once

#include <cstdint>
#include <string_view>

#include "absl/status/status.h"
#include "base/status.h"
#include "base/status_tag.h"
#include "proto/error_details.h"
#include "proto/etcd/errors.h"

namespace kv {

// Tags the error for a request that exceeds a quota. The tag's subject is the quota's prefix.
inline constexpr StatusTag kQuotaExceededTag{"kvd/quota-exceeded"};
// Also tags such an error if it says how much is stored under the prefix. The subject is the flag
// of `kvctl quota set` for the limit.
inline constexpr StatusTag kQuotaUsageTag{"kvd/quota-usage"};

// The error for a command whose body does not parse as the protobuf message `type`.
inline absl::Status MalformedCommandError(std::string_view type) {
  return InvalidArgument("malformed command: the body is not a valid {}; nothing was changed",
                         type);
}

inline absl::Status UnknownKindError(uint32_t kind) {
  return InvalidArgument("malformed command: unknown kind {}; nothing was changed", kind);
}

// Tells the proposer that a lease revoke deleted only some of the lease's keys and must be proposed
// again. This error is internal to kvd.
inline absl::Status LeaseHasMoreError() {
  return absl::AbortedError("the lease has too many keys to delete at once; retry the revocation");
}
inline absl::Status PermissionDeniedError() { return ToStatus(api::Error::kPermissionDenied); }
// The error for a read whose response is too large for a message.
inline absl::Status TooLargeError(uint64_t bytes_max) {
  return WithReason(
      ErrorDetails::REASON_RESPONSE_TOO_LARGE,
      ResourceExhausted("the response is larger than {} bytes; set a limit, or use RangeStream",
                        bytes_max),
      bytes_max);
}

}  // namespace kv
