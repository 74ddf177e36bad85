#include "server/services/lease/lease_service.h"

#include <algorithm>
#include <deque>
#include <functional>
#include <limits>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/mark.h"
#include "base/mutex.h"
#include "base/status.h"
#include "server/http/client_memory.h"
#include "server/kv/kv_machine.h"
#include "server/kv/lease_manager.h"
#include "server/rpc/errors.h"
#include "server/services/common/answers.h"
#include "server/services/middleware/authenticator.h"

namespace kv::api {
namespace {

using etcdserverpb::LeaseGrantRequest;
using etcdserverpb::LeaseGrantResponse;
using etcdserverpb::LeaseKeepAliveRequest;
using etcdserverpb::LeaseKeepAliveResponse;
using etcdserverpb::LeaseLeasesResponse;
using etcdserverpb::LeaseRevokeRequest;
using etcdserverpb::LeaseRevokeResponse;
using etcdserverpb::LeaseTimeToLiveRequest;
using etcdserverpb::LeaseTimeToLiveResponse;

// As in etcd, every user may grant leases. But a user who cannot attach a key to them must not use
// up the leases or the quota of the others. Such a user gets none if the cluster has this many.
constexpr size_t kLeasesForReadersMax = 10'000;
// Bytes that a lease counts for against the quota, as in etcd.
constexpr int64_t kLeaseCost = 64;
// A keep-alive stream reads no further request while this many have no response.
constexpr size_t kPendingRenewalsMax = 4096;
// The memory of such a request, in its stream and in the LeaseManager.
constexpr size_t kPendingRenewalBytes = 128;
// One task checks the rights for at most so many renewals, and for about so long.
constexpr size_t kPermissionChecksMax = 256;
constexpr absl::Duration kPermissionCheckSlice = absl::Milliseconds(1);

// One LeaseKeepAlive stream. Responses and errors have the order of the requests. The client, an
// error, the loss of the leader, or a shutdown ends it.
//
// A client may renew thousands of leases on one stream, and a renewal takes a round trip between
// members. So the stream reads on while it waits, and then renews all that it has read as one
// batch.
class KeepAliveStream final : public WaitingCall,
                              public std::enable_shared_from_this<KeepAliveStream> {
 public:
  KeepAliveStream(ServiceContext* context, const Call& call, std::function<bool()> token_ended,
                  Reader<LeaseKeepAliveRequest>* reader, Writer<LeaseKeepAliveResponse>* writer)
      : WaitingCall(call.require_leader),
        context_(context),
        principal_(call.principal),
        address_(call.address),
        port_(call.port),
        token_ended_(std::move(token_ended)),
        memory_(call.memory),
        reader_(reader),
        writer_(writer) {}

  void Begin() {
    context_->waiting().Add(shared_from_this());
    Advance();
  }

  void End(absl::Status status) override {
    {
      const MutexLock lock(mutex_);
      if (std::exchange(ended_, true)) return;
      writer_->Finish(std::move(status));
    }
    context_->waiting().Remove(shared_from_this());
  }

 private:
  struct Renewal {
    int64_t id = 0;
    // As in etcd, the revision is read before the renewal, so it is never past the lease's end.
    Revision revision = 0;
    int64_t ttl = 0;
  };

  // Starts each step that is idle and has work: reading, authorizing, renewing and writing.
  void Advance() {
    std::vector<int64_t> batch;
    std::optional<absl::Status> end;
    {
      const MutexLock lock(mutex_);
      if (ended_) return;
      if (!writing_ && renewed_ > 0) WriteNext();
      if (!reading_ && !last_status_ && pending_.size() < kPendingRenewalsMax) ReadNext();
      if (!authorizing_ && authorized_ < pending_.size()) AuthorizeNext();
      if (renewing_ == 0) {
        renewing_ = std::min(authorized_ - renewed_, batch_max_);
        for (size_t i = 0; i < renewing_; ++i) batch.push_back(pending_[renewed_ + i].id);
      }
      memory_.Resize(pending_.size() * kPendingRenewalBytes);
      if (pending_.empty() && !writing_) end = last_status_;
    }
    if (end) return End(*std::move(end));
    if (batch.empty()) return;
    if (batch.size() > 1) MARK("lease.renewals_share_a_round");
    context_->leases().Renew(std::move(batch), RequestTimeout(context_->options()),
                             std::bind_front(&KeepAliveStream::OnRenewed, shared_from_this()));
  }

  void ReadNext() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_) {
    reading_ = true;
    reader_->Read([self = shared_from_this()](std::optional<LeaseKeepAliveRequest> request) {
      request ? self->OnRequest(request->id()) : self->EndAfterResponses(absl::OkStatus());
    });
  }

  void OnRequest(int64_t id) {
    context_->activity().Count(Activity::Kind::kRead, {address_, port_, principal_.user},
                               /*key=*/{},
                               /*count=*/1, /*bytes=*/0);
    if (token_ended_()) return EndAfterResponses(ToStatus(Error::kInvalidAuthToken));
    const bool unlimited = context_->PermissionsOf(principal_).unlimited();
    const Revision revision = context_->machine().applied_state().revision;
    {
      const MutexLock lock(mutex_);
      reading_ = false;
      if (last_status_) return;
      if (unlimited && authorized_ == pending_.size()) ++authorized_;
      pending_.push_back({.id = id, .revision = revision});
    }
    Advance();
  }

  void AuthorizeNext() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_) {
    authorizing_ = true;
    std::vector<int64_t> ids(std::min(pending_.size() - authorized_, kPermissionChecksMax));
    for (size_t i = 0; i < ids.size(); ++i) ids[i] = pending_[authorized_ + i].id;
    context_->After(absl::ZeroDuration(),
                    [self = shared_from_this(), ids = std::move(ids)] { self->Authorize(ids); });
  }

  // Runs on a reading thread, because the keys of the leases are on the disk.
  void Authorize(const std::vector<int64_t>& ids) {
    const Permissions permissions = context_->machine().PermissionsWithLeases(principal_);
    const absl::Duration until = context_->runtime().Uptime() + kPermissionCheckSlice;
    size_t allowed = 0;
    absl::Status status;
    for (const int64_t id : ids) {
      status = permissions.CheckLease(Permissions::Access::kWrite, id);
      if (status.ok()) ++allowed;
      if (!status.ok() || context_->runtime().Uptime() > until) break;
    }
    {
      const MutexLock lock(mutex_);
      authorizing_ = false;
      if (authorized_ == pending_.size()) return;  // An earlier request has failed meanwhile.
      authorized_ += allowed;
      if (!status.ok()) FailAt(authorized_, std::move(status));
    }
    Advance();
  }

  // Drops the requests from `index` on. The stream ends with `error` in place of their responses.
  void FailAt(size_t index, absl::Status error) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_) {
    pending_.resize(index);
    authorized_ = index;
    last_status_ = std::move(error);
  }

  void EndAfterResponses(absl::Status status) {
    {
      const MutexLock lock(mutex_);
      if (!last_status_) last_status_ = std::move(status);
    }
    Advance();
  }

  void OnRenewed(const LeaseAnswer& answer) {
    {
      const MutexLock lock(mutex_);
      for (const auto& seconds : answer.seconds) pending_[renewed_++].ttl = seconds.value_or(0);
      // A leader that renews only a few leases at a time should not be sent thousands each time.
      const bool partial = answer.seconds.size() < std::exchange(renewing_, 0);
      batch_max_ = partial ? 2 * answer.seconds.size() : kPendingRenewalsMax;
      if (answer.error != ReplicaError::kNone) FailAt(renewed_, ToStatus(answer.error));
    }
    Advance();
  }

  void WriteNext() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_) {
    LeaseKeepAliveResponse response;
    context_->FillHeader(response.mutable_header());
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

  ServiceContext* const context_;
  const Principal principal_;
  const std::string address_;
  const uint16_t port_;
  const std::function<bool()> token_ended_;

  Mutex mutex_;
  // The requests without a response. The first `authorized_` are allowed. Of these, the first
  // `renewed_` have their result, and the next `renewing_` are with the LeaseManager.
  std::deque<Renewal> pending_ ABSL_GUARDED_BY(mutex_);
  size_t authorized_ ABSL_GUARDED_BY(mutex_) = 0;
  size_t renewed_ ABSL_GUARDED_BY(mutex_) = 0;
  size_t renewing_ ABSL_GUARDED_BY(mutex_) = 0;
  size_t batch_max_ ABSL_GUARDED_BY(mutex_) = kPendingRenewalsMax;
  bool reading_ ABSL_GUARDED_BY(mutex_) = false;
  bool authorizing_ ABSL_GUARDED_BY(mutex_) = false;
  bool writing_ ABSL_GUARDED_BY(mutex_) = false;
  // If this is set, the stream takes no more requests, and ends after the last response.
  std::optional<absl::Status> last_status_ ABSL_GUARDED_BY(mutex_);
  HeldMemory memory_ ABSL_GUARDED_BY(mutex_);
  // Both live until Finish.
  Reader<LeaseKeepAliveRequest>* const reader_ ABSL_PT_GUARDED_BY(mutex_);
  Writer<LeaseKeepAliveResponse>* const writer_ ABSL_PT_GUARDED_BY(mutex_);
  bool ended_ ABSL_GUARDED_BY(mutex_) = false;
};

// Once a revoke has deleted a part of the lease's keys, no error may say that nothing happened.
Done<Encoded<LeaseRevokeResponse>> AfterFirstPart(Done<Encoded<LeaseRevokeResponse>> done) {
  return [done = std::move(done)](absl::StatusOr<Encoded<LeaseRevokeResponse>> response) mutable {
    if (response.ok() || absl::IsUnknown(response.status()))
      return std::move(done)(std::move(response));
    std::move(done)(MakeStatus(absl::StatusCode::kUnknown,
                               "the revoke deleted a part of the lease's keys, and then failed: "
                               "{}; revoke the lease again",
                               Message(response.status())));
  };
}

// Appends the keys of a lease to an encoded LeaseTimeToLiveResponse. A long read.
absl::Status AppendKeysOfLease(const ServiceContext& context, const Call& call, int64_t lease,
                               const ShouldContinue& wanted, std::string& response) {
  constexpr size_t kStepBytes = size_t{64} << 10;
  const size_t bytes_max = context.options().range_bytes_max;
  const View view = context.machine().Latest();
  const Permissions permissions =
      context.PermissionsOf(call.principal);  // After the view (KvMachine::users).
  HeldMemory held(call.memory);
  size_t counted = 0;
  LeaseTimeToLiveResponse one;
  one.add_keys();
  return view.VisitAttached(lease, [&](std::string_view key) -> absl::Status {
    RETURN_IF_ERROR(permissions.CheckKeys(Permissions::Access::kRead, key, {}));
    one.mutable_keys(0)->assign(key);
    one.AppendToString(&response);
    if (response.size() > bytes_max) return TooLargeError(bytes_max);
    if (response.size() < counted + kStepBytes) return absl::OkStatus();
    counted = response.size();
    held.Resize(counted);
    return wanted() ? absl::OkStatus() : CanceledError();
  });
}

// `seconds`: the TTL that the leader has reported. Nothing: it does not know the lease.
absl::StatusOr<Encoded<LeaseTimeToLiveResponse>> DescribeLease(
    const ServiceContext& context, const Call& call, const LeaseTimeToLiveRequest& request,
    std::optional<int64_t> seconds, const ShouldContinue& wanted) {
  LeaseTimeToLiveResponse response;
  response.mutable_header()->set_revision(context.machine().applied_state().revision);
  response.set_id(request.id());
  const std::optional<Lease> lease =
      seconds ? context.machine().FindLease(request.id()) : std::nullopt;
  response.set_ttl(lease ? *seconds : -1);
  if (lease) response.set_grantedttl(lease->ttl);
  auto encoded = EncodeAnswer<LeaseTimeToLiveResponse>(context, std::move(response));
  if (lease && request.keys()) {
    RETURN_IF_ERROR(OfRead(AppendKeysOfLease(context, call, request.id(), wanted, encoded->bytes)));
  }
  return encoded;
}

// Fails unless the client may read the keys of all these leases. A long read.
absl::StatusOr<Encoded<LeaseLeasesResponse>> ListLeases(const ServiceContext& context,
                                                        const Principal& principal,
                                                        const std::vector<int64_t>& ids,
                                                        const ShouldContinue& wanted) {
  LeaseLeasesResponse response;
  response.mutable_header()->set_revision(context.machine().applied_state().revision);
  const Permissions permissions = context.machine().PermissionsWithLeases(principal);
  for (const int64_t id : ids) {
    if (!permissions.unlimited() && !wanted()) return OfRead(CanceledError());
    RETURN_IF_ERROR(permissions.CheckLease(Permissions::Access::kRead, id));
    response.add_leases()->set_id(id);
  }
  return EncodeAnswer<LeaseLeasesResponse>(context, std::move(response));
}

}  // namespace

LeaseService::LeaseService(ServiceContext* context, const Authenticator* authenticator)
    : context_(context),
      authenticator_(authenticator),
      ttl_min_(LeaseTtlMin(context->options().election_timeout)),
      next_id_(context->runtime().Random()) {}

void LeaseService::Grant(const Call& call, const LeaseGrantRequest& request,
                         Done<Encoded<LeaseGrantResponse>> done) {
  if (context_->machine().lease_count() >= kLeasesForReadersMax &&
      !context_->PermissionsOf(call.principal).MayWriteAnyKey()) {
    return std::move(done)(ToStatus(Error::kTooManyRequests));
  }
  if (!context_->space().HasRoom(kLeaseCost))
    return context_->RaiseNoSpace(call, kLeaseCost, std::move(done));
  if (request.ttl() > kLeaseTtlMax) return std::move(done)(ToStatus(Error::kLeaseTtlTooLarge));
  LeaseGrantRequest granted;
  granted.set_id(request.id());
  granted.set_ttl(std::max(request.ttl(), ttl_min_));
  if (granted.id() == 0) return GrantAny(call, std::move(granted), std::move(done));
  Propose(context_, call, EncodeCommand(kvd::internal::LEASE_GRANT, granted.SerializeAsString()),
          std::move(done));
}

// The id is positive, as in etcd.
void LeaseService::GrantAny(Call call, LeaseGrantRequest request,
                            Done<Encoded<LeaseGrantResponse>> done) {
  request.set_id(static_cast<int64_t>(next_id_.fetch_add(1, std::memory_order_relaxed) &
                                      static_cast<uint64_t>(std::numeric_limits<int64_t>::max())));
  const std::string body = request.SerializeAsString();
  Done<Encoded<LeaseGrantResponse>> taken_again =
      [this, call, request = std::move(request),
       done = std::move(done)](absl::StatusOr<Encoded<LeaseGrantResponse>> response) mutable {
        // The id is zero or already in use.
        const absl::Status status = response.status();
        if (status == ToStatus(Error::kLeaseExists) || status == ToStatus(Error::kLeaseNotFound)) {
          return GrantAny(std::move(call), std::move(request), std::move(done));
        }
        std::move(done)(std::move(response));
      };
  Propose(context_, call, EncodeCommand(kvd::internal::LEASE_GRANT, body), std::move(taken_again));
}

void LeaseService::Revoke(const Call& call, LeaseRevokeRequest request,
                          Done<Encoded<LeaseRevokeResponse>> done) {
  request.DiscardUnknownFields();  // Any user could fill the log with them.
  std::string command = EncodeCommand(kvd::internal::LEASE_REVOKE, request.SerializeAsString());
  Propose<LeaseRevokeResponse>(
      context_, call, std::move(command),
      [this, call, request = std::move(request),
       done = std::move(done)](absl::StatusOr<Encoded<LeaseRevokeResponse>> response) mutable {
        if (response.status() == LeaseHasMoreError()) {
          return Revoke(call, std::move(request), AfterFirstPart(std::move(done)));
        }
        std::move(done)(std::move(response));
      });
}

void LeaseService::KeepAlive(const Call& call, Reader<LeaseKeepAliveRequest>* reader,
                             Writer<LeaseKeepAliveResponse>* writer) {
  std::make_shared<KeepAliveStream>(context_, call, authenticator_->TokenEnded(call), reader,
                                    writer)
      ->Begin();
}

void LeaseService::TimeToLive(const Call& call, const LeaseTimeToLiveRequest& request,
                              Done<Encoded<LeaseTimeToLiveResponse>> done) {
  auto describe = [context = context_, call, request,
                   done = std::move(done)](LeaseAnswer left) mutable {
    if (left.error != ReplicaError::kNone) return std::move(done)(ToStatus(left.error));
    const std::optional<int64_t> seconds = left.seconds.front();
    ReadScheduler::Request from = ReadScheduler::Long(call);
    if (!request.keys() || !seconds) from.kind = ReadScheduler::Kind::kPoint;
    auto read = [=](const ShouldContinue& wanted) {
      return DescribeLease(*context, call, request, seconds, wanted);
    };
    context->reads().Run(std::move(from), std::move(read), std::move(done));
  };
  context_->replica().Read(
      context_->TimeFor(call),
      [context = context_, id = request.id(), time = context_->TimeFor(call), phases = call.phases,
       describe = std::move(describe)](ReadResult read) mutable {
        if (phases != nullptr) phases->Add(read.phases);
        if (read.error != ReplicaError::kNone) return describe({.error = read.error});
        context->leases().TimeLeft({id}, time, std::move(describe));
      });
}

void LeaseService::Leases(const Call& call, const etcdserverpb::LeaseLeasesRequest&,
                          Done<Encoded<LeaseLeasesResponse>> done) {
  context_->Read(call, [this, call, done = std::move(done)](absl::Status read) mutable {
    if (!read.ok()) return std::move(done)(std::move(read));
    // One at a time, because renewals wait while the lease loop sorts a million leases.
    sorts_.Acquire(call.connection, Throttle::kCostMax, /*bytes=*/0,
                   std::bind_front(&LeaseService::SortAndList, this, call, std::move(done)));
  });
}

void LeaseService::SortAndList(const Call& call, Done<Encoded<LeaseLeasesResponse>> done,
                               Throttle::Ticket ticket) {
  if (ticket == nullptr) return std::move(done)(ToStatus(Error::kTooManyRequests));
  if (!call.client_waits()) return std::move(done)(CanceledError());
  context_->leases().InOrder([context = context_, call, ticket = std::move(ticket),
                              done = std::move(done)](std::vector<int64_t> ids) mutable {
    ticket.reset();  // Before the response, after which the service may be destroyed.
    auto held = std::make_unique<HeldMemory>(call.memory, ids.size() * sizeof(int64_t));
    auto list = [context, principal = call.principal, ids = std::move(ids),
                 held = std::move(held)](const ShouldContinue& wanted) {
      return ListLeases(*context, principal, ids, wanted);
    };
    context->reads().DropAbandoned();
    context->reads().Run(ReadScheduler::Long(call), std::move(list), std::move(done));
  });
}

}  // namespace kv::api
