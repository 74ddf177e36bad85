// Failover scenarios: how soon a new leader is elected after a crash, a restart or a rejecting
// firewall, that a deposed leader neither serves a stale read nor renews a lease, and that routine
// disk stalls cause no failover.
#include <catch2/catch_test_macros.hpp>
#include <catch2/generators/catch_generators.hpp>
#include <catch2/generators/catch_generators_range.hpp>

#include "tests/sim/story.h"

namespace kv::sim {
namespace {

class FailoverStory : public Story {
 public:
  FailoverStory(int voters, uint64_t seed)
      : Story(voters, seed, [](ClusterOptions& options) { options.real_links = true; }),
        old(Leader()) {
    RunFor(kSecond);
    REQUIRE(IsDone(Put(old, "k", "old")));
  }

  void RejectAll() {
    for (const Host& other : cluster().hosts()) wire().Reject(old.url, other.url);
  }
  Time TimeToNextWrite() {
    const Time begun = cluster().scheduler().now();
    REQUIRE(IsDone(Put(AwaitOtherLeader(old), "k", "new")));
    return cluster().scheduler().now() - begun;
  }

  Host& old;
};

TEST_CASE("one early election replaces a leader whose process has ended") {
  const int voters = GENERATE(3, 5);
  const bool restarts = GENERATE(false, true);
  const uint64_t seed = GENERATE(range(1U, 5U));
  CAPTURE(voters, restarts, seed);
  FailoverStory story(voters, seed);
  const Term term = story.old.core().term();
  story.cluster().Crash(story.old);
  if (restarts) story.cluster().Start(story.old);
  CHECK(story.TimeToNextWrite() < 200 * kMillisecond);
  CHECK(story.Leader().core().term() == term + 1);
  story.CheckHistory();
}

TEST_CASE("a cluster that restarts as a whole has a leader within the election timeout") {
  const int voters = GENERATE(3, 5);
  const uint64_t seed = GENERATE(range(1U, 5U));
  CAPTURE(voters, seed);
  FailoverStory story(voters, seed);
  for (Host& host : story.cluster().hosts()) story.cluster().Crash(host);
  const Time begun = story.cluster().scheduler().now();
  for (Host& host : story.cluster().hosts()) story.cluster().Start(host);
  REQUIRE(story.IsDone(story.Put(story.Leader(), "k", "new")));
  CHECK(story.cluster().scheduler().now() - begun < 950 * kMillisecond);
  story.CheckHistory();
}

TEST_CASE("a restarted member votes without waiting for its startup delay") {
  Story story(3, 7, [](ClusterOptions& options) { options.real_links = true; });
  Host& old = story.Leader();
  Host& voter = story.Follower();
  story.RunFor(2 * kSecond);
  story.cluster().Crash(old);
  story.cluster().Crash(voter);
  const Time begun = story.cluster().scheduler().now();
  story.cluster().Start(voter);
  story.AwaitOtherLeader(old);
  CHECK(story.cluster().scheduler().now() - begun < 600 * kMillisecond);
}

TEST_CASE("a minority behind a rejecting firewall does not depose the leader") {
  const int voters = GENERATE(3, 5);
  FailoverStory story(voters, 7);
  story.AwaitAllCaughtUp();  // The logs of the minority could win.
  const Term term = story.old.core().term();
  for (int nth = 0; nth < voters / 2; ++nth) {
    story.wire().Reject(story.old.url, story.Follower(nth).url);
  }
  story.RunFor(100 * kMillisecond);
  REQUIRE(story.Follower().replica().leader() == 0);
  story.RunFor(3 * kSecond);
  story.wire().Heal();
  story.RunFor(kSecond);
  for (const Host& host : story.cluster().hosts()) {
    CHECK(host.core().term() == term);
    CHECK(host.replica().leader() == story.old.id);
  }
}

TEST_CASE("a leader behind a rejecting firewall answers no stale read") {
  FailoverStory story(3, GENERATE(range(1U, 5U)));
  story.RejectAll();
  story.TimeToNextWrite();
  story.RunFor(kMillisecond);
  REQUIRE(story.old.replica().leading());
  story.Ask(story.old, {.kind = Kind::kRange, .key = "k"}, absl::Milliseconds(500));
  story.CheckHistory();
}

TEST_CASE("a leader that was paused and replaced answers no stale read") {
  FailoverStory story(3, GENERATE(range(1U, 5U)));
  story.old.process->runtime->Pause();
  story.cluster().Isolate(story.old);
  story.TimeToNextWrite();
  story.old.process->runtime->Continue();
  story.RunFor(5 * kMillisecond);
  REQUIRE(story.old.replica().leading());
  story.Ask(story.old, {.kind = Kind::kRange, .key = "k"}, absl::Milliseconds(500));
  story.CheckHistory();
}

TEST_CASE("a leader behind a rejecting firewall does not renew a revoked lease") {
  FailoverStory story(3, GENERATE(range(1U, 5U)));
  REQUIRE(Story::IsDone(
      story.Outcome(story.Ask(story.old, {.kind = Kind::kGrant, .lease = 7, .ttl = 60}))));
  story.RejectAll();
  Host& next = story.AwaitOtherLeader(story.old);
  REQUIRE(Story::IsDone(story.Outcome(story.Ask(next, {.kind = Kind::kRevoke, .lease = 7}))));
  const auto renewed = story.AskRenewal(story.old, 7);
  story.RunFor(kSecond);
  CHECK_FALSE(renewed->value_or(false));
}

TEST_CASE("the leader stays while identical disks stall in turn") {
  const LoopKind loop = GENERATE(LoopKind::kLog, LoopKind::kApply);
  const bool hangs = GENERATE(false, true);
  CAPTURE(loop, hangs);
  Story story(3, 7, [](ClusterOptions& options) { options.thorough = 1024; });
  const auto write_for = [&story](int seconds) {
    for (int i = 0; i < 4 * seconds; ++i) {
      story.AskPut(story.Leader(), "k", "v");
      story.RunFor(250 * kMillisecond);
    }
  };
  const auto stall_each_disk = [&] {
    for (Host& host : story.cluster().hosts()) {
      SimRuntime& runtime = *host.process->runtime;
      if (hangs) {
        runtime.Hold(loop);
      } else {
        runtime.delay(loop).least = 400 * kMillisecond;
      }
      write_for(8);
      runtime.Release(loop);
      story.cluster().CalmLoops();
      write_for(6);
    }
  };
  write_for(6);
  stall_each_disk();  // The very first stall can't be told from a fault.
  const Term term = story.Leader().core().term();
  stall_each_disk();
  stall_each_disk();
  CHECK(story.Leader().core().term() == term);
}

}  // namespace
}  // namespace kv::sim
