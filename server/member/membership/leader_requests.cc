#include "server/member/membership/leader_requests.h"

#include <fmt/format.h>

#include <algorithm>
#include <functional>
#include <vector>

#include "base/status.h"
#include "server/raft/members.h"
#include "server/replica/forward.h"

namespace kv {
namespace {

// The RPC with which a follower forwards a join request to the leader.
constexpr char kAdmitCall[] = "admit";
constexpr absl::Duration kHelloTimeout = absl::Seconds(1);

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

}  // namespace

void LeaderRequests::Start(std::function<bool()> is_formed) {
  is_formed_ = std::move(is_formed);
  const auto handler = [this](const char* method) {
    return ServeOnLoop(context_.actor.handle(),
                       std::bind_front(&LeaderRequests::Serve, this, method));
  };
  for (const char* method : {cluster::kJoinCall, cluster::kRemovedCall}) {
    context_.network.Handle(method, handler(method));
  }
  for (const char* method : {kAdmitCall, cluster::kLeaveCall, cluster::kRestartLockCall}) {
    replica_.AnswerAsLeader(method, handler(method));
  }
}

void LeaderRequests::Ask(const char* method, std::string request, absl::Duration timeout,
                         PeerCompletion caller) {
  if (replica_.leading()) return Serve(method, request, timeout, std::move(caller));
  replica_.AskLeader(method, std::move(request), timeout, AnswerTo(std::move(caller)));
}

void LeaderRequests::Serve(std::string_view method, const std::string& bytes,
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

// Joining.

std::optional<std::string> LeaderRequests::RefuseAtWeakPort(const cluster::JoinRequest& request) {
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

Task<std::string> LeaderRequests::OnJoin(std::string bytes, absl::Duration timeout) {
  CO_ASSIGN_OR_RETURN(const cluster::JoinRequest request, cluster::DecodeJoinRequest(bytes));
  // This member may have been elected since its last tick.
  if (!leadership_.Leads()) leadership_.Tick();
  if (!leadership_.Leads()) co_return NotLeading();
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
  if (!leadership_.Leads()) co_return NotLeading();
  // A leader with corrupt data can't send snapshots, so it rejects joins. Otherwise a rejoining
  // member would move its old data aside and receive nothing to replace it.
  if (machine_.health() != raft::Health::kHealthy)
    co_return cluster::RetryJoin("the leader's data is corrupt");
  // A new leader may not have applied its own raise to the minimum version yet.
  const uint32_t version = std::max(machine_.cluster_version(), kMinClusterVersion);
  cluster::JoinFacts facts{.cluster_version = version,
                           .token_hash = self_.token_hash(),
                           .counted = leadership_.CountSource() != nullptr,
                           .desired = leadership_.reconciler().desired(),
                           .activities = leadership_.reconciler().activities(),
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

Task<std::string> LeaderRequests::OnLeave(MemberRequest request, absl::Duration timeout) {
  const raft::Members members = machine_.members();
  const MemberId id = request.member_id();
  if (members.IsRemoved(id)) co_return MemberAnswer(/*done=*/true);
  if (!leadership_.Leads()) co_return NotLeading();
  const std::optional<MemberRecord> record = RecordOf(members, id);
  if (!record || record->node_uuid != request.node_uuid()) {
    co_return MemberAnswer(/*done=*/false, "this data directory does not belong to any member");
  }
  if (members.IsVoter(id) && !ActivityOf(leadership_.reconciler().activities(), id).leaving) {
    CO_RETURN_IF_ERROR(co_await leadership_.ProbeDisks(id, timeout));
  }
  // The caller keeps asking until the reconciler has removed it.
  leadership_.RequestLeave(id);
  co_return MemberAnswer(/*done=*/false, leadership_.reconciler().WhyNotRemoved(id));
}

Task<std::string> LeaderRequests::OnRestartLockRequest(MemberRequest request,
                                                       absl::Duration timeout) {
  using Verdict = cluster::RestartLockManager::Verdict;
  RestartLock wanted;
  wanted.set_member_id(request.member_id());
  wanted.set_boot_epoch(request.boot_epoch());
  wanted.set_unknown_reason(request.unknown_reason());
  // Decide twice, so that only a request that would otherwise be granted causes a disk probe.
  for (const bool probed : {false, true}) {
    // Refresh which members are active, because the decision depends on it.
    leadership_.Tick();
    if (!leadership_.Leads()) co_return NotLeading();
    const cluster::RestartLockManager::Decision decision = leadership_.DecideRestartLock(wanted);
    // Only kRecord needs a log entry. The other verdicts can be answered immediately.
    if (decision.verdict != Verdict::kRecord) {
      co_return MemberAnswer(decision.verdict == Verdict::kGranted, decision.reason);
    }
    if (!probed) {
      CO_RETURN_IF_ERROR(co_await leadership_.ProbeDisks(request.member_id(), timeout));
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

}  // namespace kv
