// The shutdown of a member after SIGTERM, step by step.
#include "server/member/cluster/shutdown_policy.h"

#include <catch2/catch_test_macros.hpp>
#include <string>

#include "base/status.h"

namespace kv::cluster {
namespace {

using Kind = DesiredCount::Kind;
using Output = ShutdownPolicy::Output;

constexpr absl::Duration kTick = absl::Milliseconds(200);

ShutdownOptions InKubernetes(uint64_t ordinal) {
  return {.ordinal = ordinal,
          .delay = absl::Seconds(5),
          .guard_max_wait = absl::Seconds(120),
          .grace_period = absl::Seconds(180),
          .leaderless_max = absl::Seconds(10)};
}

// Drives one shutdown in virtual time.
class Story {
 public:
  explicit Story(ShutdownOptions options) : policy_(options) {}

  Output Tick() {
    now += kTick;
    facts.drained = draining && !has_requests;
    return Note(policy_.Tick(now, facts));
  }
  Output Read(DesiredCount count) { return Note(policy_.DesiredRead(now, count)); }
  Output Permit(const absl::Status& answer) {
    return Note(policy_.OnLeaderResponse(now, reason, answer));
  }
  Output SkipWaits() { return Note(policy_.SkipWaits()); }

  // Ticks until the member stops, for at most `limit`. The fields below answer its requests.
  absl::Duration RunUntilGone(absl::Duration limit) {
    const absl::Duration end = now + limit;
    while (!gone && now < end) {
      const Output output = Tick();
      if (output.read_desired && !gone) Read(desired);
      if (output.request_restart_lock && !gone)
        Permit(reason == StopReason::kLeave ? leave : permit);
    }
    return now;
  }

  absl::Duration now = absl::ZeroDuration();
  ShutdownPolicy::Facts facts{.member = true, .leaderless = absl::ZeroDuration()};
  DesiredCount desired{.kind = Kind::kCount, .count = 3};
  absl::Status permit = absl::OkStatus();
  absl::Status leave = absl::OkStatus();

  std::string log;
  bool gone = false;
  bool retreated = false;
  bool draining = false;
  bool has_requests = false;  // Keeps the drain from completing.
  int permits_asked = 0;
  int leaves_asked = 0;
  int reads = 0;
  StopReason reason = StopReason::kRestart;

 private:
  Output Note(Output output) {
    CHECK_FALSE(gone);
    for (const std::string& line : output.lines) log += line + "\n";
    gone = gone || output.shut_down;
    retreated = retreated || output.stop_being_ready;
    draining = draining || output.drain_clients;
    if (output.request_restart_lock) {
      reason = *output.request_restart_lock;
      ++(reason == StopReason::kLeave ? leaves_asked : permits_asked);
    }
    reads += output.read_desired ? 1 : 0;
    return output;
  }

  ShutdownPolicy policy_;
};

bool Holds(const std::string& text, std::string_view part) {
  return text.find(part) != std::string::npos;
}

TEST_CASE("a restart waits for the permit, is ready until then, and then serves for the delay") {
  Story story(InKubernetes(1));
  CHECK(story.Tick().read_desired);
  CHECK(story.permits_asked == 0);
  story.Read({.kind = Kind::kCount, .count = 3});
  CHECK(story.Tick().request_restart_lock == StopReason::kRestart);
  story.Permit(FailedPrecondition("member 2 is not back yet"));
  CHECK_FALSE(story.retreated);
  story.RunUntilGone(absl::Seconds(1));  // The next question is a second later.
  CHECK_FALSE(story.gone);
  CHECK(story.permits_asked == 2);
  CHECK(story.retreated);
  const absl::Duration granted = story.now;
  story.RunUntilGone(absl::Minutes(1));
  CHECK(story.gone);
  CHECK(story.now - granted >= absl::Seconds(4));
  CHECK(story.now - granted <= absl::Seconds(6));
  CHECK(Holds(story.log, "waiting for the restart lock: member 2 is not back yet"));
  CHECK(Holds(story.log, "restart lock acquired"));
  CHECK(story.leaves_asked == 0);
}

TEST_CASE("a member that was scaled down serves for the delay and drains before it leaves") {
  Story story(InKubernetes(3));
  story.has_requests = true;
  story.RunUntilGone(absl::Seconds(4));
  CHECK(story.retreated);
  CHECK_FALSE(story.draining);
  story.RunUntilGone(absl::Seconds(10));
  CHECK(story.draining);
  CHECK(story.leaves_asked == 0);
  story.has_requests = false;
  story.RunUntilGone(absl::Seconds(1));
  CHECK(story.leaves_asked == 1);
  CHECK(story.gone);
}

TEST_CASE("a member whose scale-down is undone during the delay still needs the restart lock") {
  Story story(InKubernetes(3));
  story.permit = FailedPrecondition("wait");
  story.RunUntilGone(absl::Seconds(1));
  story.desired.count = 5;
  story.RunUntilGone(absl::Seconds(30));
  CHECK(story.permits_asked > 0);
  CHECK(story.leaves_asked == 0);
  CHECK_FALSE(story.gone);
}

TEST_CASE("a member that was scaled down stops only after it was removed from the cluster") {
  Story story(InKubernetes(3));
  story.leave = FailedPrecondition("2 voters of 3 would be active");
  story.RunUntilGone(absl::Seconds(20));
  CHECK_FALSE(story.gone);
  CHECK(story.leaves_asked >= 10);
  CHECK(story.permits_asked == 0);
  story.leave = absl::OkStatus();
  story.RunUntilGone(absl::Seconds(3));
  CHECK(story.gone);
  CHECK(Holds(story.log, "count is 3, starting at ordinal 0, and this pod has ordinal 3"));
  CHECK(Holds(story.log, "waiting to be removed from the cluster: 2 voters of 3 would be active"));
}

TEST_CASE("a member that may not leave yet votes until just before it is killed") {
  Story story(InKubernetes(3));
  story.leave = FailedPrecondition("not now");
  story.RunUntilGone(absl::Minutes(10));
  CHECK(story.gone);
  CHECK(story.now >= absl::Seconds(164));
  CHECK(story.now <= absl::Seconds(166));
  CHECK(Holds(story.log, "the leader will remove it later"));
}

TEST_CASE("a leaving member without an answer stops after its timeout") {
  Story story(InKubernetes(3));
  story.leave = MakeStatus(absl::StatusCode::kUnavailable, "no answer");
  story.RunUntilGone(absl::Minutes(10));
  CHECK(story.gone);
  CHECK(story.now >= absl::Seconds(50));
  CHECK(story.now <= absl::Seconds(52));
}

TEST_CASE("if all members stop, no permit is needed") {
  for (const DesiredCount& count :
       {DesiredCount{.kind = Kind::kEnding, .reason = "there is no such StatefulSet"},
        DesiredCount{.kind = Kind::kCount, .count = 0}}) {
    Story story(InKubernetes(1));
    story.desired = count;
    story.RunUntilGone(absl::Minutes(10));
    CHECK(story.gone);
    CHECK(story.now <= absl::Seconds(1));
    CHECK(story.permits_asked + story.leaves_asked == 0);
  }
}

TEST_CASE("without permission to read the desired number, the permit has an unknown reason") {
  Story story(InKubernetes(1));
  story.desired = {.kind = Kind::kDenied, .reason = "HTTP 403: no"};
  story.RunUntilGone(absl::Minutes(10));
  CHECK(story.gone);
  CHECK(story.permits_asked == 1);
  CHECK(story.reason == StopReason::kUnknown);
  CHECK(Holds(story.log, "permission denied, as during an uninstall"));
}

TEST_CASE("if the desired number cannot be read for a while, it counts as a restart") {
  Story story(InKubernetes(3));
  story.desired = {.kind = Kind::kUnknown, .reason = "no answer"};
  story.RunUntilGone(absl::Seconds(4));
  CHECK(story.permits_asked == 0);
  CHECK(story.reads >= 2);
  story.RunUntilGone(absl::Minutes(10));
  CHECK(story.gone);
  CHECK(story.reason == StopReason::kUnknown);
  CHECK(story.leaves_asked == 0);
}

TEST_CASE("a later desired number turns a restart into a removal, and back") {
  Story story(InKubernetes(3));
  story.desired = {.kind = Kind::kCount, .count = 5};
  story.permit = FailedPrecondition("wait");
  story.leave = FailedPrecondition("wait");
  story.RunUntilGone(absl::Seconds(10));
  CHECK(story.leaves_asked == 0);
  story.desired.count = 3;
  story.RunUntilGone(absl::Seconds(10));
  CHECK(story.leaves_asked > 0);
  story.desired.count = 4;
  story.RunUntilGone(absl::Seconds(5));
  const int leaves = story.leaves_asked;
  const int permits = story.permits_asked;
  story.RunUntilGone(absl::Seconds(5));
  CHECK(story.leaves_asked == leaves);
  CHECK(story.permits_asked > permits);
  CHECK_FALSE(story.gone);
}

TEST_CASE("a known desired number stays valid if later reads fail") {
  Story story(InKubernetes(3));
  story.leave = FailedPrecondition("wait");
  story.RunUntilGone(absl::Seconds(5));
  story.desired = {.kind = Kind::kUnknown, .reason = "timeout"};
  const int leaves = story.leaves_asked;
  story.RunUntilGone(absl::Seconds(10));
  CHECK(story.leaves_asked > leaves);
  CHECK(story.permits_asked == 0);
}

TEST_CASE("without a permit, the member stops after the maximum wait") {
  Story story(InKubernetes(1));
  story.permit = FailedPrecondition("2 of 3 voters are away");
  story.RunUntilGone(absl::Minutes(10));
  CHECK(story.gone);
  CHECK(story.now >= absl::Seconds(125));
  CHECK(story.now <= absl::Seconds(127));
  CHECK(Holds(story.log, "restart lock not acquired within 120 s; last reason: 2 of 3 voters"));
}

TEST_CASE("a process without a cluster or without a leader stops at once") {
  Story blank(InKubernetes(1));
  blank.facts.member = false;
  CHECK(blank.Tick().shut_down);
  Story alone(InKubernetes(1));
  alone.facts.leaderless = absl::Seconds(10);
  CHECK(alone.Tick().shut_down);
  Story later(InKubernetes(1));
  later.permit = FailedPrecondition("wait");
  later.RunUntilGone(absl::Seconds(20));
  CHECK_FALSE(later.gone);
  later.facts.leaderless = absl::Seconds(11);
  CHECK(later.Tick().shut_down);
}

TEST_CASE("without a slot and a guard, the member asks for nothing") {
  Story story({.leaderless_max = absl::Seconds(10)});
  CHECK(story.Tick().shut_down);
  CHECK(story.reads + story.permits_asked + story.leaves_asked == 0);
}

TEST_CASE("slots are counted from the first ordinal") {
  Story inside(InKubernetes(5));
  inside.Tick();
  inside.Read({.kind = Kind::kCount, .count = 1, .first = 5});
  CHECK(inside.Tick().request_restart_lock == StopReason::kRestart);
  Story below(InKubernetes(4));
  below.Tick();
  below.Read({.kind = Kind::kCount, .count = 1, .first = 5});
  CHECK(Holds(below.log, "leaving the cluster"));
}

TEST_CASE("a second signal ends every wait") {
  for (const absl::Duration wait : {kTick, absl::Seconds(3), absl::Seconds(30)}) {
    Story story(InKubernetes(3));
    story.leave = FailedPrecondition("wait");
    story.RunUntilGone(wait);
    CHECK_FALSE(story.gone);
    CHECK(story.SkipWaits().shut_down);
    CHECK(Holds(story.log, "second signal"));
  }
}

TEST_CASE("the reason for waiting is logged at once and then every ten seconds") {
  Story story(InKubernetes(1));
  story.permit = FailedPrecondition("reason");
  story.RunUntilGone(absl::Seconds(35));
  size_t lines = 0;
  for (size_t at = story.log.find("waiting for"); at != std::string::npos;
       at = story.log.find("waiting for", at + 1)) {
    ++lines;
  }
  CHECK(lines == 4);
}

}  // namespace
}  // namespace kv::cluster
