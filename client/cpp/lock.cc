// Implements kvd::Lease and kvd::Lock. A lock uses the mutex of its lease, because a client that
// waits for the lock must also wake up when the lease is lost.
//
// Like etcd's Go client, this code manages the lock queue itself. The server's Lock RPC has no
// non-blocking mode, and a waiter would lose its place when its connection breaks.
#include <kvd/lock.h>

#include <algorithm>
#include <atomic>
#include <condition_variable>
#include <thread>

#include "base/status.h"
#include "client/cpp/backend.h"
#include "client/cpp/lease_keeper.h"

namespace kvd {
namespace {

using kv::client::Backend;

absl::Duration SteadyTime() {
  return absl::FromChrono(std::chrono::steady_clock::now().time_since_epoch());
}

// Marks a write as safe to repeat, so that the client retries it after an unknown outcome.
template <typename Method>
Method Idempotent(const Method& method) {
  return {method.path, kv::client::Kind::kRead};
}

}  // namespace

namespace pb = etcdserverpb;

struct Lease::State {
  State(Client owner, int64_t lease, absl::Duration left)
      : client(std::move(owner)),
        id(lease),
        keeper(backend.rpc.get(), id,
               {.left = left, .call = backend.call, .ended = [this](const absl::Status&) {
                  const std::lock_guard lock(mutex);
                  lost = true;
                  changed.notify_all();
                }}) {}
  ~State() {
    if (!revoked) Revoke().IgnoreError();
  }

  void Lose() {
    keeper.Cancel();
    const std::lock_guard lock(mutex);
    lost = true;
    changed.notify_all();
  }

  absl::Status Revoke() {
    revoked = true;
    Lose();
    pb::LeaseRevokeRequest request;
    request.set_id(id);
    const absl::Status status =
        backend.Call(Idempotent(kv::client::kLeaseRevoke), request).status();
    return absl::IsNotFound(status) ? absl::OkStatus() : status;
  }

  // Waits until the lease is lost, and returns true. Returns false on a timeout, on a stop request,
  // or once `done` (guarded by `mutex`) is true. It checks for expiry itself, because the keeper's
  // thread may be blocked in a renewal at that moment.
  bool Await(absl::Duration timeout, const std::stop_token& stop, const bool& done) {
    const absl::Duration deadline = SteadyTime() + timeout;
    std::unique_lock lock(mutex);
    while (!lost && keeper.left() > absl::ZeroDuration()) {
      if (done || stop.stop_requested() || SteadyTime() >= deadline) return false;
      // Wake up early, because the timer's clock may be slewed to run up to 10% slow.
      const absl::Duration pause = std::min(deadline - SteadyTime(), keeper.left() * 0.9);
      changed.wait_for(lock, stop, absl::ToChronoNanoseconds(pause), [&] { return lost || done; });
    }
    lost = true;
    changed.notify_all();
    keeper.Cancel();
    return true;
  }

  const Client client;
  const Backend& backend = Backend::Of(client);
  const int64_t id;
  std::atomic<bool> revoked = false;
  std::mutex mutex;
  std::condition_variable_any changed;
  bool lost = false;               // Guarded by `mutex`.
  kv::client::LeaseKeeper keeper;  // Declared last, because its thread uses the fields above.
};

absl::StatusOr<Lease> Lease::Grant(const Client& client, absl::Duration ttl) {
  pb::LeaseGrantRequest request;
  request.set_ttl(absl::ToInt64Seconds(absl::Ceil(ttl, absl::Seconds(1))));
  // Count the TTL from when the request was sent. If half of it has passed by the time the response
  // arrives, as it can in a failover, get a new lease.
  for (int attempt = 0; attempt < 3; ++attempt) {
    const absl::Duration sent = SteadyTime();
    ASSIGN_OR_RETURN(const auto granted,
                     Backend::Of(client).Call(Idempotent(kv::client::kLeaseGrant), request));
    const absl::Duration left = sent + absl::Seconds(granted.ttl()) - SteadyTime();
    if (left <= absl::Seconds(granted.ttl()) / 2) continue;
    Lease lease;
    lease.state_ = std::make_shared<State>(client, granted.id(), left);
    return lease;
  }
  return absl::DeadlineExceededError(
      "granting the lease took more than half of its TTL; use a longer TTL");
}

int64_t Lease::id() const { return state_->id; }
absl::Status Lease::Revoke() const { return state_->Revoke(); }
bool Lease::AwaitLoss(absl::Duration timeout, const std::stop_token& stop) const {
  return state_->Await(timeout, stop, /*done=*/false);
}
absl::Duration Lease::TimeLeft() const {
  if (AwaitLoss(absl::ZeroDuration())) return absl::ZeroDuration();
  return std::max(state_->keeper.left(), absl::ZeroDuration());
}

struct Lock::State {
  State(Lease own, const std::string& lock)
      : lease(std::move(own)), name(lock), key(fmt::format("{}/{:x}", lock, lease.id())) {}

  Compare KeyExists() const {
    return {.key = key, .field = Compare::kCreateRevision, .number = token};
  }

  // Creates our key unless an earlier attempt already has, and sets `token` to its create revision.
  absl::Status Enqueue(const std::string& value) {
    const Op get = Op::Get({key});
    const Txn txn{.when = {Compare::ModRevision(key, 0)},
                  .then = {Op::Put(key, value, lease.id()), get},
                  .otherwise = {get}};
    const auto done =
        lease_state.backend.Call(Idempotent(kv::client::kTxn), kv::client::ToProto(txn));
    if (!done.ok()) return absl::IsNotFound(done.status()) ? Lost() : done.status();
    for (const pb::ResponseOp& op : done->responses()) {
      for (const auto& own : op.response_range().kvs()) token = own.create_revision();
    }
    return absl::OkStatus();
  }

  // Sets `held` if our key is the oldest in the queue. Returns a request to watch for the deletion
  // of the key just ahead of ours or, if we hold the lock, of our own key.
  absl::StatusOr<pb::WatchCreateRequest> ReadQueue() {
    pb::TxnRequest request = kv::client::ToProto({.when = {KeyExists()}});
    pb::RangeRequest& older = *request.add_success()->mutable_request_range();
    older = kv::client::LockHolderRequest(name);
    older.set_sort_order(pb::RangeRequest::DESCEND);
    older.set_max_create_revision(token - 1);
    ASSIGN_OR_RETURN(const auto found, lease_state.backend.Call(kv::client::kReadOnlyTxn, request));
    if (found.responses().empty()) return Lost();
    const auto& ahead = found.responses(0).response_range().kvs();
    pb::WatchCreateRequest watch;
    watch.set_key(ahead.empty() ? key : ahead[0].key());
    watch.set_start_revision(found.header().revision() + 1);
    watch.add_filters(pb::WatchCreateRequest::NOPUT);
    const std::lock_guard lock(lease_state.mutex);
    // If we held the lock but now a key is ahead of ours, a restore has brought that key back.
    if (held && !ahead.empty()) return Lost();
    const bool is_restored = !kv::client::ClusterIdGuard(cluster_id).Check(found.header()).ok();
    if (held && is_restored && lease_state.backend.restore_ends_locks) return Lost();
    if (!held) cluster_id = found.header().cluster_id();
    held = ahead.empty();
    lease_state.changed.notify_all();
    return watch;
  }

  // Runs until the lock is lost. After a failed watch or read, it pauses and reads the queue again.
  void FollowQueue(absl::StatusOr<pb::WatchCreateRequest> watch, const std::stop_token& stop) {
    while (!absl::IsAborted(watch.status()) && !absl::IsPermissionDenied(watch.status())) {
      // The watch filters out puts, so its first event is the deletion of the watched key.
      const bool deleted =
          watch.ok() && lease_state.backend.Watch(*watch, stop, [](auto&) { return false; }).ok();
      if (deleted && watch->key() == key) break;
      const absl::Duration pause = absl::Milliseconds(deleted ? 0 : 500);
      if (lease.AwaitLoss(pause, stop) || stop.stop_requested()) return;
      watch = ReadQueue();
    }
    lease_state.Lose();
  }

  absl::Status Lost() const {
    return kv::WithReason(
        kv::ErrorDetails::REASON_LOCK_LOST,
        absl::AbortedError("the key " + key + " or its lease was lost; acquire the lock again"));
  }

  const Lease lease;
  Lease::State& lease_state = *lease.state_;
  const std::string name;
  const std::string key;
  Revision token = 0;  // The fencing token, which is the create revision of `key`. Set by Enqueue.
  bool held = false;   // Guarded by `lease_state.mutex`.
  uint64_t cluster_id = 0;  // The cluster that granted the lock. Constant once `held` is set.
  std::jthread thread;      // Declared last, because it uses the fields above.
};

absl::StatusOr<Lock> Lock::Acquire(const Client& client, const std::string& name,
                                   const LockOptions& options) {
  ASSIGN_OR_RETURN(Lease own, Lease::Grant(client, options.ttl));
  Lock lock;
  lock.state_ = std::make_shared<State>(std::move(own), name);
  State& state = *lock.state_;
  RETURN_IF_ERROR(state.Enqueue(options.value));
  ASSIGN_OR_RETURN(const auto watch, state.ReadQueue());
  state.thread = std::jthread(
      [&state, watch](const std::stop_token& stop) { state.FollowQueue(watch, stop); });
  if (state.lease_state.Await(options.wait, options.stop, state.held)) return state.Lost();
  if (options.stop.stop_requested()) {
    return absl::CancelledError("canceled while waiting for the lock");
  }
  const std::lock_guard guard(state.lease_state.mutex);
  if (state.held) return lock;
  return kv::WithReason(kv::ErrorDetails::REASON_LOCK_HELD,
                        absl::AlreadyExistsError("another client holds the lock " + name));
}

const std::string& Lock::key() const { return state_->key; }
const Lease& Lock::lease() const { return state_->lease; }
Revision Lock::fencing_token() const { return state_->token; }
Fence Lock::fence() const { return {state_->key, state_->token, state_->cluster_id}; }
Compare Lock::StillHeld() const { return state_->KeyExists(); }

}  // namespace kvd
