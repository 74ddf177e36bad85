#include "server/member/membership/leader_requests.h"

#include <fmt/format.h>

#include <algorithm>
#include <functional>
#include <map>

#include "base/status.h"
#include "server/raft/members.h"
#include "server/replica/forward.h"

namespace kv {
namespace {

// The RPC with which a follower forwards a join request to the leader.
constexpr char kAdmitCall[] = "admit";
constexpr absl::Duration kLeaderTimeout = absl::Seconds(5);
constexpr absl::Duration kHelloTimeout = absl::Seconds(1);
// A voter's disk counts as hung if it stores an entry this much later than the quorum did,
constexpr absl::Duration kDiskProbeTimeout = absl::Seconds(2);
// or if entries have waited this long to be applied, because its log will soon be full.
constexpr absl::Duration kStalledApplyDelay = absl::Seconds(2);
constexpr absl::Duration kDiskProbeInterval = absl::Milliseconds(20);

absl::Status NotLeading() { return Unavailable("this member is not the leader"); }

std::string MemberAnswer(bool done, std::string_view why_not = {}, uint64_t cluster_id = 0) {
  kvd::internal::MemberResponse response;
  response.set_done(done);
  response.set_reason(std::string(why_not));
  response.set_cluster_id(cluster_id);
  return response.SerializeAsString();
}

auto AnswerTo(PeerCompletion caller) {
  return std::bind_front(&PeerCompletion::Answer, std::move(caller));
}

// The last log index that the leader knows `id` to have stored, or nullopt if it isn't connected.
std::optional<Index> StoredBy(MemberId id, const ReplicaStatus& status) {
  if (id == status.core.leader) return status.stable_index;
  const auto follower = std::ranges::find(status.followers, id, &raft::FollowerStatus::id);
  if (follower == status.followers.end() || !follower->connected()) return std::nullopt;
  return follower->match;
}

std::string_view DescribeFailure(const MembersResult& result) {
  return result.error == ReplicaError::kNotAccepted ? raft::Describe(result.refusal)
                                                    : Describe(result.error);
}

}  // namespace

void MembershipLeader::Start(std::function<bool()> is_formed) {
  is_formed_ = std::move(is_formed);
  const auto handler = [this](const char* method) {
    return ServeOnLoop(context_.actor.handle(),
                       std::bind_front(&MembershipLeader::Serve, this, method));
  };
  for (const char* method : {cluster::kJoinCall, cluster::kRemovedCall}) {
    context_.network.Handle(method, handler(method));
  }
  for (const char* method : {kAdmitCall, cluster::kLeaveCall, cluster::kRestartLockCall}) {
    replica_.AnswerAsLeader(method, handler(method));
  }
}

void MembershipLeader::Ask(const char* method, std::string request, absl::Duration timeout,
                           PeerCompletion caller) {
  if (replica_.leading()) return Serve(method, request, timeout, std::move(caller));
  replica_.AskLeader(method, std::move(request), timeout, AnswerTo(std::move(caller)));
}

void MembershipLeader::Serve(std::string_view method, const std::string& bytes,
                             absl::Duration timeout, PeerCompletion caller) {
  if (method == cluster::kJoinCall) {
    // The leader can't tell which port the request came through, so each member checks its own.
    const absl::StatusOr<cluster::JoinRequest> request = cluster::DecodeJoinRequest(bytes);
    if (!request.ok()) return caller.Answer(request.status());
    if (auto refusal = RefuseAtWeakPort(*request)) return caller.Answer(*std::move(refusal));
    return Ask(kAdmitCall, bytes, timeout, std::move(caller));
  }
  if (method == kAdmitCall) return OnJoin(bytes, timeout).Start(AnswerTo(std::move(caller)));
  const std::optional<MemberRequest> request = ParseMessage<MemberRequest>(bytes);
  if (!request || request->member_id() == 0) {
    return caller.Answer(InvalidArgument("malformed call: {}", method));
  }
  if (method == cluster::kLeaveCall)
    return OnLeave(*request, timeout).Start(AnswerTo(std::move(caller)));
  if (method == cluster::kRestartLockCall) {
    caller.SetDefaultResult(OutcomeUnknown());
    return OnRestartLockRequest(*request, timeout).Start(AnswerTo(std::move(caller)));
  }
  // The remaining method is kRemovedCall, which followers answer too.
  const bool removed = machine_.members().IsRemoved(request->member_id());
  caller.Answer(MemberAnswer(removed, {}, replica_.cluster_id()));
}

bool MembershipLeader::Leads() const {
  const raft::CoreStatus core = replica_.Status().core;
  return leadership_ && core.role == raft::Role::kLeader && core.term == leadership_->term;
}

// Joining.

std::optional<std::string> MembershipLeader::RefuseAtWeakPort(const cluster::JoinRequest& request) {
  if (request.added()) return std::nullopt;
  const std::string why = context_.process.WhyPeerPortIsWeaker(machine_.store().users()->enabled);
  if (why.empty()) return std::nullopt;
  if (rejection_log_limit_.Allow(context_.runtime.Uptime())) {
    context_.Warn(fmt::format("rejected a join request: name={} reason={}",
                              QuoteForLog(request.name()), why));
  }
  // Leave out the reason, because the joining process shows the answer to anybody.
  return cluster::RetryJoin(fmt::format(
      "{} accepts no new members until its security settings are corrected; see its log",
      context_.config.name));
}

Task<std::string> MembershipLeader::OnJoin(std::string bytes, absl::Duration timeout) {
  CO_ASSIGN_OR_RETURN(const cluster::JoinRequest request, cluster::DecodeJoinRequest(bytes));
  if (!Leads()) Tick();  // This member may have been elected since its last tick.
  if (!Leads()) co_return NotLeading();
  // Delay joins until the bootstrap marker names this cluster. A new member would halt if the
  // marker still named a previous cluster.
  if (!is_formed_())
    co_return cluster::RetryJoin("the leader has not written the bootstrap marker yet");
  const absl::Duration deadline = context_.runtime.Uptime() + timeout;
  // Do a linearizable read first, because the decision must see all membership changes so far.
  const ReadResult read = co_await context_.AwaitOnLoop<ReadResult>(
      [&](auto done) { replica_.Read(timeout, std::move(done)); });
  if (read.error != ReplicaError::kNone) co_return Unavailable(Describe(read.error));
  if (auto refusal = RefuseAtWeakPort(request)) co_return *std::move(refusal);
  // Check whether the members that the joining process would replace still respond. They might be
  // running even though the leader has no Raft connection to them.
  std::vector<cluster::ListedMember> to_replace;
  for (const MemberRecord& record : cluster::MembersToReplace(machine_.members(), request))
    to_replace.push_back({.name = record.name, .peer_urls = record.peer_urls});
  const PeerStatuses seen = co_await Await<PeerStatuses>(
      [&](auto done) { SurveyPeers(context_, self_, to_replace, std::move(done), kHelloTimeout); });
  if (!Leads()) co_return NotLeading();
  // A leader with corrupt data can't send snapshots, so it rejects joins. Otherwise a rejoining
  // member would move its old data aside and receive nothing to replace it.
  if (machine_.health() != raft::Health::kHealthy)
    co_return cluster::RetryJoin("the leader's data is corrupt");
  // A new leader may not have applied its own raise to the minimum version yet.
  const uint32_t version = std::max(machine_.cluster_version(), kMinClusterVersion);
  cluster::JoinFacts facts{.cluster_version = version,
                           .token_hash = self_.token_hash(),
                           .counted = CountSource() != nullptr,
                           .desired = leadership_->reconciler.desired(),
                           .activities = leadership_->reconciler.activities(),
                           .answering = {},
                           .fresh_id = context_.runtime.Random(),
                           .discovers = context_.config.discovery.has_value()};
  for (const auto& [who, status] : seen) {
    if (status.ok()) facts.answering.insert(status->node_uuid());
  }
  const raft::Members members = machine_.members();
  const auto decision = cluster::DecideJoin(options_.reconciler, members, request, facts);
  cluster::JoinAnswer answer;
  answer.set_kind(decision.kind);
  answer.set_reason(decision.reason);
  const absl::Duration now = context_.runtime.Uptime();
  if (decision.kind == cluster::JoinAnswer::GRANTED) {
    answer.set_cluster_id(replica_.cluster_id());
    answer.set_member_id(decision.member_id);
    answer.set_members(raft::Encode(members));
  } else if (decision.kind == cluster::JoinAnswer::REFUSED && rejection_log_limit_.Allow(now)) {
    context_.Info(fmt::format("rejected a join request: name={} reason={}",
                              QuoteForLog(request.name()), QuoteForLog(decision.reason)));
  }
  if (!decision.change) co_return answer.SerializeAsString();
  context_.Info(fmt::format("accepting a join request: member={:x} name={} uuid={} version={}",
                            decision.member_id, QuoteForLog(request.name()),
                            QuoteForLog(request.node_uuid()), QuoteForLog(request.version())));
  const absl::Duration time_left = std::max(deadline - now, absl::ZeroDuration());
  // The code after this co_await might resume on the replica's loop, so it must use only locals.
  const MembersResult result = co_await Await<MembersResult>(
      [&](auto done) { replica_.ChangeMembers(*decision.change, time_left, std::move(done)); });
  if (result.error != ReplicaError::kNone) co_return cluster::RetryJoin(DescribeFailure(result));
  if (!result.members.IsMember(answer.member_id()))
    co_return cluster::RetryJoin("the new member has already been removed");
  answer.set_members(raft::Encode(result.members));
  co_return answer.SerializeAsString();
}

// Leaving and restarting.

Task<std::string> MembershipLeader::OnLeave(MemberRequest request, absl::Duration timeout) {
  const raft::Members members = machine_.members();
  const MemberId id = request.member_id();
  if (members.IsRemoved(id)) co_return MemberAnswer(/*done=*/true);
  if (!Leads()) co_return NotLeading();
  const std::optional<MemberRecord> record = RecordOf(members, id);
  if (!record || record->node_uuid != request.node_uuid()) {
    co_return MemberAnswer(/*done=*/false, "this data directory does not belong to any member");
  }
  if (members.IsVoter(id) && !ActivityOf(leadership_->reconciler.activities(), id).leaving) {
    CO_RETURN_IF_ERROR(co_await ProbeDisks(id, timeout));
  }
  // The reconciler removes the member later, if the desired member count confirms the scale-down.
  // The caller keeps asking until then.
  leadership_->reconciler.RequestLeave(context_.runtime.Uptime(), id);
  ReadCount();
  co_return MemberAnswer(/*done=*/false, leadership_->reconciler.WhyNotRemoved(id));
}

Task<std::string> MembershipLeader::OnRestartLockRequest(MemberRequest request,
                                                         absl::Duration timeout) {
  using Verdict = cluster::RestartLockManager::Verdict;
  RestartLock wanted;
  wanted.set_member_id(request.member_id());
  wanted.set_boot_epoch(request.boot_epoch());
  wanted.set_unknown_reason(request.unknown_reason());
  // Decide twice, so that only a request that would otherwise be granted causes a disk probe.
  for (const bool probed : {false, true}) {
    // Refresh which members are active, because the decision depends on it.
    Tick();
    if (!Leads()) co_return NotLeading();
    const cluster::RestartLockManager::Decision decision =
        leadership_->restart_locks.DecideRequest(wanted, RestartLockFacts());
    // Only kRecord needs a log entry. The other verdicts can be answered immediately.
    if (decision.verdict != Verdict::kRecord) {
      co_return MemberAnswer(decision.verdict == Verdict::kGranted, decision.reason);
    }
    if (!probed) {
      CO_RETURN_IF_ERROR(co_await ProbeDisks(request.member_id(), timeout));
    }
  }
  // The code after this co_await might resume on the replica's loop, so it must use only locals.
  const ProposalResult result = co_await Await<ProposalResult>([&](auto done) {
    replica_.Propose(RestartLockCommand(wanted, /*given_back=*/false), timeout, std::move(done),
                     Replica::Route::kThisLeader);
  });
  if (result.error != ReplicaError::kNone) co_return Unavailable(Describe(result.error));
  co_return MemberAnswer(result.reply.status.ok(), Message(result.reply.status));
}

// Commits an entry that changes nothing, and waits for the voters other than `stopping` to store
// it. Those that don't count as stalled until they have. A voter with a hung disk still answers
// heartbeats, so in an idle cluster only a write can reveal it. On success, this member still
// leads.
Task<> MembershipLeader::ProbeDisks(MemberId stopping, absl::Duration timeout) {
  const Term term = leadership_->term;
  std::map<MemberId, Index> unchanged;  // This command never lowers an index.
  for (const MemberId id : replica_.Status().core.members.All()) unchanged[id] = 0;
  const ProposalResult result = co_await context_.AwaitOnLoop<ProposalResult>([&](auto done) {
    replica_.Commit(AcknowledgedCommand(unchanged), timeout, std::move(done));
  });
  if (result.error != ReplicaError::kNone) co_return Unavailable(Describe(result.error));
  const Index probe = std::max(result.position.index, replica_.Status().commit);
  const absl::Duration deadline = context_.runtime.Uptime() + kDiskProbeTimeout;
  while (Leads() && leadership_->term == term) {
    const ReplicaStatus status = replica_.Status();
    std::vector<MemberId> late = status.core.members.voters;
    std::erase_if(late, [&](MemberId id) {
      return id == stopping || StoredBy(id, status).value_or(probe) >= probe;
    });
    if (late.empty() || context_.runtime.Uptime() >= deadline) {
      for (const MemberId id : late) leadership_->overdue_entries[id] = probe;
      co_return absl::OkStatus();
    }
    co_await context_.Sleep(kDiskProbeInterval);
  }
  co_return NotLeading();
}

bool MembershipLeader::IsStalled(MemberId id, const ReplicaStatus& status) const {
  const auto overdue = leadership_->overdue_entries.find(id);
  if (overdue != leadership_->overdue_entries.end() && StoredBy(id, status) < overdue->second) {
    return true;
  }
  return status.health_stats && status.health_stats->members.contains(id) &&
         status.health_stats->members.at(id).last_apply_delay >= kStalledApplyDelay;
}

cluster::RestartLockManager::Facts MembershipLeader::RestartLockFacts() const {
  return {.now = context_.runtime.Uptime(),
          .members = machine_.members(),
          .activities = leadership_->reconciler.activities(),
          .held = HeldRestartLock(*machine_.store().maintenance())};
}

void MembershipLeader::RevokeOverdueRestartLock() {
  const std::optional<RestartLock> overdue = leadership_->restart_locks.Overdue(RestartLockFacts());
  if (!overdue || revoking_lock_) return;
  revoking_lock_ = true;
  context_.Info(fmt::format("revoking the restart lock: member={:x}", overdue->member_id()));
  replica_.Propose(
      RestartLockCommand(*overdue, /*given_back=*/true), kLeaderTimeout,
      OnLoop(context_.actor.handle(), [this](const ProposalResult&) { revoking_lock_ = false; }),
      Replica::Route::kThisLeader);
}

// The leader's periodic work.

void MembershipLeader::Tick() {
  const ReplicaStatus status = replica_.Status();
  if (status.core.role != raft::Role::kLeader || !status.core.established)
    return leadership_.reset();
  const absl::Duration now = context_.runtime.Uptime();
  if (!leadership_ || leadership_->term != status.core.term) {
    leadership_.emplace(Leadership{.term = status.core.term,
                                   .reconciler = cluster::Reconciler(options_.reconciler),
                                   .acknowledged_recorded_at = now});
  }
  Reconcile(status);
  if (now - leadership_->count_read_at >= options_.reconciler.membership_timeout ||
      leadership_->reconciler.WantsCount()) {
    ReadCount();
  }
  RevokeOverdueRestartLock();
  if (now - leadership_->acknowledged_recorded_at >= options_.acknowledged_interval) {
    leadership_->acknowledged_recorded_at = now;
    RecordAcknowledged(status);
  }
}

void MembershipLeader::Reconcile(const ReplicaStatus& status) {
  const raft::CoreStatus& core = status.core;
  const std::optional<RestartLock> held = HeldRestartLock(*machine_.store().maintenance());
  cluster::Reconciler::Facts facts{.now = context_.runtime.Uptime(),
                                   .self = replica_.id(),
                                   .members = core.members,
                                   .settled = core.members_committed && !core.members.IsJoint() &&
                                              core.successor == 0 && !changing_members_,
                                   .commit = status.commit,
                                   .followers = status.followers,
                                   .restart_lock_holder = held ? held->member_id() : 0};
  for (const MemberId id : core.members.All()) {
    if (!core.members.IsVoter(id) && !IsStandby(core.members, id)) continue;
    const bool known = status.health_stats && status.health_stats->members.contains(id);
    const HealthStats health_stats =
        known ? status.health_stats->members.at(id) : HealthStats{.available = false};
    if (!health_stats.available) facts.unfit.insert(id);
    if (IsStalled(id, status)) facts.stalled.insert(id);
    if (health_stats.slow ||
        (health_stats.disk && health_stats.disk->IsTooSmallFor(machine_.data_bytes())))
      facts.weak.insert(id);
  }
  cluster::Reconciler::Output output = leadership_->reconciler.Tick(facts);
  // Log only the messages that are new since the last tick.
  for (const std::string& message : output.messages) {
    if (std::ranges::count(leadership_->logged, message) == 0) context_.Info(message);
  }
  leadership_->logged = std::move(output.messages);
  if (output.change) Change(*std::move(output.change), output.description);
  if (!output.successors.empty()) replica_.AnnounceRemoval(std::move(output.successors));
}

void MembershipLeader::Change(raft::MemberChange change, const std::string& description) {
  changing_members_ = true;
  context_.Info(description);
  const auto done = [this, description](const MembersResult& result) {
    changing_members_ = false;
    if (result.error == ReplicaError::kNone) return;
    context_.Info(fmt::format("membership change failed and will be retried: {}: {}", description,
                              DescribeFailure(result)));
  };
  replica_.ChangeMembers(std::move(change), kLeaderTimeout, OnLoop(context_.actor.handle(), done));
}

cluster::DesiredCountSource* MembershipLeader::CountSource() const {
  return options_.follows_desired_count ? context_.config.desired : nullptr;
}

void MembershipLeader::ReadCount() {
  if (CountSource() == nullptr || reading_count_) return;
  reading_count_ = true;
  // A leave request is confirmed only by a count that was read after it. So take the timestamp
  // before the read, in case a request arrives while the read is in flight.
  const absl::Duration asked = context_.runtime.Uptime();
  leadership_->count_read_at = asked;
  CountSource()->Read(
      OnLoop(context_.actor.handle(), [this, asked](const cluster::DesiredCount& desired) {
        reading_count_ = false;
        if (leadership_) leadership_->reconciler.CountRead(asked, desired);
      }));
}

// Records in the Raft log the highest committed index that each member has acknowledged. Any member
// can then detect a peer that has lost entries, because it was restored from an old copy or its
// disk dropped synced data. Such a peer must not vote, because it could elect a leader that lacks a
// committed entry. Losses since the latest record can be detected only by the leader.
void MembershipLeader::RecordAcknowledged(const ReplicaStatus& status) {
  const std::shared_ptr<const MaintenanceState> state = machine_.store().maintenance();
  std::map<MemberId, Index> matched = {{replica_.id(), status.stable_index}};
  for (const raft::FollowerStatus& peer : status.followers) matched.emplace(peer.id, peer.match);
  std::map<MemberId, Index> next;
  bool advanced = false;
  for (const MemberId id : status.core.members.All()) {
    const Index recorded = AcknowledgedIndex(*state, id);
    next[id] = std::max(recorded, std::min(matched[id], status.commit));
    // Each record is a log entry too, so ignore an advance of one. Otherwise an idle cluster would
    // write records forever.
    advanced |= next[id] > recorded + 1;
  }
  if (!advanced || next.size() < 2) return;
  // No retry: if the entry is lost, the next call proposes it again.
  replica_.Propose(
      AcknowledgedCommand(next), kLeaderTimeout, [](ProposalResult) {},
      Replica::Route::kThisLeader);
}

}  // namespace kv
