// Errors that depend on the state, with the codes and texts of etcd. Errors that follow from the
// request alone are in server/services.
#pragma once

#include <cstdint>
#include <string_view>

#include "absl/status/status.h"
#include "base/status.h"

namespace kv {

// The body of a log entry's command is not a message of this type.
inline absl::Status MalformedCommandError(std::string_view type) {
  return MakeStatus(absl::StatusCode::kInvalidArgument,
                    "malformed command: its body is not a {}; nothing was changed", type);
}
inline absl::Status KeyNotFoundError() {
  return absl::InvalidArgumentError("etcdserver: key not found");
}
inline absl::Status LeaseNotFoundError() {
  return absl::NotFoundError("etcdserver: requested lease not found");
}
inline absl::Status LeaseExistsError() {
  return absl::FailedPreconditionError("etcdserver: lease already exists");
}
// Internal: the revoke deleted a part of the keys and must be proposed again.
inline absl::Status LeaseHasMoreError() {
  return absl::AbortedError("the lease has too many keys for one command; revoke it again");
}
inline absl::Status LeaseTtlTooLargeError() {
  return absl::OutOfRangeError("etcdserver: too large lease TTL");
}
inline absl::Status TooManyLeasesError() {
  return absl::ResourceExhaustedError("etcdserver: too many requests");
}
inline absl::Status UserEmptyError() {
  return absl::InvalidArgumentError("etcdserver: user name is empty");
}
inline absl::Status UserNotFoundError() {
  return absl::FailedPreconditionError("etcdserver: user name not found");
}
inline absl::Status InvalidTokenError() {
  return absl::UnauthenticatedError("etcdserver: invalid auth token");
}
inline absl::Status PermissionDeniedError() {
  return absl::PermissionDeniedError("etcdserver: permission denied");
}
inline absl::Status NoSpaceError() {
  return absl::ResourceExhaustedError("etcdserver: mvcc: database space exceeded");
}
inline absl::Status CorruptError() { return absl::DataLossError("etcdserver: corrupt cluster"); }
inline absl::Status DowngradeInProcessError() {
  return absl::FailedPreconditionError("etcdserver: cluster has a downgrade job in progress");
}
// The response to a read is too large for a message.
inline absl::Status TooLargeError(uint64_t bytes_max) {
  return MakeStatus(absl::StatusCode::kResourceExhausted,
                    "the response is larger than {} bytes; set a limit, or use RangeStream",
                    bytes_max);
}

}  // namespace kv
