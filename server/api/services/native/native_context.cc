#include "server/api/services/native/native_context.h"

#include <optional>
#include <utility>

#include "base/bytes.h"
#include "base/status.h"
#include "proto/error_details.h"
#include "server/api/rpc/wire.h"
#include "server/kv/cluster_version.h"
#include "server/kv/kv_store.h"
#include "server/kv/sessions.h"

namespace kv::api {
namespace {

// Whether a member can give this reason to every retry of a write, even if an earlier attempt was
// applied. For example, that attempt may have filled the quota.
bool MayHideResult(ErrorDetails::Reason reason) {
  return reason == ErrorDetails::REASON_QUOTA_EXCEEDED ||
         reason == ErrorDetails::REASON_STORE_FULL ||
         reason == ErrorDetails::REASON_PERMISSION_DENIED ||
         reason == ErrorDetails::REASON_TOO_MUCH_WORK ||
         reason == ErrorDetails::REASON_LIMIT_REACHED;
}

}  // namespace

absl::Status NativeContext::CheckServes() const {
  if (parts_.context.learner()) return ToStatus(Error::kNotSupportedForLearner);
  // Test leader() first, because it is much cheaper.
  const bool lost = parts_.replica.leader() == 0 && parts_.context.LeaderLost();
  return lost ? ToStatus(Error::kNoLeader) : absl::OkStatus();
}

Task<> NativeContext::CheckServesVersion5(const Call& call) const {
  CO_RETURN_IF_ERROR(CheckServes());
  if (cluster_id() != 0) co_return absl::OkStatus();
  const absl::Status caught_up = co_await parts_.context.ReadIndex(call);
  if (!caught_up.ok()) co_return WithOutcome(ErrorDetails::OUTCOME_NOT_APPLIED, caught_up);
  const uint32_t version = parts_.store.cluster_version();
  if (version >= kSessionVersion) co_return absl::OkStatus();
  if (version < kMinClusterVersion) co_return Unavailable("the cluster is still starting");
  co_return WithReason(
      ErrorDetails::REASON_CLUSTER_VERSION_TOO_LOW,
      FailedPrecondition("this request needs cluster version {}, but the cluster is at version {}; "
                         "upgrade all members to kvd 0.5 or later",
                         kSessionVersion, version));
}

uint64_t NativeContext::cluster_id() const {
  if (!has_version_5_.load(std::memory_order_relaxed)) {
    if (parts_.store.cluster_version() < kSessionVersion) return 0;
    has_version_5_.store(true, std::memory_order_relaxed);
  }
  return parts_.replica.cluster_id();
}

absl::Status NativeContext::CheckCluster(uint64_t named, absl::StatusCode code) const {
  if (named == 0 || named == parts_.replica.cluster_id()) return absl::OkStatus();
  return WithReason(ErrorDetails::REASON_OTHER_CLUSTER,
                    MakeStatus(code,
                               "the request's revisions are from cluster {:x}, but this is cluster "
                               "{:x}, which may have been restored or rebuilt; read the keys again",
                               named, parts_.replica.cluster_id()));
}

Task<kvd::v1::OpenSessionResponse> NativeContext::OpenSession(const Call& call,
                                                              kvd::v1::OpenSessionRequest) {
  CO_RETURN_IF_ERROR(co_await CheckServesVersion5(call));
  // Keep users who can't write out of the log. The permission may have just been granted.
  if (!parts_.context.PermissionsOf(call.principal).MayWriteAnyKey()) {
    CO_RETURN_IF_ERROR(co_await parts_.context.ReadIndex(call));
    if (!parts_.context.PermissionsOf(call.principal).MayWriteAnyKey())
      co_return PermissionDeniedError();
  }
  kvd::internal::SessionOpen open;
  open.set_nonce(parts_.runtime.Random());
  const std::string command =
      EncodeCommand(kvd::internal::SESSION_OPEN, open.SerializeAsString(), kSessionVersion);
  CO_ASSIGN_OR_RETURN(const auto encoded,
                      co_await parts_.context.Propose<WriteResult>(call, command));
  WriteResult opened;
  CO_RETURN_IF_ERROR(Decode(encoded.bytes, &opened));
  kvd::v1::OpenSessionResponse response;
  response.set_cluster_id(parts_.replica.cluster_id());
  PutU64(*response.mutable_session(), response.cluster_id());
  PutU64(*response.mutable_session(), static_cast<uint64_t>(opened.number()));
  PutU64(*response.mutable_session(), open.nonce());
  co_return response;
}

absl::StatusOr<WriteIdentity> NativeContext::IdentityOf(const kvd::v1::WriteId& id,
                                                        uint32_t checksum) const {
  // More bits would let someone who reads the disk confirm guesses of an erased value.
  constexpr uint32_t kChecksumMask = 0xffff;
  ByteReader token(id.session());
  const uint64_t cluster = token.U64();
  const WriteIdentity identity{.session = token.U64(),
                               .nonce = token.U64(),
                               .sequence = id.sequence(),
                               .checksum = checksum & kChecksumMask};
  if (!token.AtEnd() || identity.session == 0) {
    return InvalidArgument("write_id.session must be a token from OpenSession");
  }
  if (identity.sequence == 0) return InvalidArgument("write_id.sequence must be at least 1");
  if (cluster != parts_.replica.cluster_id()) return SessionExpiredError();
  return identity;
}

Done<WriteResult> NativeContext::OrEarlierResult(const Call& call, const WriteIdentity& identity,
                                                 Done<WriteResult> done) const {
  if (identity.session == 0) return done;
  // `call` is valid until `done` has run.
  return
      [this, &call, identity, done = std::move(done)](absl::StatusOr<WriteResult> result) mutable {
        if (result.ok()) return std::move(done)(std::move(result));
        const ErrorDetails details = DetailsOf(result.status());
        if (details.is_final() || !MayHideResult(details.reason()))
          return std::move(done)(std::move(result));
        FindEarlierResult(call, identity, result.status()).Start(std::move(done));
      };
}

Task<WriteResult> NativeContext::FindEarlierResult(Call call, WriteIdentity identity,
                                                   absl::Status error) const {
  const absl::Status caught_up = co_await parts_.context.ReadIndex(call);
  if (!caught_up.ok()) co_return error;
  const std::optional<Reply> reply = co_await Await<std::optional<Reply>>([&](auto done) {
    parts_.context.After(absl::ZeroDuration(), [&, done = std::move(done)]() mutable {
      const std::string_view owner = SessionOwnerOf(call.principal.user, *parts_.store.users());
      std::move(done)(FindRememberedReply(parts_.store.Latest(), identity, owner));
    });
  });
  if (!reply) co_return error;
  CO_RETURN_IF_ERROR(reply->status);
  WriteResult result;
  CO_RETURN_IF_ERROR(Decode(reply->body, &result));
  co_return result;
}

}  // namespace kv::api
