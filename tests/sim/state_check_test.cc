// The comparison of the members' states, if some states are copies of others.
#include <catch2/catch_test_macros.hpp>
#include <catch2/generators/catch_generators.hpp>

#include "proto/internal/peer.pb.h"
#include "server/member/state_check.h"
#include "tests/sim/story.h"

namespace kv::sim {
namespace {

constexpr Time kCheckInterval = 60 * kSecond;

uint64_t RepairsOf(const Host& host) {
  return host.machine().options().corruption->finding().repairs;
}

void CopyLeaderTo(Story& story, Host& host) {
  const uint64_t before = RepairsOf(host);
  host.corrupt = true;
  host.disk->RotDatabase(/*log=*/false, Rot::kMissing);
  story.cluster().Await("a snapshot", [&] { return RepairsOf(host) > before; }, 20 * kSecond);
  story.AwaitCaughtUp(host);
}

void Falsify(Story& story, Host& host) {
  REQUIRE(Story::IsDone(story.Put(story.Leader(), "k", "v")));
  story.AwaitAllCaughtUp();
  host.corrupt = true;
  REQUIRE(host.disk->RotKey("k"));
}

TEST_CASE("a wrong state and its copies do not outvote the right one") {
  const int voters = GENERATE(3, 5);
  Story story(voters);
  Host& source = story.Leader();
  Falsify(story, source);
  Host& copy = story.Follower(0);
  Host& right = story.Follower(1);
  Host* copy_of_copy = voters == 5 ? &story.Follower(2) : nullptr;
  CopyLeaderTo(story, copy);
  story.cluster().LosePower(copy);
  story.cluster().Start(copy);
  story.AwaitCaughtUp(copy);
  story.RunFor(5 * kSecond);
  REQUIRE(story.Transfer(source, copy) == ReplicaError::kNone);
  if (copy_of_copy != nullptr) CopyLeaderTo(story, *copy_of_copy);
  story.RunFor(3 * kCheckInterval);
  CHECK(RepairsOf(right) == 0);
  CHECK(story.Put(story.Leader(), "k", "w").answer.refusal == Refusal::kCorrupt);
}

TEST_CASE("a copy is a witness after it has agreed with the others") {
  Story story(3);
  story.AwaitAllCaughtUp();
  Host& wrong = story.Follower(0);
  CopyLeaderTo(story, story.Follower(1));
  if (GENERATE(false, true)) CopyLeaderTo(story, wrong);  // Then no independent state is left.
  story.RunFor(kCheckInterval);
  const uint64_t before = RepairsOf(wrong);
  Falsify(story, wrong);
  story.RunFor(2 * kCheckInterval);
  CHECK(RepairsOf(wrong) == before + 1);
  CHECK(story.Leader().store().maintenance()->alarms().empty());
}

// Asks `victim` for its hash, and sends that back as the hash that a majority contradicts.
void ForgeVerdict(Story& story, Host& forger, const Host& victim) {
  const auto call = [&](const kvd::internal::StateHashRequest& request) {
    std::optional<absl::StatusOr<std::string>> answer;
    forger.process->network->Call(
        victim.url, kStateHashCall, request.SerializeAsString(), absl::Seconds(5),
        [&answer](absl::StatusOr<std::string> got) { answer.emplace(std::move(got)); });
    story.cluster().Await("a response", [&] { return answer.has_value(); }, 10 * kSecond);
    return answer->value();
  };
  kvd::internal::StateHashRequest request;
  request.set_to_member_id(victim.id);
  request.set_index(victim.store().applied().index);
  const std::string hash = call(request);
  REQUIRE(request.mutable_outvoted()->ParseFromString(hash));
  call(request);
}

TEST_CASE("a verdict that the leader did not issue stops no member") {
  Story story(3, 7);
  REQUIRE(Story::IsDone(story.Put(story.Leader(), "k", "v")));
  story.AwaitAllCaughtUp();
  Host& forger = story.Follower(0);
  for (Host* victim : {&story.Follower(1), &story.Leader()}) {
    ForgeVerdict(story, forger, *victim);
    story.RunFor(5 * kSecond);
    CHECK(victim->store().IsTrusted());
    CHECK(RepairsOf(*victim) == 0);
  }
}

TEST_CASE("a verdict that can't be verified does not count") {
  Story story(3, 7);
  Host& wrong = story.Follower();
  Falsify(story, wrong);
  story.Leader().process->network->Handle(
      kStateVerdictCall, [](const std::string&, absl::Duration, Network::Answer answer) {
        std::move(answer)(Unavailable("no such call"));
      });
  story.RunFor(2 * kCheckInterval);
  CHECK(RepairsOf(wrong) == 0);
}

TEST_CASE("members are compared while their log never rests") {
  Story story(3, 7, [](ClusterOptions& options) { options.state_check_interval = kSecond; });
  Host& wrong = story.Follower();
  Falsify(story, wrong);
  for (int i = 0; i < 20'000 && RepairsOf(wrong) == 0; ++i) story.PutMany(story.Leader(), 1);
  CHECK(RepairsOf(wrong) == 1);
}

TEST_CASE("an idle cluster flushes its few changes, and its comparisons add no entries") {
  Story story(3);
  story.PutMany(story.Leader(), 1);
  story.RunFor(kCheckInterval / 2);
  const Position applied = story.Leader().machine().applied();
  story.RunFor(6 * kCheckInterval);
  for (Host& host : story.cluster().hosts()) {
    CHECK(host.machine().applied() == applied);
    CHECK(host.machine().Durable().value() == applied);
  }
}

}  // namespace
}  // namespace kv::sim
