#include "server/services/lock/lock_queue.h"

#include <fmt/format.h>

#include <memory>
#include <utility>

#include "base/mark.h"
#include "base/mutex.h"
#include "server/services/lock/key_watch.h"

namespace kv::api {

using etcdserverpb::PutRequest;
using etcdserverpb::RangeRequest;
using etcdserverpb::RangeResponse;
using etcdserverpb::TxnRequest;
using etcdserverpb::TxnResponse;

// One waiting call. Its steps run one after the other, each started by the response to the previous
// one. Only End may be called at any time; then no further step starts.
class LockQueue::Waiter final : public WaitingCall,
                                public KeyListener,
                                public std::enable_shared_from_this<Waiter> {
 public:
  Waiter(const LockQueue* queue, Call call, PlaceRequest request, Done<Place> done)
      : WaitingCall(false),
        queue_(queue),
        call_(std::move(call)),
        request_(std::move(request)),
        prefix_(PrefixOf(request_.name)),
        done_(std::move(done)) {}

  void Begin() {
    inner()->WithLease(call_, request_.lease,
                       [self = shared_from_this()](const absl::StatusOr<int64_t>& lease) {
                         if (!lease.ok()) return self->Answer(lease.status());
                         if (!self->over()) self->PutKey(*lease);
                       });
  }

  void End(absl::Status status) override { Finish(std::move(status), OwnKey::kDelete); }

  // The next older key was deleted.
  bool OnEvent(Revision, const SharedEvent&) override {
    MUTANT("lock.next_older_key_was_the_holder") ? CheckOwnKey() : FindPredecessor();
    return false;
  }
  void OnLost(absl::Status why) override {
    if (!why.ok()) return Fail(AsUnknown(why));
    FindPredecessor();
  }

 private:
  enum class OwnKey : uint8_t { kKeep, kDelete };

  InnerCalls* inner() const { return queue_->inner_; }
  bool over() {
    const MutexLock lock(mutex_);
    return done_ == nullptr;
  }

  void PutKey(int64_t lease) {
    place_.lease = lease;
    place_.key = fmt::format("{}{:x}", prefix_, lease);
    TxnRequest txn = IfCreatedAt(place_.key, 0);
    *txn.add_success()->mutable_request_put() = OwnPut();
    txn.add_failure()->mutable_request_range()->set_key(place_.key);
    for (auto* ops : {txn.mutable_success(), txn.mutable_failure()}) {
      *ops->Add()->mutable_request_range() = OldestUnder(prefix_);
    }
    inner()->Txn(call_, std::move(txn),
                 [self = shared_from_this()](absl::StatusOr<TxnResponse> response) {
                   if (!response.ok()) return self->Answer(response.status());
                   self->OnKeyPut(*response);
                 });
  }

  void OnKeyPut(const TxnResponse& response) {
    place_.header = response.header();
    place_.revision = response.header().revision();
    bool same_value = true;
    if (!response.succeeded()) {
      const mvccpb::KeyValue& own = response.responses(0).response_range().kvs(0);
      place_.revision = own.create_revision();
      same_value = own.value() == request_.value;
    }
    const mvccpb::KeyValue& oldest = response.responses(1).response_range().kvs(0);
    const bool first = oldest.create_revision() == place_.revision;
    if (!same_value && request_.kind == PlaceRequest::Kind::kElection) return Proclaim(first);
    Wait(first);
  }

  // The lease already has a key in this election, with another value: replaces the value.
  void Proclaim(bool first) {
    TxnRequest txn = IfCreatedAt(place_.key, place_.revision);
    *txn.add_success()->mutable_request_put() = OwnPut();
    inner()->Txn(call_, std::move(txn),
                 [self = shared_from_this(), first](const absl::StatusOr<TxnResponse>& response) {
                   if (!response.ok()) return self->Answer(response.status());
                   if (!response->succeeded()) return self->Answer(self->LostError());
                   self->Wait(first);
                 });
  }

  void Wait(bool first) {
    if (first) return Answer(place_);
    bool waits = false;
    {
      const MutexLock lock(mutex_);
      waits_ = waits = done_ != nullptr;
    }
    if (!waits) return DeleteKey();
    FindPredecessor();
  }

  void FindPredecessor() {
    if (over()) return;
    inner()->Range(call_, NewestBefore(prefix_, place_.revision),
                   [self = shared_from_this()](absl::StatusOr<RangeResponse> response) {
                     if (!response.ok()) return self->Fail(response.status());
                     if (response->kvs().empty()) return self->CheckOwnKey();
                     self->Watch(response->kvs(0).key(), response->header().revision());
                   });
  }

  void Watch(const std::string& key, int64_t seen) {
    WatchSpec order;
    order.range = KeyRange::FromRequest(key, {});
    order.start = seen + 1;
    order.puts = false;
    const MutexLock lock(mutex_);
    if (done_ == nullptr) return;
    watch_ = WatchKeys(queue_->hub_, call_.principal, std::move(order), shared_from_this());
  }

  // There is no older key. Checks that our own key still exists, because its lease may have
  // expired.
  void CheckOwnKey() {
    RangeRequest request;
    request.set_key(place_.key);
    inner()->Range(call_, std::move(request),
                   [self = shared_from_this()](absl::StatusOr<RangeResponse> response) {
                     if (!response.ok()) return self->Fail(response.status());
                     self->OnOwnKey(*response);
                   });
  }

  void OnOwnKey(const RangeResponse& response) {
    if (response.kvs().empty() || response.kvs(0).create_revision() != place_.revision) {
      return Answer(LostError());
    }
    if (request_.kind == PlaceRequest::Kind::kLock) place_.header = response.header();
    Answer(place_);
  }

  PutRequest OwnPut() const {
    PutRequest put;
    put.set_key(place_.key);
    put.set_value(request_.value);
    put.set_lease(place_.lease);
    return put;
  }

  absl::Status LostError() const {
    return absl::UnknownError(request_.kind == PlaceRequest::Kind::kLock
                                  ? "mutex: session is expired"
                                  : "election: not leader");
  }

  void Answer(absl::StatusOr<Place> place) { Finish(std::move(place), OwnKey::kKeep); }

  // An error while waiting. As in etcd, the key is then deleted for a lock, but not for an
  // election.
  void Fail(absl::Status why) {
    Finish(std::move(why),
           request_.kind == PlaceRequest::Kind::kLock ? OwnKey::kDelete : OwnKey::kKeep);
  }

  void Finish(absl::StatusOr<Place> place, OwnKey own_key) {
    Done<Place> done;
    WatchHub::StreamId watch = 0;
    bool waiting = false;
    {
      const MutexLock lock(mutex_);
      if (done_ == nullptr) return;
      done = std::move(done_);
      done_ = nullptr;
      watch = watch_;
      waiting = waits_;
    }
    if (watch != 0) queue_->hub_->Close(watch);
    if (waiting && own_key == OwnKey::kDelete) DeleteKey();
    queue_->context_->waiting().Remove(shared_from_this());
    std::move(done)(std::move(place));
  }

  void DeleteKey() {
    if (queue_->context_->stopping()) return;
    TxnRequest txn = IfCreatedAt(place_.key, place_.revision);
    txn.add_success()->mutable_request_delete_range()->set_key(place_.key);
    Call call;
    call.principal = call_.principal;
    inner()->Txn(call, std::move(txn), [](const absl::StatusOr<TxnResponse>&) {});
  }

  const LockQueue* const queue_;
  const Call call_;
  const PlaceRequest request_;
  const std::string prefix_;
  Place place_;  // Used by one step at a time.

  Mutex mutex_;
  Done<Place> done_ ABSL_GUARDED_BY(mutex_);    // Null once it was called.
  bool waits_ ABSL_GUARDED_BY(mutex_) = false;  // There are older keys in the queue.
  WatchHub::StreamId watch_ ABSL_GUARDED_BY(mutex_) = 0;
};

void LockQueue::Acquire(const Call& call, PlaceRequest request, const OnGone& on_gone,
                        Done<Place> done) {
  const auto waiter = std::make_shared<Waiter>(this, call, std::move(request), std::move(done));
  on_gone([weak = std::weak_ptr<Waiter>(waiter)] {
    if (const auto gone = weak.lock()) gone->End(absl::CancelledError());
  });
  context_->waiting().Add(waiter);
  waiter->Begin();
}

}  // namespace kv::api
