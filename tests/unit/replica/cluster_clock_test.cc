#include <catch2/catch_test_macros.hpp>
#include <catch2/generators/catch_generators.hpp>

#include "tests/unit/replica/cluster.h"

namespace kv::test {
namespace {

struct ClusterWithClocks : Cluster {
  ClusterWithClocks() : Cluster({1, 2, 3}) {
    for (const MemberId id : {1U, 2U, 3U}) {
      members.at(id).wall_clock = [this, id] { return TrueTime() + errors[id]; };
      Crash(id);
      Start(id);
    }
    leader = AwaitLeader();
    runtime.RunFor(absl::Seconds(2));
  }
  absl::Time TrueTime() { return absl::FromUnixSeconds(1'800'000'000) + runtime.Uptime(); }
  // Runs for `seconds`, and requires that the cluster time of each running member is off by `error`
  // all the while.
  void RequireClusterTime(int seconds, absl::Duration error = {}) {
    for (int step = 0; step < 10 * seconds; ++step) {
      for (const auto& [id, member] : members) {
        if (member.replica == nullptr) continue;
        const absl::Time time = member.replica->ClusterTime().value();
        REQUIRE(absl::AbsDuration(time - TrueTime() - error) < absl::Milliseconds(10));
      }
      runtime.RunFor(absl::Milliseconds(100));
    }
  }
  int64_t SkewMinutes(MemberId id) {
    return absl::ToInt64Minutes(1.01 * replica(id).Status().health_stats->clock_skew.value());
  }

  std::map<MemberId, absl::Duration> errors;
  MemberId leader = 0;
};

TEST_CASE_METHOD(ClusterWithClocks, "one wrong clock never moves the cluster time") {
  const int minutes = GENERATE(7, -7);
  const MemberId wrong = GENERATE(true, false) ? leader : FollowerOf(leader);
  errors[wrong] = absl::Minutes(minutes);
  RequireClusterTime(3);
  for (const MemberId id : {1U, 2U, 3U}) CHECK(SkewMinutes(id) == (id == wrong ? minutes : 0));

  // With two members left, no majority says which clock is right.
  Crash(wrong == leader ? FollowerOf(leader) : leader);
  RequireClusterTime(10);
  Crash(wrong);
  RequireClusterTime(10);
  Start(wrong);
  AwaitLeader();
  runtime.RunFor(absl::Milliseconds(10));
  RequireClusterTime(5);
  CHECK(SkewMinutes(wrong) == minutes);
}

TEST_CASE_METHOD(ClusterWithClocks, "the cluster time follows the clocks of a quorum") {
  const absl::Duration step = absl::Hours(GENERATE(1, -1));
  for (const MemberId id : {1U, 2U, 3U}) {
    if (id != leader) errors[id] = step;
  }
  runtime.RunFor(absl::Seconds(3));
  RequireClusterTime(3, step);
  CHECK(SkewMinutes(leader) == -absl::ToInt64Minutes(step));
}

TEST_CASE_METHOD(ClusterWithClocks, "a member that starts alone has no cluster time") {
  for (const MemberId id : {1U, 2U, 3U}) Crash(id);
  Start(1);
  runtime.RunFor(absl::Seconds(3));
  CHECK_FALSE(replica(1).ClusterTime());
  CHECK_FALSE(replica(1).Status().health_stats->clock_skew);
}

TEST_CASE_METHOD(ClusterWithClocks, "two clocks that disagree don't start the cluster time") {
  for (const MemberId id : {1U, 2U, 3U}) Crash(id);
  errors[1] = absl::Minutes(7);
  Start(1);
  Start(2);
  AwaitLeader();
  runtime.RunFor(absl::Seconds(3));
  CHECK_FALSE(replica(1).ClusterTime());
  CHECK_FALSE(replica(2).ClusterTime());
  CHECK(SkewMinutes(1) == 7);
  CHECK(SkewMinutes(2) == -7);
  Start(3);
  runtime.RunFor(absl::Seconds(3));
  RequireClusterTime(3);
}

}  // namespace
}  // namespace kv::test
