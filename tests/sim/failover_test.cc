// Scenarios of the early election (server/raft/README.md): the leader refuses connections, because
// its process has ended or because of a firewall.
#include <catch2/catch_test_macros.hpp>
#include <catch2/generators/catch_generators.hpp>
#include <catch2/generators/catch_generators_range.hpp>

#include "tests/sim/story.h"

namespace kv::sim {
namespace {

class FailoverStory : public Story {
 public:
  FailoverStory(int voters, uint64_t seed, bool lease_reads)
      : Story(voters, seed,
              [lease_reads](ClusterOptions& options) {
                options.real_links = true;
                options.raft.lease_reads = lease_reads;
              }),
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
  const bool lease_reads = GENERATE(false, true);
  const bool restarts = GENERATE(false, true);
  const uint64_t seed = GENERATE(range(1U, 5U));
  CAPTURE(voters, lease_reads, restarts, seed);
  FailoverStory story(voters, seed, lease_reads);
  const Term term = story.old.core().term();
  story.cluster().Crash(story.old);
  if (restarts) story.cluster().Start(story.old);
  CHECK(story.TimeToNextWrite() < (lease_reads ? 850 : 200) * kMillisecond);
  CHECK(story.Leader().core().term() == term + 1);
  story.CheckHistory();
}

TEST_CASE("a cluster that restarts as a whole has a leader within the election timeout") {
  const int voters = GENERATE(3, 5);
  const uint64_t seed = GENERATE(range(1U, 5U));
  CAPTURE(voters, seed);
  FailoverStory story(voters, seed, /*lease_reads=*/false);
  for (Host& host : story.cluster().hosts()) story.cluster().Crash(host);
  const Time begun = story.cluster().scheduler().now();
  for (Host& host : story.cluster().hosts()) story.cluster().Start(host);
  REQUIRE(story.IsDone(story.Put(story.Leader(), "k", "new")));
  CHECK(story.cluster().scheduler().now() - begun < 950 * kMillisecond);
  story.CheckHistory();
}

TEST_CASE("a minority behind a rejecting firewall does not depose the leader") {
  const int voters = GENERATE(3, 5);
  const bool lease_reads = GENERATE(false, true);
  FailoverStory story(voters, 7, lease_reads);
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
  const bool lease_reads = GENERATE(false, true);
  FailoverStory story(3, GENERATE(range(1U, 5U)), lease_reads);
  // The followers get the opposite setting, because only that of the leader may count.
  story.cluster().configure = [lease_reads](const Host&, NodeConfig& config) {
    config.raft.lease_reads = !lease_reads;
  };
  for (Host* follower : {&story.Follower(0), &story.Follower(1)}) {
    story.cluster().Crash(*follower);
    story.cluster().Start(*follower);
    story.RunFor(kSecond);
  }
  story.old.process->runtime->SetClockRate(510);  // Uses up nearly all of the lease's margin.
  story.RunFor(kSecond);
  story.RejectAll();
  story.TimeToNextWrite();
  story.RunFor(kMillisecond);
  REQUIRE(story.old.replica().leading());
  story.Ask(story.old, {.kind = Kind::kRange, .key = "k"}, absl::Milliseconds(500));
  story.CheckHistory();
}

TEST_CASE("a leader behind a rejecting firewall does not renew a revoked lease") {
  const bool lease_reads = GENERATE(false, true);
  FailoverStory story(3, GENERATE(range(1U, 5U)), lease_reads);
  REQUIRE(Story::IsDone(
      story.Outcome(story.Ask(story.old, {.kind = Kind::kGrant, .lease = 7, .ttl = 60}))));
  story.RejectAll();
  Host& next = story.AwaitOtherLeader(story.old);
  REQUIRE(Story::IsDone(story.Outcome(story.Ask(next, {.kind = Kind::kRevoke, .lease = 7}))));
  const auto renewed = story.AskRenewal(story.old, 7);
  story.RunFor(kSecond);
  CHECK_FALSE(renewed->value_or(false));
}

}  // namespace
}  // namespace kv::sim
