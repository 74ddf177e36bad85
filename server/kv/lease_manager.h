// LeaseManager renews and expires leases. Every member has one, but followers only forward requests
// to the leader, and retry them after a failover.
//
// A new leader first confirms its leadership with a quorum, then starts the deadlines of all leases
// in its Lessor, and from then on proposes LEASE_EXPIRE for those that run out. Renewals are
// confirmed like linearizable reads, so a deposed leader can't renew anything. Neither taking over
// nor renewing waits for the apply loop (unapplied_leases.h).
//
// Public functions are thread-safe and never block. Every `done` callback is called exactly once,
// on any thread and possibly before the function returns. It gets the error kStopped if the manager
// has been closed.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/functional/any_invocable.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "base/runtime/completion.h"
#include "base/runtime/loop_handle.h"
#include "base/runtime/runtime.h"
#include "server/kv/expiry_budget.h"
#include "server/kv/lease_commands.h"
#include "server/kv/lessor.h"
#include "server/kv/permissions.h"
#include "server/kv/unapplied_leases.h"
#include "server/replica/network.h"
#include "server/replica/result.h"

namespace kv {

// The result of Renew or TimeLeft.
struct LeaseResult {
  ReplicaError error = ReplicaError::kNone;
  // The TTL or time left of each requested lease, or nullopt if the lease does not exist. This may
  // cover only the first few leases (at least one, unless `error` is set), in which case the caller
  // must ask again for the rest.
  std::vector<std::optional<int64_t>> seconds = {};
};

// The client that is renewing leases, as authorized by the member that received its request.
struct LeaseClient {
  Principal principal;
  // RevisionEnforcedBy(users) at the time when that member authorized the request. If the leader
  // has a higher value, it checks the client's permissions again.
  uint64_t users_revision = 0;
};

// Returns an auth revision that also increases when authentication is enabled. AuthEnable doesn't
// change Users::revision, so this subtracts one while authentication is disabled.
inline uint64_t RevisionEnforcedBy(const Users& users) {
  return users.enabled ? users.revision : users.revision - 1;
}

// Optional metrics callbacks. They run on event loops, so they must not block.
struct LeaseMetrics {
  std::function<void(int64_t ttl)> granted;  // A grant was applied on this member.
  std::function<void()> revoked;             // An expiry or revocation was applied on this member.
  std::function<void()> renewed;             // This member renewed a lease as the leader.
  std::function<void()> expired;             // This member expired a lease as the leader.
};

class KvStore;
class Replica;

class LeaseManager {
 public:
  using Done = absl::AnyInvocable<void(LeaseResult) &&>;

  // Registers a handler for forwarded lease requests, so it must run before `replica` starts. The
  // references must be valid until Close() returns.
  LeaseManager(Runtime& runtime, const KvStore& store, Replica& replica,
               absl::Duration election_timeout, LeaseMetrics metrics);
  ~LeaseManager();
  // Answers all waiting requests. Afterwards the manager uses neither store nor replica.
  void Close();

  // Reports applied lease changes. The state machine calls it on the apply loop.
  void OnLeases(std::vector<LeaseChange> changes);
  void OnCommitted(const Entry& entry);  // See ReplicaParts::on_committed.
  // Starts or stops tracking lease deadlines. The replica calls it when the leadership changes.
  void OnLeadership();
  // Sends the deadlines of keys with a TTL to the successor. See ReplicaParts::on_transfer.
  void OnTransfer();
  // While paused, leases don't count down, so that none expires before clients can renew it.
  // Requests are still answered, because other members may already be serving clients.
  void SetPaused(bool paused);

  // Renews the leases in `ids`, which must not be empty, and returns their TTLs. The whole batch
  // needs one leadership confirmation and at most one log entry. If a lease's checkpoint can't be
  // cleared in time, the TTL returned is the shorter one that a new leader would honor. Fails with
  // kNotAccepted if `client` has since lost the permission to renew the first lease.
  void Renew(std::vector<int64_t> ids, absl::Duration timeout, Done done,
             std::optional<LeaseClient> client = {});
  // Like Renew, but only returns the remaining times. Because IDs can be reused, a lease that was
  // granted after the log index `as_of` counts as missing.
  void TimeLeft(std::vector<int64_t> ids, Index as_of, absl::Duration timeout, Done done);
  // Returns the ids of all leases, ordered by their remaining time. Followers don't track
  // deadlines, so they use the time that was left at each lease's last checkpoint.
  void InOrder(absl::AnyInvocable<void(std::vector<int64_t>) &&> done);

 private:
  enum class RequestKind : uint8_t { kRenew, kTimeLeft };
  struct Query {
    RequestKind kind = RequestKind::kRenew;
    std::vector<int64_t> ids;
    bool forwarded = false;  // Another member sent the request, so it is never forwarded again.
    std::optional<LeaseClient> client = {};  // See Renew.
    std::optional<Index> as_of = {};         // See TimeLeft.
  };
  struct Request : Query {
    absl::Duration deadline;  // A value of Now().
    Completion<LeaseResult> completion;
  };
  // Answers a forwarded Renew or TimeLeft of another member.
  void Serve(const std::string& request, absl::Duration timeout, PeerCompletion caller);
#define KV_LEASE_LOOP ABSL_EXCLUSIVE_LOCKS_REQUIRED(*loop_)
  void Begin(Query query, absl::Duration timeout, Done done);
  void Handle(Request request) KV_LEASE_LOOP;
  void RetryLater(Request request) KV_LEASE_LOOP;
  void Forward(Request request) KV_LEASE_LOOP;
  void OnForwarded(Request request, absl::StatusOr<std::string> answer) KV_LEASE_LOOP;
  void CheckPermissionsAgain(Request request, ReadResult result, uint64_t term) KV_LEASE_LOOP;
  void OnConfirmed(Request request, ReadResult result, uint64_t term) KV_LEASE_LOOP;
  void DropUnauthorized(Request& request) const;
  std::vector<bool> PredictLiveness(const std::vector<int64_t>& ids) KV_LEASE_LOOP;
  void AnswerRenewal(Request request, const std::vector<bool>& alive) KV_LEASE_LOOP;
  Lease WithNewestCheckpoint(const Lease& applied) const KV_LEASE_LOOP;

  void CheckLeadership() KV_LEASE_LOOP;
  void OnEstablished(uint64_t term, ReadResult result) KV_LEASE_LOOP;
  void StopLeading() KV_LEASE_LOOP;
  void OnChanges(const std::vector<LeaseChange>& changes) KV_LEASE_LOOP;
  void ScheduleTick() KV_LEASE_LOOP;
  void Tick() KV_LEASE_LOOP;
  void Expire() KV_LEASE_LOOP;
  void OnExpired(uint64_t term, const std::vector<Lease>& leases,
                 const ProposalResult& result) KV_LEASE_LOOP;
  void ExpireAgain(const std::vector<Lease>& leases) KV_LEASE_LOOP;
  void ExpireLater(std::vector<Lease> leases) KV_LEASE_LOOP;
  void Checkpoint() KV_LEASE_LOOP;
  void ServeTtlDeadlines(const std::string& request, absl::Duration timeout, PeerCompletion caller);
  std::vector<Lessor::Deadline> TakeReceivedDeadlines() KV_LEASE_LOOP;
  absl::Duration LessorTime() const KV_LEASE_LOOP {  // Stands still during a pause.
    return paused_since_.value_or(Now()) - time_paused_;
  }
#undef KV_LEASE_LOOP
  absl::Duration Now() const { return runtime_.UnslewedUptime(); }
  bool LeadsIn(uint64_t term) const;

  Runtime& runtime_;
  const KvStore& store_;
  Replica& replica_;
  const LeaseMetrics metrics_;
  const std::shared_ptr<LoopHandle> handle_ = std::make_shared<LoopHandle>();
  // The number of pending requests. Shared because requests may outlive the manager.
  const std::shared_ptr<std::atomic<size_t>> pending_requests_ =
      std::make_shared<std::atomic<size_t>>(0);

  // True while this member is the leader. OnLeases passes changes to the loop only then.
  std::atomic<bool> listening_ = false;

  std::optional<absl::Duration> paused_since_ ABSL_GUARDED_BY(*loop_);
  absl::Duration time_paused_ ABSL_GUARDED_BY(*loop_);  // The total before `paused_since_`.
  Lessor lessor_ ABSL_GUARDED_BY(*loop_);
  ExpiryBudget expiry_budget_ ABSL_GUARDED_BY(*loop_);
  UnappliedLeases unapplied_ ABSL_GUARDED_BY(*loop_);
  uint64_t term_ ABSL_GUARDED_BY(*loop_) = 0;         // The term in which this member leads, or 0.
  bool established_ ABSL_GUARDED_BY(*loop_) = false;  // Whether lessor_ has loaded the leases.
  bool tick_scheduled_ ABSL_GUARDED_BY(*loop_) = false;
  size_t expiries_in_flight_ ABSL_GUARDED_BY(*loop_) = 0;  // LEASE_EXPIRE proposals in flight.
  bool checkpointing_ ABSL_GUARDED_BY(*loop_) = false;
  // What the previous leader has sent, until lessor_ has loaded the leases.
  std::vector<Lessor::Deadline> received_deadlines_ ABSL_GUARDED_BY(*loop_);
  absl::Duration received_at_ ABSL_GUARDED_BY(*loop_);

  const std::unique_ptr<Loop> loop_;
};

}  // namespace kv
