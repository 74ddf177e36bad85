#include "server/replica/leader_policy.h"

#include <catch2/catch_test_macros.hpp>
#include <catch2/generators/catch_generators.hpp>
#include <functional>

namespace kv {
namespace {

using absl::Milliseconds;

// Three policies that exchange their vitals once a second. Member 1 leads at first.
struct Policies {
  using Fault = std::function<void(MemberId, Vitals&)>;
  Policies() {
    facts.members.voters = {1, 2, 3};
    facts.up_to_date = {1, 2, 3};
    for (const MemberId id : facts.members.voters) policies.try_emplace(id, id, facts.now);
    Run(10);
  }

  // Returns the number of transfers that began.
  int Run(int seconds, const Fault& fault = nullptr) {
    int transfers = 0;
    for (int i = 0; i < seconds; ++i) {
      facts.now += absl::Seconds(1);
      for (auto& [id, policy] : policies) {
        Vitals& vitals = facts.vitals[id];
        vitals = {.sync_time = Milliseconds(2),
                  .sync_age = {},
                  .processor_delay = Milliseconds(1),
                  .apply_delay = Milliseconds(1),
                  .priority = vitals.priority};
        for (const MemberId to : {id % 3 + 1, (id + 1) % 3 + 1}) {
          vitals.round_trips[to] = id == 1 || to == 1 ? distance_of_1 : Milliseconds(2);
        }
        if (fault) fault(id, vitals);
        facts.leading = id == leader;
        policy.Observe(facts);
      }
      facts.leading = true;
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
  bool Ready(MemberId id) const { return policies.at(id).Conclude(facts).falls_behind.empty(); }

  static Fault Disks(std::set<MemberId> ids, int ms = 300) {
    return [=](MemberId id, Vitals& vitals) {
      if (ids.contains(id)) vitals.sync_time = Milliseconds(ms);
    };
  }
  Fault LateLeader(double use, int ms) {
    return [=, this](MemberId id, Vitals& vitals) {
      if (id != leader) return;
      vitals.processor.use = use;
      vitals.processor_delay = Milliseconds(ms);
    };
  }

  LeaderPolicy::Facts facts;
  std::map<MemberId, LeaderPolicy> policies;
  MemberId leader = 1;
  absl::Duration distance_of_1 = Milliseconds(2);
  bool transfers_fail = false;
};

TEST_CASE_METHOD(Policies, "a leader that stays slow hands over to the highest priority") {
  facts.vitals[1].priority = facts.vitals[3].priority = 2;
  Fault fault;
  std::string text;
  SECTION("disk") {
    fault = Disks({1});
    text = "a slow disk (a sync takes 300 ms)";
  }
  SECTION("processor") {
    fault = LateLeader(0.01, 220);
    text = "a slow processor (its work waits 220 ms)";
  }
  SECTION("CPU limit") {
    fault = [](MemberId id, Vitals& vitals) { vitals.processor.throttled = id == 1 ? 0.9 : 0; };
    text = "a slow processor (its CPU limit throttles it up to 90 % of the time)";
  }
  SECTION("apply loop") {
    fault = [](MemberId id, Vitals& vitals) {
      vitals.apply_delay = vitals.last_apply_delay = Milliseconds(id == 1 ? 300 : 1);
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
  CHECK(DescribeSlowness(facts.vitals[1]) == text);
}

TEST_CASE_METHOD(Policies, "small or common delays move nothing") {
  CHECK(Run(60, Disks({1}, 90)) == 0);
  CHECK(Run(60, Disks({1, 2, 3})) == 0);
  CHECK_FALSE(facts.vitals[1].slow);
  CHECK(Run(60, Disks({1, 2, 3}, 1000)) == 0);
  CHECK(facts.vitals[1].slow);
  CHECK(Ready(1));
}

TEST_CASE_METHOD(Policies, "a slow member stays ready if the quorum needs it") {
  Run(10, Disks({2, 3}));
  CHECK(facts.vitals[2].slow);
  CHECK(Ready(2));
  Run(10, Disks({2}));
  CHECK_FALSE(Ready(2));
  facts.vitals.erase(3);
  CHECK(Ready(2));
}

TEST_CASE_METHOD(Policies, "a distant member is healthy, but leads only by its priority") {
  distance_of_1 = Milliseconds(160);
  facts.vitals[1].priority = 2;
  CHECK(Run(60) == 0);
  facts.vitals[1].priority = 1;
  CHECK(Run(600) == 1);
  CHECK_FALSE(facts.vitals[1].slow);
  CHECK(Ready(1));
}

TEST_CASE_METHOD(Policies, "only a slow leader hands over to a member that reaches fewer voters") {
  const Fault cut = [](MemberId id, Vitals& vitals) { vitals.round_trips.erase(5 - id); };
  facts.vitals[2].priority = 2;
  CHECK(Run(60, cut) == 0);
  SECTION("the link returns") { CHECK(Run(10) == 1); }
  SECTION("the leader becomes slow") {
    CHECK(Run(10, [&](MemberId id, Vitals& vitals) {
            cut(id, vitals);
            Disks({1})(id, vitals);
          }) == 1);
  }
  CHECK(leader == 2);
}

TEST_CASE_METHOD(Policies, "the reach of a successor counts more than its priority") {
  const MemberId last_lost = GENERATE(1U, 3U);
  facts.vitals[2].priority = kLeaderPriorityMax;
  Run(3, [&](MemberId id, Vitals& vitals) {
    Disks({1})(id, vitals);
    for (MemberId to = 1; id == 2 && to <= last_lost; ++to) vitals.round_trips.erase(to);
  });
  CHECK(leader == 3);
  auto ranks = LeaderPolicy::RankSuccessors(facts);
  CHECK(ranks[3] > ranks[2]);
  CHECK((ranks[2] > ranks[1]) == (last_lost == 1));  // A slow member beats one without a quorum.
}

TEST_CASE_METHOD(Policies, "ten minutes of overload cause one transfer") {
  facts.vitals[1].priority = GENERATE(1U, 2U);
  int transfers = 0;
  for (int i = 0; i < 30; ++i) transfers += Run(20, LateLeader(1.5, i % 3 == 2 ? 1 : 60 + 10 * i));
  CHECK(transfers == 1);
  CHECK(Run(30, LateLeader(1.5, 100)) == 1);  // The cooldown has ended.
}

TEST_CASE_METHOD(Policies, "the cooldown does not keep a sick successor") {
  REQUIRE(Run(60, LateLeader(1.5, 100)) == 1);
  SECTION("its disk is slow") { CHECK(Run(3, Disks({leader})) == 1); }
  SECTION("it is much worse") { CHECK(Run(3, LateLeader(1.5, 600)) == 1); }
  SECTION("it gets no processor") { CHECK(Run(10, LateLeader(0.02, 220)) == 1); }
}

TEST_CASE_METHOD(Policies, "the back-off of a preferred member grows, and decays") {
  facts.vitals[1].priority = 2;
  const bool only_as_leader = GENERATE(true, false);
  const Fault fault = [&](MemberId id, Vitals& vitals) {
    const bool sick = only_as_leader ? leader == 1 : absl::ToInt64Seconds(facts.now) % 100 < 20;
    if (sick) Disks({1})(id, vitals);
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
  facts.vitals[2].priority = facts.vitals[3].priority = 0;
  CHECK(Run(60, Disks({1})) == 1);
  CHECK(Run(60) == 1);
  CHECK(leader == 1);
}

TEST_CASE_METHOD(Policies, "the leader waits a little for the highest priority") {
  facts.vitals[2].priority = 2;
  facts.vitals[3].priority = 3;
  facts.up_to_date = {2};
  CHECK(Run(9) == 0);
  CHECK(Run(1) == 1);
}

TEST_CASE_METHOD(Policies, "a successor must show that it can lead") {
  facts.vitals[2].priority = 2;
  CHECK(Run(30, [](MemberId id, Vitals& vitals) { vitals.available = id != 2; }) == 0);
  CHECK(Run(30, [](MemberId, Vitals& vitals) { vitals.sync_age = absl::Seconds(5); }) == 0);
  CHECK(policies.at(1).wants_probes());
  CHECK(Run(30, [](MemberId id, Vitals& vitals) {
          vitals.sync_pending = Milliseconds(id == 2 ? 400 : 0);
        }) == 0);
  facts.up_to_date = {3};
  CHECK(Run(30) == 0);
  facts.up_to_date = {2};
  CHECK(Run(30, Disks({1})) == 0);  // The election would wait for the slow disk.
  CHECK(Run(30) == 1);
}

}  // namespace
}  // namespace kv
