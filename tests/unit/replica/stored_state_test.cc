#include "server/replica/stored_state.h"

#include <catch2/catch_test_macros.hpp>

#include "base/status.h"
#include "tests/unit/replica/cluster.h"

namespace kv {
namespace {

// A log on a disk of its own, and a machine that stands where it is told.
struct Disk {
  test::TemporaryDirectory scratch;
  test::MemoryDisk bytes;
  std::unique_ptr<LogStore> store;
  LogStore::Contents contents;
  std::unique_ptr<LogWatermark> watermark;

  void Open() {
    store = std::make_unique<LogStore>(std::make_unique<test::MemoryDatabase>(&bytes));
    absl::StatusOr<LogStore::Contents> loaded = store->Load();
    REQUIRE(loaded.ok());
    contents = *std::move(loaded);
    auto opened = LogWatermark::Open(rocksdb::Env::Default(), scratch.path("FLOOR"),
                                     {.cluster_id = 7, .member_id = 1}, contents);
    REQUIRE(opened.ok());
    watermark = *std::move(opened);
  }
  // Entries 2..last of the terms given, after the founding position {1, 1}.
  void Write(std::vector<Term> terms) {
    std::vector<LogUpdate> updates(1);
    updates[0].hard_state = HardState{.term = terms.empty() ? 1 : terms.back(), .vote = 0};
    updates[0].reset = Position{.index = 1, .term = 1};
    for (size_t i = 0; i < terms.size(); ++i) {
      updates[0].entries.push_back(MakeEntry(2 + i, terms[i], EntryKind::kCommand, "x"));
    }
    REQUIRE(store->Commit(updates).ok());
  }
};

std::unique_ptr<test::ListMachine> MachineAt(
    Position position, const raft::Members& members = test::InitialMembersOf({1})) {
  auto machine = std::make_unique<test::ListMachine>(members);
  Index index = machine->applied().index;
  while (index < position.index) {
    ++index;
    Committed committed{.entry = MakeEntry(index, position.term, EntryKind::kCommand, "x")};
    machine->Apply(std::span<const Committed>(&committed, 1));
  }
  return machine;
}

}  // namespace

TEST_CASE("the log is replayed after the machine's position") {
  Disk disk;
  disk.Open();
  disk.Write({1, 1, 2, 2});
  disk.Open();
  auto machine = MachineAt({.index = 4, .term = 2});
  auto found = LoadStoredState(1, disk.contents, *disk.store, *disk.watermark, *machine);
  REQUIRE(found.ok());
  CHECK(found->applied == 4);
  CHECK(found->base == Position{.index = 1, .term = 1});
  CHECK(found->entries.size() == 4);
  CHECK(found->hard_state.term == 2);
  CHECK(found->base_members == test::InitialMembersOf({1}));
}

TEST_CASE("a crash after the machine adopted a snapshot resets the log to it") {
  Disk disk;
  disk.Open();
  disk.Write({1, 1, 2, 2});
  REQUIRE(disk.store->BeginInstalling({.index = 9, .term = 2}).ok());
  disk.Open();
  auto machine = MachineAt({.index = 9, .term = 2});
  auto found = LoadStoredState(1, disk.contents, *disk.store, *disk.watermark, *machine);
  REQUIRE(found.ok());
  CHECK(found->applied == 9);
  CHECK(found->base == Position{.index = 9, .term = 2});
  CHECK(found->entries.empty());
  // The reset itself survives: the next start finds a log that begins there.
  disk.Open();
  CHECK(disk.contents.base == Position{.index = 9, .term = 2});
  CHECK(LoadStoredState(1, disk.contents, *disk.store, *disk.watermark, *machine).ok());
}

TEST_CASE("a crash before the machine adopted a snapshot changes nothing") {
  Disk disk;
  disk.Open();
  disk.Write({1, 1, 2, 2});
  REQUIRE(disk.store->BeginInstalling({.index = 9, .term = 2}).ok());
  disk.Open();
  auto machine = MachineAt({.index = 3, .term = 1});
  auto found = LoadStoredState(1, disk.contents, *disk.store, *disk.watermark, *machine);
  REQUIRE(found.ok());
  CHECK(found->applied == 3);
  CHECK(found->entries.size() == 4);
}

TEST_CASE("a log that ends before the state is an error with both positions") {
  Disk disk;
  disk.Open();
  disk.Write({1, 1});
  disk.Open();
  auto machine = MachineAt({.index = 9, .term = 1});
  auto found = LoadStoredState(1, disk.contents, *disk.store, *disk.watermark, *machine);
  REQUIRE(!found.ok());
  CHECK(found.status().code() == absl::StatusCode::kDataLoss);
  std::string sentence(kv::Message(found.status()));
  CHECK(sentence.find("index 9, term 1") != std::string::npos);
  CHECK(sentence.find("(1, 3]") != std::string::npos);
}

TEST_CASE("a state may be ahead of the log only if the member could apply without its disk") {
  Disk disk;
  disk.Open();
  disk.Write({1, 2, 2});
  const LogUpdate vote{.hard_state = HardState{.term = 3, .vote = 2}, .reset = {}, .entries = {}};
  REQUIRE(disk.store->Commit({&vote, 1}).ok());
  disk.Open();
  const auto recover = [&disk](Term term, const raft::Members& members, uint32_t version) {
    const auto machine = MachineAt({.index = 9, .term = term}, members);
    machine->SetClusterVersion(version);
    return LoadStoredState(1, disk.contents, *disk.store, *disk.watermark, *machine).status();
  };
  const raft::Members three = test::InitialMembersOf({1, 2, 3});
  CHECK(absl::IsDataLoss(recover(2, three, 1)));
  CHECK(absl::IsDataLoss(recover(1, three, kApplyAheadVersion)));
  CHECK(absl::IsDataLoss(recover(3, three, kApplyAheadVersion)));
  CHECK(absl::IsDataLoss(recover(2, test::InitialMembersOf({1, 2}), kApplyAheadVersion)));

  REQUIRE(recover(2, three, kApplyAheadVersion).ok());
  disk.Open();
  CHECK(disk.contents.base == Position{.index = 9, .term = 2});
  CHECK(disk.contents.hard_state == *vote.hard_state);
}

TEST_CASE("a log with another term at the applied index does not match") {
  Disk disk;
  disk.Open();
  disk.Write({1, 1, 1, 1, 2});
  disk.Open();
  auto machine = MachineAt({.index = 4, .term = 2});
  CHECK(!LoadStoredState(1, disk.contents, *disk.store, *disk.watermark, *machine).ok());
}

TEST_CASE("a state of a term that the log has never seen is an error") {
  Disk disk;
  disk.Open();
  disk.Write({1, 1});
  REQUIRE(disk.store->BeginInstalling({.index = 9, .term = 3}).ok());
  disk.Open();
  auto machine = MachineAt({.index = 9, .term = 3});
  CHECK(!LoadStoredState(1, disk.contents, *disk.store, *disk.watermark, *machine).ok());
}

}  // namespace kv
