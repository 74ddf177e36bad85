#include "server/kv/lease_manager.h"

#include <algorithm>
#include <map>
#include <utility>

#include "base/check.h"
#include "base/coverage.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"
#include "proto/internal/parse.h"
#include "proto/internal/peer.pb.h"
#include "server/kv/kv_store.h"
#include "server/replica/replica.h"
#include "server/replica/serve_on_loop.h"

namespace kv {
namespace {

constexpr char kLeaseCall[] = "lease";
constexpr char kTtlDeadlinesCall[] = "ttl-deadlines";

// How often to check for expired leases and leadership changes. A lease can expire this much late.
constexpr absl::Duration kTickInterval = absl::Milliseconds(100);
constexpr absl::Duration kRetryInterval = absl::Milliseconds(50);
constexpr absl::Duration kConfirmTimeout = absl::Seconds(5);
constexpr absl::Duration kProposeTimeout = absl::Seconds(5);
// Deadlines from the previous leader are ignored if taking over has needed longer than this. The
// transfer has then become an outage, in which clients couldn't refresh their keys.
constexpr absl::Duration kTransferTimeMax = absl::Seconds(3);
// How long a renewal waits for the entry that clears the lease's checkpoint to commit. This is
// short so that renewals are still answered when the log is full.
constexpr absl::Duration kClearCheckpointTimeout = absl::Seconds(1);
// The delay before retrying an expiry that an alarm or low disk space has blocked.
constexpr absl::Duration kBlockedExpiryRetryInterval = absl::Seconds(1);
// These limits keep a mass expiry from crowding out client writes.
constexpr size_t kLeasesPerExpiry = 500;
constexpr size_t kExpiriesInFlight = 2;
constexpr size_t kLeasesPerCheckpoint = 1000;
// Keeps a TtlDeadlines message within kPeerFieldsMax. The longest TTLs are left out first.
constexpr int kTtlDeadlinesMax = 50'000;
// The total number of leases that pending requests may cover. Each request gets an equal share, so
// that large requests cannot delay a small one.
constexpr size_t kLeasesOfAllRequests = 32'768;
constexpr size_t kLeasesPerRecheck = 256;  // Bounds how long DropUnauthorized holds the loop.
constexpr int64_t kNoSuchLease = -1;       // Marks a missing lease in LeaseCallAnswer.more_seconds.

// Runs a step of a request for this many leases. A small one borrows the calling thread, because
// waking another would cost more than the step.
void RunLeaseStep(LoopHandle& loop, size_t leases, Loop::Task step) {
  constexpr size_t kDispatchedLeasesMax = 16;
  if (leases <= kDispatchedLeasesMax) return loop.Dispatch(std::move(step));
  loop.Post(std::move(step));
}

std::string ExpiryCommand(uint64_t term, const std::vector<Lease>& leases) {
  kvd::internal::LeaseExpiry expiry;
  expiry.set_term(term);
  for (const Lease& lease : leases) {
    auto* expired = expiry.add_leases();
    expired->set_id(lease.id);
    expired->set_granted(lease.granted);
  }
  return EncodeCommand(kvd::internal::LEASE_EXPIRE, expiry.SerializeAsString());
}

std::string CheckpointCommand(uint64_t term, const std::vector<Lease>& leases) {
  kvd::internal::LeaseCheckpoints checkpoints;
  checkpoints.set_term(term);
  for (const Lease& lease : leases) {
    auto* checkpoint = checkpoints.add_checkpoints();
    checkpoint->set_id(lease.id);
    checkpoint->set_granted(lease.granted);
    checkpoint->set_remaining(lease.remaining);
  }
  return EncodeCommand(kvd::internal::LEASE_CHECKPOINT, checkpoints.SerializeAsString());
}

std::string Encode(const LeaseResult& answer) {
  kvd::internal::LeaseCallAnswer message;
  message.set_error(static_cast<uint32_t>(answer.error));
  if (!answer.seconds.empty() && answer.seconds[0]) message.set_seconds(*answer.seconds[0]);
  for (size_t i = 1; i < answer.seconds.size(); ++i) {
    message.add_more_seconds(answer.seconds[i].value_or(kNoSuchLease));
  }
  return message.SerializeAsString();
}

// Returns nullopt if the leader's answer is malformed or has more results than `leases_asked`. The
// first lease's result is in `seconds`, and the others are in `more_seconds`.
std::optional<LeaseResult> Decode(std::string_view bytes, size_t leases_asked) {
  kvd::internal::LeaseCallAnswer message;
  if (!ParseFromPeer(bytes, message) ||
      std::cmp_greater_equal(message.more_seconds_size(), leases_asked) ||
      message.error() > static_cast<uint32_t>(ReplicaError::kUnknown)) {
    return std::nullopt;
  }
  LeaseResult answer{.error = static_cast<ReplicaError>(message.error())};
  if (answer.error != ReplicaError::kNone) return answer;
  answer.seconds.emplace_back();
  if (message.has_seconds()) answer.seconds.back() = message.seconds();
  for (const int64_t seconds : message.more_seconds()) {
    answer.seconds.emplace_back();
    if (seconds != kNoSuchLease) answer.seconds.back() = seconds;
  }
  return answer;
}

}  // namespace

LeaseManager::LeaseManager(Runtime& runtime, const KvStore& store, Replica& replica,
                           absl::Duration election_timeout, LeaseMetrics metrics)
    : runtime_(runtime),
      store_(store),
      replica_(replica),
      metrics_(std::move(metrics)),
      lessor_(election_timeout),
      loop_(runtime.NewSequence("lease")) {
  handle_->Open(loop_.get());
  replica.AnswerAsLeader(kLeaseCall,
                         ServeOnLoop(handle_, std::bind_front(&LeaseManager::Serve, this)));
  replica.AnswerAsLeader(
      kTtlDeadlinesCall,
      ServeOnLoop(handle_, std::bind_front(&LeaseManager::ServeTtlDeadlines, this)));
}

LeaseManager::~LeaseManager() { Close(); }

void LeaseManager::Close() {
  handle_->Close();
  loop_->Stop();
}

void LeaseManager::OnLeases(std::vector<LeaseChange> changes) {
  for (const LeaseChange& change : changes) {
    if (change.kind == LeaseChange::Kind::kGranted && metrics_.granted) {
      metrics_.granted(change.lease.ttl);
    }
    if (change.kind == LeaseChange::Kind::kRevoked || change.kind == LeaseChange::Kind::kExpired) {
      if (metrics_.revoked) metrics_.revoked();
    }
  }
  if (!listening_.load()) return;
  handle_->Post([this, changes = std::move(changes)] {
    loop_->AssertCurrent();
    OnChanges(changes);
  });
}

void LeaseManager::OnCommitted(const Entry& entry) {
  std::vector<UnappliedLeases::Change> changes = UnappliedLeases::ChangesOf(entry);
  if (changes.empty()) return;
  handle_->Post([this, changes = std::move(changes)]() mutable {
    loop_->AssertCurrent();
    unapplied_.Add(std::move(changes));
    unapplied_.DropThrough(store_.applied().index);
  });
}

Lease LeaseManager::WithNewestCheckpoint(const Lease& applied) const {
  return unapplied_.Predict(applied.id, applied).lease.value_or(applied);
}

void LeaseManager::OnLeadership() {
  handle_->Post([this] {
    loop_->AssertCurrent();
    CheckLeadership();
  });
}

// The transfer doesn't wait for this message. It has durations instead of times, so a delay only
// makes keys expire later. If it is lost, the successor starts from the checkpoints.
void LeaseManager::OnTransfer() {
  handle_->Post([this] {
    loop_->AssertCurrent();
    const std::vector<Lessor::Deadline> deadlines =
        established_ ? lessor_.TtlDeadlines() : TakeReceivedDeadlines();
    if (deadlines.empty()) return;
    kvd::internal::TtlDeadlines message;
    const absl::Duration now = LessorTime();
    for (const Lessor::Deadline& deadline : deadlines) {
      if (message.leases_size() == kTtlDeadlinesMax) break;
      auto* lease = message.add_leases();
      lease->set_id(deadline.id);
      lease->set_granted(deadline.granted);
      lease->set_remaining_ms(absl::ToInt64Milliseconds(deadline.at - now) + 1);
    }
    replica_.TellSuccessor(kTtlDeadlinesCall, message.SerializeAsString());
  });
}

void LeaseManager::ServeTtlDeadlines(const std::string& request, absl::Duration /*timeout*/,
                                     PeerCompletion caller) {
  loop_->AssertCurrent();
  kvd::internal::TtlDeadlines message;
  if (!ParseFromPeer(request, message)) {
    return caller.Answer(absl::UnavailableError("malformed lease deadlines"));
  }
  received_at_ = Now();
  received_deadlines_.clear();
  const absl::Duration now = LessorTime();
  for (const auto& lease : message.leases()) {
    received_deadlines_.push_back(
        {lease.id(), lease.granted(), now + absl::Milliseconds(lease.remaining_ms())});
  }
  if (established_ && LeadsIn(term_)) lessor_.AdoptTtlDeadlines(TakeReceivedDeadlines(), now);
  caller.Answer(std::string());
}

std::vector<Lessor::Deadline> LeaseManager::TakeReceivedDeadlines() {
  if (Now() - received_at_ > kTransferTimeMax) received_deadlines_.clear();
  return std::exchange(received_deadlines_, {});
}

void LeaseManager::SetPaused(bool paused) {
  handle_->Post([this, paused] {
    loop_->AssertCurrent();
    const absl::Duration now = Now();
    time_paused_ += now - paused_since_.value_or(now);
    paused_since_ = paused ? std::optional(now) : std::nullopt;
  });
}

bool LeaseManager::LeadsIn(uint64_t term) const {
  return replica_.leading() && replica_.term() == term;
}

// Starts or stops the Lessor when leadership changes. The Lessor is started even if there are no
// leases yet. If it waited for the first grant, Lessor::Begin would treat that lease as inherited
// from the previous leader and extend it by an election timeout.
void LeaseManager::CheckLeadership() {
  if (!replica_.leading()) return StopLeading();
  const uint64_t term = replica_.term();
  // Enable OnLeases before OnEstablished loads the leases, so that no change is missed.
  listening_.store(true);
  if (term == term_) return;
  StopLeading();
  listening_.store(true);
  term_ = term;
  // Wait for a quorum to confirm the leadership. After that, this member knows all committed
  // entries of earlier leaders, and no other leader can renew leases.
  replica_.ConfirmLeadership(kConfirmTimeout, OnLoop(handle_, [this, term](ReadResult result) {
                               loop_->AssertCurrent();
                               OnEstablished(term, result);
                             }));
}

void LeaseManager::OnEstablished(uint64_t term, ReadResult result) {
  if (term != term_) return;
  if (result.error != ReplicaError::kNone || !LeadsIn(term)) {
    StopLeading();
    return ScheduleTick();
  }
  std::vector<Lease> leases = store_.mvcc()->Leases();
  for (Lease& lease : leases) lease = WithNewestCheckpoint(lease);
  lessor_.Begin(leases, LessorTime());
  lessor_.AdoptTtlDeadlines(TakeReceivedDeadlines(), LessorTime());
  established_ = true;
  ScheduleTick();
}

void LeaseManager::StopLeading() {
  listening_.store(false);
  lessor_.Clear();
  established_ = false;
  term_ = 0;
}

void LeaseManager::OnChanges(const std::vector<LeaseChange>& changes) {
  if (!established_) return CheckLeadership();
  for (const LeaseChange& change : changes) {
    switch (change.kind) {
      case LeaseChange::Kind::kGranted:
      case LeaseChange::Kind::kClosed:
        // A lease granted under an earlier leader may already have a checkpoint.
        if (const std::optional<Lease> lease = store_.mvcc()->FindLease(change.lease.id)) {
          lessor_.Granted(WithNewestCheckpoint(*lease), LessorTime());
        }
        break;
      case LeaseChange::Kind::kExpired:
        if (metrics_.expired) metrics_.expired();
        [[fallthrough]];
      case LeaseChange::Kind::kRevoked:
        lessor_.Ended(change.lease.id);
        break;
      // The leader deletes the remaining keys, in case the member that began the revoke crashes.
      case LeaseChange::Kind::kPartlyRevoked:
        lessor_.ExpireNow(change.lease, LessorTime());
        break;
      case LeaseChange::Kind::kCheckpointed:
        break;
    }
  }
  ScheduleTick();
}

void LeaseManager::ScheduleTick() {
  if (tick_scheduled_) return;
  tick_scheduled_ = true;
  loop_->PostAfter(kTickInterval, [this] {
    loop_->AssertCurrent();
    tick_scheduled_ = false;
    Tick();
  });
}

void LeaseManager::Tick() {
  CheckLeadership();
  if (term_ == 0) {
    // The leadership could not be confirmed yet. Try again.
    if (replica_.leading()) ScheduleTick();
    return;
  }
  if (!established_) return;
  Expire();
  Checkpoint();
  if (!lessor_.empty()) ScheduleTick();
}

void LeaseManager::Expire() {
  while (established_ && expiries_in_flight_ < kExpiriesInFlight) {
    std::vector<Lease> leases = lessor_.TakeExpired(LessorTime(), kLeasesPerExpiry);
    if (leases.empty()) return;
    ExpiryBudget::Grant grant =
        expiry_budget_.Reserve(std::move(leases), *store_.mvcc(), replica_.Status(), Now());
    ExpireLater(std::exchange(grant.deferred, {}));
    if (grant.admitted.empty()) return;
    ++expiries_in_flight_;
    std::string command = ExpiryCommand(term_, grant.admitted);
    replica_.Propose(std::move(command), kProposeTimeout,
                     OnLoop(handle_, [this, term = term_,
                                      grant = std::move(grant)](const ProposalResult& result) {
                       loop_->AssertCurrent();
                       expiry_budget_.Release(grant.bytes, Now());
                       OnExpired(term, grant.admitted, result);
                     }));
  }
}

void LeaseManager::OnExpired(uint64_t term, const std::vector<Lease>& leases,
                             const ProposalResult& result) {
  --expiries_in_flight_;
  if (term != term_ || !established_) return;
  if (result.error == ReplicaError::kNone && result.reply.status.ok()) {
    // Forget the leases that aren't in the store. The lessor can have such a lease if
    // PredictLiveness added it for a committed grant that the state machine then rejected.
    for (const Lease& lease : leases) {
      if (!store_.mvcc()->FindLease(lease.id)) lessor_.Ended(lease.id);
    }
    lessor_.Retry(leases, LessorTime());  // Requeue leases with too many keys for one command.
    return Expire();
  }
  if (result.error == ReplicaError::kNone) {
    // The command was committed, but the state machine rejected it because of an alarm.
    COVER("lease.expiry_refused");
    return ExpireLater(leases);
  }
  ExpireAgain(leases);
}

void LeaseManager::ExpireLater(std::vector<Lease> leases) {
  if (leases.empty()) return;
  loop_->PostAfter(kBlockedExpiryRetryInterval, [this, term = term_, leases = std::move(leases)] {
    loop_->AssertCurrent();
    if (term == term_ && established_) ExpireAgain(leases);
  });
}

void LeaseManager::ExpireAgain(const std::vector<Lease>& leases) {
  lessor_.Retry(leases, LessorTime());
  ScheduleTick();
}

// Proposes one checkpoint command at a time. A failure isn't retried, because another checkpoint
// will follow. This function and AnswerRenewal both use Replica::Commit, which preserves call
// order, so a renewal's entry can't overtake the checkpoint that it is meant to clear.
void LeaseManager::Checkpoint() {
  if (checkpointing_) return;
  const std::vector<Lease> due = lessor_.TakeCheckpoints(LessorTime(), kLeasesPerCheckpoint);
  if (due.empty()) return;
  checkpointing_ = true;
  replica_.Commit(CheckpointCommand(term_, due), kProposeTimeout,
                  OnLoop(handle_, [this](const ProposalResult&) {
                    loop_->AssertCurrent();
                    checkpointing_ = false;
                  }));
}

void LeaseManager::Renew(std::vector<int64_t> ids, absl::Duration timeout, Done done,
                         std::optional<LeaseClient> client) {
  Begin({.kind = RequestKind::kRenew, .ids = std::move(ids), .client = std::move(client)}, timeout,
        std::move(done));
}

void LeaseManager::TimeLeft(std::vector<int64_t> ids, Index as_of, absl::Duration timeout,
                            Done done) {
  Begin({.kind = RequestKind::kTimeLeft, .ids = std::move(ids), .as_of = as_of}, timeout,
        std::move(done));
}

void LeaseManager::Serve(const std::string& request, absl::Duration timeout,
                         PeerCompletion caller) {
  kvd::internal::LeaseCall call;
  if (!ParseFromPeer(request, call)) {
    return caller.Answer(absl::UnavailableError("malformed lease request"));
  }
  Query query{.ids = {call.id()}, .forwarded = true};
  query.ids.insert(query.ids.end(), call.more_ids().begin(), call.more_ids().end());
  if (call.ask() == kvd::internal::LeaseCall::TIME_LEFT) query.kind = RequestKind::kTimeLeft;
  if (call.has_users_revision()) {
    query.client = LeaseClient{{call.user(), call.auth_revision()}, call.users_revision()};
  }
  if (call.has_as_of()) query.as_of = call.as_of();
  Begin(std::move(query), timeout, [caller = std::move(caller)](LeaseResult answer) mutable {
    caller.Answer(Encode(answer));
  });
}

// Queues a request on the loop, truncated to its share of kLeasesOfAllRequests.
void LeaseManager::Begin(Query query, absl::Duration timeout, Done done) {
  KV_CHECK(!query.ids.empty());
  const size_t pending = ++*pending_requests_;
  query.ids.resize(std::clamp<size_t>(kLeasesOfAllRequests / pending, 1, query.ids.size()));
  Done counted_done = [requests = pending_requests_,
                       done = std::move(done)](LeaseResult answer) mutable {
    --*requests;
    std::move(done)(std::move(answer));
  };
  Request request{
      std::move(query), Now() + timeout,
      Completion<LeaseResult>(std::move(counted_done), {.error = ReplicaError::kStopped})};
  const size_t leases = request.ids.size();
  RunLeaseStep(*handle_, leases, [this, request = std::move(request)]() mutable {
    loop_->AssertCurrent();
    Handle(std::move(request));
  });
}

void LeaseManager::Handle(Request request) {
  const absl::Duration time_left = request.deadline - Now();
  const bool is_leader = replica_.leading();
  if (time_left <= absl::ZeroDuration() || (!is_leader && request.forwarded)) {
    return request.completion.Answer({.error = ReplicaError::kNoLeader});
  }
  if (!is_leader) return Forward(std::move(request));
  // Confirm the leadership first. A deposed leader may not know it, and a renewal by it would be
  // worthless: the new leader may already have expired the lease.
  replica_.ConfirmLeadership(time_left, [this, handle = handle_, term = replica_.term(),
                                         request = std::move(request)](ReadResult result) mutable {
    const size_t leases = request.ids.size();
    RunLeaseStep(*handle, leases, [this, term, result, request = std::move(request)]() mutable {
      loop_->AssertCurrent();
      CheckPermissionsAgain(std::move(request), result, term);
    });
  });
}

// The member that received the request has already checked permissions, but its copy of the users
// and roles may have been stale, or a partition may have delayed the request. So check again if
// they have changed since. That reads the disk, so it must not run on the raft loop's thread.
void LeaseManager::CheckPermissionsAgain(Request request, ReadResult result, uint64_t term) {
  const std::optional<LeaseClient>& client = request.client;
  if (!client || client->users_revision >= RevisionEnforcedBy(*store_.users())) {
    return OnConfirmed(std::move(request), result, term);
  }
  loop_->Post([this, result, term, request = std::move(request)]() mutable {
    loop_->AssertCurrent();
    DropUnauthorized(request);
    OnConfirmed(std::move(request), result, term);
  });
}

void LeaseManager::OnConfirmed(Request request, ReadResult result, uint64_t term) {
  if (result.error != ReplicaError::kNone) {
    return request.completion.Answer({.error = result.error});
  }
  if (request.ids.empty()) return request.completion.Answer({.error = ReplicaError::kNotAccepted});
  if (!LeadsIn(term)) return RetryLater(std::move(request));
  if (!established_ || term_ != term) {
    OnLeadership();
    return RetryLater(std::move(request));
  }
  const std::vector<bool> alive = PredictLiveness(request.ids);
  if (alive.empty()) return RetryLater(std::move(request));
  if (request.kind == RequestKind::kRenew) return AnswerRenewal(std::move(request), alive);
  LeaseResult answer;
  const Index as_of = request.as_of.value_or(UINT64_MAX);
  for (size_t i = 0; i < alive.size(); ++i) {
    answer.seconds.push_back(alive[i] ? lessor_.SecondsLeft(request.ids[i], LessorTime(), as_of)
                                      : std::nullopt);
  }
  request.completion.Answer(std::move(answer));
}

// Truncates the request at the first lease that the client may no longer renew.
void LeaseManager::DropUnauthorized(Request& request) const {
  const Permissions permissions = store_.PermissionsWithLeases(request.client->principal);
  if (permissions.unlimited()) return;
  std::vector<int64_t>& ids = request.ids;
  ids.resize(permissions.CheckUser().ok() ? std::min(ids.size(), kLeasesPerRecheck) : 0);
  const auto is_forbidden = [&permissions](int64_t id) {
    return !permissions.CheckLease(Permissions::Access::kWrite, id).ok();
  };
  ids.erase(std::ranges::find_if(ids, is_forbidden), ids.end());
}

// Returns whether each lease exists once all committed entries are applied, and adds those that do
// to the lessor. The result stops short at the first lease whose state can't be predicted.
std::vector<bool> LeaseManager::PredictLiveness(const std::vector<int64_t>& ids) {
  unapplied_.DropThrough(store_.applied().index);
  std::vector<bool> alive;
  for (const int64_t id : ids) {
    const auto [lease, granted, ended, known] =
        unapplied_.Predict(id, store_.mvcc()->FindLease(id));
    // An alarm may cause the state machine to reject the predicted change.
    if (granted && !store_.maintenance()->alarms().empty()) break;
    if (ended && HasAlarm(*store_.maintenance(), etcdserverpb::CORRUPT)) break;
    if (!known) break;
    alive.push_back(lease && !ended);
    if (alive.back()) lessor_.Granted(*lease, LessorTime());
  }
  ScheduleTick();
  return alive;
}

void LeaseManager::AnswerRenewal(Request request, const std::vector<bool>& alive) {
  LeaseResult answer;
  std::vector<Lease> checkpoints;
  // The renewals that must clear a checkpoint in the log, keyed by their index in answer.seconds.
  std::map<size_t, Lessor::Renewal> clearing;
  for (size_t i = 0; i < alive.size(); ++i) {
    answer.seconds.emplace_back();
    if (!alive[i]) continue;
    const std::optional<Lessor::Renewal> renewal = lessor_.Renew(request.ids[i], LessorTime());
    if (!renewal) continue;
    if (metrics_.renewed) metrics_.renewed();
    answer.seconds.back() = renewal->ttl;
    if (!renewal->clears) continue;
    checkpoints.push_back(*renewal->clears);
    clearing.emplace(i, *renewal);
  }
  if (checkpoints.empty()) return request.completion.Answer(std::move(answer));
  COVER("lease.renewal_takes_checkpoint_back");
  request.completion.SetDefaultResult({.error = ReplicaError::kUnknown});
  const absl::Duration timeout =
      std::clamp(request.deadline - Now(), absl::ZeroDuration(), kClearCheckpointTimeout);
  auto on_committed = [this, term = term_, answer = std::move(answer),
                       clearing = std::move(clearing),
                       request = std::move(request)](const ProposalResult& result) mutable {
    loop_->AssertCurrent();
    // If the term has changed, the state machine may have ignored the command, so start over.
    if (!LeadsIn(term)) return RetryLater(std::move(request));
    for (const auto& [position, renewal] : clearing) {
      if (result.error == ReplicaError::kNone) {
        lessor_.Cleared(*renewal.clears, renewal.after);
      } else {
        answer.seconds[position] = renewal.ttl_until_cleared;
      }
    }
    request.completion.Answer(std::move(answer));
  };
  replica_.Commit(CheckpointCommand(term_, checkpoints), timeout,
                  OnLoop(handle_, std::move(on_committed)));
}

void LeaseManager::RetryLater(Request request) {
  loop_->PostAfter(kRetryInterval, [this, request = std::move(request)]() mutable {
    loop_->AssertCurrent();
    Handle(std::move(request));
  });
}

void LeaseManager::Forward(Request request) {
  kvd::internal::LeaseCall call;
  call.set_ask(request.kind == RequestKind::kRenew ? kvd::internal::LeaseCall::RENEW
                                                   : kvd::internal::LeaseCall::TIME_LEFT);
  call.set_id(request.ids.front());
  call.mutable_more_ids()->Add(request.ids.begin() + 1, request.ids.end());
  if (request.as_of) call.set_as_of(*request.as_of);
  if (request.client) {
    call.set_user(request.client->principal.user);
    call.set_auth_revision(request.client->principal.revision);
    call.set_users_revision(request.client->users_revision);
  }
  const absl::Duration timeout = request.deadline - Now();
  auto on_answer = [this, handle = handle_,
                    request = std::move(request)](absl::StatusOr<std::string> answer) mutable {
    const size_t leases = request.ids.size();
    RunLeaseStep(*handle, leases,
                 [this, request = std::move(request), answer = std::move(answer)]() mutable {
                   loop_->AssertCurrent();
                   OnForwarded(std::move(request), std::move(answer));
                 });
  };
  replica_.AskLeader(kLeaseCall, call.SerializeAsString(), timeout, std::move(on_answer));
}

// Passes on the leader's answer, or retries if no leader answered. Retrying is safe because lease
// requests are idempotent.
void LeaseManager::OnForwarded(Request request, absl::StatusOr<std::string> answer) {
  std::optional<LeaseResult> decoded;
  if (answer.ok()) decoded = Decode(*answer, request.ids.size());
  const bool leader_answered = decoded && decoded->error != ReplicaError::kNoLeader &&
                               decoded->error != ReplicaError::kStopped;
  if (!leader_answered) return RetryLater(std::move(request));
  request.completion.Answer(*std::move(decoded));
}

void LeaseManager::InOrder(absl::AnyInvocable<void(std::vector<int64_t>) &&> done) {
  handle_->Post(
      [this, completion = Completion<std::vector<int64_t>>(std::move(done), {})]() mutable {
        loop_->AssertCurrent();
        std::vector<int64_t> ids;
        if (established_ && LeadsIn(term_)) {
          ids = lessor_.InOrder();
        } else {
          std::vector<Lease> leases = store_.mvcc()->Leases();
          std::erase_if(leases, [](const Lease& lease) { return lease.ended(); });
          std::ranges::sort(leases, {}, [](const Lease& lease) {
            return std::pair(lease.remaining == 0 ? lease.ttl : lease.remaining, lease.id);
          });
          for (const Lease& lease : leases) ids.push_back(lease.id);
        }
        completion.Answer(std::move(ids));
      });
}

}  // namespace kv
