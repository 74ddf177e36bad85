#include "server/replica/leader_policy.h"

#include <catch2/catch_test_macros.hpp>
#include <catch2/generators/catch_generators.hpp>
#include <functional>

namespace kv {
namespace {

using absl::Milliseconds;
using Cause = LeaderPolicy::Cause;

// Three policies that exchange their vitals once a second. Member 1 leads at first.
struct Policies {
  using Fault = std::function<void(MemberId, HealthStats&)>;
  Policies() {
    facts.members.voters = {1, 2, 3};
    facts.up_to_date = {1, 2, 3};
    for (const MemberId id : facts.members.voters) {
      policies.try_emplace(id, id, absl::Seconds(1), facts.now);
    }
    Run(10);
  }

  // Returns the number of transfers that began.
  int Run(int seconds, const Fault& fault = nullptr) {
    int transfers = 0;
    for (int i = 0; i < seconds; ++i) {
      facts.now += absl::Seconds(1);
      for (auto& [id, policy] : policies) {
        HealthStats& health_stats = facts.health_stats[id];
        health_stats = {.sync_time = Milliseconds(2),
                        .sync_age = {},
                        .cpu_delay = Milliseconds(1),
                        .apply_delay = Milliseconds(1),
                        .priority = health_stats.priority};
        for (const MemberId to : {id % 3 + 1, (id + 1) % 3 + 1}) {
          health_stats.round_trips[to] = id == 1 || to == 1 ? distance_of_1 : Milliseconds(2);
        }
        if (fault) fault(id, health_stats);
        facts.stable_leader = id == leader;
        policy.Observe(facts);
      }
      facts.stable_leader = true;
      const auto move = policies.at(leader).Decide(facts);
      if (!move) continue;
      ++transfers;
      policies.at(leader).OnTransferBegun(*move, facts.now);
      if (transfers_fail) continue;
      policies.at(leader).OnDeposed(false, facts.now);
      leader = move->to;
    }
    return transfers;
  }
  bool Ready(MemberId id) const { return policies.at(id).Summarize(facts).falls_behind.empty(); }

  static Fault Disks(std::set<MemberId> ids, int ms = 300) {
    return [=](MemberId id, HealthStats& health_stats) {
      if (ids.contains(id)) health_stats.sync_time = Milliseconds(ms);
    };
  }
  Fault LateLeader(double use, int ms) {
    return [=, this](MemberId id, HealthStats& health_stats) {
      if (id != leader) return;
      health_stats.cpu.use = use;
      health_stats.cpu_delay = Milliseconds(ms);
    };
  }

  LeaderPolicy::Facts facts;
  std::map<MemberId, LeaderPolicy> policies;
  MemberId leader = 1;
  absl::Duration distance_of_1 = Milliseconds(2);
  bool transfers_fail = false;
};

TEST_CASE_METHOD(Policies, "a leader that stays slow hands over to the highest priority") {
  facts.health_stats[1].priority = facts.health_stats[3].priority = 2;
  Fault fault;
  std::string text;
  SECTION("disk") {
    fault = Disks({1});
    text = "a slow disk (a sync takes 300 ms)";
  }
  SECTION("processor") {
    fault = LateLeader(0.01, 220);
    text = "a slow CPU (tasks wait 220 ms to be scheduled)";
  }
  SECTION("CPU limit") {
    fault = [](MemberId id, HealthStats& health_stats) {
      health_stats.cpu.throttled = id == 1 ? 0.9 : 0;
    };
    text = "a slow CPU (throttled by its CPU limit up to 90% of the time)";
  }
  SECTION("apply loop") {
    fault = [](MemberId id, HealthStats& health_stats) {
      health_stats.apply_delay = health_stats.last_apply_delay = Milliseconds(id == 1 ? 300 : 1);
    };
    text = "a slow apply loop (entries wait 300 ms to be applied or flushed)";
  }
  SECTION("link") {
    distance_of_1 = Milliseconds(400);
    text = "a slow link (a round trip takes 400 ms)";
  }
  CHECK(Run(2, fault) == 0);
  CHECK(Ready(1));
  CHECK(Run(1, fault) == 1);
  CHECK(leader == 3);
  CHECK_FALSE(Ready(1));
  CHECK(DescribeSlowness(facts.health_stats[1]) == text);
}

TEST_CASE_METHOD(Policies, "small or common delays move nothing") {
  CHECK(Run(60, Disks({1}, 90)) == 0);
  CHECK(Run(60, Disks({1, 2, 3})) == 0);
  CHECK_FALSE(facts.health_stats[1].slow);
  CHECK(Run(60, Disks({1, 2, 3}, 1000)) == 0);
  CHECK(facts.health_stats[1].slow);
  CHECK(Ready(1));
}

TEST_CASE_METHOD(Policies, "a slow member stays ready if the quorum needs it") {
  Run(10, Disks({2, 3}));
  CHECK(facts.health_stats[2].slow);
  CHECK(Ready(2));
  Run(10, Disks({2}));
  CHECK_FALSE(Ready(2));
  facts.health_stats.erase(3);
  CHECK(Ready(2));
}

TEST_CASE_METHOD(Policies, "distance alone moves no leadership") {
  distance_of_1 = Milliseconds(160);
  CHECK(Run(600) == 0);
  CHECK(Ready(1));
}

TEST_CASE_METHOD(Policies, "identical disks that stall at different times are not slow in turn") {
  const SlowCause cause = GENERATE(SlowCause::kDisk, SlowCause::kApply);
  const int64_t period = GENERATE(45, 480);
  const Fault stalls = [&](MemberId id, HealthStats& health_stats) {
    const int64_t phase = static_cast<int64_t>(id) * period / 3;
    if ((absl::ToInt64Seconds(facts.now) + phase) % period >= 10) return;
    if (cause == SlowCause::kDisk) health_stats.sync_time = Milliseconds(800);
    if (cause == SlowCause::kApply)
      health_stats.apply_delay = health_stats.last_apply_delay = absl::Seconds(4);
  };
  // The very first stall can't be told from a fault.
  CHECK(Run(static_cast<int>(period), stalls) <= 1);
  for (int second = 0; second < 3600; ++second) {
    REQUIRE(Run(1, stalls) == 0);
    for (const auto& [id, health_stats] : facts.health_stats) REQUIRE_FALSE(health_stats.slow);
  }
}

TEST_CASE_METHOD(Policies, "the stalls of other members don't excuse a sick leader") {
  REQUIRE(Run(10, Disks({2})) == 0);
  SECTION("it is much worse") { CHECK(Run(3, Disks({1}, 1500)) == 1); }
  SECTION("it doesn't recover") {
    CHECK(Run(29, Disks({1})) == 0);
    CHECK(Run(3, Disks({1})) == 1);
  }
  SECTION("they were long ago") {
    Run(900);
    CHECK(Run(3, Disks({1})) == 1);
  }
}

TEST_CASE_METHOD(Policies, "slow reads on all members move nothing, even if they vary") {
  const Fault reads = [&](MemberId id, HealthStats& health_stats) {
    const bool lull = absl::ToInt64Seconds(facts.now) / 6 % 5 == static_cast<int64_t>(id) + 1;
    health_stats.apply_delay = health_stats.last_apply_delay = Milliseconds(lull ? 50 : 900);
  };
  CHECK(Run(3600, reads) == 0);
}

TEST_CASE_METHOD(Policies, "only a slow leader hands over to a member that reaches fewer voters") {
  const Fault cut = [](MemberId id, HealthStats& health_stats) {
    health_stats.round_trips.erase(5 - id);
  };
  facts.health_stats[2].priority = 2;
  CHECK(Run(60, cut) == 0);
  SECTION("the link returns") { CHECK(Run(10) == 1); }
  SECTION("the leader becomes slow") {
    CHECK(Run(10, [&](MemberId id, HealthStats& health_stats) {
            cut(id, health_stats);
            Disks({1})(id, health_stats);
          }) == 1);
  }
  CHECK(leader == 2);
}

TEST_CASE_METHOD(Policies, "the reach of a successor counts more than its priority") {
  const MemberId last_lost = GENERATE(1U, 3U);
  facts.health_stats[2].priority = kLeaderPriorityMax;
  Run(3, [&](MemberId id, HealthStats& health_stats) {
    Disks({1})(id, health_stats);
    for (MemberId to = 1; id == 2 && to <= last_lost; ++to) health_stats.round_trips.erase(to);
  });
  CHECK(leader == 3);
  CHECK(policies.at(1).PreferredSuccessor(facts) == 3);
  // A slow member beats one without a quorum.
  CHECK(policies.at(3).PreferredSuccessor(facts) == (last_lost == 1 ? 2 : 1));
}

TEST_CASE_METHOD(Policies, "ten minutes of overload cause one transfer") {
  facts.health_stats[1].priority = GENERATE(1U, 2U);
  int transfers = 0;
  for (int i = 0; i < 30; ++i) transfers += Run(20, LateLeader(1.5, i % 3 == 2 ? 1 : 60 + 10 * i));
  CHECK(transfers == 1);
  CHECK(Run(30, LateLeader(1.5, 100)) == 1);  // The cooldown has ended.
}

TEST_CASE_METHOD(Policies, "overload causes one transfer even if every priority is 0") {
  for (auto& [id, health_stats] : facts.health_stats) health_stats.priority = 0;
  CHECK(Run(600, LateLeader(1.5, 100)) == 1);
}

TEST_CASE_METHOD(Policies, "the cooldown does not keep a sick successor") {
  REQUIRE(Run(60, LateLeader(1.5, 100)) == 1);
  SECTION("its disk is slow") { CHECK(Run(3, Disks({leader})) == 1); }
  SECTION("it is much worse") { CHECK(Run(3, LateLeader(1.5, 600)) == 1); }
  SECTION("it gets no processor") { CHECK(Run(10, LateLeader(0.02, 220)) == 1); }
}

TEST_CASE_METHOD(Policies, "the back-off of a preferred member grows, and decays") {
  facts.health_stats[1].priority = 2;
  const bool only_as_leader = GENERATE(true, false);
  const Fault fault = [&](MemberId id, HealthStats& health_stats) {
    const bool sick = only_as_leader ? leader == 1 : absl::ToInt64Seconds(facts.now) % 100 < 20;
    if (sick) Disks({1})(id, health_stats);
  };
  CHECK(Run(3600, fault) <= 16);
  Run(970);
  CHECK(leader == 1);
  Run(3700);
  CHECK(Run(5, Disks({1})) == 1);
  CHECK(Run(25) == 0);
  CHECK(Run(10) == 1);
}

TEST_CASE_METHOD(Policies, "a fault that follows the leadership moves it ever less often") {
  Run(3600, LateLeader(0.01, 220));
  CHECK(Run(3600, LateLeader(0.01, 220)) <= 12);
}

TEST_CASE_METHOD(Policies, "a transfer that fails is repeated ever less often") {
  transfers_fail = true;
  CHECK(Run(600, Disks({1})) == 6);
}

TEST_CASE_METHOD(Policies, "priority 0 leads only until another member can") {
  facts.health_stats[2].priority = facts.health_stats[3].priority = 0;
  CHECK(Run(60, Disks({1})) == 1);
  CHECK(Run(60) == 1);
  CHECK(leader == 1);
}

TEST_CASE_METHOD(Policies, "the leader waits a little for the highest priority") {
  facts.health_stats[2].priority = 2;
  facts.health_stats[3].priority = 3;
  facts.up_to_date = {2};
  CHECK(Run(9) == 0);
  CHECK(Run(1) == 1);
}

TEST_CASE_METHOD(Policies, "a successor must show that it can lead") {
  facts.health_stats[2].priority = 2;
  CHECK(Run(30, [](MemberId id, HealthStats& health_stats) { health_stats.available = id != 2; }) ==
        0);
  CHECK(Run(30, [](MemberId, HealthStats& health_stats) {
          health_stats.sync_age = absl::Seconds(5);
        }) == 0);
  CHECK(policies.at(1).wants_probes());
  CHECK(Run(30, [](MemberId id, HealthStats& health_stats) {
          health_stats.sync_pending = Milliseconds(id == 2 ? 400 : 0);
        }) == 0);
  facts.up_to_date = {3};
  CHECK(Run(30) == 0);
  facts.up_to_date = {2};
  CHECK(Run(30, Disks({1})) == 0);  // The election would wait for the slow disk.
  CHECK(Run(30) == 1);
}

// Member 1 leads, both followers have caught up, and member 3 has the higher priority of the two.
struct ForcedTransfers : Policies {
  ForcedTransfers() {
    facts.health_stats[1].priority = facts.health_stats[3].priority = 2;
    facts.commit = 10;
    for (const MemberId id : {2U, 3U}) {
      facts.followers.push_back({.id = id,
                                 .state = raft::Progress::State::kReplicate,
                                 .match = 10,
                                 .active = true,
                                 .health = raft::Health::kHealthy});
    }
  }
  void Force(Cause cause) {
    if (cause == Cause::kShutdown) facts.shutting_down = true;
    if (cause == Cause::kRemoval) facts.remaining = {2, 3};
    if (cause == Cause::kHungDisk) {
      facts.disk_hangs = true;
      facts.health_stats[1].sync_pending = absl::Seconds(3);
    }
    if (cause == Cause::kCorruption) facts.health = raft::Health::kCorrupt;
  }
  MemberId Successor() const {
    return policies.at(1).Decide(facts).value_or(LeaderPolicy::Transfer()).to;
  }
  raft::FollowerStatus& follower(MemberId id) { return facts.followers.at(id - 2); }
};

TEST_CASE_METHOD(ForcedTransfers, "every forced transfer goes to the best voter at once") {
  REQUIRE(Successor() == 0);
  const Cause cause =
      GENERATE(Cause::kShutdown, Cause::kRemoval, Cause::kHungDisk, Cause::kCorruption);
  Force(cause);
  REQUIRE(Successor() == 3);
  CHECK(policies.at(1).Decide(facts)->cause == cause);
  SECTION("not one that lacks committed entries") { follower(3).match = 9; }
  SECTION("not one that has lost its connection") {
    follower(3).state = raft::Progress::State::kProbe;
  }
  SECTION("not a damaged one") { follower(3).health = raft::Health::kCorrupt; }
  SECTION("not one that is stopping") { facts.health_stats[3].available = false; }
  SECTION("not a learner") { facts.members.voters = {1, 2}; }
  CHECK(Successor() == 2);
}

TEST_CASE_METHOD(ForcedTransfers, "a leader that is removed hands over to a voter that remains") {
  facts.remaining = {2};
  CHECK(Successor() == 2);
}

TEST_CASE_METHOD(ForcedTransfers, "a damaged leader only makes way for a healthier voter") {
  Force(Cause::kCorruption);
  follower(2).health = raft::Health::kCorrupt;
  follower(3).health.reset();
  CHECK(Successor() == 0);
  facts.health = raft::Health::kStalled;
  CHECK(Successor() == 2);
}

TEST_CASE_METHOD(ForcedTransfers, "a failed forced transfer is retried after a pause") {
  Force(Cause::kHungDisk);
  policies.at(1).OnTransferBegun(policies.at(1).Decide(facts).value(), facts.now);
  facts.now += absl::Seconds(2);
  REQUIRE(Successor() == 0);
  SECTION("the pause ends") { facts.now += absl::Seconds(1); }
  SECTION("a shutdown doesn't wait for it") { Force(Cause::kShutdown); }
  CHECK(Successor() == 3);
}

TEST_CASE_METHOD(ForcedTransfers, "a sync counts as hung once it is far longer than the others'") {
  Run(1, [](MemberId id, HealthStats& health_stats) {
    health_stats.sync_pending = absl::Seconds(id == 2 ? 3 : 0);
  });
  Run(60);
  Force(Cause::kHungDisk);
  CHECK(Successor() == 0);
  facts.health_stats[1].sync_pending = absl::Seconds(12);
  CHECK(Successor() == 3);
}

}  // namespace
}  // namespace kv
