#include "server/member/peer_watch.h"

#include <algorithm>
#include <iterator>
#include <set>

#include "base/coverage.h"
#include "server/member/cluster/fork.h"
#include "server/member/cluster/hello.h"
#include "server/member/relocation.h"
#include "server/replica/peer_poll.h"

namespace kv {
namespace {

using cluster::ListedMember;
using cluster::PeerStatus;

constexpr absl::Duration kWatchInterval = absl::Seconds(5);
constexpr absl::Duration kWatchIntervalLeaderless = absl::Seconds(1);

void AddMembers(const raft::Members& members, std::vector<ListedMember>& list) {
  std::ranges::move(cluster::OthersOf(members, 0), std::back_inserter(list));
}

// Asks the processes in `wanted` that are not in `seen` yet, and appends their responses to `seen`.
void SurveyRest(NodeContext& context, const ListedMember& self,
                const std::vector<ListedMember>& wanted, PeerStatuses seen, PeersSurveyed done) {
  std::vector<ListedMember> rest;
  for (const ListedMember& listed : wanted) {
    const auto is_same = [&listed](const ListedMember& other) {
      return other.name == listed.name && cluster::ShareAny(other.peer_urls, listed.peer_urls);
    };
    if (is_same(self) || std::ranges::any_of(rest, is_same)) continue;
    if (std::ranges::none_of(seen, is_same, &PeerStatus::who)) rest.push_back(listed);
  }
  // Send a blank status. An old address may now belong to an unrelated node, which could halt if it
  // saw this member's real status.
  SurveyPeers(context, cluster::BlankStatus(), rest,
              [seen = std::move(seen), done = std::move(done)](PeerStatuses more) mutable {
                std::ranges::move(more, std::back_inserter(seen));
                std::move(done)(std::move(seen));
              });
}

// Gives the replica the new address of each member that has moved. Returns true if every member has
// responded.
bool FollowMoves(Replica& replica, const cluster::NodeStatus& self, const PeerStatuses& seen) {
  const raft::Members members = cluster::MembersOf(self);
  std::set<MemberId> answering = {self.member_id()};
  for (const auto& [who, status] : seen) {
    if (!status.ok() || status->cluster_id() != self.cluster_id()) continue;
    const std::optional<MemberRecord> record = RecordOf(members, status->member_id());
    if (!record || !answering.insert(status->member_id()).second) continue;
    if (cluster::ShareAny(record->peer_urls, who.peer_urls)) continue;
    COVER("recovery.member_has_moved");
    replica.AddAddress(status->member_id(), who.peer_urls);
  }
  return answering.size() >= members.All().size();
}

}  // namespace

void SurveyPeers(NodeContext& context, const cluster::NodeStatus& self,
                 const std::vector<ListedMember>& others, PeersSurveyed done,
                 absl::Duration timeout) {
  PeerRequests requests;
  for (size_t i = 0; i < others.size(); ++i)
    requests[i] = {.urls = others[i].peer_urls, .body = cluster::EncodeHello(self, others[i].name)};
  auto decode = [others, done = std::move(done)](const PeerAnswers& answers) mutable {
    PeerStatuses seen;
    for (const auto& [i, answer] : answers) {
      seen.push_back(
          {.who = others[i],
           .node_status = answer.ok() ? cluster::DecodeHelloResponse(*answer) : answer.status()});
    }
    std::move(done)(std::move(seen));
  };
  PollPeers(&context.network, context.actor.handle(), cluster::kHelloCall, requests, timeout,
            std::move(decode));
}

void SurveyAll(NodeContext& context, const cluster::NodeStatus& self,
               std::vector<ListedMember> more, PeersSurveyed done) {
  AddMembers(cluster::MembersOf(self), more);
  for (const cluster::Ancestor& ancestor : self.ancestors().clusters())
    AddMembers(cluster::MembersIn(ancestor), more);
  const std::vector<ListedMember> listed = ListedPeers(context.config, more);
  more.insert(more.begin(), listed.begin(), listed.end());
  const ListedMember own = cluster::ListingOf(self);
  SurveyRest(context, own, more, /*seen=*/{},
             [&context, own, done = std::move(done)](PeerStatuses seen) mutable {
               std::vector<ListedMember> named;
               for (const auto* disk : ResponsesWithLog(seen))
                 AddMembers(cluster::MembersOf(*disk), named);
               SurveyRest(context, own, named, std::move(seen), std::move(done));
             });
}

Task<uint64_t> WatchPeers(NodeContext& context, Replica& replica,
                          std::function<cluster::NodeStatus()> read_self) {
  bool all_answered = true;
  while (true) {
    cluster::NodeStatus self = read_self();
    const PeerStatuses seen = co_await Await<PeerStatuses>([&](PeersSurveyed done) {
      // --initial-cluster may be outdated, so normally ask only the current members. Widen the
      // search if one of them did not respond, if discovery is on, or if this cluster descends from
      // an earlier one.
      if (!all_answered || context.config.discovery || !self.ancestors().clusters().empty())
        return SurveyAll(context, self, /*more=*/{}, std::move(done));
      SurveyRest(context, /*self=*/{},
                 cluster::OthersOf(cluster::MembersOf(self), self.member_id()), /*seen=*/{},
                 std::move(done));
    });
    if (!context.active()) co_return absl::CancelledError();
    self = read_self();
    if (const uint64_t by = SupersededBy(self.cluster_id(), seen); by != 0) co_return by;
    all_answered = FollowMoves(replica, self, seen);
    std::vector<std::string> forks = cluster::DescribeForks(self, seen);
    if (forks != context.status().warnings) {
      for (const std::string& fork : forks) context.Warn(fork);
      context.SetWarnings(std::move(forks));
    }
    const absl::Duration pause = self.leader_id() == 0 ? kWatchIntervalLeaderless : kWatchInterval;
    co_await context.Sleep(pause);
  }
}

}  // namespace kv
