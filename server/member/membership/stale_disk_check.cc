#include "server/member/membership/stale_disk_check.h"

#include <fmt/format.h>

#include <algorithm>
#include <limits>
#include <utility>
#include <vector>

#include "server/member/cluster/hello.h"
#include "server/member/relocation.h"
#include "server/replica/forward.h"

namespace kv {
namespace {

constexpr absl::Duration kUnconfirmedPollInterval = absl::Seconds(1);
// The RPC by which a learner tells the sole voter its address. The request is a Hello, and the
// response is empty.
constexpr char kIntroduceCall[] = "introduce";
constexpr absl::Duration kIntroduceTimeout = absl::Seconds(3);
// How long a learner goes without a leader before it introduces itself.
constexpr absl::Duration kIntroduceDelay = absl::Seconds(1);
constexpr int kCallerChecksMax = 8;

// Sends this learner's address to the sole voter. The voter may not know it if the learner moved
// while the two were out of contact, or if the voter runs on a copy of its disk from before the
// learner joined.
void IntroduceToVoter(NodeContext& context, const DataDirectory& disk,
                      const raft::Members& members) {
  const MemberRecord voter = RecordOf(members, members.voters.front()).value_or(MemberRecord());
  cluster::NodeStatus self = cluster::BlankStatus();
  self.set_name(context.config.name);
  self.mutable_peer_urls()->Assign(disk.peer_urls().begin(), disk.peer_urls().end());
  for (const std::string& url : voter.peer_urls) {
    context.network.Call(url, kIntroduceCall, cluster::EncodeHello(self), kIntroduceTimeout,
                         [](const absl::StatusOr<std::string>&) {});  // The next tick repeats it.
  }
}

}  // namespace

void StaleDiskCheck::Start(cluster::Unconfirmed unconfirmed) {
  if (!context_.config.discovery) return;
  unconfirmed_ = std::move(unconfirmed);
  context_.network.Handle(kIntroduceCall, [this, handle = context_.actor.handle()](
                                              std::string request, absl::Duration,
                                              Network::Answer answer) {
    std::move(answer)(std::string());
    handle->Post([this, request = std::move(request)] { context_.StartNow(CheckCaller(request)); });
  });
  context_.StartNow(PollUnconfirmed());
}

void StaleDiskCheck::Tick(const ReplicaStatus& status) {
  const raft::Members& members = status.core.members;
  const bool another_is_sole_voter = members.voters.size() == 1 && !members.IsVoter(replica_.id());
  if (another_is_sole_voter && status.leaderless >= kIntroduceDelay)
    IntroduceToVoter(context_, disk_, members);
}

// Polls the peers, at both their recorded and their configured addresses, until every member has
// confirmed that this data directory is not an old copy.
Task<> StaleDiskCheck::PollUnconfirmed() {
  const cluster::NodeStatus no_status;
  while (!unconfirmed_.members.empty()) {
    const PeerStatuses seen = co_await Await<PeerStatuses>([&](auto done) {
      SurveyAll(context_, no_status,
                cluster::OthersOf(replica_.Status().core.members, replica_.id()), std::move(done));
    });
    if (const std::string evidence = FindEvidence(seen); !evidence.empty()) {
      disk_.RetireAsStale(evidence);
      break;
    }
    if (!context_.active() || unconfirmed_.members.empty()) break;
    if (quarantine_log_limit_.Allow(context_.runtime.Uptime())) {
      context_.Warn(fmt::format(
          "not replicating to {} until it confirms that this data directory is not an old copy; "
          "start it, or remove it with \"kvctl member remove\". If its peer URL has changed, set "
          "it with \"kvctl member update\"",
          cluster::NameOf(replica_.Status().core.members, *unconfirmed_.members.begin())));
    }
    co_await context_.Sleep(kUnconfirmedPollInterval);
  }
  co_return absl::OkStatus();
}

// Requests the status of the peer that introduced itself with `request`.
Task<> StaleDiskCheck::CheckCaller(std::string request) {
  const absl::StatusOr<cluster::Hello> hello = cluster::DecodeHello(request);
  if (!hello.ok() || hello->self().peer_urls().empty() || caller_checks_ >= kCallerChecksMax)
    co_return absl::OkStatus();
  ++caller_checks_;
  // Try only one random URL, to limit the calls that an attacker can trigger. Learners retry.
  const std::vector<std::string> urls = cluster::ToVector(hello->self().peer_urls());
  std::vector<cluster::ListedMember> callers(1);
  callers.front().name = hello->self().name();
  callers.front().peer_urls.push_back(urls[context_.runtime.Random() % urls.size()]);
  const PeerStatuses seen = co_await Await<PeerStatuses>(
      [&](auto done) { SurveyPeers(context_, cluster::BlankStatus(), callers, std::move(done)); });
  --caller_checks_;
  JudgeCaller(seen);
  co_return absl::OkStatus();
}

// Handles the status of a peer that introduced itself. If it shows that this data directory is an
// old copy, the member stops, but only if the peer's address is a configured one. Any other address
// could belong to an attacker, so it only causes a warning.
void StaleDiskCheck::JudgeCaller(const PeerStatuses& seen) {
  const std::string evidence = FindEvidence(seen);
  if (evidence.empty()) return;
  const cluster::ListedMember& caller = seen.front().who;
  const std::string& url = caller.peer_urls.front();
  const auto has_url = [&url](const cluster::ListedMember& listed) {
    return HasAddress(listed.peer_urls, url);
  };
  if (std::ranges::any_of(ListedPeers(context_.config, {caller}), has_url))
    return disk_.RetireAsStale(evidence);
  if (!quarantine_log_limit_.Allow(context_.runtime.Uptime())) return;
  context_.Warn(
      fmt::format("the data directory may be an old copy: {}. kvd keeps serving, because that "
                  "response came from {}, which is not a configured peer. If that is one of your "
                  "members, add it to --join and restart this member",
                  evidence, url));
}

// Returns the evidence in `seen` that this data directory is an old copy. If there is none, returns
// an empty string and resumes replication to the members that have confirmed the data.
std::string StaleDiskCheck::FindEvidence(const PeerStatuses& seen) {
  if (!context_.active()) return {};
  // The log has grown since startup, so pass the maximum index to disable the comparison with the
  // peers' commit indexes. `unconfirmed_.Check` compares them with the last index at startup
  // instead.
  const cluster::LoneVoter voter{.cluster_id = replica_.cluster_id(),
                                 .members = replica_.Status().core.members,
                                 .last_index = std::numeric_limits<Index>::max()};
  // Once there is a second voter, another leader may have committed entries or added members, so a
  // peer's longer log or unknown member no longer proves that this copy is old.
  const bool alone = voter.members.IsSoleVoter(replica_.id());
  std::erase_if(unconfirmed_.members,
                [&](MemberId id) { return !alone || !voter.members.IsMember(id); });
  const cluster::LoneDecision decision = cluster::DecideMayLeadAlone(voter, {}, seen, {});
  if (alone && decision.kind == cluster::LoneDecision::Kind::kStale) return decision.reason;
  std::string evidence = unconfirmed_.Check(seen);
  if (evidence.empty()) replica_.Quarantine(unconfirmed_.members);
  return evidence;
}

}  // namespace kv
