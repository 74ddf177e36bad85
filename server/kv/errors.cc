#include "server/kv/errors.h"

#include "base/status.h"

namespace kv {

absl::Status MalformedCommandError(std::string_view type) {
  return MakeStatus(absl::StatusCode::kInvalidArgument,
                    "malformed command: its body is not a {}; nothing was changed", type);
}
absl::Status KeyNotFoundError() {
  return MakeStatus(absl::StatusCode::kInvalidArgument, "etcdserver: key not found");
}
absl::Status LeaseNotFoundError() {
  return MakeStatus(absl::StatusCode::kNotFound, "etcdserver: requested lease not found");
}
absl::Status LeaseExistsError() {
  return MakeStatus(absl::StatusCode::kFailedPrecondition, "etcdserver: lease already exists");
}
absl::Status LeaseHasMoreError() {
  return MakeStatus(absl::StatusCode::kAborted,
                    "the lease has too many keys for one command; revoke it again");
}
absl::Status LeaseTtlTooLargeError() {
  return MakeStatus(absl::StatusCode::kOutOfRange, "etcdserver: too large lease TTL");
}
absl::Status TooManyLeasesError() {
  return MakeStatus(absl::StatusCode::kResourceExhausted, "etcdserver: too many requests");
}
absl::Status UserEmptyError() {
  return MakeStatus(absl::StatusCode::kInvalidArgument, "etcdserver: user name is empty");
}
absl::Status UserNotFoundError() {
  return MakeStatus(absl::StatusCode::kFailedPrecondition, "etcdserver: user name not found");
}
absl::Status InvalidTokenError() {
  return MakeStatus(absl::StatusCode::kUnauthenticated, "etcdserver: invalid auth token");
}
absl::Status PermissionDeniedError() {
  return MakeStatus(absl::StatusCode::kPermissionDenied, "etcdserver: permission denied");
}
absl::Status NoSpaceError() {
  return MakeStatus(absl::StatusCode::kResourceExhausted,
                    "etcdserver: mvcc: database space exceeded");
}
absl::Status CorruptError() {
  return MakeStatus(absl::StatusCode::kDataLoss, "etcdserver: corrupt cluster");
}
absl::Status DowngradeInProcessError() {
  return MakeStatus(absl::StatusCode::kFailedPrecondition,
                    "etcdserver: cluster has a downgrade job in progress");
}

absl::Status TooLargeError(uint64_t bytes_max) {
  return MakeStatus(absl::StatusCode::kResourceExhausted,
                    "the response is larger than {} bytes; set a limit, or use RangeStream",
                    bytes_max);
}

}  // namespace kv
