// Scenarios of a simulated cluster. Each test causes one or two faults and checks what clients see.
#include <fmt/format.h>

#include <catch2/catch_test_macros.hpp>
#include <catch2/generators/catch_generators.hpp>

#include "proto/etcd/rpc.pb.h"
#include "server/api/limits/space_guard.h"
#include "server/api/services/service_set.h"
#include "server/replica/forward.h"
#include "tests/sim/story.h"

namespace kv::sim {
namespace {

constexpr auto kVoter = raft::TargetRole::kVoter;
constexpr auto kLearner = raft::TargetRole::kLearner;

// A log so short that a lagging follower soon needs a snapshot.
void TinyLog(ClusterOptions& options) {
  options.raft.max_log_bytes = 3000;
  options.flush_log_bytes = 600;
}

// ---- disks

TEST_CASE("a committed write survives although the leader never stored it") {
  Story story(3);
  Host& leader = story.Leader();
  leader.process->runtime->Hold(LoopKind::kLog);
  const OperationId put = story.AskPut(leader, "k", "v");
  story.cluster().Await(
      "the write on both followers",
      [&] {
        const std::vector<CommittedCommand> log = story.cluster().invariants().Log();
        return !log.empty() && log.back().id == put;
      },
      10 * kSecond);
  story.cluster().LosePower(leader);
  Host& next = story.AwaitOtherLeader(leader);
  CHECK(story.Outcome(put).outcome == Outcome::kUnknown);
  CHECK(story.Get(next, "k") == "v");
  story.CheckHistory();
}

TEST_CASE("a leader whose disk hangs briefly stays leader, and its own log catches up") {
  Story story(3, 7);
  story.RunFor(5 * kSecond);
  Host& leader = story.Leader();
  leader.process->runtime->Hold(LoopKind::kLog);
  const OperationId put = story.AskPut(leader, "k", "v");
  story.RunFor(kSecond);
  CHECK(story.cluster().Leader() == &leader);
  CHECK(story.operation(put).returned.has_value());
  leader.process->runtime->Release(LoopKind::kLog);
  CHECK(Story::IsDone(story.Outcome(put)));
  story.CheckHistory();
}

TEST_CASE("a leader whose disk keeps hanging is replaced") {
  Story story(3);
  Host& leader = story.Leader();
  leader.process->runtime->Hold(LoopKind::kLog);
  story.AskPut(leader, "k", "v");
  Host& next = story.AwaitOtherLeader(leader);
  CHECK(Story::IsDone(story.Put(next, "k", "w")));
  leader.process->runtime->Release(LoopKind::kLog);
  story.AwaitAllCaughtUp();
  CHECK(story.Get(leader, "k") == "w");
  story.CheckHistory();
}

TEST_CASE("requests forwarded to an unreachable leader do not delay later ones") {
  Story story(3);
  Host& leader = story.Leader();
  Host& follower = story.Follower();
  story.cluster().Isolate(leader);
  for (int i = 0; i < 6; ++i) {
    story.AskPut(follower, "k" + std::to_string(i), "v");
    story.RunFor(20 * kMillisecond);
  }
  story.AwaitOtherLeader(leader);
  const OperationId put = story.AskPut(follower, "k", "v");
  story.RunFor(kSecond);
  CHECK(Story::IsDone(story.Outcome(put)));
  CHECK(*story.operation(put).returned - story.operation(put).invoked < kSecond);
  story.cluster().wire().Heal();
  story.AwaitAllCaughtUp();
  story.CheckHistory();
}

TEST_CASE("a follower whose disk hangs delays no writes") {
  Story story(3);
  Host& follower = story.Follower();
  follower.process->runtime->Hold(LoopKind::kLog);
  CHECK(Story::IsDone(story.Put(story.Leader(), "k", "v")));
  follower.process->runtime->Release(LoopKind::kLog);
  story.AwaitAllCaughtUp();
  story.CheckHistory();
}

TEST_CASE("two hanging disks of three stop writes but lose none") {
  Story story(3);
  Host& leader = story.Leader();
  story.Follower(0).process->runtime->Hold(LoopKind::kLog);
  story.Follower(1).process->runtime->Hold(LoopKind::kLog);
  const OperationId put = story.AskPut(leader, "k", "v");
  story.RunFor(kSecond);
  CHECK_FALSE(story.operation(put).returned.has_value());
  story.Follower(0).process->runtime->Release(LoopKind::kLog);
  CHECK(Story::IsDone(story.Outcome(put)));
  story.CheckHistory();
}

TEST_CASE("a failed sync ends the leader, but data that reached the disk is kept") {
  Story story(3);
  Host& leader = story.Leader();
  leader.disk->FailNextSync(SyncFault::kUnheard);
  const OperationId put = story.AskPut(leader, "k", "v");
  Host& next = story.AwaitOtherLeader(leader);
  CHECK_FALSE(leader.up());
  CHECK(story.Outcome(put).outcome == Outcome::kUnknown);
  story.cluster().Start(leader);
  story.AwaitAllCaughtUp();
  CHECK(Story::IsDone(story.Put(next, "k", "w")));
  story.CheckHistory();
}

TEST_CASE("a failed sync ends a follower, which then restarts and catches up") {
  Story story(3);
  Host& follower = story.Follower();
  follower.disk->FailNextSync(SyncFault::kLost);
  CHECK(Story::IsDone(story.Put(story.Leader(), "k", "v")));
  story.cluster().Await("the follower to end", [&] { return !follower.up(); }, 5 * kSecond);
  story.cluster().Start(follower);
  story.AwaitAllCaughtUp();
  CHECK(story.Get(follower, "k") == "v");
  story.CheckHistory();
}

TEST_CASE("a full disk ends the leader, and the others continue") {
  Story story(3);
  Host& leader = story.Leader();
  leader.disk->SetFull(true);
  story.AskPut(leader, "k", "v");
  Host& next = story.AwaitOtherLeader(leader);
  CHECK(Story::IsDone(story.Put(next, "k", "w")));
  leader.disk->SetFull(false);
  story.cluster().Start(leader);
  story.AwaitAllCaughtUp();
  story.CheckHistory();
}

TEST_CASE("a member does not start on a full disk, but starts once there is space") {
  Story story(3);
  Host& follower = story.Follower();
  story.cluster().Crash(follower);
  follower.disk->SetFull(true);
  story.cluster().Start(follower);
  story.cluster().Await("the failed start", [&] { return !follower.up(); }, 5 * kSecond);
  CHECK(follower.refusal.find("No space") != std::string::npos);
  follower.disk->SetFull(false);
  story.cluster().Start(follower);
  story.AwaitAllCaughtUp();
  story.CheckHistory();
}

TEST_CASE("a member with a corrupt log entry does not start and can be replaced") {
  Story story(3);
  story.PutMany(story.Leader(), 5);
  Host& follower = story.Follower();
  story.cluster().Crash(follower);
  REQUIRE(follower.disk->RotLog());
  follower.rotten = true;
  story.cluster().Start(follower);
  const auto disk = [&] { return follower.process->node->membership_status().disk; };
  story.cluster().Await("the advice", [&] { return disk().needs_operator(); }, 5 * kSecond);
  CHECK(disk().damage().find("checksum mismatch in entry") != std::string::npos);
  CHECK_FALSE(follower.serving());
  Host& fresh = story.Join(kLearner);
  CHECK(story
            .Change(story.Leader(),
                    {story.Remove(follower), {.id = fresh.id, .role = kVoter, .record = {}}})
            .error == ReplicaError::kNone);
  CHECK(Story::IsDone(story.Put(fresh, "k", "v")));
  story.CheckHistory();
}

TEST_CASE("a power loss of all members loses no acknowledged write") {
  for (uint64_t seed = 1; seed <= 8; ++seed) {
    Story story(3, seed);
    story.PutMany(story.Leader(), 10);
    REQUIRE(Story::IsDone(story.Put(story.Leader(), "k", "v")));
    for (Host& host : story.cluster().hosts()) story.cluster().LosePower(host);
    for (Host& host : story.cluster().hosts()) story.cluster().Start(host);
    CHECK(story.Get(story.Leader(), "k") == "v");
    story.CheckHistory();
  }
}

TEST_CASE("a single member acknowledges only writes that are on its disk") {
  for (uint64_t seed = 1; seed <= 8; ++seed) {
    Story story(1, seed);
    REQUIRE(Story::IsDone(story.Put(story.Leader(), "k", "v")));
    story.AskPut(story.Leader(), "k", "w");
    story.cluster().LosePower(story.host(1));
    story.cluster().Start(story.host(1));
    CHECK_FALSE(story.Get(story.Leader(), "k").empty());
    story.CheckHistory();
  }
}

TEST_CASE("entries after a partial flush of the state are applied exactly once") {
  for (uint64_t seed = 1; seed <= 8; ++seed) {
    Story story(1, seed, [](ClusterOptions& options) { options.flush_by_itself_one_in = 3; });
    story.PutMany(story.Leader(), 20);
    story.cluster().Crash(story.host(1));
    story.cluster().Start(story.host(1));
    story.PutMany(story.Leader(), 3);
    CHECK_FALSE(story.Get(story.Leader(), "many1").empty());
    story.CheckHistory();
  }
}

// ---- leaders

TEST_CASE("an old leader returns with a longer log of uncommitted entries") {
  Story story(3);
  Host& old = story.Leader();
  story.cluster().Isolate(old);
  std::vector<OperationId> lost;
  for (int i = 0; i < 8; ++i) {
    // They expire before the old leader returns, because it would otherwise propose them again.
    lost.push_back(story.Ask(old,
                             {.kind = Kind::kPut, .key = "k", .value = "old" + std::to_string(i)},
                             absl::Milliseconds(200)));
  }
  Host& next = story.AwaitOtherLeader(old);
  REQUIRE(Story::IsDone(story.Put(next, "k", "new")));
  story.wire().Heal();
  story.AwaitAllCaughtUp();
  CHECK(story.Get(old, "k") == "new");
  for (const OperationId id : lost) CHECK_FALSE(Story::IsDone(story.Outcome(id)));
  story.CheckHistory();
}

TEST_CASE("an isolated leader answers no linearizable read") {
  Story story(3);
  Host& old = story.Leader();
  REQUIRE(Story::IsDone(story.Put(old, "k", "before")));
  story.cluster().Isolate(old);
  const OperationId read = story.Ask(old, {.kind = Kind::kRange, .key = "k"});
  Host& next = story.AwaitOtherLeader(old);
  REQUIRE(Story::IsDone(story.Put(next, "k", "after")));
  CHECK_FALSE(Story::IsDone(story.Outcome(read)));
  story.CheckHistory();
}

TEST_CASE("a leader that was paused serves no stale data when it continues") {
  Story story(3);
  Host& old = story.Leader();
  REQUIRE(Story::IsDone(story.Put(old, "k", "before")));
  old.process->runtime->Pause();
  Host& next = story.AwaitOtherLeader(old);
  REQUIRE(Story::IsDone(story.Put(next, "k", "after")));
  const OperationId read = story.Ask(old, {.kind = Kind::kRange, .key = "k"});
  old.process->runtime->Continue();
  const Operation& answer = story.Outcome(read);
  if (Story::IsDone(answer)) CHECK(answer.answer.rows.front().value == "after");
  story.CheckHistory();
}

TEST_CASE("a leader that receives no messages steps down although its own are delivered") {
  Story story(3);
  Host& leader = story.Leader();
  for (const Host& other : story.cluster().hosts()) {
    if (&other != &leader) story.wire().Cut(other.url, leader.url);
  }
  Host& next = story.AwaitOtherLeader(leader);
  CHECK(Story::IsDone(story.Put(next, "k", "v")));
  story.CheckHistory();
}

TEST_CASE("a follower that was isolated does not depose the leader when it returns") {
  Story story(3);
  Host& leader = story.Leader();
  Host& follower = story.Follower();
  story.cluster().Isolate(follower);
  story.RunFor(20 * story.cluster().election_timeout());
  const Term term = leader.core().term();
  story.wire().Heal();
  story.RunFor(10 * story.cluster().election_timeout());
  CHECK(story.cluster().Leader() == &leader);
  CHECK(leader.core().term() == term);
}

TEST_CASE("during a partial partition the leader that reaches a majority stays leader") {
  Story story(5);
  Host& leader = story.Leader();
  Host& cut = story.Follower();
  story.cluster().CutBetween(leader, cut);
  story.RunFor(30 * story.cluster().election_timeout());
  CHECK(story.cluster().Leader() == &leader);
  CHECK(Story::IsDone(story.Put(leader, "k", "v")));
  story.CheckHistory();
}

TEST_CASE("a flapping link causes no election and loses no write") {
  Story story(3);
  Host& leader = story.Leader();
  Host& follower = story.Follower();
  for (int i = 0; i < 20; ++i) {
    story.cluster().CutBetween(leader, follower);
    CHECK(Story::IsDone(story.Put(leader, "k", "v" + std::to_string(i))));
    story.wire().Heal();
    story.RunFor(150 * kMillisecond);
  }
  CHECK(story.cluster().Leader() == &leader);
  story.AwaitAllCaughtUp();
  story.CheckHistory();
}

TEST_CASE("the minority side of a partition acknowledges nothing, the majority side works") {
  Story story(5);
  Host& leader = story.Leader();
  Host& with = story.Follower();
  for (Host& host : story.cluster().hosts()) {
    if (&host == &leader || &host == &with) continue;
    story.cluster().CutBetween(host, leader);
    story.cluster().CutBetween(host, with);
  }
  const OperationId refused = story.AskPut(leader, "k", "minority");
  Host& next = story.AwaitOtherLeader(leader);
  CHECK(Story::IsDone(story.Put(next, "k", "majority")));
  CHECK_FALSE(Story::IsDone(story.Outcome(refused)));
  story.wire().Heal();
  story.AwaitAllCaughtUp();
  CHECK(story.Get(with, "k") == "majority");
  story.CheckHistory();
}

TEST_CASE("leadership is transferred on request, and writes continue") {
  Story story(3);
  Host& leader = story.Leader();
  Host& heir = story.Follower();
  const OperationId put = story.AskPut(leader, "k", "v");
  CHECK(story.Transfer(leader, heir) == ReplicaError::kNone);
  CHECK(story.cluster().AwaitLeader().id == heir.id);
  CHECK(Story::IsDone(story.Outcome(put)));
  CHECK(Story::IsDone(story.Put(heir, "k", "w")));
  story.CheckHistory();
}

TEST_CASE("a leadership transfer to a dead member fails, and the leader continues") {
  Story story(3);
  Host& leader = story.Leader();
  Host& heir = story.Follower();
  story.cluster().Crash(heir);
  CHECK(story.Transfer(leader, heir) == ReplicaError::kNotAccepted);
  CHECK(Story::IsDone(story.Put(leader, "k", "v")));
  story.CheckHistory();
}

TEST_CASE("a leader that is stopped transfers its leadership first") {
  Story story(3);
  Host& leader = story.Leader();
  const Term term = leader.core().term();
  const OperationId put = story.AskPut(leader, "k", "v");
  story.cluster().Stop(leader, absl::Seconds(5));
  story.cluster().Await("the leader to stop", [&] { return !leader.up(); }, 10 * kSecond);
  Host& next = story.Leader();
  CHECK(next.core().term() == term + 1);
  CHECK(story.Outcome(put).returned.has_value());
  CHECK(Story::IsDone(story.Put(next, "k", "w")));
  story.CheckHistory();
}

TEST_CASE("clocks that differ by half do no harm") {
  Story story(3);
  story.host(1).process->runtime->SetClockRate(800);
  story.host(2).process->runtime->SetClockRate(1250);
  story.RunFor(20 * kSecond);
  story.PutMany(story.Leader(), 5);
  CHECK_FALSE(story.Get(story.Follower(), "many1").empty());
  story.CheckHistory();
}

// ---- followers and forwarding

TEST_CASE("a follower responds to a write that it forwarded") {
  Story story(3);
  CHECK(Story::IsDone(story.Put(story.Follower(), "k", "v")));
  CHECK(story.Get(story.Follower(1), "k") == "v");
  story.CheckHistory();
}

TEST_CASE("a forwarded write succeeds although the leader's response is lost") {
  Story story(3);
  Host& follower = story.Follower();
  story.cluster().Await(
      "the version to rise",
      [&] { return follower.machine().cluster_version() >= kApplyAheadVersion; }, 30 * kSecond);
  story.wire().options().lost_answer_permille = 1000;
  CHECK(Story::IsDone(story.Put(follower, "k", "v")));
  story.wire().options().lost_answer_permille = 0;
  CHECK(story.Get(follower, "k") == "v");
  story.CheckHistory();
}

TEST_CASE("a leader that applies late delays no write of a follower") {
  Story story(3);
  Host& leader = story.Leader();
  Host& follower = story.Follower();
  story.cluster().Await(
      "the version to rise",
      [&] { return follower.machine().cluster_version() >= kApplyAheadVersion; }, 30 * kSecond);
  leader.process->runtime->Hold(LoopKind::kApply);
  story.PutMany(follower, 20);
  // The calls have ended. Otherwise they would soon fill the connection.
  CHECK(leader.replica().Status().proposals_pending < 10);
  leader.process->runtime->Release(LoopKind::kApply);
  story.CheckHistory();
}

TEST_CASE("a write waits for a leader, and is certainly not executed if there is none") {
  Story story(3);
  Host& left = story.Leader();
  for (Host& host : story.cluster().hosts()) {
    if (&host != &left) story.cluster().Crash(host);
  }
  story.RunFor(3 * story.cluster().election_timeout());
  const OperationId put = story.AskPut(left, "k", "v");
  CHECK(story.Outcome(put).outcome == Outcome::kRefused);
  const OperationId second = story.AskPut(left, "k", "w");
  for (Host& host : story.cluster().hosts()) {
    if (!host.up()) story.cluster().Start(host);
  }
  CHECK(Story::IsDone(story.Outcome(second)));
  story.CheckHistory();
}

TEST_CASE("a follower that applies late still reads its own writes") {
  Story story(3);
  Host& follower = story.Follower();
  follower.process->runtime->Hold(LoopKind::kApply);
  const OperationId put = story.AskPut(follower, "k", "v");
  story.RunFor(kSecond);
  CHECK_FALSE(story.operation(put).returned.has_value());
  const OperationId read = story.Ask(follower, {.kind = Kind::kRange, .key = "k"});
  follower.process->runtime->Release(LoopKind::kApply);
  CHECK(Story::IsDone(story.Outcome(put)));
  CHECK(story.Outcome(read).answer.rows.size() == 1);
  story.CheckHistory();
}

TEST_CASE("repeated and reordered messages do no harm") {
  for (uint64_t seed = 1; seed <= 5; ++seed) {
    Story story(3, seed);
    story.wire().options().repeat_permille = 500;
    story.wire().options().delay.spread = 60 * kMillisecond;
    story.PutMany(story.Leader(), 20);
    story.wire().Calm();
    story.AwaitAllCaughtUp();
    story.CheckHistory();
  }
}

TEST_CASE("writes continue while a third of all messages is lost") {
  Story story(3);
  story.wire().options().loss_permille = 330;
  for (int i = 0; i < 10; ++i) story.Put(story.Leader(), "k", "v" + std::to_string(i));
  story.wire().Calm();
  story.AwaitAllCaughtUp();
  story.CheckHistory();
}

TEST_CASE("messages that a clogged link delivers late do no harm") {
  Story story(3);
  Host& leader = story.Leader();
  Host& follower = story.Follower();
  story.wire().Clog(leader.url, follower.url, story.cluster().scheduler().now() + 5 * kSecond);
  story.PutMany(story.Leader(), 20);
  story.RunFor(8 * kSecond);
  story.AwaitAllCaughtUp();
  story.CheckHistory();
}

// ---- snapshots

TEST_CASE("a follower that lags past the end of the log gets a snapshot") {
  Story story(3, 7, TinyLog);
  Host& follower = story.Follower();
  story.cluster().Crash(follower);
  story.PutMany(story.Leader(), 80);
  story.cluster().Start(follower);
  story.AwaitAllCaughtUp();
  CHECK_FALSE(story.Get(follower, "many3").empty());
  story.CheckHistory();
}

TEST_CASE("a snapshot that is interrupted is sent again") {
  Story story(3, 7, TinyLog);
  Host& follower = story.Follower();
  story.cluster().Crash(follower);
  story.PutMany(story.Leader(), 80);
  story.wire().options().snapshot_cut_permille = 1000;
  story.cluster().Start(follower);
  story.RunFor(5 * kSecond);
  CHECK(follower.machine().applied().index < story.cluster().invariants().last_committed());
  story.wire().options().snapshot_cut_permille = 0;
  story.AwaitAllCaughtUp();
  story.CheckHistory();
}

TEST_CASE("a member can start after a power loss while it adopts a snapshot") {
  for (uint64_t seed = 1; seed <= 12; ++seed) {
    Story story(3, seed, TinyLog);
    Host& follower = story.Follower();
    story.cluster().Crash(follower);
    story.PutMany(story.Leader(), 80);
    story.cluster().Start(follower);
    const uint64_t syncs = follower.disk->syncs() + seed % 6;
    const Index last = story.cluster().invariants().last_committed();
    story.cluster().Await(
        "a point within the adoption",
        [&] {
          return follower.serving() &&
                 (follower.disk->syncs() > syncs || follower.machine().applied().index >= last);
        },
        30 * kSecond);
    story.cluster().LosePower(follower);
    story.cluster().Start(follower);
    story.AwaitAllCaughtUp();
    story.CheckHistory();
  }
}

TEST_CASE("if a leader dies while it sends a snapshot, the next leader sends one") {
  Story story(3, 7, TinyLog);
  Host& follower = story.Follower();
  story.cluster().Crash(follower);
  story.PutMany(story.Leader(), 80);
  story.wire().options().snapshot.least = 2 * kSecond;
  story.cluster().Start(follower);
  story.RunFor(kSecond);
  Host& old = story.Leader();
  story.cluster().Crash(old);
  story.wire().options().snapshot.least = kMillisecond;
  story.RunFor(2 * kSecond);
  story.cluster().Start(old);
  story.AwaitAllCaughtUp();
  story.CheckHistory();
}

TEST_CASE("a snapshot after a membership change contains the new members") {
  Story story(3, 7, TinyLog);
  Host& follower = story.Follower();
  story.cluster().Crash(follower);
  story.PutMany(story.Leader(), 60);
  Host& fresh = story.Join(kLearner);
  REQUIRE(story.Change(story.Leader(), {{.id = fresh.id, .role = kVoter, .record = {}}}).error ==
          ReplicaError::kNone);
  story.PutMany(story.Leader(), 60);
  story.cluster().Start(follower);
  story.AwaitCaughtUp(follower);
  CHECK(follower.machine().members().IsVoter(fresh.id));
  story.CheckHistory();
}

TEST_CASE("a cluster works with a log of four entries") {
  Story story(3, 7, [](ClusterOptions& options) {
    options.raft.max_log_bytes = 640;
    options.flush_log_bytes = 160;
    options.raft.max_append_bytes = 1;
    options.raft.max_inflight_appends = 1;
  });
  story.PutMany(story.Leader(), 60);
  story.AwaitAllCaughtUp();
  story.CheckHistory();
}

TEST_CASE("a follower that was away catches up over a narrow link while clients write") {
  Story story(3, 7, [](ClusterOptions& options) {
    options.real_links = true;
    options.wire.bytes_per_second = 200'000;
    options.raft.max_append_bytes = 10'000;
  });
  Host& leader = story.Leader();
  Host& late = story.Follower();
  const auto behind = [&] {
    return story.cluster().invariants().last_committed() - late.machine().applied().index;
  };
  int written = 0;
  const auto write = [&](Time time) {
    for (; time > 0; time -= 20 * kMillisecond) {
      story.AskPut(leader, "k" + std::to_string(++written % 50), std::string(1500, 'x'));
      story.RunFor(20 * kMillisecond);
    }
  };
  late.process->runtime->Pause();
  write(10 * kSecond);
  CHECK(behind() > 400);
  late.process->runtime->Continue();
  write(15 * kSecond);
  CHECK(behind() < 20);
  story.CheckHistory();
}

TEST_CASE("a follower hears its leader while it catches up over a narrow link") {
  Story story(3, 7, [](ClusterOptions& options) {
    options.real_links = true;
    options.outbox_bytes_max = 1'200'000;
    options.raft.max_inflight_bytes = 1'000'000;
    options.flush_log_bytes = size_t{16} << 20;
  });
  Host& leader = story.Leader();
  Host& late = story.Follower();
  story.cluster().Crash(late);
  for (int i = 0; i < 300; ++i)
    REQUIRE(Story::IsDone(story.Put(leader, "k", std::string(10'000, 'x'))));
  story.wire().options().bytes_per_second = 400'000;
  story.cluster().Start(late);
  story.cluster().Await(
      "a heartbeat", [&] { return late.serving() && late.replica().leader() != 0; }, 5 * kSecond);
  const uint64_t dropped = story.cluster().dropped_envelopes();  // While it was down.
  story.cluster().Await(
      "the follower to catch up",
      [&] {
        if (late.replica().leader() != leader.id) FAIL("the follower has lost its leader");
        return late.machine().applied().index >= story.cluster().invariants().last_committed();
      },
      15 * kSecond);
  // The log has more than the outbox holds, but the appends in flight do not.
  CHECK(story.cluster().dropped_envelopes() == dropped);
}

TEST_CASE("a call to a peer that has become silent ends long before its deadline") {
  Story story(3, 7, [](ClusterOptions& options) { options.real_links = true; });
  Host& leader = story.Leader();
  Host& follower = story.Follower();
  REQUIRE(Story::IsDone(story.Put(follower, "k", "1")));  // Opens the connection for calls.
  const Time begin = story.cluster().scheduler().now();
  story.wire().Clog(follower.url, leader.url, begin + 60 * kSecond);
  story.wire().Clog(leader.url, follower.url, begin + 60 * kSecond);
  // A write would not do, because the follower goes on to look for it in the log.
  std::optional<absl::Status> ended;
  follower.replica().AskLeader("permit", "", absl::Seconds(25),
                               [&](const auto& answer) { ended = answer.status(); });
  story.cluster().Await("the end of the call", [&] { return ended.has_value(); }, 7 * kSecond);
  CHECK(absl::IsUnknown(*ended));
}

TEST_CASE("if disks are slower than the load, all puts wait a little and none long") {
  const auto [slow_leader, slow_followers] =
      GENERATE(table<bool, int>({{true, 0}, {false, 2}, {false, 1}}));
  CAPTURE(slow_leader, slow_followers);
  Story story(3, 7, [](ClusterOptions& options) {
    // If replies were reordered, a follower's hold could last until the next heartbeat.
    options.real_links = true;
    options.raft.max_log_bytes = 400'000;
    options.flush_log_bytes = 200'000;
    options.thorough = 64;
  });
  Host& leader = story.Leader();
  const auto flush_slowly = [](Host& host) {
    host.process->runtime->delay(LoopKind::kFiles).least = 3 * kSecond;
  };
  if (slow_leader) flush_slowly(leader);
  for (int nth = 0; nth < slow_followers; ++nth) flush_slowly(story.Follower(nth));
  Time longest = 0;
  for (int round = 0; round < 150; ++round) {
    const Time began = story.cluster().scheduler().now();
    std::vector<OperationId> puts(10);
    for (OperationId& put : puts) put = story.AskPut(leader, "k", std::string(900, 'x'));
    for (const OperationId put : puts) REQUIRE(Story::IsDone(story.Outcome(put)));
    longest = std::max(longest, story.cluster().scheduler().now() - began);
  }
  const bool quorum_is_fast = !slow_leader && slow_followers == 1;
  // Without pacing, a put would wait for a whole flush of three seconds.
  CHECK(longest < (quorum_is_fast ? 50 : 2000) * kMillisecond);
}

TEST_CASE("a priority does not take the leader from the clients behind a cut link") {
  Story story(3, 7, [](ClusterOptions& options) {
    options.real_links = true;
    options.leader_priorities = {3, 2, 1};
  });
  const auto await_leader = [&](int number) {
    story.cluster().Await(
        "the leader", [&] { return story.cluster().Leader() == &story.host(number); },
        60 * kSecond);
  };
  story.cluster().Crash(story.host(1));
  await_leader(2);
  story.cluster().CutBetween(story.host(1), story.host(3));
  story.cluster().Start(story.host(1));
  story.RunFor(60 * kSecond);
  CHECK(story.Leader().number == 2);
  for (Host& host : story.cluster().hosts()) story.PutMany(host, 1);
  story.wire().Heal();
  await_leader(1);
}

TEST_CASE("a passing or common delay of the apply loop moves no leadership") {
  Story story(3);
  story.RunFor(10 * kSecond);
  Host& leader = story.Leader();
  const Term term = leader.core().term();
  const auto hold = [&](Host& host, Time time) {
    host.process->runtime->Hold(LoopKind::kApply);
    story.cluster().AfterIfAlive(
        host, time, [](Host& same) { same.process->runtime->Release(LoopKind::kApply); });
  };
  SECTION("one long entry at the leader") { hold(leader, 3 * kSecond); }
  SECTION("one long entry at all members, which the leader finishes last") {
    for (Host& host : story.cluster().hosts()) hold(host, (&host == &leader ? 23 : 20) * kSecond);
  }
  SECTION("all members are slow") {
    for (Host& host : story.cluster().hosts()) {
      host.process->runtime->delay(LoopKind::kApply).least =
          (&host == &leader ? 250 : 100) * kMillisecond;
    }
  }
  for (int i = 0; i < 300; ++i) {
    story.AskPut(leader, "k", "v");
    story.RunFor(100 * kMillisecond);
  }
  CHECK(story.Leader().core().term() == term);
}

TEST_CASE("a small disk stops writes only while the quorum needs it, and raises no alarm") {
  Story story(3);
  Host& leader = story.Leader();
  Host& small = story.Follower();
  Host& other = story.cluster().host(6 - leader.number - small.number);
  const auto refuses = [&](Host& host) {
    story.RunFor(5 * kSecond);
    return story.Put(host, "k", std::string(900, 'x')).answer.refusal == Refusal::kNoSpace;
  };
  REQUIRE_FALSE(refuses(leader));
  story.cluster().SetDiskSize(small, 1000);
  CHECK_FALSE(refuses(leader));
  CHECK_FALSE(refuses(small));
  story.cluster().CutBetween(small, other);
  CHECK_FALSE(refuses(small));
  story.wire().Heal();
  story.cluster().Crash(other);
  CHECK(refuses(leader));
  CHECK(leader.store().maintenance()->alarms().empty());
  story.cluster().Start(other);
  CHECK_FALSE(refuses(leader));
  story.cluster().Crash(small);
  CHECK_FALSE(refuses(leader));
  story.CheckHistory();
}

TEST_CASE("an alarm for an exceeded quota outlasts a higher quota and a restart") {
  Story story(3, 7, TinyLog);
  Cluster& cluster = story.cluster();
  story.PutMany(story.Leader(), 300);
  Host& bounded = story.Leader();
  cluster.SetQuota(bounded, 1);
  story.RunFor(2 * kSecond);
  cluster.SetQuota(bounded, 1'000'000);
  Host& restarted = story.Follower();
  cluster.Crash(restarted);
  cluster.Start(restarted);
  story.RunFor(10 * kSecond);
  CHECK(bounded.store().maintenance()->alarms().size() == 1);
}

TEST_CASE("a majority of small disks stops all writes until there is space again") {
  constexpr uint64_t kDiskBytes = 200'000;
  Story story(3);
  story.RunFor(2 * kSecond);
  Host& leader = story.Leader();
  Host& small = story.Follower();
  for (Host& host : story.cluster().hosts()) {
    story.cluster().SetDiskSize(host, &host == &leader ? 10 * kDiskBytes : kDiskBytes);
  }
  for (int round = 0; round < 2; ++round) {
    while (story.Put(leader, "k", std::string(900, 'x')).answer.refusal != Refusal::kNoSpace) {
      REQUIRE(small.store().mvcc()->SizeOnDisk() < kDiskBytes);
      story.RunFor(100 * kMillisecond);
    }
    CHECK(small.machine().data_bytes() > kDiskBytes / 4);
    story.Outcome(story.Ask(
        leader, {.kind = Kind::kCompact, .revision = leader.store().applied_state().revision}));
    story.RunFor(5 * kSecond);
    CHECK(story.Put(leader, "k", "v").answer.refusal == Refusal::kNone);
  }
  story.CheckHistory();
}

TEST_CASE("the entries that a leader keeps for an absent follower do not make it refuse writes") {
  Story story(3, 7, TinyLog);
  Host& leader = story.Leader();
  for (int i = 0; i < 300; ++i) story.Put(leader, "k" + std::to_string(i), std::string(200, 'x'));
  story.RunFor(kSecond);
  constexpr uint64_t kHalf = uint64_t{4} << 20;  // Too little to stand in for the follower.
  api::SpaceGuard space({.runtime = leader.process->runtime.get(),
                         .replica = &leader.replica(),
                         .store = &leader.store(),
                         .backend = &leader.backend(),
                         .measure_disk = [] { return DiskSpace{.used = kHalf, .free = kHalf}; }},
                        /*quota_bytes=*/0);
  story.cluster().Crash(story.Follower());
  story.RunFor(3 * kSecond);
  space.Measure();
  CHECK_FALSE(space.HasRoom(1));
  for (int i = 0; i < 100 && leader.replica().backlog_bytes() == 0; ++i) story.PutMany(leader, 1);
  space.Measure();
  CHECK(space.HasRoom(1));
  CHECK(space.disk().used == kHalf);  // The metrics tell the truth.
}

TEST_CASE("a short disk stands in for a voter that is down, but is never filled") {
  Story story(3);
  Host& leader = story.Leader();
  Host& down = story.Follower();
  const bool down_had_room = GENERATE(true, false);
  if (!down_had_room) story.cluster().SetDiskSize(down, 1);
  story.PutMany(leader, 3);
  DiskSpace disk{.used = 200 << 20, .free = 100 << 20};
  api::SpaceGuard space({.runtime = leader.process->runtime.get(),
                         .replica = &leader.replica(),
                         .store = &leader.store(),
                         .backend = &leader.backend(),
                         .measure_disk = [&disk] { return disk; }},
                        /*quota_bytes=*/0);
  const auto has_room = [&] {
    story.RunFor(5 * kSecond);
    space.Measure();
    return space.HasRoom(1000);
  };
  REQUIRE(has_room() == down_had_room);
  story.cluster().Crash(down);
  REQUIRE(has_room() == down_had_room);
  if (!down_had_room) return;
  while (has_room()) disk.free -= 5 << 20;
  CHECK(disk.free == 75 << 20);

  // The next restart gets a quarter of what is left, unless that is next to nothing.
  story.cluster().Start(down);
  CHECK(has_room());
  story.cluster().Crash(down);
  CHECK(has_room());
  story.cluster().Start(down);
  disk.free = 5 << 20;
  CHECK(has_room());
  story.cluster().Crash(down);
  CHECK_FALSE(has_room());
}

TEST_CASE("a deposed leader does not accuse a follower of having lost entries") {
  Story story(5, 7, [](ClusterOptions& options) { options.real_links = true; });
  Cluster& cluster = story.cluster();
  Host& old = story.Leader();
  Host& follower = story.Follower();
  const std::array others = {&story.Follower(1), &story.Follower(2), &story.Follower(3)};
  const auto cut_from_others = [&](const Host& host) {
    for (const Host* other : others) cluster.CutBetween(host, *other);
  };
  cut_from_others(old);
  for (int i = 0; i < 30; ++i) story.AskPut(old, "lost", "v");  // Only the follower stores them.
  story.RunFor(200 * kMillisecond);
  old.process->runtime->SetClockRate(50);  // So that all the rest happens between two ticks.
  cluster.CutBetween(old, follower);
  cut_from_others(follower);  // It must not win the election.
  Host& next = story.AwaitOtherLeader(old);
  story.wire().Heal();
  cut_from_others(old);
  cluster.CutBetween(old, follower);
  story.AwaitCaughtUp(follower);
  cluster.Crash(follower);
  story.PutMany(next, 40);
  story.wire().Heal();
  cut_from_others(old);
  story.RunFor(300 * kMillisecond);  // The old leader notices that the follower is gone.
  story.wire().Heal();
  cut_from_others(follower);
  story.AwaitCaughtUp(old);
  cluster.Start(follower);
  story.RunFor(300 * kMillisecond);
  CHECK(follower.refusal == "");
}

// ---- members

TEST_CASE("a learner gets the log but does not count for the quorum") {
  Story story(3);
  Host& learner = story.Join(kLearner);
  story.cluster().Crash(story.Follower());
  CHECK(Story::IsDone(story.Put(story.Leader(), "k", "v")));
  story.AwaitCaughtUp(learner);
  // Now stop a second of the three voters. The learner must not replace it.
  for (Host& host : story.cluster().hosts()) {
    if (host.initial_member && host.up() && &host != &story.Leader()) {
      story.cluster().Crash(host);
      break;
    }
  }
  Host* left = nullptr;
  for (Host& host : story.cluster().hosts()) {
    if (host.initial_member && host.up()) left = &host;
  }
  const OperationId put = story.AskPut(*left, "k", "w");
  CHECK_FALSE(Story::IsDone(story.Outcome(put)));
  for (Host& host : story.cluster().hosts()) {
    if (!host.up()) story.cluster().Start(host);
  }
  story.Leader();
  story.CheckHistory();
}

TEST_CASE("three of five members are replaced one by one under load") {
  Story story(5);
  for (int i = 1; i <= 3; ++i) {
    Host& fresh = story.Join(kLearner);
    story.PutMany(story.Leader(), 5);
    Host& leaves = story.host(i);
    REQUIRE(story
                .Change(story.Leader(),
                        {story.Remove(leaves), {.id = fresh.id, .role = kVoter, .record = {}}})
                .error == ReplicaError::kNone);
    story.cluster().Await("the old member to end", [&] { return !leaves.up(); }, 60 * kSecond);
    story.PutMany(story.Leader(), 5);
  }
  CHECK(story.Leader().core().members().voters.size() == 5);
  story.AwaitAllCaughtUp();
  story.CheckHistory();
}

TEST_CASE("a leader that is removed is replaced immediately") {
  Story story(3);
  Host& leader = story.Leader();
  CHECK(story.Change(story.Follower(), {story.Remove(leader)}).error == ReplicaError::kNone);
  Host& next = story.AwaitOtherLeader(leader);
  CHECK(Story::IsDone(story.Put(next, "k", "v")));
  story.cluster().Await("the old leader to end", [&] { return !leader.up(); }, 30 * kSecond);
  CHECK(leader.refusal.find("was removed") != std::string::npos);
  story.CheckHistory();
}

TEST_CASE("a member that was removed while it was down learns of it and never starts again") {
  Story story(3);
  Host& away = story.Follower();
  story.cluster().Crash(away);
  REQUIRE(story.Change(story.Leader(), {story.Remove(away)}).error == ReplicaError::kNone);
  story.cluster().Start(away);
  story.cluster().Await("the removed member to end", [&] { return !away.up(); }, 60 * kSecond);
  CHECK(away.refusal.find("was removed") != std::string::npos);
  story.cluster().Start(away);
  story.cluster().Await(
      "the failed start", [&] { return away.retired && !away.up(); }, 10 * kSecond);
  CHECK(Story::IsDone(story.Put(story.Leader(), "k", "v")));
}

TEST_CASE("a leader crashes during a joint configuration") {
  for (uint64_t seed = 1; seed <= 6; ++seed) {
    Story story(3, seed);
    Host& fresh = story.Join(kLearner);
    Host& leader = story.Leader();
    Host& leaves = story.Follower();
    leader.replica().ChangeMembers(
        {{story.Remove(leaves), {.id = fresh.id, .role = kVoter, .record = {}}}}, absl::Seconds(5),
        [](const MembersResult&) {});
    story.cluster().Await(
        "a joint configuration", [&] { return leader.core().members().IsJoint(); }, 5 * kSecond);
    story.cluster().LosePower(leader);
    story.AwaitOtherLeader(leader);
    story.cluster().Start(leader);
    story.cluster().Await(
        "the end of the joint configuration",
        [&] {
          Host* leads = story.cluster().Leader();
          return leads != nullptr && !leads->core().members().IsJoint() &&
                 leads->core().log().members_index() <= leads->core().commit();
        },
        60 * kSecond);
    story.RunFor(5 * kSecond);  // The leader that ended it may be the removed member.
    CHECK(Story::IsDone(story.Put(story.Leader(), "k", "v")));
    story.CheckHistory();
  }
}

TEST_CASE("a follower with a wiped disk returns under its old address as a new member") {
  Story story(3);
  story.PutMany(story.Leader(), 10);
  Host& wiped = story.Follower();
  story.cluster().LosePower(wiped);
  wiped.retired = true;
  Host& fresh = story.Join(kLearner, &wiped);
  CHECK(fresh.url == wiped.url);
  REQUIRE(story
              .Change(story.Leader(),
                      {story.Remove(wiped), {.id = fresh.id, .role = kVoter, .record = {}}})
              .error == ReplicaError::kNone);
  CHECK(Story::IsDone(story.Put(fresh, "k", "v")));
  story.CheckHistory();
}

// Returns a follower that was restarted with an old copy of its disk and has found that it is too
// old. `since` runs after the copy was made and the follower was stopped.
Host& PutBackOldDisk(Story& story, const std::function<void(Host& old)>& since,
                     Time restore = kSecond) {
  Host& old = story.Follower();
  story.PutMany(story.Leader(), 10);
  story.AwaitCaughtUp(old);
  story.cluster().Crash(old);
  std::unique_ptr<SimDisk> copy = old.disk->Copy();
  story.cluster().Start(old);
  story.PutMany(story.Leader(), 10);
  story.AwaitCaughtUp(old);
  story.cluster().Crash(old);
  story.RunFor(restore);
  since(old);
  story.cluster().PutBack(old, std::move(copy));
  story.cluster().Start(old);
  story.cluster().Await(
      "the old disk to be detected",
      [&] { return old.refusal.find("is missing acknowledged writes") != old.refusal.npos; },
      30 * kSecond);
  return old;
}

TEST_CASE("the leader detects an old copy of a disk, and the member stays out") {
  Story story(3);
  Host& old = PutBackOldDisk(story, [](Host&) {});
  story.RunFor(kSecond);
  CHECK(!old.up());
  CHECK(Story::IsDone(story.Put(story.Leader(), "k", "v")));
  // Also when it would complete a quorum, and after another start.
  Host& other = story.Follower();
  story.cluster().Crash(other);
  const OperationId lonely = story.AskPut(story.Leader(), "k", "w");
  story.cluster().Start(old);
  story.RunFor(20 * kSecond);
  CHECK(!old.up());
  CHECK(old.refusal.find("is missing acknowledged writes") != std::string::npos);
  CHECK(!Story::IsDone(story.operation(lonely)));
  story.cluster().Start(other);
  CHECK(Story::IsDone(story.Put(story.Leader(), "k", "x")));
  story.CheckHistory();
}

TEST_CASE("an old copy of a disk is detected before the leader notices the lost connection") {
  Story story(3);
  PutBackOldDisk(story, [](Host&) {}, /*restore=*/0);
  CHECK(Story::IsDone(story.Put(story.Leader(), "k", "v")));
  story.CheckHistory();
}

TEST_CASE("an old copy of a disk cannot vote, because all members know what it acknowledged") {
  Story story(3);
  Host* leader = nullptr;
  Host& old = PutBackOldDisk(story, [&](Host&) {
    story.RunFor(15 * kSecond);  // The leader writes such a note every 10 s.
    leader = &story.Leader();
    story.AwaitAllCaughtUp();
    story.cluster().Crash(*leader);
  });
  story.RunFor(20 * kSecond);
  CHECK(!old.up());
  CHECK(story.cluster().Leader() == nullptr);
  story.cluster().Start(*leader);
  CHECK(Story::IsDone(story.Put(story.Leader(), "k", "v")));
  story.CheckHistory();
}

TEST_CASE("a member ends as removed only if it was, whatever the others say") {
  Story story(3);
  Host& victim = story.Follower();
  for (Host& confused : story.cluster().hosts()) {
    if (&confused == &victim) continue;
    confused.process->network->Send({{.from = confused.id,
                                      .to = victim.id,
                                      .term = confused.core().term(),
                                      .message = raft::Removed{}}});
    story.RunFor(3 * kSecond);
  }
  REQUIRE(victim.serving());
  CHECK(Story::IsDone(story.Put(victim, "k", "v")));
  REQUIRE(story.Change(story.Leader(), {story.Remove(victim)}).error == ReplicaError::kNone);
  story.cluster().Await("the removed member to end", [&] { return !victim.up(); }, 30 * kSecond);
  CHECK(victim.refusal.find("this member was removed") != std::string::npos);
  story.CheckHistory();
}

TEST_CASE("the leader serves on while its record already has its next address") {
  Story story(3);
  Host& leader = story.Leader();
  const std::string next = "http://next:2380";
  MemberRecord record = *RecordOf(leader.machine().members(), leader.id);
  record.peer_urls = {next};
  REQUIRE(
      story.Change(leader, {{.id = leader.id, .role = kVoter, .record = Encode(record)}}).error ==
      ReplicaError::kNone);
  const Term term = leader.core().term();
  for (Host& host : story.cluster().hosts()) {
    story.PutMany(host, 3);
    if (&host == &leader) continue;
    story.cluster().Crash(host);
    story.cluster().Start(host);
    story.AwaitCaughtUp(host);
    story.PutMany(host, 3);
  }
  CHECK(leader.core().term() == term);
  // Also after a start with the old settings.
  story.cluster().Crash(leader);
  story.cluster().Start(leader);
  story.AwaitCaughtUp(leader);
  story.PutMany(leader, 3);
  story.RunFor(5 * kSecond);
  CHECK(RecordOf(leader.machine().members(), leader.id)->peer_urls ==
        std::vector<std::string>{next});
  story.CheckHistory();
}

TEST_CASE("an idle cluster writes no notes about acknowledged entries") {
  Story story(3);
  story.PutMany(story.Leader(), 10);
  story.RunFor(60 * kSecond);
  const Index before = story.Leader().core().commit();
  const auto noted = story.Leader().store().maintenance()->acknowledged().members();
  CHECK(noted.size() == 3);
  for (const auto& member : noted) CHECK(member.index() + 1 >= before);
  story.RunFor(300 * kSecond);
  CHECK(story.Leader().core().commit() == before);
}

TEST_CASE("a cluster grows from one voter to five and shrinks back to one") {
  Story story(1);
  std::vector<Host*> fresh;
  for (int i = 0; i < 4; ++i) fresh.push_back(&story.Join(kVoter));
  story.PutMany(story.Leader(), 5);
  for (Host* host : fresh) {
    REQUIRE(story.Change(story.Leader(), {story.Remove(*host)}).error == ReplicaError::kNone);
  }
  CHECK(story.Leader().id == story.host(1).id);
  CHECK(Story::IsDone(story.Put(story.Leader(), "k", "v")));
  story.CheckHistory();
}

TEST_CASE("two concurrent membership changes both take effect") {
  Story story(3);
  Host& one = story.Join(kLearner);
  Host& two = story.Join(kLearner);
  int done = 0;
  for (Host* host : {&one, &two}) {
    story.Follower(host == &one ? 0 : 1)
        .replica()
        .ChangeMembers({{{.id = host->id, .role = kVoter, .record = {}}}}, absl::Seconds(20),
                       [&done](const MembersResult& result) {
                         done += result.error == ReplicaError::kNone ? 1 : 0;
                       });
  }
  story.cluster().Await("both changes", [&] { return done == 2; }, 30 * kSecond);
  CHECK(story.Leader().core().members().voters.size() == 5);
}

// ---- keys

TEST_CASE("a compaction holds on every member and across restarts") {
  Story story(3);
  story.PutMany(story.Leader(), 20);
  REQUIRE(Story::IsDone(
      story.Outcome(story.Ask(story.Leader(), {.kind = Kind::kCompact, .revision = 15}))));
  for (Host& host : story.cluster().hosts()) {
    story.cluster().Crash(host);
    story.cluster().Start(host);
  }
  for (Host& host : story.cluster().hosts()) {
    story.AwaitCaughtUp(host);
    const OperationId read = story.Ask(host, {.kind = Kind::kRange, .key = "many1", .revision = 9});
    CHECK(story.Outcome(read).answer.refusal == Refusal::kCompacted);
  }
  story.CheckHistory();
}

TEST_CASE("a transaction is atomic on every member, even if the leader dies") {
  for (uint64_t seed = 1; seed <= 5; ++seed) {
    Story story(3, seed);
    Request txn{.kind = Kind::kTxn};
    txn.then.push_back({.kind = Kind::kPut, .key = "a", .value = "1"});
    txn.then.push_back({.kind = Kind::kPut, .key = "b", .value = "1"});
    Host& leader = story.Leader();
    const OperationId asked = story.Ask(leader, txn);
    story.RunFor(static_cast<Time>(seed) * 300 * kMicrosecond);
    story.cluster().LosePower(leader);
    story.Outcome(asked);
    Host& next = story.AwaitOtherLeader(leader);
    CHECK(story.Get(next, "a") == story.Get(next, "b"));
    story.CheckHistory();
  }
}

TEST_CASE("a read at an old revision returns a key that was deleted later") {
  Story story(3);
  REQUIRE(Story::IsDone(story.Put(story.Leader(), "k", "v")));
  const int64_t then = story.Put(story.Leader(), "k", "w").answer.revision;
  story.Outcome(story.Ask(story.Leader(), {.kind = Kind::kDelete, .key = "k"}));
  const Operation& read = story.Outcome(
      story.Ask(story.Follower(), {.kind = Kind::kRange, .key = "k", .revision = then}));
  REQUIRE(read.answer.rows.size() == 1);
  CHECK(read.answer.rows.front().value == "w");
  CHECK(story.Get(story.Follower(), "k").empty());
  story.CheckHistory();
}

// ---- leases, alarms, watchers

OperationId AskGrant(Story& story, int64_t lease, int64_t ttl) {
  return story.Ask(story.Leader(), {.kind = Kind::kGrant, .lease = lease, .ttl = ttl});
}

Request AlarmOf(Alarm::Type type, bool lifts) {
  Request request{.kind = Kind::kAlarm};
  request.alarm = {.type = type, .member = 1};
  request.lifts = lifts;
  return request;
}

TEST_CASE("a lease that nobody renews ends one percent and half a second late at most") {
  Story story(3);
  story.RunFor(kSecond);  // A new leader adds an election timeout to the leases that it finds.
  REQUIRE(Story::IsDone(story.Outcome(AskGrant(story, 7, 60))));
  story.RunFor(60'200 * kMillisecond);  // The client's clock may be half a percent slower.
  CHECK(story.Leader().store().mvcc()->lease_count() == 1);
  story.RunFor(900 * kMillisecond);
  CHECK(story.Leader().store().mvcc()->lease_count() == 0);
  story.CheckHistory();
}

TEST_CASE("a follower renews a lease at the new leader while the old one hangs") {
  Story story(3);
  REQUIRE(Story::IsDone(story.Outcome(AskGrant(story, 7, 4))));
  Host& old = story.Leader();
  Host& follower = story.Follower();
  old.process->runtime->Pause();
  const auto answer = story.AskRenewal(follower, 7);
  story.AwaitOtherLeader(old);
  story.cluster().Await("the renewal", [&] { return answer->has_value(); }, 500 * kMillisecond);
  CHECK(**answer);
  old.process->runtime->Continue();
  story.CheckHistory();
}

TEST_CASE("a lease ends at one revision, and a clock that is too fast shortens it by no more") {
  for (const int64_t rate : {800, 1250}) {
    Story story(3);
    for (Host& host : story.cluster().hosts()) host.process->runtime->SetClockRate(rate);
    REQUIRE(Story::IsDone(story.Outcome(AskGrant(story, 7, 2))));
    for (const std::string key : {"a", "b", "c"}) {
      REQUIRE(Story::IsDone(story.Outcome(
          story.Ask(story.Leader(), {.kind = Kind::kPut, .key = key, .value = "v", .lease = 7}))));
    }
    story.cluster().Await(
        "the lease to end", [&] { return story.Leader().store().mvcc()->lease_count() == 0; },
        10 * kSecond);
    CHECK(story.Get(story.Leader(), "b").empty());
    story.AwaitAllCaughtUp();
    story.CheckHistory();
  }
}

TEST_CASE("a leader that was paused cannot renew a lease that its successor has ended") {
  for (uint64_t seed = 1; seed <= 20; ++seed) {
    Story story(3, seed);
    REQUIRE(Story::IsDone(story.Outcome(AskGrant(story, 7, 1))));
    Host& old = story.Leader();
    story.AwaitAllCaughtUp();
    old.process->runtime->Pause();
    Host& next = story.AwaitOtherLeader(old);
    story.cluster().Await(
        "the lease to end",
        [&] { return next.serving() && next.store().mvcc()->lease_count() == 0; }, 20 * kSecond);
    const auto answer = story.AskRenewal(old, 7);
    old.process->runtime->Continue();
    story.cluster().Await("a response", [&] { return answer->has_value(); }, 20 * kSecond);
    CHECK_FALSE(**answer);
    story.AwaitAllCaughtUp();
    story.CheckHistory();
  }
}

TEST_CASE("a lease that expires during a CORRUPT alarm ends after the alarm is cleared") {
  Story story(3);
  REQUIRE(Story::IsDone(story.Outcome(AskGrant(story, 7, 1))));
  REQUIRE(Story::IsDone(
      story.Outcome(story.Ask(story.Leader(), AlarmOf(Alarm::Type::kCorrupt, false)))));
  story.RunFor(10 * kSecond);
  CHECK(story.Leader().store().mvcc()->lease_count() == 1);
  REQUIRE(Story::IsDone(
      story.Outcome(story.Ask(story.Leader(), AlarmOf(Alarm::Type::kCorrupt, true)))));
  story.cluster().Await(
      "the lease to end", [&] { return story.Leader().store().mvcc()->lease_count() == 0; },
      10 * kSecond);
  story.CheckHistory();
}

TEST_CASE(
    "during a NOSPACE alarm all members refuse puts but accept deletions, also after a restart") {
  Story story(3);
  REQUIRE(Story::IsDone(story.Put(story.Leader(), "k", "v")));
  REQUIRE(Story::IsDone(
      story.Outcome(story.Ask(story.Leader(), AlarmOf(Alarm::Type::kNoSpace, false)))));
  for (Host& host : story.cluster().hosts()) {
    story.cluster().Crash(host);
    story.cluster().Start(host);
  }
  for (Host& host : story.cluster().hosts()) {
    story.AwaitCaughtUp(host);
    const Operation& refused = story.Put(host, "k", "w");
    CHECK(refused.answer.refusal == Refusal::kNoSpace);
  }
  CHECK(
      story.Outcome(story.Ask(story.Leader(), {.kind = Kind::kDelete, .key = "k"})).answer.count ==
      1);
  REQUIRE(Story::IsDone(
      story.Outcome(story.Ask(story.Leader(), AlarmOf(Alarm::Type::kNoSpace, true)))));
  CHECK(story.Put(story.Leader(), "k", "w").answer.refusal == Refusal::kNone);
  story.CheckHistory();
}

// ---- quota and damaged state

TEST_CASE("a full member raises NOSPACE once, and all members refuse puts until it is cleared") {
  Story story(3);
  story.AwaitAllCaughtUp();
  Host& bounded = story.Follower(0);
  story.cluster().SetQuota(bounded, 1);
  CHECK(story.Put(bounded, "k", "v").answer.refusal == Refusal::kNoSpace);
  CHECK(story.Put(bounded, "k", "v").answer.refusal == Refusal::kNoSpace);
  story.AwaitAllCaughtUp();
  for (Host& host : story.cluster().hosts()) {
    CHECK(host.store().maintenance()->alarms().size() == 1);
    CHECK(HasAlarm(*host.store().maintenance(), etcdserverpb::NOSPACE, bounded.id));
  }
  CHECK(story.Put(story.Leader(), "k", "v").answer.refusal == Refusal::kNoSpace);
  // Clearing the alarm helps only after the quota was raised.
  story.cluster().SetQuota(bounded, 0);
  Request lift{.kind = Kind::kAlarm};
  lift.alarm = {.type = Alarm::Type::kNoSpace, .member = bounded.id};
  lift.lifts = true;
  CHECK(story.Outcome(story.Ask(story.Leader(), lift)).answer.count == 1);
  CHECK(story.Put(bounded, "k", "v").answer.refusal == Refusal::kNone);
  story.CheckHistory();
}

TEST_CASE("small disks fill up, are emptied and fill up again, and the cluster needs no operator") {
  Story story(3);
  Host& small = story.Follower();
  story.cluster().SetDiskSize(small, 100'000);
  story.cluster().SetDiskSize(story.Follower(1), 100'000);
  const auto at_limit = [&] { return story.Leader().port().services().space().IsAtDiskLimit(); };
  for (int round = 0; round < 3; ++round) {
    // Clients talk to the leader, whose disk is large. One key is overwritten in the last round.
    int puts = 0;
    while (
        story.Put(story.Leader(), fmt::format("k{}", round < 2 ? puts : 0), std::string(900, 'x'))
            .answer.refusal == Refusal::kNone) {
      REQUIRE(++puts < 100);
      story.RunFor(kSecond);  // A burst would be refused earlier.
    }
    REQUIRE(at_limit());
    CHECK(small.machine().data_bytes() < 50'000);
    REQUIRE(Story::IsDone(
        story.Outcome(story.Ask(story.Leader(), {.kind = Kind::kDelete, .key = "k", .end = "l"}))));
    CHECK(small.store().mvcc()->SizeOnDisk() < 100'000);
    Request compact{.kind = Kind::kCompact};
    compact.revision = story.Leader().store().applied_state().revision;
    REQUIRE(Story::IsDone(story.Outcome(story.Ask(story.Leader(), compact))));
    story.cluster().Await("room on the disks", [&] { return !at_limit(); }, 30 * kSecond);
  }
  CHECK(story.Put(small, "k", "v").answer.refusal == Refusal::kNone);
  story.CheckHistory();
}

TEST_CASE("the cluster's machine version rises after the last member is upgraded") {
  Story story(3, 7,
              [](ClusterOptions& options) { options.max_cluster_version = kMaxClusterVersion; });
  for (Host& host : story.cluster().hosts()) {
    story.RunFor(5 * kSecond);
    CHECK(story.Leader().machine().cluster_version() == kMaxClusterVersion);
    story.cluster().Crash(host);
    host.max_cluster_version = kMaxClusterVersion + 1;
    story.cluster().Start(host);
    story.AwaitCaughtUp(host);
    story.PutMany(story.Leader(), 3);
  }
  story.cluster().Await(
      "the next version",
      [&] { return story.Leader().machine().cluster_version() > kMaxClusterVersion; },
      30 * kSecond);
  story.PutMany(story.Leader(), 3);
  story.CheckHistory();
}

TEST_CASE("a member exits if its disk is full when the machine version rises") {
  Story story(3, 7,
              [](ClusterOptions& options) { options.max_cluster_version = kMaxClusterVersion; });
  story.PutMany(story.Leader(), 3);
  for (Host& host : story.cluster().hosts()) {
    story.cluster().Crash(host);
    host.max_cluster_version = kMaxClusterVersion + 1;
    story.cluster().Start(host);
  }
  // The follower has the new version in its log, but applies it only when its disk is full.
  Host& follower = story.Follower();
  follower.process->runtime->Hold(LoopKind::kApply);
  story.cluster().Await(
      "the next version",
      [&] { return story.Leader().machine().cluster_version() > kMaxClusterVersion; },
      30 * kSecond);
  story.RunFor(kSecond);
  REQUIRE(follower.machine().cluster_version() == kMaxClusterVersion);
  follower.disk->SetFull(true);
  follower.process->runtime->Release(LoopKind::kApply);
  story.cluster().Await("the follower to exit", [&] { return !follower.up(); }, kSecond);
  CHECK(follower.refusal.find("STATE") != std::string::npos);
  follower.disk->SetFull(false);
  story.cluster().Start(follower);
  story.AwaitCaughtUp(follower);
  CHECK(follower.machine().cluster_version() == kMaxClusterVersion + 1);
  story.CheckHistory();
}

TEST_CASE("the alarm of a removed member ends") {
  Story story(4);
  Host& removed = story.Follower();
  Request raise = AlarmOf(Alarm::Type::kNoSpace, false);
  raise.alarm.member = removed.id;
  REQUIRE(Story::IsDone(story.Outcome(story.Ask(story.Leader(), raise))));
  REQUIRE(story
              .Change(story.Leader(),
                      {{.id = removed.id, .role = raft::TargetRole::kRemoved, .record = {}}})
              .error == ReplicaError::kNone);
  story.cluster().Await(
      "the alarm to end", [&] { return story.Leader().store().maintenance()->alarms().empty(); },
      30 * kSecond);
  story.CheckHistory();
}

// Otherwise a member with an equally slow disk would be an outlier.
TEST_CASE("a running sync does not make a slow disk look faster") {
  const int sync_ms = GENERATE(1900, 2300, 3100);
  Story story(1);
  Host& host = story.Leader();
  for (int round = 0; round < 30; ++round) {
    host.process->runtime->Hold(LoopKind::kLog);
    story.AskPut(host, "k", "v");
    story.RunFor(sync_ms * kMillisecond);
    host.process->runtime->Release(LoopKind::kLog);
    story.RunFor(100 * kMillisecond);
    if (round < 10) continue;  // The median still has the syncs of the fast disk.
    CAPTURE(sync_ms, round);
    const HealthStats health_stats = host.replica().Status().health_stats->members.at(host.id);
    REQUIRE(health_stats.sync_time >= absl::Milliseconds(sync_ms - 100));
  }
}

}  // namespace
}  // namespace kv::sim
