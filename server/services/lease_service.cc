#include "server/services/lease_service.h"

#include <algorithm>
#include <functional>
#include <future>
#include <limits>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/mutex.h"
#include "base/status.h"
#include "server/http/client_memory.h"
#include "server/kv/kv_machine.h"
#include "server/kv/lease_keeper.h"
#include "server/rpc/errors.h"
#include "server/services/answers.h"
#include "server/services/authenticator.h"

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
using OnLearner = ServiceContext::OnLearner;

// As in etcd, every user may grant leases. But a user who cannot attach a key to them must not use
// up the leases or the quota of the others. Such a user gets none if the cluster has this many.
constexpr size_t kLeasesForReadersMax = 10'000;
// Bytes that a lease counts for against the quota, as in etcd.
constexpr int64_t kLeaseCost = 64;

// One LeaseKeepAlive stream. It reads the next request when the response to the previous one is
// sent. The client, an error, the loss of the leader, or a shutdown ends it.
class KeepAliveStream final : public WaitingCall,
                              public std::enable_shared_from_this<KeepAliveStream> {
 public:
  KeepAliveStream(ServiceContext* context, WaitingCalls* waiting, const Call& call,
                  std::function<bool()> token_ended, Reader<LeaseKeepAliveRequest>* reader,
                  Writer<LeaseKeepAliveResponse>* writer)
      : WaitingCall(call.require_leader),
        context_(context),
        waiting_(waiting),
        login_(call.login),
        token_ended_(std::move(token_ended)),
        reader_(reader),
        writer_(writer) {}

  void Begin() {
    waiting_->Add(shared_from_this());
    ReadNext();
  }

  void End(absl::Status status) override {
    {
      const MutexLock lock(mutex_);
      if (std::exchange(ended_, true)) return;
      writer_->Finish(std::move(status));
    }
    waiting_->Remove(shared_from_this());
  }

 private:
  void ReadNext() {
    const MutexLock lock(mutex_);
    if (ended_) return;
    reader_->Read([self = shared_from_this()](std::optional<LeaseKeepAliveRequest> request) {
      request ? self->Authorize(request->id()) : self->End(absl::OkStatus());
    });
  }

  void Authorize(int64_t id) {
    if (token_ended_()) return End(ToStatus(Error::kInvalidAuthToken));
    if (context_->RightsOf(login_).unlimited()) return Renew(id);
    // On a reading thread, because the keys of the lease are on the disk.
    context_->After(absl::ZeroDuration(), [self = shared_from_this(), id] {
      absl::Status allowed = self->context_->machine()
                                 .RightsWithLeases(self->login_)
                                 .CheckLease(Rights::Access::kWrite, id);
      allowed.ok() ? self->Renew(id) : self->End(std::move(allowed));
    });
  }

  void Renew(int64_t id) {
    context_->leases().Renew(id, RequestTimeout(context_->options()),
                             [self = shared_from_this(), id](LeaseAnswer answer) {
                               if (answer.error != ReplicaError::kNone) {
                                 return self->End(ToStatus(answer.error));
                               }
                               self->Answer(id, answer.seconds.value_or(0));
                             });
  }

  void Answer(int64_t id, int64_t ttl) {
    LeaseKeepAliveResponse response;
    context_->FillHeader(response.mutable_header());
    response.mutable_header()->set_revision(context_->machine().head().revision);
    response.set_id(id);
    response.set_ttl(ttl);
    const MutexLock lock(mutex_);
    if (ended_) return;
    writer_->Write(std::move(response), [self = shared_from_this()](bool taken) {
      taken ? self->ReadNext() : self->End(absl::CancelledError());
    });
  }

  ServiceContext* const context_;
  WaitingCalls* const waiting_;
  const Login login_;
  const std::function<bool()> token_ended_;

  Mutex mutex_;
  // Both live until Finish.
  Reader<LeaseKeepAliveRequest>* const reader_ ABSL_PT_GUARDED_BY(mutex_);
  Writer<LeaseKeepAliveResponse>* const writer_ ABSL_PT_GUARDED_BY(mutex_);
  bool ended_ ABSL_GUARDED_BY(mutex_) = false;
};

LeaseTimeToLiveResponse NoSuchLease(int64_t id, int64_t revision) {
  LeaseTimeToLiveResponse response;
  response.mutable_header()->set_revision(revision);
  response.set_id(id);
  response.set_ttl(-1);
  return response;
}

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
                               std::string& response) {
  constexpr size_t kStepBytes = size_t{64} << 10;
  const size_t bytes_max = context.options().range_bytes_max;
  const View view = context.machine().Latest();
  const Rights rights = context.RightsOf(call.login);  // After the view (KvMachine::users).
  const auto wanted = ServiceContext::TakingTurns(call.client_waits);
  HeldMemory held(call.memory);
  size_t counted = 0;
  LeaseTimeToLiveResponse one;
  one.add_keys();
  return view.VisitAttached(lease, [&](std::string_view key) -> absl::Status {
    RETURN_IF_ERROR(rights.CheckKeys(Rights::Access::kRead, key, {}));
    one.mutable_keys(0)->assign(key);
    one.AppendToString(&response);
    if (response.size() > bytes_max) return TooLargeError(bytes_max);
    if (response.size() < counted + kStepBytes) return absl::OkStatus();
    counted = response.size();
    held.Resize(counted);
    return wanted() ? absl::OkStatus() : CanceledError();
  });
}

}  // namespace

LeaseService::LeaseService(ServiceContext* context, WaitingCalls* waiting,
                           const Authenticator* authenticator)
    : context_(context),
      waiting_(waiting),
      authenticator_(authenticator),
      ttl_min_(LeaseTtlMin(context->options().election_timeout)),
      next_id_(context->runtime().Random()) {}

void LeaseService::Grant(const Call& call, const LeaseGrantRequest& request,
                         Done<Encoded<LeaseGrantResponse>> done) {
  absl::Status status = context_->Admit(call, OnLearner::kRefused);
  if (context_->machine().lease_count() >= kLeasesForReadersMax &&
      !context_->RightsOf(call.login).MayWriteAnyKey()) {
    status.Update(ToStatus(Error::kTooManyRequests));
  }
  if (status.ok() && !context_->space().HasRoom(kLeaseCost)) {
    return context_->RaiseNoSpace(call, kLeaseCost,
                                  [done = std::move(done)](absl::Status refused) mutable {
                                    std::move(done)(std::move(refused));
                                  });
  }
  if (status.ok() && request.ttl() > kLeaseTtlMax) status = ToStatus(Error::kLeaseTtlTooLarge);
  if (!status.ok()) return std::move(done)(std::move(status));
  LeaseGrantRequest granted;
  granted.set_id(request.id());
  granted.set_ttl(std::max(request.ttl(), ttl_min_));
  context_->AwaitVersion(
      kLeaseMachineVersion, context_->TimeFor(call),
      [this, call, granted, done = std::move(done)](absl::Status capable) mutable {
        if (!capable.ok()) return std::move(done)(std::move(capable));
        if (granted.id() == 0) return GrantAny(call, std::move(granted), std::move(done));
        Propose(context_, call,
                EncodeCommand(kvd::internal::LEASE_GRANT, granted.SerializeAsString(),
                              kLeaseMachineVersion),
                std::move(done));
      });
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
  Propose(context_, call, EncodeCommand(kvd::internal::LEASE_GRANT, body, kLeaseMachineVersion),
          std::move(taken_again));
}

void LeaseService::Revoke(const Call& call, Received<LeaseRevokeRequest> request,
                          Done<Encoded<LeaseRevokeResponse>> done) {
  absl::Status status = context_->Admit(call, OnLearner::kRefused);
  // Before this machine version no lease can have been granted.
  if (status.ok() && context_->machine().cluster_version() < kLeaseMachineVersion) {
    status = ToStatus(Error::kLeaseNotFound);
  }
  if (!status.ok()) return std::move(done)(std::move(status));
  request.message.DiscardUnknownFields();  // Any user could fill the log with them.
  RevokeAll(call, request.message.SerializeAsString(), std::move(done));
}

void LeaseService::RevokeAll(const Call& call, std::string request,
                             Done<Encoded<LeaseRevokeResponse>> done) {
  std::string command = EncodeCommand(kvd::internal::LEASE_REVOKE, request, kLeaseMachineVersion);
  Propose<LeaseRevokeResponse>(
      context_, call, std::move(command),
      [this, call, request = std::move(request),
       done = std::move(done)](absl::StatusOr<Encoded<LeaseRevokeResponse>> response) mutable {
        if (response.status() == LeaseHasMoreError()) {
          return RevokeAll(call, std::move(request), AfterFirstPart(std::move(done)));
        }
        std::move(done)(std::move(response));
      });
}

void LeaseService::KeepAlive(const Call& call, Reader<LeaseKeepAliveRequest>* reader,
                             Writer<LeaseKeepAliveResponse>* writer) {
  absl::Status status = context_->Admit(call, OnLearner::kRefused);
  if (!status.ok()) return writer->Finish(std::move(status));
  std::make_shared<KeepAliveStream>(context_, waiting_, call, authenticator_->TokenEnded(call),
                                    reader, writer)
      ->Begin();
}

void LeaseService::TimeToLive(const Call& call, const LeaseTimeToLiveRequest& request,
                              Done<Encoded<LeaseTimeToLiveResponse>> done) {
  absl::Status status = context_->Admit(call, OnLearner::kRefused);
  if (!status.ok()) return std::move(done)(std::move(status));
  const auto answer = [context = context_, request,
                       call](int64_t seconds) -> absl::StatusOr<Encoded<LeaseTimeToLiveResponse>> {
    const int64_t revision = context->machine().head().revision;
    const std::optional<Lease> lease = context->machine().FindLease(request.id());
    if (!lease)
      return EncodeAnswer<LeaseTimeToLiveResponse>(*context, NoSuchLease(request.id(), revision));
    LeaseTimeToLiveResponse response;
    response.mutable_header()->set_revision(revision);
    response.set_id(request.id());
    response.set_ttl(seconds);
    response.set_grantedttl(lease->ttl);
    auto encoded = EncodeAnswer<LeaseTimeToLiveResponse>(*context, std::move(response));
    if (!encoded.ok() || !request.keys()) return encoded;
    const absl::Status listed = AppendKeysOfLease(*context, call, request.id(), encoded->bytes);
    if (!listed.ok()) return OfRead(listed);
    return encoded;
  };
  context_->Read(
      call, ServiceContext::Consistency::kLinearizable,
      [context = context_, connection = call.connection, request, answer,
       time = context_->TimeFor(call), done = std::move(done)](absl::Status read) mutable {
        if (!read.ok()) return std::move(done)(std::move(read));
        context->leases().TimeLeft(
            request.id(), time,
            [context, connection, request, answer,
             done = std::move(done)](LeaseAnswer left) mutable {
              if (left.error != ReplicaError::kNone) return std::move(done)(ToStatus(left.error));
              if (!left.seconds) {
                return std::move(done)(EncodeAnswer<LeaseTimeToLiveResponse>(
                    *context, NoSuchLease(request.id(), context->machine().head().revision)));
              }
              // Shared, because ReadLater destroys a refused task with its captures.
              auto shared =
                  std::make_shared<Done<Encoded<LeaseTimeToLiveResponse>>>(std::move(done));
              absl::Status posted = context->ReadLater(
                  request.keys() ? ServiceContext::Length::kLong : ServiceContext::Length::kBrief,
                  connection, [shared, answer, seconds = *left.seconds] {
                    std::move (*shared)(answer(seconds));
                  });
              if (!posted.ok()) std::move (*shared)(std::move(posted));
            });
      });
}

// On a reading thread, of which each connection has few: to sort a million leases takes the lease
// loop a while, and renewals wait for it.
void LeaseService::Leases(const Call& call, Done<Encoded<LeaseLeasesResponse>> done) {
  absl::Status status = context_->Admit(call, OnLearner::kRefused);
  if (!status.ok()) return std::move(done)(std::move(status));
  context_->Read(
      call, ServiceContext::Consistency::kLinearizable,
      [context = context_, connection = call.connection, client_waits = call.client_waits,
       login = call.login, done = std::move(done)](absl::Status read) mutable {
        if (!read.ok()) return std::move(done)(std::move(read));
        // Shared, because ReadLater destroys a refused task with its captures.
        auto shared = std::make_shared<Done<Encoded<LeaseLeasesResponse>>>(std::move(done));
        absl::Status posted = context->ReadLater(
            ServiceContext::Length::kLong, connection, [context, client_waits, login, shared] {
              std::promise<std::vector<int64_t>> ids;
              if (client_waits()) {
                context->leases().InOrder(
                    [&ids](std::vector<int64_t> sorted) { ids.set_value(std::move(sorted)); });
              } else {
                ids.set_value({});
              }
              LeaseLeasesResponse response;
              response.mutable_header()->set_revision(context->machine().head().revision);
              const std::vector<int64_t> sorted = ids.get_future().get();
              const Rights rights = context->machine().RightsWithLeases(login);
              const auto wanted = ServiceContext::TakingTurns(client_waits);
              for (const int64_t id : sorted) {
                absl::Status allowed = rights.CheckLease(Rights::Access::kRead, id);
                if (!rights.unlimited() && !wanted()) allowed = CanceledError();
                if (!allowed.ok()) return std::move(*shared)(OfRead(std::move(allowed)));
                response.add_leases()->set_id(id);
              }
              std::move (*shared)(EncodeAnswer<LeaseLeasesResponse>(*context, std::move(response)));
            });
        if (!posted.ok()) std::move (*shared)(std::move(posted));
      });
}

}  // namespace kv::api
