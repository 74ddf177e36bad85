#include "server/api/services/lease/lease_service.h"

#include <algorithm>
#include <atomic>
#include <deque>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/check.h"
#include "base/coverage.h"
#include "base/mutex.h"
#include "base/status.h"
#include "server/api/rpc/errors.h"
#include "server/api/services/common/responses.h"
#include "server/api/services/middleware/authenticator.h"
#include "server/kv/kv_store.h"
#include "server/kv/lease_manager.h"
#include "server/kv/ttl_leases.h"
#include "server/net/http/client_memory.h"

namespace kv::api {
namespace {

// The lease limit for a user without any write permission. As in etcd, every user may grant leases,
// but read-only users must not be able to exhaust the leases or the quota.
constexpr int64_t kLeasesForReadersMax = 10'000;
// The bytes that a lease counts against the quota, as in etcd.
constexpr int64_t kLeaseCost = 64;
// A keep-alive stream stops reading while this many requests are pending.
constexpr size_t kPendingRenewalsMax = 4096;
// The memory that a pending renewal uses in its stream and in the LeaseManager together.
constexpr size_t kPendingRenewalBytes = 128;
// One call of Authorize stops after this many leases, or after kPermissionCheckTimeSlice.
constexpr size_t kPermissionChecksMax = 256;
constexpr absl::Duration kPermissionCheckTimeSlice = absl::Milliseconds(1);

// One LeaseKeepAlive stream. Responses and errors are sent in request order. The stream ends when
// the client closes it, on an error, when the leader is lost, or on shutdown.
//
// A client may renew thousands of leases on one stream, and a renewal takes a round trip between
// members. So requests that arrive during one round trip are batched into the next.
class KeepAliveStream final : public WaitingCall,
                              public std::enable_shared_from_this<KeepAliveStream> {
 public:
  KeepAliveStream(const LeaseService::Parts& parts, const Call& call,
                  Reader<etcdserverpb::LeaseKeepAliveRequest>* reader,
                  Writer<etcdserverpb::LeaseKeepAliveResponse>* writer)
      : WaitingCall(call.require_leader),
        parts_(parts),
        principal_(call.principal),
        address_(call.address),
        port_(call.port),
        token_ended_(parts.authenticator.TokenEnded(call)),
        memory_(call.memory),
        reader_(reader),
        writer_(writer) {}

  void Begin() {
    parts_.waiting.Add(shared_from_this());
    Advance();
  }

  void End(absl::Status status) override {
    {
      const MutexLock lock(mutex_);
      if (ended_) return;
      ended_ = true;
      writer_->Finish(std::move(status));
    }
    parts_.waiting.Remove(shared_from_this());
  }

 private:
  struct Renewal {
    int64_t id = 0;
    // The revision for the response header. As in etcd, it is read before renewing, so that it
    // precedes the lease's expiry.
    Revision revision = 0;
    // The auth revision before the permission check. A leader with a newer one checks again.
    uint64_t users_revision = 0;
    int64_t ttl = 0;
  };

  // Starts each step that is idle and has work: reading, authorizing, renewing and writing.
  void Advance() {
    std::vector<int64_t> batch;
    uint64_t users_revision = 0;
    std::optional<absl::Status> end;
    {
      const MutexLock lock(mutex_);
      if (ended_) return;
      if (!writing_ && renewed_ > 0) WriteNext();
      if (!reading_ && !final_status_ && pending_.size() < kPendingRenewalsMax) ReadNext();
      if (!authorizing_ && authorized_ < pending_.size()) AuthorizeNext();
      // If no batch is in flight, start one from the authorized requests that are not renewed yet.
      if (renewing_ == 0) {
        renewing_ = std::min(authorized_ - renewed_, batch_max_);
        for (size_t i = 0; i < renewing_; ++i) batch.push_back(pending_[renewed_ + i].id);
        if (renewing_ > 0)
          users_revision = pending_[renewed_].users_revision;  // The oldest request.
      }
      memory_.Resize(pending_.size() * kPendingRenewalBytes);
      if (pending_.empty() && !writing_) end = final_status_;
    }
    if (end) return End(*std::move(end));
    if (batch.empty()) return;
    if (batch.size() > 1) COVER("lease.renewals_share_a_round");
    parts_.leases.Renew(std::move(batch), RequestTimeout(parts_.options),
                        std::bind_front(&KeepAliveStream::OnRenewed, shared_from_this()),
                        LeaseClient{principal_, users_revision});
  }

  void ReadNext() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_) {
    reading_ = true;
    reader_->Read(
        [self = shared_from_this()](std::optional<etcdserverpb::LeaseKeepAliveRequest> request) {
          if (!request) return self->EndAfterResponses(absl::OkStatus());
          self->OnRequest(request->id());
        });
  }

  void OnRequest(int64_t id) {
    parts_.activity.Count(ActivityRecorder::Kind::kRead, {address_, port_, principal_.user},
                          /*key=*/{},
                          /*count=*/1, /*bytes=*/0);
    if (token_ended_()) return EndAfterResponses(ToStatus(Error::kInvalidAuthToken));
    const uint64_t users_revision = RevisionEnforcedBy(*parts_.store.users());
    const bool unlimited = parts_.context.PermissionsOf(principal_).unlimited();
    const Revision revision = parts_.store.applied_state().revision;
    {
      const MutexLock lock(mutex_);
      reading_ = false;
      if (final_status_) return;
      // An unrestricted user needs no permission check, but requests must be authorized in order.
      if (unlimited && authorized_ == pending_.size()) ++authorized_;
      pending_.push_back({.id = id, .revision = revision, .users_revision = users_revision});
    }
    Advance();
  }

  void AuthorizeNext() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_) {
    authorizing_ = true;
    std::vector<int64_t> ids(std::min(pending_.size() - authorized_, kPermissionChecksMax));
    for (size_t i = 0; i < ids.size(); ++i) ids[i] = pending_[authorized_ + i].id;
    parts_.context.After(absl::ZeroDuration(), [self = shared_from_this(), ids = std::move(ids)] {
      self->Authorize(ids);
    });
  }

  // Checks that the user may write the keys of each lease. Runs on the thread pool, because it
  // reads from disk.
  void Authorize(const std::vector<int64_t>& ids) {
    const Permissions permissions = parts_.store.PermissionsWithLeases(principal_);
    const absl::Duration until = parts_.runtime.Uptime() + kPermissionCheckTimeSlice;
    size_t allowed = 0;
    absl::Status status = permissions.CheckUser();
    for (const int64_t id : ids) {
      status.Update(permissions.CheckLease(Permissions::Access::kWrite, id));
      if (status.ok()) ++allowed;
      if (!status.ok() || parts_.runtime.Uptime() > until) break;
    }
    {
      const MutexLock lock(mutex_);
      authorizing_ = false;
      if (authorized_ == pending_.size()) return;  // FailAt has dropped these requests.
      authorized_ += allowed;
      if (!status.ok()) FailAt(authorized_, std::move(status));
    }
    Advance();
  }

  // Drops the requests from `index` on. The stream ends with `error` in place of their responses.
  void FailAt(size_t index, absl::Status error) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_) {
    pending_.resize(index);
    authorized_ = index;
    final_status_ = std::move(error);
  }

  void EndAfterResponses(absl::Status status) {
    {
      const MutexLock lock(mutex_);
      if (!final_status_) final_status_ = std::move(status);
    }
    Advance();
  }

  void OnRenewed(const LeaseResult& answer) {
    {
      const MutexLock lock(mutex_);
      for (const auto& seconds : answer.seconds) pending_[renewed_++].ttl = seconds.value_or(0);
      // The leader may renew just the first N leases of a batch. The others are sent again, so
      // limit the next batch to 2 * N.
      const bool partial = answer.seconds.size() < renewing_;
      renewing_ = 0;
      batch_max_ = partial ? 2 * answer.seconds.size() : kPendingRenewalsMax;
      if (answer.error != ReplicaError::kNone) FailAt(renewed_, ToStatus(answer.error));
    }
    Advance();
  }

  void WriteNext() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_) {
    etcdserverpb::LeaseKeepAliveResponse response;
    parts_.context.FillHeader(response.mutable_header());
    response.mutable_header()->set_revision(pending_.front().revision);
    response.set_id(pending_.front().id);
    response.set_ttl(pending_.front().ttl);
    pending_.pop_front();
    --authorized_;
    --renewed_;
    writing_ = true;
    writer_->Write(std::move(response),
                   std::bind_front(&KeepAliveStream::OnWritten, shared_from_this()));
  }

  void OnWritten(bool taken) {
    if (!taken) return End(absl::CancelledError());
    {
      const MutexLock lock(mutex_);
      writing_ = false;
    }
    Advance();
  }

  const LeaseService::Parts& parts_;
  const Principal principal_;
  const std::string address_;
  const uint16_t port_;
  const std::function<bool()> token_ended_;

  Mutex mutex_;
  // Unanswered requests, oldest first. The first `authorized_` entries have passed the permission
  // check. The first `renewed_` entries have their TTL, and the `renewing_` entries after them are
  // waiting for LeaseManager::Renew.
  std::deque<Renewal> pending_ ABSL_GUARDED_BY(mutex_);
  size_t authorized_ ABSL_GUARDED_BY(mutex_) = 0;
  size_t renewed_ ABSL_GUARDED_BY(mutex_) = 0;
  size_t renewing_ ABSL_GUARDED_BY(mutex_) = 0;
  size_t batch_max_ ABSL_GUARDED_BY(mutex_) = kPendingRenewalsMax;
  bool reading_ ABSL_GUARDED_BY(mutex_) = false;
  bool authorizing_ ABSL_GUARDED_BY(mutex_) = false;
  bool writing_ ABSL_GUARDED_BY(mutex_) = false;
  // If this is set, the stream takes no more requests, and ends after the last response.
  std::optional<absl::Status> final_status_ ABSL_GUARDED_BY(mutex_);
  HeldMemory memory_ ABSL_GUARDED_BY(mutex_);
  // The reader and the writer are valid until Finish.
  Reader<etcdserverpb::LeaseKeepAliveRequest>* const reader_ ABSL_PT_GUARDED_BY(mutex_);
  Writer<etcdserverpb::LeaseKeepAliveResponse>* const writer_ ABSL_PT_GUARDED_BY(mutex_);
  bool ended_ ABSL_GUARDED_BY(mutex_) = false;
};

// Appends the keys of a lease to an encoded LeaseTimeToLiveResponse. Runs on the ReadScheduler.
absl::Status AppendKeysOfLease(const LeaseService::Parts& parts, const Call& call, const View& view,
                               int64_t lease, const ShouldContinue& should_continue,
                               std::string& response) {
  constexpr size_t kStepBytes = size_t{64} << 10;
  const size_t bytes_max = parts.options.range_bytes_max;
  // Get the permissions after the view, so that keys written after a revocation stay hidden.
  const Permissions permissions = parts.context.PermissionsOf(call.principal);
  size_t counted = 0;
  etcdserverpb::LeaseTimeToLiveResponse key_field;
  key_field.add_keys();
  return view.VisitAttached(lease, [&](std::string_view key) -> absl::Status {
    RETURN_IF_ERROR(permissions.CheckKeys(Permissions::Access::kRead, key, {}));
    key_field.mutable_keys(0)->assign(key);
    KV_CHECK(key_field.AppendToString(&response));
    if (response.size() > bytes_max) return TooLargeError(bytes_max);
    if (response.size() < counted + kStepBytes) return absl::OkStatus();
    counted = response.size();
    return should_continue.Hold(counted) ? absl::OkStatus() : CanceledError();
  });
}

struct ReadWithTimeLeft {
  ReadResult read;
  std::optional<LeaseResult> time_left;  // If set, it is a recent answer from the leader.
};

// Waits until this member is up to date. Meanwhile it asks the leader for the remaining time of
// `lease`, if any, which saves a round trip unless either of the two is slow.
void ReadAndAskTimeLeft(const LeaseService::Parts& parts, const std::optional<Lease>& lease,
                        absl::Duration timeout,
                        absl::AnyInvocable<void(ReadWithTimeLeft) &&> done) {
  static constexpr absl::Duration kAnswerAgeMax = absl::Milliseconds(500);
  struct Join {
    void Arrive() {
      if (--awaited > 0) return;
      if (runtime->Uptime() - began > kAnswerAgeMax) results.time_left.reset();
      std::move(done)(std::move(results));
    }
    Runtime* runtime = nullptr;
    absl::Duration began;
    absl::AnyInvocable<void(ReadWithTimeLeft) &&> done;
    ReadWithTimeLeft results;
    std::atomic<int> awaited = 1;
  };
  const auto join = std::make_shared<Join>();
  join->runtime = &parts.runtime;
  join->began = parts.runtime.Uptime();
  join->done = std::move(done);
  if (lease && parts.replica.leader() != 0) {
    ++join->awaited;
    const auto keep = [join](LeaseResult time_left) {
      if (time_left.error == ReplicaError::kNone) join->results.time_left = std::move(time_left);
      join->Arrive();
    };
    parts.leases.TimeLeft({lease->id}, lease->granted, std::min(timeout, kAnswerAgeMax), keep);
  }
  parts.replica.Read(timeout, [join](ReadResult read) {
    join->results.read = read;
    join->Arrive();
  });
}

// `continues` means that an earlier command for this revoke has deleted only some of the keys.
std::string RevokeCommand(const etcdserverpb::LeaseRevokeRequest& request, bool continues) {
  constexpr auto kKind = kvd::internal::LEASE_REVOKE;
  if (!continues) return EncodeCommand(kKind, request.SerializeAsString()) + EncodeAuthorized();
  return EncodeCommand(kKind, request.SerializeAsString(), kEndedLeaseVersion) +
         EncodeContinuesRevoke();
}

// Fails if the user has reached a lease limit.
absl::Status CheckLeaseLimits(const LeaseService::Parts& parts, const Principal& principal) {
  const Permissions permissions = parts.context.PermissionsOf(principal);
  if (permissions.unlimited()) return absl::OkStatus();
  // Check the user here, because locks and elections call Grant directly, without the middleware.
  RETURN_IF_ERROR(permissions.CheckUser());
  const int64_t owned = parts.store.mvcc()->CountLeasesOf(principal.user);
  // Leases without an owner count too, because this user might have created them before
  // authentication was enabled.
  if (!permissions.MayWriteAnyKey() &&
      owned + parts.store.mvcc()->CountLeasesOf("") >= kLeasesForReadersMax) {
    return ToStatus(Error::kTooManyRequests);
  }
  // The state machine also enforces the user's share, but checking here keeps a flood of failing
  // grants out of the log.
  return CheckLeaseShare(principal.user, owned, CountClientLeases(*parts.store.mvcc()));
}

// Lists the leases of a non-root user, ordered by ID. A lease without an owner is listed if it has
// keys and the user may read them all. Runs on the ReadScheduler.
absl::StatusOr<Encoded<etcdserverpb::LeaseLeasesResponse>> ListOwnLeases(
    const LeaseService::Parts& parts, const Principal& principal,
    const ShouldContinue& should_continue) {
  constexpr size_t kPageLeases = 1000;  // Small, because copying a page blocks writes.
  const View view = parts.store.Latest();
  const Permissions permissions(parts.store.users(), principal,
                                std::bind_front(&View::FindAttached, &view));
  RETURN_IF_ERROR(permissions.CheckAuthenticated());
  etcdserverpb::LeaseLeasesResponse response;
  response.mutable_header()->set_revision(view.revision());
  for (int64_t from = INT64_MIN;;) {
    const std::vector<Lease> page = parts.store.mvcc()->Leases(from, kPageLeases);
    for (const Lease& lease : page) {
      if (!should_continue()) return CanceledError();
      if (lease.ended()) continue;
      if (lease.owner == principal.user) response.add_leases()->set_id(lease.id);
      if (!lease.owner.empty()) continue;
      const absl::Status readable = permissions.CheckLease(Permissions::Access::kRead, lease.id);
      if (absl::IsPermissionDenied(readable)) continue;
      RETURN_IF_ERROR(readable);
      ASSIGN_OR_RETURN(const std::optional<std::string> key, view.FindAttached(lease.id, {}));
      if (key) response.add_leases()->set_id(lease.id);
    }
    if (page.size() < kPageLeases || page.back().id == INT64_MAX) break;
    from = page.back().id + 1;
  }
  return EncodeResponse<etcdserverpb::LeaseLeasesResponse>(parts.context, std::move(response));
}

}  // namespace

Task<Encoded<etcdserverpb::LeaseGrantResponse>> LeaseService::Grant(
    const Call& call, etcdserverpb::LeaseGrantRequest request) {
  return GrantWith(call, std::move(request), {});
}

Task<Encoded<etcdserverpb::LeaseGrantResponse>> LeaseService::GrantWith(
    const Call& call, etcdserverpb::LeaseGrantRequest request, std::string fields) {
  CO_RETURN_IF_ERROR(CheckLeaseLimits(parts_, call.principal));
  if (!parts_.space.HasRoom(kLeaseCost)) {
    co_return co_await Await<absl::Status>([&](auto done) {
      parts_.space.RejectWrite(kLeaseCost, parts_.context.TimeoutFor(call), std::move(done));
    });
  }
  if (request.ttl() > kLeaseTtlMax) co_return ToStatus(Error::kLeaseTtlTooLarge);
  if (IsTtlLease(request.id())) co_return ReservedLeaseIdError();
  if (request.id() != 0 && !parts_.context.PermissionsOf(call.principal).MayWriteAnyKey()) {
    // Read-only users must not be able to fill the log with failing grants, so check first that the
    // ID is free.
    CO_RETURN_IF_ERROR(co_await parts_.context.ReadIndex(call));
    CO_RETURN_IF_ERROR(parts_.context.PermissionsOf(call.principal).CheckUser());
    if (parts_.store.mvcc()->FindLease(request.id())) co_return ToStatus(Error::kLeaseExists);
  }
  request.set_ttl(std::max(request.ttl(), LeaseTtlMin(parts_.options.election_timeout)));
  const bool server_chooses_id = request.id() == 0;
  while (true) {
    // As in etcd, an id that the server chooses is positive. It must not be predictable, because
    // any user who knows the id of a lease without keys can revoke it, or attach a key to it.
    if (server_chooses_id) request.set_id(static_cast<int64_t>(parts_.runtime.Random() >> 1));
    // Pick another ID if this one is reserved for the leases that implement key TTLs.
    if (IsTtlLease(request.id())) continue;
    auto response = co_await parts_.context.Propose<etcdserverpb::LeaseGrantResponse>(
        call, EncodeCommand(kvd::internal::LEASE_GRANT, request.SerializeAsString()) + fields);
    // Retry if the random ID is in use, or is 0, which fails with kLeaseNotFound.
    const bool taken_or_zero = response.status() == ToStatus(Error::kLeaseExists) ||
                               response.status() == ToStatus(Error::kLeaseNotFound);
    if (!server_chooses_id || !taken_or_zero) co_return response;
  }
}

Task<Encoded<etcdserverpb::LeaseRevokeResponse>> LeaseService::Revoke(
    const Call& call, etcdserverpb::LeaseRevokeRequest request) {
  // Check the permissions before proposing, because the leader rejects renewals as soon as a revoke
  // commits, even one that then fails.
  if (!parts_.context.PermissionsOf(call.principal).unlimited()) {
    CO_RETURN_IF_ERROR(co_await parts_.context.ReadIndex(call));
    const auto find = [&](const ShouldContinue&) -> absl::StatusOr<bool> {
      const Permissions permissions = parts_.store.PermissionsWithLeases(call.principal);
      RETURN_IF_ERROR(permissions.CheckUser());
      RETURN_IF_ERROR(permissions.CheckLease(Permissions::Access::kWrite, request.id()));
      const std::optional<Lease> lease = parts_.store.mvcc()->FindLease(request.id());
      if (lease && IsTtlLease(*lease)) return TtlLeaseRevokeError();
      return lease.has_value();
    };
    CO_ASSIGN_OR_RETURN(const bool exists,
                        co_await RunRead(parts_.reads, ReadScheduler::Long(call), find));
    if (!exists) co_return ToStatus(Error::kLeaseNotFound);
  }
  for (bool first = true;; first = false) {
    // A lease with many keys takes several commands to revoke. The leader deletes the remaining
    // keys too, so it may finish first and free the ID for reuse. Mark the later commands as
    // continuations, so that they can't revoke a new lease with that ID.
    const std::string command = RevokeCommand(request, /*continues=*/!first);
    auto response =
        co_await parts_.context.Propose<etcdserverpb::LeaseRevokeResponse>(call, command);
    if (response.status() == LeaseHasMoreError()) continue;
    if (first || response.ok() || absl::IsUnknown(response.status())) co_return response;
    if (response.status() == ToStatus(Error::kLeaseNotFound)) {  // The leader has deleted the rest.
      const Reply revoked = ReplyWithRevision(parts_.store.applied_state().revision,
                                              etcdserverpb::LeaseRevokeResponse());
      co_return Encoded<etcdserverpb::LeaseRevokeResponse>{parts_.context.WithHeader(revoked.body)};
    }
    // Return Unknown, because an earlier iteration has already deleted some keys.
    co_return UnknownError(
        "revoking the lease failed after deleting some of its keys: {}; revoke the lease again",
        Message(response.status()));
  }
}

Task<int64_t> LeaseService::Renew(const Call& call, int64_t lease) {
  const LeaseClient client{call.principal, RevisionEnforcedBy(*parts_.store.users())};
  if (!parts_.context.PermissionsOf(call.principal).unlimited()) {
    const auto check = [&](const ShouldContinue&) -> absl::StatusOr<bool> {
      const Permissions permissions = parts_.store.PermissionsWithLeases(call.principal);
      RETURN_IF_ERROR(permissions.CheckUser());
      RETURN_IF_ERROR(permissions.CheckLease(Permissions::Access::kWrite, lease));
      return true;
    };
    ReadScheduler::Request read_request = ReadScheduler::Long(call);
    read_request.kind = ReadScheduler::Kind::kPoint;
    CO_RETURN_IF_ERROR((co_await RunRead(parts_.reads, read_request, check)).status());
  }
  const LeaseResult renewed = co_await Await<LeaseResult>([&](auto done) {
    parts_.leases.Renew({lease}, parts_.context.TimeoutFor(call), std::move(done), client);
  });
  CO_RETURN_IF_ERROR(ToStatus(renewed.error));
  const int64_t ttl = renewed.seconds.front().value_or(0);
  if (ttl <= 0) co_return ToStatus(Error::kLeaseNotFound);
  co_return ttl;
}

void LeaseService::KeepAlive(const Call& call, Reader<etcdserverpb::LeaseKeepAliveRequest>* reader,
                             Writer<etcdserverpb::LeaseKeepAliveResponse>* writer) {
  std::make_shared<KeepAliveStream>(parts_, call, reader, writer)->Begin();
}

Task<Encoded<etcdserverpb::LeaseTimeToLiveResponse>> LeaseService::TimeToLive(
    const Call& call, etcdserverpb::LeaseTimeToLiveRequest request) {
  const int64_t id = request.id();
  const absl::Duration timeout = parts_.context.TimeoutFor(call);
  const std::optional<Lease> before = parts_.store.mvcc()->FindLease(id);
  ReadWithTimeLeft results = co_await Await<ReadWithTimeLeft>(
      [&](auto done) { ReadAndAskTimeLeft(parts_, before, timeout, std::move(done)); });
  if (call.phases != nullptr) call.phases->Add(results.read.phases);
  CO_RETURN_IF_ERROR(ToStatus(results.read.error));
  CO_RETURN_IF_ERROR(parts_.context.PermissionsOf(call.principal).CheckAuthenticated());
  std::optional<int64_t> seconds;  // Empty for an unknown lease.
  // The response describes this lease. If another one takes over its ID during the call, the lease
  // has ended, and the response says so.
  const std::optional<Lease> applied = parts_.store.mvcc()->FindLease(id);
  if (applied && IsOpenTtlLease(*applied)) {
    // The lease is shared by keys with a TTL (kv/ttl_leases.h), and its countdown hasn't started.
    // Ignore the leader, which may not have applied the put that created the lease yet.
    seconds = applied->ttl;
  } else if (applied) {
    // If the lease has changed, the leader may have answered for its earlier state.
    if (!results.time_left || applied != before) {
      results.time_left = co_await Await<LeaseResult>([&](auto done) {
        parts_.leases.TimeLeft({id}, applied->granted, timeout, std::move(done));
      });
    }
    CO_RETURN_IF_ERROR(ToStatus(results.time_left->error));
    seconds = results.time_left->seconds.front();
  }
  ReadScheduler::Request read_request = ReadScheduler::Long(call);
  if (!request.keys() || !seconds) read_request.kind = ReadScheduler::Kind::kPoint;
  const auto describe = [&](const ShouldContinue& should_continue)
      -> absl::StatusOr<Encoded<etcdserverpb::LeaseTimeToLiveResponse>> {
    // Take the view first. If the lease still exists afterward, the view has its keys.
    const View view = parts_.store.Latest();
    std::optional<Lease> lease = seconds ? parts_.store.mvcc()->FindLease(id) : std::nullopt;
    if (lease && IsGrantedAfter(*lease, applied->granted)) lease.reset();
    etcdserverpb::LeaseTimeToLiveResponse response;
    response.mutable_header()->set_revision(view.revision());
    response.set_id(id);
    response.set_ttl(lease ? *seconds : -1);
    if (lease) response.set_grantedttl(lease->ttl);
    auto encoded =
        EncodeResponse<etcdserverpb::LeaseTimeToLiveResponse>(parts_.context, std::move(response));
    if (!lease || !request.keys()) return encoded;
    RETURN_IF_ERROR(AppendKeysOfLease(parts_, call, view, id, should_continue, encoded->bytes));
    return encoded;
  };
  co_return co_await RunRead(parts_.reads, read_request, describe);
}

Task<Encoded<etcdserverpb::LeaseLeasesResponse>> LeaseService::Leases(
    const Call& call, etcdserverpb::LeaseLeasesRequest) {
  CO_RETURN_IF_ERROR(co_await parts_.context.ReadIndex(call));
  if (!parts_.context.PermissionsOf(call.principal).unlimited()) {
    const auto own = [&](const ShouldContinue& should_continue) {
      return ListOwnLeases(parts_, call.principal, should_continue);
    };
    co_return co_await RunRead(parts_.reads, ReadScheduler::Long(call), own);
  }
  // Only one call sorts at a time, because renewals wait while the lease loop sorts all leases.
  Throttle::Ticket ticket = co_await Await<Throttle::Ticket>(
      [&](auto done) { sorts_.Acquire(call, Throttle::kCostMax, std::move(done)); });
  if (ticket == nullptr) co_return CanceledError();
  const auto ids = co_await Await<std::vector<int64_t>>(
      [&](auto done) { parts_.leases.InOrder(std::move(done)); });
  const HeldMemory held(call.memory, ids.size() * sizeof(int64_t));
  // `ticket` stays held until the response is built, so only one call at a time keeps all the IDs.
  const auto list =
      [&](const ShouldContinue&) -> absl::StatusOr<Encoded<etcdserverpb::LeaseLeasesResponse>> {
    // Check again, because the user might have lost the root role while the call waited.
    RETURN_IF_ERROR(parts_.context.PermissionsOf(call.principal).CheckRoot());
    etcdserverpb::LeaseLeasesResponse response;
    response.mutable_header()->set_revision(parts_.store.applied_state().revision);
    for (const int64_t id : ids) response.add_leases()->set_id(id);
    return EncodeResponse<etcdserverpb::LeaseLeasesResponse>(parts_.context, std::move(response));
  };
  co_return co_await RunRead(parts_.reads, ReadScheduler::Long(call), list);
}

}  // namespace kv::api
