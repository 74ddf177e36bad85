// A cluster of Replicas for tests: virtual time, a fake network, ListMachines, and logs in memory
// that survive the crash of a member.
#pragma once

#include <rocksdb/env.h>

#include <filesystem>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "base/status.h"
#include "server/replica/forward.h"
#include "server/replica/replica.h"
#include "server/replica/stored_state.h"
#include "tests/support/fake_runtime.h"
#include "tests/support/temporary_directory.h"
#include "tests/unit/replica/fake_network.h"
#include "tests/unit/replica/list_machine.h"
#include "tests/unit/replica/memory_database.h"

namespace kv::test {

inline raft::Members InitialMembersOf(const std::vector<MemberId>& ids) {
  raft::Members members;
  members.voters = ids;
  for (MemberId id : ids) {
    members.records[id] = Encode(MemberRecord{.name = "m" + std::to_string(id),
                                              .peer_urls = {Switchboard::AddressOf(id)},
                                              .client_urls = {},
                                              .node_uuid = "uuid" + std::to_string(id)});
  }
  return members;
}

// One member's disk and process.
struct Member {
  MemberId id = 0;
  std::string directory;
  MemoryDisk disk;
  uint64_t boots = 0;
  std::vector<std::string> fatal;  // Sentences.
  std::vector<MemberId> leaders;   // As reported by Parts::on_leader_change.
  ReplicaOptions options;
  std::function<absl::Time()> wall_clock;
  std::unique_ptr<ListMachine> machine;
  std::unique_ptr<FakeNetwork> network;
  std::unique_ptr<Replica> replica;
};

class Cluster {
 public:
  explicit Cluster(std::vector<MemberId> initial_members, ReplicaOptions options = {},
                   uint64_t seed = 1)
      : runtime(seed), board(&runtime), initial_members_(InitialMembersOf(initial_members)) {
    for (MemberId id : initial_members) Add(id, initial_members_, options);
    for (MemberId id : initial_members) Start(id);
  }
  ~Cluster() {
    for (auto& [id, member] : members) member.replica.reset();
  }

  Member& Add(MemberId id, const raft::Members& as_of_bootstrap, ReplicaOptions options = {}) {
    Member& member = members[id];
    member.id = id;
    member.directory = scratch_.path(std::to_string(id));
    std::filesystem::create_directories(member.directory);
    member.options = options;
    member.options.data_dir = member.directory;
    member.machine = std::make_unique<ListMachine>(as_of_bootstrap);
    auto store = std::make_unique<LogStore>(std::make_unique<MemoryDatabase>(&member.disk));
    KV_CHECK(store->Load().ok());
    std::vector<LogUpdate> bootstrap_record(1);
    bootstrap_record[0].hard_state = HardState{.term = 1, .vote = 0};
    bootstrap_record[0].reset = Position{.index = 1, .term = 1};
    // The floor file is made beside the empty log, as a member does when it is founded.
    KV_CHECK(
        LogWatermark::Open(rocksdb::Env::Default(), WatermarkPath(member), OwnerOf(id), {}).ok());
    KV_CHECK(store->Commit(bootstrap_record).ok());
    return member;
  }

  // Starts a member from its disk.
  void Start(MemberId id) {
    Member& member = members.at(id);
    auto store = std::make_unique<LogStore>(std::make_unique<MemoryDatabase>(&member.disk));
    absl::StatusOr<LogStore::Contents> contents = store->Load();
    KV_CHECK(contents.ok(), Describe(contents.status()));
    auto watermark =
        LogWatermark::Open(rocksdb::Env::Default(), WatermarkPath(member), OwnerOf(id), *contents);
    KV_CHECK(watermark.ok(), Describe(watermark.status()));
    absl::StatusOr<raft::StoredState> found =
        LoadStoredState(id, *std::move(contents), *store, **watermark, *member.machine);
    KV_CHECK(found.ok(), Describe(found.status()));
    member.network = std::make_unique<FakeNetwork>(&board, id, member.directory);
    Replica::Parts parts;
    parts.runtime = &runtime;
    parts.network = member.network.get();
    parts.machine = member.machine.get();
    parts.env = rocksdb::Env::Default();
    parts.log_store = std::move(store);
    parts.watermark = *std::move(watermark);
    parts.wall_clock = member.wall_clock;
    parts.fatal = [&member](const absl::Status& error) {
      member.fatal.emplace_back(kv::Message(error));
    };
    parts.on_leader_change = [&member](MemberId leader) {
      KV_CHECK(member.replica->leader() == leader);
      KV_CHECK(member.replica->Status().core.leader == leader);
      member.leaders.push_back(leader);
    };
    LocalIdentity self{.cluster_id = 7,
                       .member_id = id,
                       .name = "m" + std::to_string(id),
                       .node_uuid = "uuid" + std::to_string(id),
                       .boot_epoch = ++member.boots};
    member.replica =
        std::make_unique<Replica>(self, member.options, std::move(parts), *std::move(found));
    member.replica->Start();
  }
  // Ends a member at once. Its machine loses what it has not flushed.
  void Crash(MemberId id) {
    Member& member = members.at(id);
    member.replica.reset();
    member.network.reset();
    member.machine->Crash();
  }

  Replica& replica(MemberId id) { return *members.at(id).replica; }
  ListMachine& machine(MemberId id) { return *members.at(id).machine; }

  // Waits until all running members but `except` agree on a leader. Returns 0 at the time limit.
  MemberId AwaitLeader(MemberId except = 0) {
    MemberId leader = 0;
    runtime.RunUntil([&] {
      leader = 0;
      for (auto& [id, member] : members) {
        if (id == except || member.replica == nullptr) continue;
        MemberId known = member.replica->leader();
        if (known == 0 || known == except || (leader != 0 && leader != known)) return false;
        leader = known;
      }
      return leader != 0 && replica(leader).Status().core.established;
    });
    return leader;
  }
  MemberId FollowerOf(MemberId leader) {
    for (auto& [id, member] : members) {
      if (id != leader) return id;
    }
    return 0;
  }

  // The result of Propose; `answers` is 0 until it is there.
  struct Outcome {
    int answers = 0;
    ProposalResult result;
    absl::Duration at;
  };
  std::shared_ptr<Outcome> Propose(MemberId at, std::string command,
                                   absl::Duration deadline = absl::Seconds(5)) {
    auto outcome = std::make_shared<Outcome>();
    replica(at).Propose(std::move(command), deadline, [this, outcome](ProposalResult result) {
      ++outcome->answers;
      outcome->result = std::move(result);
      outcome->at = runtime.Uptime();
    });
    return outcome;
  }
  std::shared_ptr<Outcome> Await(std::shared_ptr<Outcome> outcome) {
    runtime.RunUntil([&] { return outcome->answers > 0; });
    return outcome;
  }
  bool AwaitApplied(MemberId id, Index index) {
    return runtime.RunUntil([&] { return machine(id).applied().index >= index; });
  }

  FakeRuntime runtime;
  Switchboard board;
  std::map<MemberId, Member> members;

 private:
  static std::string WatermarkPath(const Member& member) { return member.directory + "/FLOOR"; }
  static LogWatermark::Owner OwnerOf(MemberId id) { return {.cluster_id = 7, .member_id = id}; }

  TemporaryDirectory scratch_;
  raft::Members initial_members_;
};

}  // namespace kv::test
