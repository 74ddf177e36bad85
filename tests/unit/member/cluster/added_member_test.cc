// Members that an operator added: which disk gets the record, and when it is promoted.
#include <catch2/catch_test_macros.hpp>

#include "server/member/cluster/join_policy.h"
#include "server/member/cluster/reconciler.h"

namespace kv::cluster {
namespace {

// The disk has another token than the cluster, as after etcd's documented `member add`.
JoinDecision JoinAsAdded(const raft::Members& members, std::string uuid, std::string url) {
  JoinRequest request;
  request.set_name("d");
  request.set_node_uuid(std::move(uuid));
  request.add_peer_urls(std::move(url));
  request.add_client_urls("http://d:2379");
  request.set_max_cluster_version(1);
  request.set_added(true);
  JoinFacts facts;
  facts.token_hash = "token";
  return DecideJoin({}, members, request, facts);
}

// Member 1 votes; member 2 was added at http://d:2380 and has no disk yet.
raft::Members Added(bool as_voter) {
  raft::Members members;
  members.voters = {1};
  members.learners = {2};
  members.records[1] = Encode(MemberRecord{
      .name = "a", .peer_urls = {"http://a:2380"}, .client_urls = {}, .node_uuid = "disk-a"});
  members.records[2] = Encode(MemberRecord{.name = {},
                                           .peer_urls = {"http://d:2380"},
                                           .client_urls = {},
                                           .node_uuid = {},
                                           .joins_as_voter = as_voter});
  return members;
}

raft::Members Joined(bool as_voter) {
  const raft::Members members = Added(as_voter);
  return raft::PlanChange(members, *JoinAsAdded(members, "disk-d", "http://d:2380").change).next;
}

// Member 2 has the log up to `match`. If that is 0, it does not respond.
Reconciler::Facts FactsWith(const raft::Members& members, Index commit, Index match) {
  return {.now = absl::ZeroDuration(),
          .self = 1,
          .members = members,
          .settled = true,
          .commit = commit,
          .followers = {{.id = 2,
                         .state = raft::Progress::State::kReplicate,
                         .match = match,
                         .active = match > 0}}};
}

TEST_CASE("a record is bound to the first disk that asks for it, and to no other") {
  const raft::Members members = Added(false);
  const JoinDecision first = JoinAsAdded(members, "disk-d", "http://d:2380");
  CHECK(first.kind == JoinAnswer::GRANTED);
  CHECK(first.member_id == 2);
  REQUIRE(first.change);
  // Two disks at once: only one of the changes can be made.
  CHECK(first.change->from == members);
  const raft::Members bound = raft::PlanChange(members, *first.change).next;
  CHECK(bound.IsLearner(2));
  CHECK(RecordOf(bound, 2)->node_uuid == "disk-d");
  CHECK_FALSE(RecordOf(bound, 2)->managed);
  CHECK(raft::PlanChange(bound, *first.change).refusal == raft::ChangeRefusal::kConfigChanged);

  const JoinDecision again = JoinAsAdded(bound, "disk-d", "http://elsewhere:1");
  CHECK(again.kind == JoinAnswer::GRANTED);
  CHECK(again.member_id == 2);
  CHECK_FALSE(again.change);
  const JoinDecision other = JoinAsAdded(bound, "disk-e", "http://d:2380");
  CHECK(other.kind == JoinAnswer::REFUSED);
  CHECK(other.reason.find("belongs to another disk") != std::string::npos);
  CHECK_FALSE(other.change);
}

TEST_CASE("nothing was added for an unknown address") {
  const JoinDecision decision = JoinAsAdded(Added(false), "disk-d", "http://d:1");
  CHECK(decision.kind == JoinAnswer::REFUSED);
  CHECK(decision.reason.find("no member with the peer URL http://d:1 was added") !=
        std::string::npos);
}

TEST_CASE("a blank copy of a voter's disk does not get the voter's id") {
  const JoinDecision decision = JoinAsAdded(Added(false), "disk-a", "http://a:2380");
  CHECK(decision.kind == JoinAnswer::REFUSED);
  CHECK(decision.reason.find("kvctl member remove") != std::string::npos);
}

TEST_CASE("an added voter is promoted as soon as it has caught up, whatever the limits") {
  Reconciler reconciler({.pod_prefix = {}, .max_voters = 1});
  CHECK_FALSE(reconciler.Tick(FactsWith(Added(true), 100000, 0)).change);
  const raft::Members bound = Joined(true);
  CHECK_FALSE(reconciler.Tick(FactsWith(bound, 100000, 50000)).change);
  // Under a heavy load, the leader has committed many entries since the follower's status.
  const auto change = reconciler.Tick(FactsWith(bound, 150000, 145000)).change;
  REQUIRE(change);
  CHECK(change->guard == raft::MemberGuard::kCaughtUp);
  const raft::Members next = raft::LeaveJoint(raft::PlanChange(bound, *change).next);
  CHECK(next.voters == std::vector<MemberId>{1, 2});
  CHECK_FALSE(RecordOf(next, 2)->joins_as_voter);
  CHECK_FALSE(reconciler.Tick(FactsWith(next, 150000, 150000)).change);
}

TEST_CASE("an added learner is never promoted by the leader") {
  Reconciler reconciler({});
  Reconciler::Facts facts = FactsWith(Joined(false), 100, 100);
  for (; facts.now < absl::Minutes(1); facts.now += absl::Seconds(1)) {
    CHECK_FALSE(reconciler.Tick(facts).change);
  }
}

}  // namespace
}  // namespace kv::cluster
