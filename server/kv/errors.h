// Errors that depend on the state, with the codes and texts of etcd (etcd-v3-api.md §1.3). Errors
// that follow from the request alone are in server/services.
#pragma once

#include <cstdint>

#include "absl/status/status.h"

namespace kv {

absl::Status KeyNotFoundError();
// The body of a log entry's command is not a message of this type.
absl::Status MalformedCommandError(std::string_view type);
absl::Status LeaseNotFoundError();
absl::Status LeaseExistsError();
// Internal: the revoke deleted a part of the keys and must be proposed again.
absl::Status LeaseHasMoreError();
absl::Status LeaseTtlTooLargeError();
absl::Status TooManyLeasesError();
absl::Status UserEmptyError();
absl::Status UserNotFoundError();
absl::Status InvalidTokenError();
absl::Status PermissionDeniedError();
absl::Status NoSpaceError();
absl::Status CorruptError();
absl::Status DowngradeInProcessError();
// The response to a read is too large for a message.
absl::Status TooLargeError(uint64_t bytes_max);

}  // namespace kv
