#include "server/replica/health_stats_exchange.h"

#include <catch2/catch_test_macros.hpp>

#include "tests/unit/replica/cluster.h"

namespace kv::test {
namespace {

// An idle cluster in which a follower has just restarted with the highest priority.
struct PreferredFollower : Cluster {
  PreferredFollower() : Cluster({1, 2, 3}) {
    members.at(preferred).options.leader_priority = 2;
    Crash(preferred);
    Start(preferred);
  }
  MemberId LeaderAfter(int seconds) {
    runtime.RunFor(absl::Seconds(seconds));
    return AwaitLeader();
  }
  const MemberId first = AwaitLeader();
  const MemberId preferred = FollowerOf(first);
};

TEST_CASE_METHOD(PreferredFollower, "the preferred member takes over, and then the disks rest") {
  REQUIRE(LeaderAfter(10) == preferred);
  REQUIRE(LeaderAfter(60) == preferred);
  const ReplicaStatus status = replica(first).Status();
  CHECK(status.last_transfer->reason ==
        fmt::format("m{} has a higher leader priority (2) than m{} (1)", preferred, first));
  CHECK(status.health_stats->members.at(preferred).round_trips.at(first) == absl::Milliseconds(2));
  for (const auto& [id, health_stats] : status.health_stats->members)
    CHECK(health_stats.sync_age > absl::Seconds(50));
}

TEST_CASE_METHOD(PreferredFollower, "a member that cannot lead gets no leadership") {
  SECTION("stopping") { replica(preferred).AnnounceStop(); }
  SECTION("damaged") { replica(preferred).SetLogCorrupt(true); }
  SECTION("without vitals") {
    members.at(preferred).network->Handle(kHealthStatsCall, [](auto, auto, Network::Answer answer) {
      std::move(answer)(NotServed());
    });
  }
  for (int i = 0; i < 20; ++i) {
    Propose(first, "a write, so that all disks sync");
    REQUIRE(LeaderAfter(1) == first);
  }
  CHECK(replica(first).Status().last_transfer == nullptr);
}

TEST_CASE_METHOD(PreferredFollower,
                 "a lost leadership causes a back-off, but move-leader does not") {
  for (int i = 0; i < 4; ++i) {
    REQUIRE(LeaderAfter(10) == preferred);
    replica(preferred).TransferLeadership(first, absl::Seconds(1), [](ReplicaError) {});
    REQUIRE(LeaderAfter(1) == first);
  }
  REQUIRE(LeaderAfter(10) == preferred);
  board.Isolate(preferred);
  AwaitLeader(preferred);
  board.Heal();
  CHECK(LeaderAfter(25) != preferred);
  CHECK(LeaderAfter(15) == preferred);
}

TEST_CASE("a damaged leader hands over, and move-leader does not bring it back") {
  Cluster cluster({1, 2, 3});
  const MemberId corrupt = cluster.AwaitLeader();
  cluster.replica(corrupt).SetLogCorrupt(true);
  cluster.runtime.RunFor(absl::Seconds(1));
  REQUIRE(cluster.AwaitLeader() != corrupt);
  std::optional<ReplicaError> result;
  cluster.replica(corrupt).TransferLeadership(corrupt, absl::Seconds(5),
                                              [&](ReplicaError error) { result = error; });
  REQUIRE(cluster.runtime.RunUntil([&] { return result.has_value(); }));
  CHECK(*result == ReplicaError::kNotAccepted);
}

}  // namespace
}  // namespace kv::test
