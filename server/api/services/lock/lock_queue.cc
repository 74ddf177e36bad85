#include "server/api/services/lock/lock_queue.h"

#include <fmt/format.h>

#include <memory>
#include <optional>
#include <utility>

#include "base/mutex.h"
#include "proto/error_details.h"
#include "server/api/services/lock/key_watch.h"
#include "server/kv/kv_store.h"
#include "server/kv/ttl_leases.h"
#include "server/net/http/client_memory.h"

namespace kv::api {

using etcdserverpb::RangeRequest;
using etcdserverpb::RangeResponse;
using etcdserverpb::TxnRequest;
using etcdserverpb::TxnResponse;

namespace {

// The memory used by a waiter, its coroutines and its watch, excluding copies of the name.
constexpr size_t kWaiterBytes = 4 << 10;

absl::Status LockHeldError() {
  return WithReason(ErrorDetails::REASON_LOCK_HELD,
                    absl::FailedPreconditionError("another client holds the lock"));
}

// Calls `done` at the first event, or when the watch is lost.
struct FirstEvent final : KeyListener {
  explicit FirstEvent(Task<>::Done callback) : done(std::move(callback)) {}
  bool OnEvent(Revision, const SharedEvent&) override {
    std::move(done)(absl::OkStatus());
    return false;
  }
  void OnLost(absl::Status why) override { std::move(done)(why.ok() ? why : AsUnknown(why)); }

  Task<>::Done done;
};

// One call of WaitInQueue. Any thread may call End at any time. End responds at once, and Run
// stops before its next step.
class LockWaiter final : public WaitingCall, public std::enable_shared_from_this<LockWaiter> {
 public:
  LockWaiter(const LockParts& parts, Call call, QueueRequest request, Done<QueueEntry> done)
      : WaitingCall(/*needs_leader=*/false),
        parts_(parts),
        call_(std::move(call)),
        request_(std::move(request)),
        done_(std::move(done)) {}

  Task<QueueEntry> Run() {
    if (IsTtlLease(request_.lease)) {
      // Reject a lease that is shared by keys with a TTL. The lease identifies the lock's holder,
      // so all clients that share it would hold the lock at once.
      CO_RETURN_IF_ERROR(co_await parts_.context.ReadIndex(call_));
      if (IsTtlLease(LeaseOf(request_.lease))) {
        co_return absl::FailedPreconditionError(
            "the lease is shared by keys with a TTL and cannot hold a lock; grant a lease instead");
      }
    }
    CO_ASSIGN_OR_RETURN(entry_.lease, co_await parts_.inner.EnsureLease(call_, request_.lease));
    if (!request_.waits) {
      // Look first, so that polling a lock that is held writes nothing.
      CO_ASSIGN_OR_RETURN(const RangeResponse head,
                          co_await parts_.inner.Range(call_, OldestUnder(prefix_)));
      if (!head.kvs().empty() && head.kvs(0).lease() != entry_.lease) co_return LockHeldError();
    }
    CO_ASSIGN_OR_RETURN(const bool first, co_await Enqueue());
    if (first) co_return entry_;
    if (!request_.waits) {
      DeleteKey();
      co_return LockHeldError();
    }
    if (!BeginWaiting()) {
      DeleteKey();
      co_return absl::CancelledError();
    }
    const absl::StatusOr<RangeResponse> own = co_await WaitUntilFirst();
    // End deletes the client's key. As in etcd, an error does that for a lock, but not an election.
    if (!own.ok() && is_lock()) End(own.status());
    CO_RETURN_IF_ERROR(own.status());
    if (own->kvs().empty() || own->kvs(0).create_revision() != entry_.revision)
      co_return KeyLostError();
    // A retry of this request may have claimed the key meanwhile (see lock_queue.h), and would
    // delete it if the client abandoned that retry. Claim the key back to prevent this. Keep the
    // old claimed_at_, so that this attempt can't delete the key either: the retry may have won the
    // lock.
    if (own->kvs(0).mod_revision() != claimed_at_) {
      CO_ASSIGN_OR_RETURN(const TxnResponse claim,
                          co_await parts_.inner.Txn(call_, Claim(/*keeps_value=*/true)));
      if (!claim.succeeded()) co_return KeyLostError();
    }
    if (is_lock()) entry_.header = own->header();
    co_return entry_;
  }

  void Respond(absl::StatusOr<QueueEntry> entry) {
    // Fail if the lease has ended. The client's key can outlive it briefly, because a lease with
    // very many keys is deleted in several steps.
    if (entry.ok() && LeaseOf(entry->lease).ended()) return End(KeyLostError());
    Finish(std::move(entry), OwnKey::kKeep);
  }
  void End(absl::Status status) override { Finish(std::move(status), OwnKey::kDelete); }
  bool follows_changes() const override { return true; }

 private:
  enum class OwnKey : uint8_t { kKeep, kDelete };

  // Creates the key NAME/LEASE, or claims it if an earlier attempt of this request has created it.
  // Returns whether the key is first in the queue.
  Task<bool> Enqueue() {
    entry_.key = fmt::format("{}{:x}", prefix_, entry_.lease);
    while (!ended()) {
      TxnRequest txn = PutIfCreatedAt(0);
      txn.add_failure()->mutable_request_range()->set_key(entry_.key);
      *txn.add_failure()->mutable_request_range() = OldestUnder(prefix_);
      CO_ASSIGN_OR_RETURN(const TxnResponse created,
                          co_await parts_.inner.Txn(call_, std::move(txn)));
      entry_.header = created.header();
      claimed_at_ = created.header().revision();
      entry_.revision = claimed_at_;
      if (created.succeeded()) co_return IsFirst(created);
      // The key exists already, so it keeps its position in the queue.
      const mvccpb::KeyValue& own = created.responses(0).response_range().kvs(0);
      entry_.revision = own.create_revision();
      const bool keeps_value = is_lock() || own.value() == request_.value;
      if (keeps_value && IsFirst(created)) {
        // Only an attempt that has to wait ever deletes the key. So if the key was first in the
        // queue from its creation, it needs no claim and stays unchanged, as in etcd.
        RangeRequest at_creation = NewestBefore(prefix_, entry_.revision);
        at_creation.set_revision(entry_.revision);
        const auto older = co_await parts_.inner.Range(call_, std::move(at_creation));
        if (older.ok() && older->kvs().empty()) co_return true;
      }
      if (ended()) break;
      // The claim must not be canceled: once it commits, only this attempt can delete the key.
      const Call detached = DetachedCall();
      CO_ASSIGN_OR_RETURN(const TxnResponse claim,
                          co_await parts_.inner.Txn(detached, Claim(keeps_value)));
      claimed_at_ = claim.header().revision();
      if (!claim.succeeded()) continue;  // The earlier attempt has deleted the key.
      if (is_lock()) entry_.header = claim.header();
      co_return IsFirst(claim);
    }
    co_return absl::CancelledError();
  }

  // Waits until no older key exists. Then reads the client's own key, which is missing if its lease
  // has expired meanwhile.
  Task<RangeResponse> WaitUntilFirst() {
    while (true) {
      if (ended()) co_return absl::CancelledError();
      CO_ASSIGN_OR_RETURN(std::optional<WatchSpec> deletion, co_await FindPredecessor());
      if (!deletion) break;
      CO_RETURN_IF_ERROR(co_await Await<absl::Status>(
          [&](auto done) { Watch(*std::move(deletion), std::move(done)); }));
    }
    RangeRequest own;
    own.set_key(entry_.key);
    co_return co_await parts_.inner.Range(call_, std::move(own));
  }

  // Returns a watch for the deletion of the next older key, if there is such a key. This is a
  // separate coroutine, so that the key's value is freed before the wait.
  Task<std::optional<WatchSpec>> FindPredecessor() {
    CO_ASSIGN_OR_RETURN(const RangeResponse older,
                        co_await parts_.inner.Range(call_, NewestBefore(prefix_, entry_.revision)));
    if (older.kvs().empty()) co_return std::nullopt;
    WatchSpec spec;
    spec.range = KeyRange::FromRequest(older.kvs(0).key(), {});
    spec.start = older.header().revision() + 1;
    spec.puts = false;
    co_return spec;
  }

  // Calls `done` at the first event of `spec`. If End comes first, `done` is dropped, which
  // destroys the suspended coroutines.
  void Watch(WatchSpec spec, Task<>::Done done) {
    const MutexLock lock(mutex_);
    if (done_ == nullptr) return;  // The call has ended.
    watch_id_ = WatchKeys(&parts_.hub, call_.principal, std::move(spec),
                          std::make_shared<FirstEvent>(std::move(done)));
  }

  // Returns a transaction that puts the client's key if its create_revision is `revision`, and
  // then reads the oldest key for IsFirst.
  TxnRequest PutIfCreatedAt(Revision revision) const {
    TxnRequest txn = IfCreatedAt(entry_.key, revision);
    auto& put = *txn.add_success()->mutable_request_put();
    put.set_key(entry_.key);
    put.set_value(request_.value);
    put.set_lease(entry_.lease);
    *txn.add_success()->mutable_request_range() = OldestUnder(prefix_);
    return txn;
  }
  // Returns a transaction that puts the existing key again, which marks it as this attempt's key.
  TxnRequest Claim(bool keeps_value) const {
    TxnRequest txn = PutIfCreatedAt(entry_.revision);
    auto& put = *txn.mutable_success(0)->mutable_request_put();
    put.set_ignore_value(keeps_value);
    if (keeps_value) put.clear_value();
    return txn;
  }
  // Whether the client's key is the oldest. The transaction's second operation must be OldestUnder.
  bool IsFirst(const TxnResponse& response) const {
    return response.responses(1).response_range().kvs(0).create_revision() == entry_.revision;
  }

  Lease LeaseOf(int64_t id) const { return parts_.store.mvcc()->FindLease(id).value_or(Lease()); }
  bool is_lock() const { return request_.kind == QueueRequest::Kind::kLock; }
  absl::Status KeyLostError() const {
    return kQueueKeyLostTag.AddTo(WithReason(
        ErrorDetails::REASON_LEASE_NOT_FOUND,
        absl::UnknownError(is_lock() ? "mutex: session is expired" : "election: not leader")));
  }
  bool ended() {
    const MutexLock lock(mutex_);
    return done_ == nullptr;
  }
  // Marks the call as waiting, so that End will delete the key. Returns false if the call has
  // already ended.
  bool BeginWaiting() {
    const MutexLock lock(mutex_);
    waits_ = true;
    return done_ != nullptr;
  }

  void Finish(absl::StatusOr<QueueEntry> entry, OwnKey own_key) {
    Done<QueueEntry> done;
    WatchHub::StreamId watch = 0;
    bool waiting = false;
    {
      const MutexLock lock(mutex_);
      if (done_ == nullptr) return;
      done = std::exchange(done_, nullptr);
      watch = watch_id_;
      waiting = waits_;
    }
    if (watch != 0) parts_.hub.Close(watch);
    if (waiting && own_key == OwnKey::kDelete) DeleteKey();
    // The key may remain, for example if the client has lost the permission to delete it.
    if (waiting && !entry.ok()) entry = WithOutcome(ErrorDetails::OUTCOME_UNKNOWN, entry.status());
    parts_.waiting.Remove(shared_from_this());
    std::move(done)(std::move(entry));
  }

  // Returns a Call for the same client that has no deadline and cannot be canceled.
  Call DetachedCall() const {
    Call call;
    call.principal = call_.principal;
    call.connection = call_.connection;
    return call;
  }

  // Deletes the client's key, unless another attempt has claimed it since. During shutdown the key
  // stays, so that the client keeps its position when it retries on another member.
  void DeleteKey() {
    if (parts_.context.stopping()) return;
    TxnRequest txn = IfPutAt(entry_.key, claimed_at_);
    txn.add_success()->mutable_request_delete_range()->set_key(entry_.key);
    const auto call = std::make_shared<Call>(DetachedCall());
    parts_.inner.Txn(*call, std::move(txn)).Start([call](const absl::StatusOr<TxnResponse>&) {});
  }

  const LockParts& parts_;
  const Call call_;
  const QueueRequest request_;
  const std::string prefix_ = PrefixOf(request_.name);
  const HeldMemory held_{call_.memory, kWaiterBytes + 4 * prefix_.size()};
  QueueEntry entry_;         // Its key and revision are constant after BeginWaiting.
  Revision claimed_at_ = 0;  // The revision of the put in Enqueue.

  Mutex mutex_;
  Done<QueueEntry> done_ ABSL_GUARDED_BY(mutex_);  // Null after the response.
  bool waits_ ABSL_GUARDED_BY(mutex_) = false;
  WatchHub::StreamId watch_id_ ABSL_GUARDED_BY(mutex_) = 0;
};

}  // namespace

void WaitInQueue(const LockParts& parts, const Call& call, QueueRequest request,
                 const OnClientGone& on_gone, Done<QueueEntry> done) {
  const auto waiter =
      std::make_shared<LockWaiter>(parts, call, std::move(request), std::move(done));
  on_gone([weak = std::weak_ptr<LockWaiter>(waiter)] {
    if (const auto gone = weak.lock()) gone->End(absl::CancelledError());
  });
  parts.waiting.Add(waiter);
  waiter->Run().Start(std::bind_front(&LockWaiter::Respond, waiter));
}

}  // namespace kv::api
