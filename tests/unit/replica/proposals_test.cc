// Proposals while leaders change, calls break and snapshots arrive.
#include <catch2/catch_test_macros.hpp>
#include <catch2/generators/catch_generators.hpp>
#include <catch2/generators/catch_generators_range.hpp>

#include <algorithm>
#include <utility>

#include "proto/internal/command.pb.h"
#include "tests/unit/replica/cluster.h"

namespace kv {
namespace {

// Three members with small logs. The fields name the roles at the start.
struct ProposingTrio : test::Cluster {
  static ReplicaOptions SmallLog() {
    ReplicaOptions options;
    options.flush_log_bytes = 10'000;
    options.raft.max_log_bytes = 40'000;
    return options;
  }
  explicit ProposingTrio(const ReplicaOptions& options = SmallLog()) : Cluster({1, 2, 3}, options) {
    for (auto& [id, member] : members) member.machine->SetClusterVersion(kApplyAheadVersion);
    runtime.RunFor(absl::Seconds(1));
  }
  // Proposes the command, and lets the member send it. A call takes `delay` to reach the leader.
  std::shared_ptr<Outcome> Send(MemberId at, std::string command,
                                absl::Duration delay = absl::Milliseconds(1)) {
    const absl::Duration usual = std::exchange(board.call_delay, delay);
    auto outcome = Propose(at, std::move(command), absl::Minutes(2));
    runtime.RunFor(absl::Milliseconds(10));
    board.call_delay = usual;
    return outcome;
  }
  void DropMessagesTo(std::vector<MemberId> ids) {
    board.drop = [ids](const raft::Envelope& sent) { return std::ranges::count(ids, sent.to) > 0; };
  }
  void MoveLeader(MemberId to) {
    replica(to).TransferLeadership(to, absl::Seconds(5), [](ReplicaError) {});
    REQUIRE(runtime.RunUntil([&] { return replica(to).Status().core.established; }));
    runtime.RunFor(absl::Seconds(1));
  }
  // Cuts the member off until it needs a snapshot.
  void LeaveBehind(MemberId id) {
    board.Isolate(id);
    const MemberId writer = AwaitLeader(id);
    for (int i = 0; i < 100; ++i) Await(Propose(writer, std::string(1000, '.')));
    runtime.RunFor(absl::Seconds(3));
    board.drop = nullptr;
    board.Heal();
  }
  // Waits for late calls and retries, and counts how often the command was applied.
  std::ptrdiff_t TimesApplied(const std::string& command) {
    runtime.RunFor(absl::Seconds(30));
    return std::ranges::count(machine(other).commands(), command);
  }

  const MemberId leader = AwaitLeader();
  const MemberId follower = leader % 3 + 1;
  const MemberId other = follower % 3 + 1;
};

}  // namespace

TEST_CASE("a follower whose window is full gets the leader's reply") {
  ReplicaOptions options;
  options.raft.max_inflight_appends = 1;
  ProposingTrio trio(options);
  trio.board.drop = [&trio](const raft::Envelope& sent) {
    return sent.from == trio.follower && std::holds_alternative<raft::AppendReply>(sent.message);
  };
  trio.Await(trio.Propose(trio.leader, "fills the window"));
  CHECK(trio.Await(trio.Propose(trio.follower, "x", absl::Seconds(1)))->result.reply.body ==
        "did x");
}

TEST_CASE("a proposal id is a field of the command, and only its process recognizes it") {
  const ProposalIds ids(7);
  kvd::internal::Command command;
  command.set_kind(kvd::internal::PUT);
  command.set_body(ids.WithId(1, "forged"));
  CHECK_FALSE(ids.NumberOf(command.SerializeAsString()));
  const std::string sent = ids.WithId(2, command.SerializeAsString());
  CHECK(ids.NumberOf(sent) == uint64_t{2});
  CHECK_FALSE(ProposalIds(8).NumberOf(sent));
  CHECK_FALSE(ids.NumberOf(sent.substr(0, ProposalIds::kBytes - 1)));
  REQUIRE(command.ParseFromString(sent));
  CHECK(command.proposal_id().size() == 16);
  CHECK(command.kind() == kvd::internal::PUT);
}

TEST_CASE_METHOD(ProposingTrio, "a forwarded write is applied once, whenever the leader dies") {
  const int tasks = GENERATE(range(0, 40));
  const auto put = Propose(follower, "x");
  for (int i = 0; i < tasks; ++i) runtime.RunOne();
  Crash(leader);
  CHECK(Await(put)->result.reply.body == "did x");
  CHECK(TimesApplied("x") == 1);
}

TEST_CASE_METHOD(ProposingTrio, "a write that a deposed leader has lost is applied once") {
  const MemberId at = GENERATE(true, false) ? leader : follower;
  DropMessagesTo({follower, other});
  // The next leader's log ends before the indexes of the later writes.
  const std::vector puts = {Send(at, "x"), Send(at, "x"), Send(at, "x")};
  board.Isolate(leader);
  board.drop = nullptr;
  REQUIRE(AwaitLeader(leader) != 0);
  board.Heal();
  for (const auto& put : puts) CHECK(Await(put)->result.reply.body == "did x");
  CHECK(TimesApplied("x") == 3);
}

TEST_CASE("a deposed leader repeats a write without its suffix, and none of its own decisions") {
  ReplicaOptions options;
  options.command_suffix = [](auto) { return "+"; };
  ProposingTrio trio(options);
  trio.board.Isolate(trio.leader);
  const auto error = std::make_shared<ReplicaError>();
  const auto decide = [&] {
    trio.replica(trio.leader)
        .Propose(
            "decision", absl::Minutes(2),
            [error](const ProposalResult& result) { *error = result.error; },
            Replica::Route::kThisLeader);
  };
  decide();
  const auto put = trio.Send(trio.leader, "x");
  REQUIRE(trio.AwaitLeader(trio.leader) != 0);
  trio.board.Heal();
  CHECK(trio.Await(put)->result.reply.body == "did x+");
  CHECK(*error == ReplicaError::kNotAccepted);
  decide();
  CHECK(trio.TimesApplied("decision+") == 0);
  CHECK(*error == ReplicaError::kNoLeader);
}

TEST_CASE_METHOD(ProposingTrio, "a leader refuses a call from its earlier term") {
  const auto put = Send(follower, "x", absl::Seconds(10));
  MoveLeader(other);
  CHECK(put->result.reply.body == "did x");
  MoveLeader(leader);
  CHECK(TimesApplied("x") == 1);
}

TEST_CASE_METHOD(ProposingTrio, "a member does not take a write of its last process for its own") {
  Send(follower, "old", absl::Seconds(10));
  Crash(follower);
  --members.at(follower).boots;  // As on a copy of the disk.
  Start(follower);
  REQUIRE(AwaitLeader() == leader);
  CHECK(Await(Send(follower, "new", absl::Seconds(20)))->result.reply.body == "did new");
  CHECK(TimesApplied("old") == 1);
}

TEST_CASE_METHOD(ProposingTrio, "a follower needs no answer from the leader") {
  board.lose_answers = GENERATE(true, false);
  board.answer_delay = board.lose_answers ? absl::ZeroDuration() : absl::Seconds(10);
  for (int i = 0; i < 10; ++i) CHECK(Send(follower, "x")->result.reply.body == "did x");
  CHECK(TimesApplied("x") == 10);
}

TEST_CASE_METHOD(ProposingTrio, "if the leader stays, a lost call is unknown at its deadline") {
  board.call_delay = absl::Seconds(10);
  const auto put = Propose(follower, "x", absl::Seconds(1));
  runtime.RunFor(absl::Seconds(2));
  CHECK(put->result.error == ReplicaError::kUnknown);
  CHECK(replica(follower).inflight_bytes() == 0);
  CHECK(TimesApplied("x") == 1);
}

TEST_CASE_METHOD(ProposingTrio, "a follower's own replies need not fit into a message") {
  const std::vector puts = {Propose(follower, "large"), Propose(follower, "large"),
                            Propose(follower, "large")};
  for (const auto& put : puts) CHECK(Await(put)->result.reply.body.size() == size_t{20} << 20);
}

TEST_CASE_METHOD(ProposingTrio, "refusals of the leader and of the machine reach a follower") {
  CHECK(absl::IsInvalidArgument(Send(follower, "malformed")->result.reply.status));
  CHECK(absl::IsFailedPrecondition(Send(follower, "refuse")->result.reply.status));
}

TEST_CASE_METHOD(ProposingTrio, "a write that a snapshot hides is unknown, and is not repeated") {
  const MemberId at = GENERATE(true, false) ? leader : follower;
  const bool answer_lost = GENERATE(true, false);
  board.lose_answers = answer_lost;
  DropMessagesTo({at});
  const auto put = Send(at, "x");
  board.lose_answers = false;
  LeaveBehind(at);
  runtime.RunFor(absl::Seconds(5));
  REQUIRE(machine(at).installed() == 1);
  if (answer_lost) MoveLeader(other);
  CHECK(put->result.error == ReplicaError::kUnknown);
  CHECK(TimesApplied("x") == 1);
}

TEST_CASE_METHOD(ProposingTrio, "a write that follows a snapshot is answered") {
  const auto put = Send(follower, "x", absl::Seconds(20));
  LeaveBehind(follower);
  REQUIRE(runtime.RunUntil([&] { return machine(follower).installed() == 1; }));
  REQUIRE(put->answers == 0);
  // If the follower gets the entry late, it first learns the position from the leader.
  if (GENERATE(true, false)) {
    board.drop = [this](const raft::Envelope& sent) {
      const auto* append = std::get_if<raft::Append>(&sent.message);
      return sent.to == follower && append != nullptr && !append->entries.empty() &&
             machine(leader).commands().back() != "x";
    };
  }
  CHECK(Await(put)->result.reply.body == "did x");
  CHECK(TimesApplied("x") == 1);
}

TEST_CASE_METHOD(ProposingTrio, "a follower that needs a snapshot gets the leader's reply") {
  const auto put = Send(follower, "x", absl::Seconds(20));
  LeaveBehind(follower);
  DropMessagesTo({follower});
  REQUIRE(TimesApplied("x") == 1);
  REQUIRE(machine(follower).installed() == 0);
  CHECK(put->answers == 0);
  LeaveBehind(follower);
  CHECK(Await(put)->result.reply.body == "did x");
}

TEST_CASE_METHOD(ProposingTrio, "a follower that stops answers its forwarded writes first") {
  const auto put = Send(follower, "x", absl::Seconds(1));
  bool stopped = false;
  replica(follower).Stop(absl::Minutes(1), [&] { stopped = true; });
  REQUIRE(runtime.RunUntil([&] { return stopped; }));
  CHECK(put->result.reply.body == "did x");
}

TEST_CASE_METHOD(ProposingTrio, "a follower that is being removed learns the outcome of a write") {
  const int tasks = GENERATE(range(0, 60, 3));
  replica(leader).ChangeMembers(
      {{{.id = follower, .role = raft::TargetRole::kRemoved, .record = {}}}}, absl::Seconds(5),
      [](const MembersResult&) {});
  for (int i = 0; i < tasks; ++i) runtime.RunOne();
  const ReplicaError error = Await(Propose(follower, "x"))->result.error;
  CHECK(error == (TimesApplied("x") == 1 ? ReplicaError::kNone : ReplicaError::kNoLeader));
}

}  // namespace kv
