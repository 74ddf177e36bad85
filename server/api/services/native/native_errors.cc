#include "server/api/services/native/native_errors.h"

#include <string>
#include <string_view>

#include "base/status.h"
#include "proto/error_details.h"
#include "proto/etcd/errors.h"
#include "server/net/http/grpc_wire.h"

namespace kv::api {
namespace {

// Returns the native code and text of an error that kvd shares with etcd's API.
absl::Status Reword(const absl::Status& error, const ErrorDetails& details) {
  std::string_view text = TextForClients(error);
  const bool from_etcd = FindEtcdError(text) != nullptr;
  switch (details.reason()) {
    case ErrorDetails::REASON_REQUEST_TOO_LARGE:
      if (!from_etcd && !kMessageTooLargeTag.IsOn(error)) return InvalidArgument(text);
      return InvalidArgument(
          "the request is too large; the limit is {} bytes (--max-request-bytes)", details.limit());
    case ErrorDetails::REASON_TOO_MANY_OPERATIONS:
      return InvalidArgument(
          "the batch is too large; the limit is {} keys, conditions or writes (--max-txn-ops)",
          details.limit());
    case ErrorDetails::REASON_RESPONSE_TOO_LARGE:
      return InvalidArgument("the response is larger than {} bytes; read fewer keys at a time",
                             details.limit());
    case ErrorDetails::REASON_KEY_NOT_FOUND:
      if (absl::IsNotFound(error)) break;
      return NotFound(
          "keep_ttl needs an existing key, but the key has expired or does not exist; nothing was "
          "changed; set ttl_seconds to create it");
    case ErrorDetails::REASON_LEASE_NOT_FOUND:
      return NotFound("the lease has expired or was revoked");
    case ErrorDetails::REASON_CREDENTIALS_MISSING:
      return absl::UnauthenticatedError(
          "credentials are missing; call Authenticate, and send its token in the metadata "
          "\"authorization: Bearer TOKEN\"");
    case ErrorDetails::REASON_CREDENTIALS_REJECTED:
      if (!from_etcd) break;
      return absl::UnauthenticatedError("invalid user name or password");
    case ErrorDetails::REASON_TOKEN_INVALID:
      return absl::UnauthenticatedError("the token is invalid or has expired; authenticate again");
    case ErrorDetails::REASON_COMPACTED:
      return OutOfRange("the revision has been compacted; start over from the current contents");
    case ErrorDetails::REASON_FUTURE_REVISION:
      return OutOfRange("the revision is in the future; the store has not reached it");
    case ErrorDetails::REASON_STORE_FULL:
      return ResourceExhausted(
          "the store is full; the request was not applied; see \"kvctl status\"");
    case ErrorDetails::REASON_OVERLOADED:
      if (!from_etcd) break;
      return ResourceExhausted(
          "this member is overloaded; the request was not applied; try again later");
    case ErrorDetails::REASON_NO_LEADER:
      return Unavailable("this member has no leader");
    case ErrorDetails::REASON_LEADER_CHANGED:
      return Unavailable("the leader changed");
    case ErrorDetails::REASON_STOPPING:
      return Unavailable("this member is stopping");
    case ErrorDetails::REASON_TIMED_OUT:
      if (!from_etcd) break;
      if (!IsNotApplied(details)) return absl::DeadlineExceededError("the request timed out");
      return Unavailable("this member could not catch up with the leader in time");
    case ErrorDetails::REASON_LEARNER:
      return Unavailable("this member is a learner, which serves only reads with allow_stale");
    default:
      break;
  }
  if (text == Error::kEmptyKey.text) return InvalidArgument("the key must not be empty");
  constexpr std::string_view kEtcdPrefix = "etcdserver: ";
  if (text.starts_with(kEtcdPrefix)) text.remove_prefix(kEtcdPrefix.size());
  return {error.code(), std::string(text)};
}

}  // namespace

absl::Status ToNativeError(const absl::Status& error) {
  const ErrorDetails details = DetailsOf(error);
  const absl::Status reworded = Reword(error, details);
  std::string_view outcome;
  if (IsNotApplied(details)) {
    if (absl::IsUnavailable(reworded)) outcome = "; the request was not applied";
  } else if (absl::IsUnavailable(reworded) || absl::IsDeadlineExceeded(reworded)) {
    outcome = "; it may have been applied";
  }
  return WithDetails(MakeStatus(reworded.code(), "{}{}", Message(reworded), outcome), details);
}

}  // namespace kv::api
