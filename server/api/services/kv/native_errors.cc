#include "server/api/services/kv/native_errors.h"

#include <array>
#include <string_view>

#include "base/status.h"
#include "proto/etcd/errors.h"
#include "server/net/http/grpc_wire.h"

namespace kv::api {
namespace {

// A rule that translates one error of the etcd API for kvd.v1.KV.
struct NativeError {
  std::string_view original;  // The beginning of the original message.
  absl::StatusCode code;
  std::string_view text = {};  // If empty, the original message is kept.
};

constexpr std::string_view kWrongPassword = "invalid user name or password";
constexpr std::string_view kBadToken = "the token is invalid or has expired; authenticate again";

constexpr auto kNativeErrors = std::to_array<NativeError>({
    {Error::kEmptyKey.text, Error::Code::kInvalidArgument, "the key must not be empty"},
    {Error::kKeyNotFound.text, Error::Code::kNotFound,
     "keep_ttl needs an existing key, but the key has expired or does not exist; nothing was "
     "changed; set ttl_seconds to create it"},
    {"a request to ", Error::Code::kInvalidArgument},
    {"the headers of the request are larger", Error::Code::kInvalidArgument},
    {Error::kUserEmpty.text, Error::Code::kUnauthenticated,
     "credentials are missing; call Authenticate, and send its token in the metadata "
     "\"authorization: Bearer TOKEN\""},
    {Error::kAuthFailed.text, Error::Code::kUnauthenticated, kWrongPassword},
    {"auth: authentication failed", Error::Code::kUnauthenticated, kWrongPassword},
    {Error::kInvalidAuthToken.text, Error::Code::kUnauthenticated, kBadToken},
    {Error::kAuthOldRevision.text, Error::Code::kUnauthenticated, kBadToken},
    {Error::kCompacted.text, Error::Code::kOutOfRange,
     "the revision has been compacted; start over from the current contents"},
    {Error::kFutureRevision.text, Error::Code::kOutOfRange,
     "the revision is in the future; the store has not reached it"},
    {Error::kNoSpace.text, Error::Code::kResourceExhausted,
     "the store is full; the request was not applied; see \"kvctl status\""},
    {Error::kTooManyRequests.text, Error::Code::kResourceExhausted,
     "this member is overloaded; the request was not applied; try again later"},
    {Error::kNoLeader.text, Error::Code::kUnavailable, "this member has no leader"},
    {Error::kLeaderChanged.text, Error::Code::kUnavailable, "the leader changed"},
    {Error::kStopped.text, Error::Code::kUnavailable, "this member is stopping"},
    {Error::kTimeout.text, Error::Code::kUnavailable,
     "this member could not catch up with the leader in time"},
    {Error::kNotSupportedForLearner.text, Error::Code::kUnavailable,
     "this member is a learner, which serves only reads with allow_stale"},
});

}  // namespace

absl::Status NativeErrors::operator()(const absl::Status& error) const {
  absl::StatusCode code = error.code();
  std::string_view text = TextForClients(error);
  if (text == Error::kRequestTooLarge.text || text.starts_with("grpc: received message") ||
      text.starts_with("the JSON text of the request is larger")) {
    return InvalidArgument("the request is too large; the limit is {} bytes (--max-request-bytes)",
                           request_bytes_max);
  }
  if (text == Error::kTooManyOps.text) {
    return InvalidArgument(
        "the batch is too large; the limit is {} keys, conditions or writes (--max-txn-ops)",
        txn_ops_max);
  }
  if (text.starts_with("the response is larger than")) {
    return InvalidArgument("{}; read fewer keys at a time", text.substr(0, text.find(';')));
  }
  if (writes && text == Error::kTimeout.text) {
    code = absl::StatusCode::kDeadlineExceeded;
    text = "the request timed out";
  }
  for (const NativeError& known : kNativeErrors) {
    if (!text.starts_with(known.original)) continue;
    code = known.code;
    if (!known.text.empty()) text = known.text;
    break;
  }
  constexpr std::string_view kEtcdPrefix = "etcdserver: ";
  if (text.starts_with(kEtcdPrefix)) text.remove_prefix(kEtcdPrefix.size());
  std::string_view outcome;
  if (code == absl::StatusCode::kUnavailable) outcome = "; the request was not applied";
  if (writes && code == absl::StatusCode::kDeadlineExceeded) outcome = "; it may have been applied";
  return MakeStatus(code, "{}{}", text, outcome);
}

}  // namespace kv::api
