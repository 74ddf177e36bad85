// Scenarios in which a leader with --lease-reads is replaced without knowing it. In each, one rule
// of server/raft/README.md keeps it from returning an old value. Mutants remove these rules.
#include <catch2/catch_test_macros.hpp>
#include <catch2/generators/catch_generators.hpp>
#include <optional>
#include <utility>
#include <variant>

#include "tests/sim/story.h"

namespace kv::sim {
namespace {

class LeaseStory : public Story {
 public:
  explicit LeaseStory(uint64_t seed = 7, const std::function<void(ClusterOptions&)>& set = {})
      : Story(3, seed,
              [&set](ClusterOptions& options) {
                options.raft.lease_reads = true;
                if (set) set(options);
              }),
        old(Leader()) {
    REQUIRE(IsDone(Put(old, "k", "old")));
    RunFor(kSecond);
    REQUIRE(old.core().leader_lease_end() > 0);
  }

  // Drops all messages of this type until Release, and keeps the first one.
  template <typename Message>
  void HoldBack() {
    tap_ = std::exchange(wire().tap, [this](const raft::Envelope& envelope) {
      if (!std::holds_alternative<Message>(envelope.message)) return tap_(envelope);
      if (!held_ && envelope.to != old.id) held_ = envelope;
      return true;
    });
  }
  void Release() {
    wire().tap = tap_;
    Send(held_.value());
  }
  void Send(const raft::Envelope& envelope) {
    cluster().HostOf(envelope.from)->process->network->Send({envelope});
  }

  // A follower becomes a candidate while the leader is paused, and its request for a vote is
  // delayed. The leader continues, and gets a lease from the third member. Then it is cut off.
  // Returns that request.
  raft::Envelope LeaseBesideACandidate() {
    HoldBack<raft::VoteRequest>();
    old.process->runtime->Pause();
    cluster().Await("a candidate", [this] { return held_.has_value(); }, 10 * kSecond);
    cluster().CutBetween(old, *cluster().HostOf(held_->from));
    old.process->runtime->Continue();
    RunFor(210 * kMillisecond);
    REQUIRE(old.replica().leading());
    cluster().Isolate(old);
    return *held_;
  }

  // The next leader changes the key. Right after that, a client reads it at the old leader.
  void CheckOldLeaderIsNotStale() {
    REQUIRE(IsDone(Put(AwaitOtherLeader(old), "k", "new")));
    if (old.process->runtime->paused()) old.process->runtime->Continue();
    RunFor(5 * kMillisecond);
    Ask(old, {.kind = Kind::kRange, .key = "k"}, absl::Milliseconds(500));
    CheckHistory();
  }

  Host& old;

 private:
  std::function<bool(const raft::Envelope&)> tap_;
  std::optional<raft::Envelope> held_;
};

TEST_CASE("a lease ends while its leader is paused, before the others elect a new one") {
  LeaseStory story(GENERATE(1U, 2U, 3U, 4U));
  story.old.process->runtime->Pause();
  story.cluster().Isolate(story.old);
  story.CheckOldLeaderIsNotStale();
}

TEST_CASE("the voter with the shortest election timeout decides the length of a lease") {
  const bool real_links = GENERATE(false, true);
  LeaseStory story(7, [real_links](ClusterOptions& options) {
    options.real_links = real_links;
    options.tick = absl::Milliseconds(10);
    options.raft.election_ticks = 100;
  });
  for (Host* follower : {&story.Follower(0), &story.Follower(1)}) {
    story.cluster().Crash(*follower);
    follower->election_ticks = 10;
    story.cluster().Start(*follower);
    story.RunFor(2 * kSecond);
  }
  REQUIRE(story.old.core().leader_lease_end() > 0);
  story.old.process->runtime->Pause();
  story.cluster().Isolate(story.old);
  story.CheckOldLeaderIsNotStale();
}

TEST_CASE("there is no lease while a voter does not state its election timeout") {
  LeaseStory story;
  Host& voter = story.Follower();
  story.wire().edit_handshake = [](LocalIdentity& self) { self.silence = absl::ZeroDuration(); };
  story.cluster().Crash(voter);
  story.cluster().Start(voter);
  story.RunFor(2 * kSecond);
  const raft::Time end = story.old.core().leader_lease_end();
  story.RunFor(kSecond);
  CHECK(story.old.core().leader_lease_end() == end);  // It is not extended any more.
  CHECK(story.Get(story.old, "k") == "old");
}

TEST_CASE("a new leader has no lease before it has committed an entry of its term") {
  LeaseStory story;
  story.HoldBack<raft::Append>();
  const std::array others = {&story.Follower(0), &story.Follower(1)};
  story.cluster().Isolate(story.old);
  story.cluster().Await(
      "an election",
      [&] { return others[0]->replica().leading() || others[1]->replica().leading(); },
      20 * kSecond);
  story.RunFor(500 * kMillisecond);  // Its heartbeats are answered.
  for (const Host* host : others) CHECK(host->core().leader_lease_end() == 0);
}

TEST_CASE("late replies to heartbeats give no lease") {
  LeaseStory story;
  const Time arrival = story.cluster().scheduler().now() + 350 * kMillisecond;
  for (const int nth : {0, 1}) story.wire().Clog(story.Follower(nth).url, story.old.url, arrival);
  story.RunFor(200 * kMillisecond);
  story.old.process->runtime->Pause();
  story.RunFor(200 * kMillisecond);
  story.cluster().Isolate(story.old);
  story.CheckOldLeaderIsNotStale();
}

TEST_CASE("a leader has no lease after a transfer that timed out") {
  LeaseStory story;
  const std::array followers = {&story.Follower(0), &story.Follower(1)};
  story.HoldBack<raft::TimeoutNow>();
  REQUIRE(story.Transfer(story.old, *followers[0]) != ReplicaError::kNone);
  story.RunFor(kSecond);
  for (const Host* follower : followers) story.wire().Cut(follower->url, story.old.url);
  story.Release();
  story.CheckOldLeaderIsNotStale();
}

TEST_CASE("a voter that answered a heartbeat refuses its vote, also in a newer term") {
  LeaseStory story;
  const raft::Envelope request = story.LeaseBesideACandidate();
  // A late reply to an earlier request of the voter tells it the candidate's term.
  story.Send(
      {.from = request.from,
       .to = request.to,
       .term = request.term,
       .message = raft::PreVoteReply{.proposed = request.term, .vote = raft::Vote::kDenied}});
  story.RunFor(5 * kMillisecond);
  story.Release();
  story.CheckOldLeaderIsNotStale();
}

TEST_CASE("a voter that has just restarted refuses its vote") {
  LeaseStory story;
  Host& voter = *story.cluster().HostOf(story.LeaseBesideACandidate().to);
  story.cluster().Crash(voter);
  story.cluster().Start(voter);
  story.cluster().Await("the voter to serve", [&] { return voter.serving(); }, kSecond);
  story.RunFor(5 * kMillisecond);
  story.Release();
  story.CheckOldLeaderIsNotStale();
}

}  // namespace
}  // namespace kv::sim
