#include "server/replica/replica.h"

#include <spdlog/spdlog.h>
#include <catch2/catch_test_macros.hpp>
#include <catch2/generators/catch_generators.hpp>

#include <algorithm>
#include <optional>
#include <utility>

#include "proto/internal/peer.pb.h"
#include "server/replica/forward.h"
#include "tests/support/seed.h"
#include "tests/unit/replica/cluster.h"

namespace kv {
namespace {

using test::Cluster;

const int kQuiet = [] {
  spdlog::set_level(spdlog::level::off);
  return 0;
}();

const std::vector<MemberId> kAll = {1, 2, 3};

size_t Count(const std::vector<std::string>& commands, const std::string& command) {
  return static_cast<size_t>(std::count(commands.begin(), commands.end(), command));
}

}  // namespace

TEST_CASE("a proposal is answered once, with the machine's reply, and applied by all members") {
  Cluster cluster({1, 2, 3});
  MemberId leader = cluster.AwaitLeader();
  REQUIRE(leader != 0);
  auto put = cluster.Await(cluster.Propose(leader, "a"));
  CHECK(put->result.error == ReplicaError::kNone);
  CHECK(put->result.reply.body == "did a");
  cluster.runtime.RunFor(absl::Seconds(1));
  CHECK(put->answers == 1);
  for (MemberId id : kAll) {
    CHECK(cluster.machine(id).commands() == std::vector<std::string>{"a"});
    CHECK(cluster.machine(id).applied() == put->result.position);
  }
}

TEST_CASE("requests that end together are answered in portions, each in a task of its own") {
  constexpr int kRequests = 3000;
  Cluster cluster({1, 2, 3});
  const MemberId leader = cluster.AwaitLeader();
  const bool reads = GENERATE(true, false);
  const bool at_leader = GENERATE(true, false);
  const bool time_out = GENERATE(true, false);
  CAPTURE(reads, at_leader, time_out);
  const MemberId at = at_leader ? leader : cluster.FollowerOf(leader);
  if (!reads && !time_out) return;  // The apply loop answers these.
  for (const MemberId id : kAll) {
    if (time_out && id != at) cluster.Crash(id);
  }
  int answers = 0;
  int failures = 0;
  const auto count = [&](const auto& result) {
    ++answers;
    if (result.error != ReplicaError::kNone) ++failures;
  };
  for (int i = 0; i < kRequests; ++i) {
    if (reads) {
      cluster.replica(at).Read(absl::Seconds(1), count);
    } else {
      cluster.replica(at).Propose("a", absl::Seconds(1), count);
    }
  }
  int before = 0;
  int most = 0;  // In one task.
  REQUIRE(cluster.runtime.RunUntil([&] {
    most = std::max(most, answers - std::exchange(before, answers));
    return answers == kRequests;
  }));
  CHECK(most <= 1024);
  CHECK(failures == (time_out ? kRequests : 0));
  CHECK_FALSE(cluster.replica(at).answers_delayed());
}

TEST_CASE("only a bounded number of changes and transfers wait on the raft loop") {
  Cluster cluster({1, 2, 3});  // It has no leader yet.
  int refused = 0;
  const auto count = [&refused](ReplicaError error) {
    if (error == ReplicaError::kOverloaded) ++refused;
  };
  for (int i = 0; i < 300; ++i) {
    cluster.replica(1).TransferLeadership(2, absl::Milliseconds(1), count);
    cluster.replica(1).ChangeMembers({}, absl::Milliseconds(1),
                                     [count](const MembersResult& result) { count(result.error); });
  }
  cluster.runtime.RunFor(absl::Milliseconds(200));
  CHECK(refused == 2 * (300 - 256));
}

TEST_CASE("the machine's error reaches the caller unchanged") {
  Cluster cluster({1, 2, 3});
  MemberId leader = cluster.AwaitLeader();
  for (MemberId at : {leader, cluster.FollowerOf(leader)}) {
    auto put = cluster.Await(cluster.Propose(at, "refuse"));
    CHECK(put->result.error == ReplicaError::kNone);
    CHECK(put->result.reply.status == absl::FailedPreconditionError("as asked"));
  }
}

// The leader sends the replies itself, because it does not replicate to member 9.
TEST_CASE("the leader's large replies to a follower are bounded, and the others still arrive") {
  Cluster cluster({1, 2, 3});
  const MemberId leader = cluster.AwaitLeader();
  const MemberId follower = cluster.FollowerOf(leader);
  auto request =
      NewForward<kvd::internal::ProposeRequest>({.cluster_id = 7, .member_id = 9}, leader);
  request.set_term(cluster.replica(leader).Status().core.term);
  for (const char* command : {"large", "large", "large", "a"}) {
    kvd::internal::Proposal& proposal = *request.add_proposals();
    proposal.set_command(command);
    proposal.set_deadline_ms(5000);
  }
  std::optional<std::vector<ProposalResult>> results;
  cluster.members.at(follower).network->Call(
      test::Switchboard::AddressOf(leader), kProposeInTermCall, request.SerializeAsString(),
      absl::Seconds(5), [&](const absl::StatusOr<std::string>& answer) {
        results = DecodeProposalResults(answer.value());
      });
  REQUIRE(cluster.runtime.RunUntil([&] { return results.has_value(); }));
  CHECK(results->at(0).reply.body.size() == size_t{20} << 20);
  CHECK(Describe(results->at(2).reply.status).starts_with("UNKNOWN: the request was applied"));
  CHECK(results->at(3).reply.body == "did a");
  CHECK(Count(cluster.machine(leader).commands(), "large") == 3);
}

TEST_CASE("a follower forwards a proposal and has applied it when it answers") {
  Cluster cluster({1, 2, 3});
  MemberId follower = cluster.FollowerOf(cluster.AwaitLeader());
  auto put = cluster.Propose(follower, "b");
  bool applied_first = false;
  cluster.runtime.RunUntil([&] {
    if (put->answers == 0) return false;
    applied_first = cluster.machine(follower).applied().index >= put->result.position.index;
    return true;
  });
  CHECK(put->result.error == ReplicaError::kNone);
  CHECK(put->result.reply.body == "did b");
  CHECK(applied_first);
}

TEST_CASE("each change of the leader is reported once, also the loss of it") {
  Cluster cluster({1, 2, 3});
  MemberId old_leader = cluster.AwaitLeader();
  std::vector<MemberId>& leaders = cluster.members.at(old_leader).leaders;
  REQUIRE(!leaders.empty());
  CHECK(leaders.back() == old_leader);
  leaders.clear();
  cluster.board.Isolate(old_leader);
  MemberId new_leader = cluster.AwaitLeader(/*except=*/old_leader);
  REQUIRE(new_leader != 0);
  cluster.runtime.RunFor(absl::Seconds(5));
  CHECK(leaders == std::vector<MemberId>{0});
  cluster.board.Heal();
  REQUIRE(cluster.AwaitLeader() == new_leader);
  CHECK(leaders == std::vector<MemberId>{0, new_leader});
}

TEST_CASE("a follower forwards many proposals in few calls") {
  Cluster cluster({1, 2, 3});
  MemberId follower = cluster.FollowerOf(cluster.AwaitLeader());
  int before = cluster.board.calls;
  std::vector<std::shared_ptr<Cluster::Outcome>> puts;
  for (int i = 0; i < 100; ++i) puts.push_back(cluster.Propose(follower, std::to_string(i)));
  for (int i = 0; i < 100; ++i) {
    CHECK(cluster.Await(puts[static_cast<size_t>(i)])->result.reply.body ==
          "did " + std::to_string(i));
  }
  CHECK(cluster.board.calls == before + 1);
}

TEST_CASE("many proposals become few writes and few runs of the machine") {
  Cluster cluster({1});
  REQUIRE(cluster.AwaitLeader() == 1);
  int syncs = cluster.members.at(1).disk.syncs;
  int runs = cluster.machine(1).runs();
  std::vector<std::shared_ptr<Cluster::Outcome>> puts;
  for (int i = 0; i < 1000; ++i) puts.push_back(cluster.Propose(1, std::to_string(i)));
  for (auto& put : puts) CHECK(cluster.Await(put)->result.error == ReplicaError::kNone);
  CHECK(cluster.members.at(1).disk.syncs - syncs <= 3);
  CHECK(cluster.machine(1).runs() - runs <= 3);
  for (size_t i = 0; i < 1000; ++i) CHECK(cluster.machine(1).commands()[i] == std::to_string(i));
}

TEST_CASE("a machine that applies a run in parts gets the rest, in order") {
  Cluster cluster({1});
  REQUIRE(cluster.AwaitLeader() == 1);
  cluster.machine(1).LimitRuns(3);
  std::vector<std::shared_ptr<Cluster::Outcome>> puts;
  for (int i = 0; i < 100; ++i) puts.push_back(cluster.Propose(1, std::to_string(i)));
  for (size_t i = 0; i < puts.size(); ++i) {
    const auto put = cluster.Await(puts[i]);
    CHECK(put->result.reply.body == "did " + std::to_string(i));
    CHECK(cluster.machine(1).commands()[i] == std::to_string(i));
    CHECK(cluster.machine(1).applied() >= put->result.position);
  }
  CHECK(cluster.machine(1).commands().size() == puts.size());
}

TEST_CASE("without a leader a proposal waits for one, and fails for certain at its deadline") {
  Cluster cluster({1, 2, 3});
  MemberId leader = cluster.AwaitLeader();
  MemberId follower = cluster.FollowerOf(leader);
  for (MemberId id : kAll) cluster.board.Isolate(id);
  cluster.runtime.RunFor(absl::Seconds(5));
  REQUIRE(cluster.replica(follower).leader() == 0);
  CHECK(cluster.replica(follower).leaderless() > absl::Seconds(1));
  auto hopeless = cluster.Propose(follower, "hopeless", absl::Seconds(1));
  auto patient = cluster.Propose(follower, "patient", absl::Seconds(20));
  absl::Duration begun = cluster.runtime.Uptime();
  cluster.Await(hopeless);
  CHECK(hopeless->result.error == ReplicaError::kNoLeader);
  CHECK(hopeless->at - begun >= absl::Seconds(1));
  CHECK(hopeless->at - begun <= absl::Seconds(1) + 2 * ReplicaOptions{}.tick);
  cluster.board.Heal();
  CHECK(cluster.Await(patient)->result.error == ReplicaError::kNone);
  cluster.runtime.RunFor(absl::Seconds(1));
  for (MemberId id : kAll) {
    CHECK(Count(cluster.machine(id).commands(), "hopeless") == 0);
    CHECK(Count(cluster.machine(id).commands(), "patient") == 1);
  }
}

TEST_CASE("a proposal that cannot commit in time has an unknown outcome") {
  Cluster cluster({1, 2, 3});
  MemberId leader = cluster.AwaitLeader();
  cluster.board.Isolate(leader);
  auto put = cluster.Await(cluster.Propose(leader, "x", absl::Milliseconds(500)));
  CHECK(put->result.error == ReplicaError::kUnknown);
  cluster.board.Heal();
  cluster.runtime.RunFor(absl::Seconds(5));
  CHECK(put->answers == 1);
}

TEST_CASE("losing the leadership alone does not fail a proposal") {
  Cluster cluster({1, 2, 3});
  MemberId leader = cluster.AwaitLeader();
  MemberId follower = cluster.FollowerOf(leader);
  // The entry reaches everybody; the replies do not come back, and another leader commits it.
  cluster.board.drop = [leader](const raft::Envelope& envelope) { return envelope.to == leader; };
  auto put = cluster.Propose(leader, "inherited", absl::Seconds(60));
  REQUIRE(cluster.AwaitLeader(leader) != 0);
  CHECK(put->answers == 0);
  cluster.board.drop = nullptr;
  CHECK(cluster.Await(put)->result.error == ReplicaError::kNone);
  CHECK(put->result.reply.body == "did inherited");
  CHECK(Count(cluster.machine(follower).commands(), "inherited") == 1);
}

TEST_CASE("a forwarded proposal that certainly did not arrive goes to the next leader") {
  Cluster cluster({1, 2, 3});
  MemberId old_leader = cluster.AwaitLeader();
  MemberId follower = cluster.FollowerOf(old_leader);
  cluster.board.Isolate(old_leader);
  auto put = cluster.Await(cluster.Propose(follower, "later", absl::Seconds(30)));
  CHECK(put->result.error == ReplicaError::kNone);
  CHECK(put->answers == 1);
  CHECK(cluster.replica(follower).leader() != old_leader);
  CHECK(Count(cluster.machine(follower).commands(), "later") == 1);
}

TEST_CASE("a proposal over the limit of bytes in flight is refused at once") {
  ReplicaOptions options;
  options.inflight_bytes_max = 10'000;
  Cluster cluster({1, 2, 3}, options);
  MemberId leader = cluster.AwaitLeader();
  cluster.board.Isolate(leader);
  std::vector<std::shared_ptr<Cluster::Outcome>> puts;
  for (int i = 0; i < 20; ++i) puts.push_back(cluster.Propose(leader, std::string(1000, 'x')));
  CHECK(cluster.replica(leader).Status().inflight_bytes <= 10'000);
  CHECK(cluster.replica(leader).Status().proposals_pending == 7);
  for (size_t i = 7; i < 20; ++i) {
    CHECK(puts[i]->answers == 1);
    CHECK(puts[i]->result.error == ReplicaError::kOverloaded);
  }
  for (size_t i = 0; i < 7; ++i) CHECK(puts[i]->answers == 0);
  for (auto& put : puts) cluster.Await(put);
  CHECK(cluster.replica(leader).Status().inflight_bytes == 0);
  CHECK(cluster.replica(leader).Status().proposals_pending == 0);
}

TEST_CASE("a failed sync ends the member, and no write that waited for it is acknowledged") {
  Cluster cluster({1});
  REQUIRE(cluster.AwaitLeader() == 1);
  CHECK(cluster.Await(cluster.Propose(1, "good"))->result.error == ReplicaError::kNone);
  cluster.members.at(1).disk.fail_writes = true;
  auto put = cluster.Propose(1, "bad", absl::Seconds(3));
  cluster.runtime.RunFor(absl::Seconds(1));
  // The disk works again; what it says now is not believed (R92).
  cluster.members.at(1).disk.fail_writes = false;
  auto later = cluster.Propose(1, "later", absl::Seconds(3));
  CHECK(cluster.Await(put)->result.error == ReplicaError::kUnknown);
  CHECK(cluster.Await(later)->result.error == ReplicaError::kUnknown);
  REQUIRE(cluster.members.at(1).fatal.size() == 1);
  CHECK(cluster.members.at(1).fatal[0].find("the disk is gone") != std::string::npos);
  CHECK(cluster.machine(1).commands() == std::vector<std::string>{"good"});
}

TEST_CASE("a restarted member replays the entries that its machine had not flushed") {
  Cluster cluster({1});
  REQUIRE(cluster.AwaitLeader() == 1);
  for (int i = 0; i < 10; ++i) {
    CHECK(cluster.Await(cluster.Propose(1, std::to_string(i)))->result.error ==
          ReplicaError::kNone);
  }
  std::vector<std::string> before = cluster.machine(1).commands();
  cluster.Crash(1);
  CHECK(cluster.machine(1).commands().empty());
  cluster.Start(1);
  REQUIRE(cluster.AwaitLeader() == 1);
  CHECK(cluster.runtime.RunUntil([&] { return cluster.machine(1).commands() == before; }));
}

TEST_CASE("many small entries are flushed before they reach the limit in bytes") {
  constexpr Index kEntries = 25'000;
  Cluster cluster({1});
  REQUIRE(cluster.AwaitLeader() == 1);
  for (Index i = 0; i < kEntries; ++i)
    cluster.replica(1).Propose("a", absl::Seconds(5), [](auto) {});
  REQUIRE(cluster.runtime.RunUntil([&] { return cluster.machine(1).applied().index > kEntries; }));
  cluster.runtime.RunFor(absl::Seconds(1));
  CHECK(cluster.machine(1).Durable()->index > kEntries / 2);
}

TEST_CASE("a read on any member waits until that member has applied all acknowledged writes") {
  Cluster cluster({1, 2, 3});
  MemberId leader = cluster.AwaitLeader();
  for (int i = 0; i < 20; ++i) {
    auto put = cluster.Await(cluster.Propose(leader, std::to_string(i)));
    for (MemberId id : kAll) {
      std::optional<ReadResult> read;
      bool fresh = false;
      cluster.replica(id).Read(absl::Seconds(5), [&](ReadResult result) {
        read = result;
        fresh = cluster.machine(id).applied().index >= put->result.position.index;
      });
      REQUIRE(cluster.runtime.RunUntil([&] { return read.has_value(); }));
      CHECK(read->error == ReplicaError::kNone);
      CHECK(read->index >= put->result.position.index);
      CHECK(fresh);
    }
  }
}

TEST_CASE("a leader that was deposed grants no read") {
  Cluster cluster({1, 2, 3});
  MemberId old_leader = cluster.AwaitLeader();
  cluster.board.Isolate(old_leader);
  std::optional<ReadResult> read;
  cluster.replica(old_leader).Read(absl::Seconds(3), [&](ReadResult result) { read = result; });
  MemberId leader = cluster.AwaitLeader(old_leader);
  CHECK(cluster.Await(cluster.Propose(leader, "new"))->result.error == ReplicaError::kNone);
  REQUIRE(cluster.runtime.RunUntil([&] { return read.has_value(); }));
  CHECK(read->error != ReplicaError::kNone);
}

TEST_CASE("a read that was dropped is asked again under another number and then succeeds") {
  Cluster cluster({1, 2, 3});
  MemberId leader = cluster.AwaitLeader();
  MemberId follower = cluster.FollowerOf(leader);
  std::vector<uint64_t> numbers;
  cluster.board.drop = [&numbers, follower](const raft::Envelope& envelope) {
    const auto* request = std::get_if<raft::ReadRequest>(&envelope.message);
    if (request == nullptr || envelope.from != follower) return false;
    numbers.push_back(request->number);
    return numbers.size() < 3;
  };
  const bool leader_changes = GENERATE(false, true);
  if (leader_changes) cluster.board.Isolate(leader);
  std::optional<ReadResult> read;
  cluster.replica(follower).Read(absl::Seconds(30), [&](ReadResult result) { read = result; });
  if (leader_changes) REQUIRE(cluster.AwaitLeader(leader) != 0);
  cluster.board.Heal();
  REQUIRE(cluster.runtime.RunUntil([&] { return read.has_value(); }));
  CHECK(read->error == ReplicaError::kNone);
  // A follower that has become the leader answers without asking anybody.
  if (!leader_changes) CHECK(numbers.size() == 3);
  std::sort(numbers.begin(), numbers.end());
  CHECK(std::adjacent_find(numbers.begin(), numbers.end()) == numbers.end());
}

TEST_CASE("a deposed leader does not take its followers' entries for those of the next leader") {
  Cluster cluster({1, 2, 3, 4, 5});
  const MemberId old = cluster.AwaitLeader();
  const MemberId follower = cluster.FollowerOf(old);
  MemberId next = 1;
  while (next == old || next == follower) ++next;
  REQUIRE(cluster.Await(cluster.Propose(old, "committed"))->result.error == ReplicaError::kNone);
  cluster.runtime.RunFor(absl::Seconds(1));
  const ReplicaStatus before = cluster.replica(old).Status();
  // Only one follower gets the next entries, so they are not committed.
  cluster.board.drop = [old, follower](const raft::Envelope& envelope) {
    const auto* append = std::get_if<raft::Append>(&envelope.message);
    return append != nullptr && !append->entries.empty() && envelope.from == old &&
           envelope.to != follower;
  };
  for (int i = 0; i < 20; ++i) cluster.Propose(old, "lost");
  cluster.runtime.RunFor(absl::Milliseconds(500));
  REQUIRE(cluster.replica(old).leading());
  // Another member has become the leader and has committed other entries.
  const Term term = before.core.term + 1;
  raft::Append append{.prev = before.last, .entries = {}, .commit = before.last.index + 20};
  for (Index index = before.last.index + 1; index <= append.commit; ++index) {
    append.entries.push_back(MakeEntry(index, term, EntryKind::kEmpty, ""));
  }
  const Index committed = append.commit;
  Network::Handlers& handlers = cluster.members.at(old).network->handlers();
  handlers.receive({.from = next, .to = old, .term = term, .message = std::move(append)});
  REQUIRE(cluster.runtime.RunUntil(
      [&] { return cluster.replica(old).Status().commit == committed; }, absl::Milliseconds(50)));
  CHECK(handlers.acknowledged_by(follower) <= before.last.index);
}

TEST_CASE("a read without a leader fails at its deadline") {
  Cluster cluster({1, 2, 3});
  cluster.AwaitLeader();
  for (MemberId id : kAll) cluster.board.Isolate(id);
  cluster.runtime.RunFor(absl::Seconds(5));
  std::optional<ReadResult> read;
  cluster.replica(1).Read(absl::Seconds(1), [&](ReadResult result) { read = result; });
  REQUIRE(cluster.runtime.RunUntil([&] { return read.has_value(); }, absl::Seconds(2)));
  CHECK(read->error == ReplicaError::kNoLeader);
}

TEST_CASE(
    "the log is dropped behind what the machine keeps, and a member far behind gets a snapshot") {
  ReplicaOptions options;
  options.flush_log_bytes = 10'000;
  options.raft.max_log_bytes = 40'000;
  Cluster cluster({1, 2, 3}, options);
  MemberId leader = cluster.AwaitLeader();
  MemberId behind = cluster.FollowerOf(leader);
  cluster.board.Isolate(behind);
  for (int i = 0; i < 200; ++i) {
    auto put = cluster.Await(cluster.Propose(leader, std::to_string(i) + std::string(1000, '.')));
    REQUIRE(put->result.error == ReplicaError::kNone);
  }
  cluster.runtime.RunFor(absl::Seconds(2));
  CHECK(cluster.replica(leader).Status().log_bytes < 40'000);
  CHECK(cluster.machine(behind).commands().size() < 10);
  cluster.board.Heal();
  REQUIRE(cluster.AwaitApplied(behind, cluster.machine(leader).applied().index));
  CHECK(cluster.machine(behind).installed() == 1);
  CHECK(cluster.machine(behind).commands() == cluster.machine(leader).commands());
  // It takes part again, also after a crash, and leaves no directory behind.
  CHECK(cluster.Await(cluster.Propose(behind, "after"))->result.error == ReplicaError::kNone);
  cluster.runtime.RunFor(absl::Seconds(1));
  for (auto& [id, member] : cluster.members) {
    CHECK(std::filesystem::is_empty(member.directory + "/outgoing"));
    CHECK(std::filesystem::is_empty(member.directory + "/incoming"));
  }
  cluster.Crash(behind);
  cluster.Start(behind);
  REQUIRE(cluster.AwaitApplied(behind, cluster.machine(leader).applied().index));
  CHECK(cluster.machine(behind).commands() == cluster.machine(leader).commands());
}

TEST_CASE("proposals wait for room in the log instead of failing") {
  ReplicaOptions options;
  options.flush_log_bytes = 10'000;
  options.raft.max_log_bytes = 40'000;
  Cluster cluster({1, 2, 3}, options);
  MemberId leader = cluster.AwaitLeader();
  std::vector<std::shared_ptr<Cluster::Outcome>> puts;
  for (int i = 0; i < 200; ++i) {
    puts.push_back(cluster.Propose(leader, std::string(1000, '.'), absl::Seconds(60)));
    if (i % 20 == 0) cluster.runtime.RunFor(absl::Milliseconds(1));
  }
  for (auto& put : puts) CHECK(cluster.Await(put)->result.error == ReplicaError::kNone);
  CHECK(cluster.machine(leader).commands().size() == 200);
}

TEST_CASE(
    "stopping hands the leadership over, answers what is in flight, and says when it is done") {
  Cluster cluster({1, 2, 3});
  MemberId leader = cluster.AwaitLeader();
  std::vector<std::shared_ptr<Cluster::Outcome>> puts;
  for (int i = 0; i < 50; ++i) puts.push_back(cluster.Propose(leader, std::to_string(i)));
  cluster.runtime.RunFor(absl::Microseconds(1));
  bool stopped = false;
  cluster.replica(leader).Stop(absl::Seconds(5), [&] { stopped = true; });
  auto late = cluster.Propose(leader, "late");
  CHECK(late->result.error == ReplicaError::kStopped);
  absl::Duration begun = cluster.runtime.Uptime();
  REQUIRE(cluster.runtime.RunUntil([&] { return stopped; }));
  CHECK(cluster.runtime.Uptime() - begun < absl::Seconds(2));
  for (auto& put : puts) {
    CHECK(put->answers == 1);
    CHECK(put->result.error == ReplicaError::kNone);
  }
  cluster.members.at(leader).replica.reset();
  MemberId next = cluster.AwaitLeader(leader);
  CHECK(next != 0);
  CHECK(Count(cluster.machine(next).commands(), "late") == 0);
}

TEST_CASE("stopping does not wait if no member can take over the leadership") {
  Cluster cluster({1});
  REQUIRE(cluster.AwaitLeader() == 1);
  CHECK(cluster.Await(cluster.Propose(1, "a"))->result.error == ReplicaError::kNone);
  bool stopped = false;
  absl::Duration begun = cluster.runtime.Uptime();
  cluster.replica(1).Stop(absl::Seconds(5), [&] { stopped = true; });
  REQUIRE(cluster.runtime.RunUntil([&] { return stopped; }));
  CHECK(cluster.runtime.Uptime() - begun < absl::Seconds(1));
}

TEST_CASE("stopping ends at its deadline and answers all callers") {
  Cluster cluster({1, 2, 3});
  MemberId leader = cluster.AwaitLeader();
  cluster.board.Isolate(leader);
  auto put = cluster.Propose(leader, "x", absl::Seconds(60));
  cluster.runtime.RunFor(absl::Milliseconds(10));
  bool stopped = false;
  cluster.replica(leader).Stop(absl::Seconds(2), [&] { stopped = true; });
  REQUIRE(cluster.runtime.RunUntil([&] { return stopped; }, absl::Seconds(3)));
  CHECK(put->answers == 1);
  CHECK(put->result.error == ReplicaError::kUnknown);
}

TEST_CASE("destroying a replica answers all callers") {
  Cluster cluster({1, 2, 3});
  MemberId leader = cluster.AwaitLeader();
  MemberId follower = cluster.FollowerOf(leader);
  cluster.board.Isolate(leader);
  std::vector<std::shared_ptr<Cluster::Outcome>> puts;
  for (int i = 0; i < 10; ++i) puts.push_back(cluster.Propose(leader, "queued"));
  cluster.runtime.RunFor(absl::Milliseconds(1));
  for (int i = 0; i < 10; ++i) puts.push_back(cluster.Propose(leader, "posted"));
  for (int i = 0; i < 10; ++i) puts.push_back(cluster.Propose(follower, "forwarded"));
  int reads = 0;
  cluster.replica(leader).Read(absl::Seconds(60), [&](ReadResult) { ++reads; });
  cluster.members.at(leader).replica.reset();
  cluster.members.at(follower).replica.reset();
  for (size_t i = 0; i < puts.size(); ++i) {
    CHECK(puts[i]->answers == 1);
    CHECK(puts[i]->result.error == (i < 10 ? ReplicaError::kUnknown : ReplicaError::kStopped));
  }
  CHECK(reads == 1);
  cluster.runtime.RunFor(absl::Seconds(1));
}

TEST_CASE("members can be added and removed on any member") {
  Cluster cluster({1, 2, 3});
  MemberId leader = cluster.AwaitLeader();
  MemberId follower = cluster.FollowerOf(leader);
  CHECK(cluster.Await(cluster.Propose(leader, "a"))->result.error == ReplicaError::kNone);
  auto change = [&](raft::MemberChange wanted) {
    std::optional<MembersResult> result;
    cluster.replica(follower).ChangeMembers(std::move(wanted), absl::Seconds(20),
                                            [&](MembersResult done) { result = std::move(done); });
    REQUIRE(cluster.runtime.RunUntil([&] { return result.has_value(); }));
    return *result;
  };
  std::string record = Encode(MemberRecord{.name = "m4",
                                           .peer_urls = {test::Switchboard::AddressOf(4)},
                                           .client_urls = {},
                                           .node_uuid = "uuid4"});
  MembersResult added = change({{{.id = 4, .role = raft::TargetRole::kLearner, .record = record}}});
  CHECK(added.error == ReplicaError::kNone);
  CHECK(added.members.learners == std::vector<MemberId>{4});
  CHECK(added.members.records.at(4) == record);

  MembersResult voter = change({{{.id = 4, .role = raft::TargetRole::kVoter, .record = {}}}});
  CHECK(voter.error == ReplicaError::kNone);
  CHECK(voter.members.voters == std::vector<MemberId>{1, 2, 3, 4});
  CHECK(!voter.members.IsJoint());

  MembersResult removed = change({{{.id = 4, .role = raft::TargetRole::kRemoved, .record = {}}}});
  CHECK(removed.error == ReplicaError::kNone);
  CHECK(removed.members.voters == std::vector<MemberId>{1, 2, 3});

  MembersResult again = change({{{.id = 4, .role = raft::TargetRole::kVoter, .record = {}}}});
  CHECK(again.error == ReplicaError::kNotAccepted);
  CHECK(again.refusal == raft::ChangeRefusal::kWasRemoved);
}

TEST_CASE("a leadership transfer can be requested on any member") {
  Cluster cluster({1, 2, 3});
  MemberId leader = cluster.AwaitLeader();
  for (MemberId to : std::vector<MemberId>{1, 2, 3, 1}) {
    std::optional<ReplicaError> done;
    cluster.replica(cluster.FollowerOf(leader))
        .TransferLeadership(to, absl::Seconds(10), [&](ReplicaError error) { done = error; });
    REQUIRE(cluster.runtime.RunUntil([&] { return done.has_value(); }));
    CHECK(*done == ReplicaError::kNone);
    leader = cluster.AwaitLeader();
    CHECK(leader == to);
  }
  std::optional<ReplicaError> stranger;
  cluster.replica(1).TransferLeadership(9, absl::Seconds(10),
                                        [&](ReplicaError error) { stranger = error; });
  REQUIRE(cluster.runtime.RunUntil([&] { return stranger.has_value(); }));
  CHECK(*stranger == ReplicaError::kNotAccepted);
}

TEST_CASE("the leader raises the cluster's version when all members have announced theirs") {
  ReplicaOptions options;
  options.bootstrap_record_version = 0;
  std::vector<uint32_t> asked;
  options.raise_cluster_version = [&asked](uint32_t version) -> std::optional<std::string> {
    if (version == 0) return std::nullopt;
    asked.push_back(version);
    return "version " + std::to_string(version);
  };
  Cluster cluster({1, 2, 3}, options);
  MemberId leader = cluster.AwaitLeader();
  cluster.runtime.RunFor(absl::Seconds(2));
  CHECK(asked.empty());
  for (MemberId from : kAll) {
    for (MemberId to : kAll) {
      if (from == to) continue;
      cluster.members.at(to).network->handlers().peer_identified(
          {.member_id = from,
           .node_uuid = "uuid" + std::to_string(from),
           .max_cluster_version = from == 2 ? 5U : 6U});
    }
  }
  cluster.runtime.RunFor(absl::Seconds(2));
  // This build itself can run version 1 only.
  CHECK(asked == std::vector<uint32_t>{1});
  CHECK(Count(cluster.machine(leader).commands(), "version 1") == 1);
}

TEST_CASE("a higher version is proposed without waiting for the earlier proposal's deadline") {
  ReplicaOptions options;
  options.bootstrap_record_version = 0;
  options.raise_cluster_version = [](uint32_t version) -> std::optional<std::string> {
    return "version " + std::to_string(version);
  };
  Cluster cluster({1}, options);
  cluster.AwaitLeader();
  cluster.runtime.RunFor(absl::Seconds(2));
  CHECK(cluster.machine(1).commands() == std::vector<std::string>{"version 0", "version 1"});
}

TEST_CASE("the founding version precedes the writes that have waited for the first leader") {
  ReplicaOptions options;
  options.bootstrap_record_version = 3;
  options.raise_cluster_version = [](uint32_t version) -> std::optional<std::string> {
    return "version " + std::to_string(version);
  };
  Cluster cluster({1, 2, 3}, options);
  cluster.board.Isolate(3);
  const auto first = cluster.Propose(1, "write", absl::Seconds(60));
  const auto second = cluster.Propose(2, "write", absl::Seconds(60));
  REQUIRE(cluster.Await(first)->result.error == ReplicaError::kNone);
  REQUIRE(cluster.Await(second)->result.error == ReplicaError::kNone);
  CHECK(cluster.machine(1).commands().front() == "version 3");
}

TEST_CASE("peers are those of the newest configuration") {
  Cluster cluster({1, 2, 3});
  cluster.AwaitLeader();
  std::vector<PeerAddress> peers = cluster.members.at(2).network->peers();
  REQUIRE(peers.size() == 2);
  CHECK(peers[0] == PeerAddress{.id = 1, .node_uuid = "uuid1", .urls = {"member:1"}});
  CHECK(peers[1] == PeerAddress{.id = 3, .node_uuid = "uuid3", .urls = {"member:3"}});
}

TEST_CASE("the leader appends no malformed command that another member forwards") {
  Cluster cluster({1, 2, 3});
  const MemberId leader = cluster.AwaitLeader();
  auto put = cluster.Await(cluster.Propose(cluster.FollowerOf(leader), "malformed"));
  CHECK(put->result.error == ReplicaError::kNone);
  CHECK(put->result.reply.status == absl::InvalidArgumentError("as asked"));
  cluster.runtime.RunFor(absl::Seconds(1));
  for (const MemberId id : kAll) CHECK(cluster.machine(id).commands().empty());
}

TEST_CASE("a member believes others about itself only if they confirm it at their address") {
  Cluster cluster({1, 2, 3});
  const MemberId leader = cluster.AwaitLeader();
  const MemberId follower = cluster.FollowerOf(leader);
  Network::Handlers& handlers = cluster.members.at(follower).network->handlers();
  const Term term = cluster.replica(leader).term();
  for (const MemberId from : kAll) {
    if (from == follower) continue;
    handlers.receive({.from = from, .to = follower, .term = term, .message = raft::Removed{}});
    cluster.runtime.RunFor(absl::Seconds(2));
    CHECK_FALSE(cluster.replica(follower).Status().core.removed);
    std::optional<bool> sends;
    handlers.verify_snapshot(from, [&sends](bool answer) { sends = answer; });
    REQUIRE(cluster.runtime.RunUntil([&] { return sends.has_value(); }));
    CHECK_FALSE(*sends);
  }
  // The core would adopt this, but there are no files.
  handlers.receive(
      {.from = leader,
       .to = follower,
       .term = term,
       .message = raft::SnapshotOffer{.at = {.index = 1000, .term = term},
                                      .members = raft::Encode(test::InitialMembersOf(kAll))}});
  CHECK(cluster.Await(cluster.Propose(follower, "a"))->result.reply.body == "did a");
  CHECK(cluster.members.at(follower).fatal.empty());
}

TEST_CASE("a member that has not moved to its new address yet is reached at the old one") {
  Cluster cluster({1, 2, 3});
  const MemberId leader = cluster.AwaitLeader();
  const MemberId follower = cluster.FollowerOf(leader);
  const std::string url = test::Switchboard::AddressOf(leader);
  Network::Handlers& handlers = cluster.members.at(follower).network->handlers();
  handlers.peer_identified(
      {.member_id = leader, .node_uuid = "uuid" + std::to_string(leader), .peer_urls = {url}});
  raft::MemberChange move;
  move.targets.push_back(
      {.id = leader,
       .role = raft::TargetRole::kVoter,
       .record = Encode(MemberRecord{.name = "m",
                                     .peer_urls = {"member:99"},
                                     .client_urls = {},
                                     .node_uuid = "uuid" + std::to_string(leader)})});
  std::optional<MembersResult> moved;
  cluster.replica(leader).ChangeMembers(std::move(move), absl::Seconds(5),
                                        [&](MembersResult result) { moved = std::move(result); });
  REQUIRE(cluster.runtime.RunUntil([&] { return moved.has_value(); }));
  REQUIRE(moved->error == ReplicaError::kNone);
  CHECK(cluster.Await(cluster.Propose(follower, "a"))->result.reply.body == "did a");
  const auto address_of = [&](MemberId id) {
    for (const PeerAddress& peer : cluster.members.at(follower).network->peers()) {
      if (peer.id == id) return peer;
    }
    return PeerAddress();
  };
  CHECK(address_of(leader).AllUrls() == std::vector<std::string>{"member:99", url});
  CHECK(address_of(leader).IsTrustedAt("member:99"));
  CHECK_FALSE(address_of(leader).IsTrustedAt(url));
  // A member that joined later than the log here ends.
  handlers.peer_identified({.member_id = 7, .node_uuid = "uuid7", .peer_urls = {"member:7"}});
  cluster.runtime.RunFor(absl::Seconds(1));
  CHECK(address_of(7) ==
        PeerAddress{.id = 7, .node_uuid = "uuid7", .urls = {}, .handshake_urls = {"member:7"}});
  CHECK(address_of(7).IsTrustedAt("member:7"));
}

TEST_CASE("the address of a removed member is kept until another member uses it") {
  Cluster cluster({1, 2, 3});
  const MemberId leader = cluster.AwaitLeader();
  const MemberId lost = cluster.FollowerOf(leader);
  const MemberId other = 6 - leader - lost;
  const auto change = [&](MemberId id, raft::TargetRole role, std::optional<std::string> record) {
    std::optional<MembersResult> result;
    raft::MemberChange wanted;
    wanted.targets.push_back({.id = id, .role = role, .record = std::move(record)});
    cluster.replica(leader).ChangeMembers(std::move(wanted), absl::Seconds(20),
                                          [&](MembersResult done) { result = std::move(done); });
    REQUIRE(cluster.runtime.RunUntil([&] { return result.has_value(); }));
    REQUIRE(result->error == ReplicaError::kNone);
    cluster.runtime.RunFor(absl::Seconds(1));
  };
  const auto dialled = [&](MemberId by) {
    std::vector<MemberId> ids;
    for (const PeerAddress& peer : cluster.members.at(by).network->peers()) ids.push_back(peer.id);
    return ids;
  };
  const std::vector<MemberId> before = dialled(leader);
  change(lost, raft::TargetRole::kRemoved, {});
  CHECK(dialled(leader) == before);
  change(4, raft::TargetRole::kLearner,
         Encode(MemberRecord{.name = "m4",
                             .peer_urls = {test::Switchboard::AddressOf(lost)},
                             .client_urls = {},
                             .node_uuid = "uuid4"}));
  CHECK(dialled(leader) == std::vector<MemberId>{other, 4});
  CHECK(dialled(other) == std::vector<MemberId>{leader, 4});
}

TEST_CASE("random crashes and partitions lose no acknowledged write and apply none twice") {
  size_t committed = 0;
  for (const uint64_t seed : test::Seeds(12)) {
    INFO("KVD_SEED=" << seed);
    ReplicaOptions options;
    options.flush_log_bytes = 2'000;
    options.raft.max_log_bytes = 8'000;
    Cluster cluster({1, 2, 3}, options, seed);
    raft::SplitMix64 chance(seed);
    std::vector<std::pair<std::string, std::shared_ptr<Cluster::Outcome>>> puts;
    for (int step = 0; step < 300; ++step) {
      MemberId at = 1 + chance.Below(3);
      uint64_t dice = chance.Below(100);
      if (dice < 80) {
        if (cluster.members.at(at).replica == nullptr) continue;
        std::string command = "put " + std::to_string(step) + std::string(chance.Below(300), '.');
        puts.emplace_back(command, cluster.Propose(at, command, absl::Seconds(3)));
      } else if (dice < 85) {
        cluster.board.Heal();
        cluster.board.Isolate(at);
      } else if (dice < 92) {
        cluster.board.Heal();
      } else if (dice < 96) {
        if (cluster.members.at(at).replica != nullptr) cluster.Crash(at);
      } else if (cluster.members.at(at).replica == nullptr) {
        cluster.Start(at);
      }
      cluster.runtime.RunFor(absl::Milliseconds(static_cast<int64_t>(chance.Below(200))));
    }
    cluster.board.Heal();
    for (auto& [id, member] : cluster.members) {
      if (member.replica == nullptr) cluster.Start(id);
    }
    cluster.runtime.RunFor(absl::Seconds(5));
    MemberId leader = cluster.AwaitLeader();
    REQUIRE(leader != 0);
    auto end = cluster.Await(cluster.Propose(leader, "end"));
    REQUIRE(end->result.error == ReplicaError::kNone);
    for (MemberId id : kAll) {
      REQUIRE(cluster.AwaitApplied(id, end->result.position.index));
      CHECK(cluster.machine(id).commands() == cluster.machine(leader).commands());
    }
    for (auto& [command, put] : puts) {
      CHECK(put->answers == 1);
      size_t times = Count(cluster.machine(leader).commands(), command);
      switch (put->result.error) {
        case ReplicaError::kNone:
          ++committed;
          CHECK(times == 1);
          CHECK(put->result.reply.body == "did " + command);
          break;
        case ReplicaError::kUnknown:
          CHECK(times <= 1);
          break;
        default:
          CHECK(times == 0);
          break;
      }
    }
  }
  CHECK(committed > 0);
}

}  // namespace kv
