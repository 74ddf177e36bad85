// Tests everything that a member has on disk with power losses: log, floor and state, and their
// recovery.
//
// The committed entries are fixed in advance. A reference machine that never crashes provides the
// expected state after each of them. The member under test appends these entries, and also suffixes
// that are never committed. It applies durable committed entries, flushes, drops, takes snapshots,
// adopts those of the reference, and restarts.

#include <fmt/format.h>

#include <atomic>
#include <catch2/catch_test_macros.hpp>
#include <deque>
#include <iostream>
#include <map>

#include "base/status.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"
#include "server/kv/kv_state_machine.h"
#include "server/replica/stored_state.h"
#include "storage/disk/files.h"
#include "tests/support/crash.h"
#include "tests/support/fault_disk.h"
#include "tests/support/seed.h"

namespace kv::test {
namespace {

constexpr LogWatermark::Owner kOwner{.cluster_id = 0xc, .member_id = 1};
constexpr Position kBootstrapping{.index = 1, .term = 1};
constexpr Index kLast = 260;

raft::Members InitialMembers() {
  raft::Members members;
  members.voters = {1, 2, 3};
  return members;
}

std::string Command(kvd::internal::Kind kind, const google::protobuf::MessageLite& body) {
  kvd::internal::Command command;
  command.set_kind(kind);
  command.set_min_version(1);
  command.set_body(body.SerializeAsString());
  return command.SerializeAsString();
}

EntryPtr SomeEntry(Index index, Term term, Dice& dice) {
  const auto key = [&dice] { return fmt::format("key{:02}", dice.Below(30)); };
  const auto value = [&dice] {
    return std::string(dice.Below(2 * kOutOfLineBytesMin), static_cast<char>('a' + dice.Below(26)));
  };
  std::string data;
  const uint64_t draw = dice.Below(10);
  if (draw == 0) return MakeEntry(index, term, EntryKind::kEmpty, "");
  if (draw < 7) {
    etcdserverpb::PutRequest put;
    put.set_key(key());
    put.set_value(value());
    data = Command(kvd::internal::PUT, put);
  } else if (draw < 8) {
    etcdserverpb::DeleteRangeRequest erase;
    erase.set_key(key());
    data = Command(kvd::internal::DELETE_RANGE, erase);
  } else if (draw < 9) {
    etcdserverpb::TxnRequest txn;
    for (int i = 0; i < 3; ++i) {
      etcdserverpb::PutRequest& put = *txn.add_success()->mutable_request_put();
      put.set_key(fmt::format("txn{}-{:02}", i, dice.Below(10)));
      put.set_value(value());
    }
    data = Command(kvd::internal::TXN, txn);
  } else {
    etcdserverpb::CompactionRequest compaction;
    compaction.set_revision(static_cast<int64_t>(1 + index / 2));
    data = Command(kvd::internal::COMPACT, compaction);
  }
  return MakeEntry(index, term, EntryKind::kCommand, std::move(data));
}

// A machine and the tasks it asked for.
class OpenMachine {
 public:
  static absl::StatusOr<std::unique_ptr<OpenMachine>> Open(FaultDisk& disk, bool found,
                                                           std::atomic<bool>* broken) {
    auto opened = std::make_unique<OpenMachine>();
    KvStateMachineOptions options;
    options.env = disk.env();
    options.data_dir = "/data";
    options.memtable_bytes = 64 << 10;
    options.block_cache_bytes = 1 << 20;
    options.record_cache_bytes = 64 << 10;
    options.work = [tasks = opened->tasks_](absl::AnyInvocable<void()&&> task) {
      tasks->push_back(std::move(task));
    };
    options.on_background_error = [broken](const absl::Status&) {
      if (broken) *broken = true;
    };
    if (found) {
      ASSIGN_OR_RETURN(const auto version,
                       StateDirectory::ReadClusterVersion(options.env, options.data_dir));
      if (!version)
        RETURN_IF_ERROR(KvStateMachine::Create(options, kBootstrapping, InitialMembers()));
    }
    ASSIGN_OR_RETURN(opened->machine_, KvStateMachine::Open(options));
    return opened;
  }

  void Apply(const std::vector<EntryPtr>& run) {
    std::vector<Committed> committed;
    for (const EntryPtr& entry : run) committed.push_back({.entry = entry, .wants_reply = false});
    machine_->Apply(committed);
  }
  void Work() {
    while (!tasks_->empty()) {
      absl::AnyInvocable<void() &&> task = std::move(tasks_->front());
      tasks_->pop_front();
      std::move(task)();
    }
  }
  KvStateMachine* operator->() { return machine_.get(); }
  KvStateMachine& operator*() { return *machine_; }

 private:
  std::shared_ptr<std::deque<absl::AnyInvocable<void() &&>>> tasks_ =
      std::make_shared<std::deque<absl::AnyInvocable<void() &&>>>();
  std::unique_ptr<KvStateMachine> machine_;
};

std::string Describe(KvStateMachine& machine) {
  const auto hash = machine.store().Latest().Hash();
  return fmt::format("applied {}@{} revision {} hash {:08x}", machine.applied().index,
                     machine.applied().term, machine.store().applied_state().revision,
                     hash.value_or(0));
}

// What the cluster committed, and the state after each entry.
class Reference {
 public:
  explicit Reference(uint64_t seed) {
    Dice dice(seed);
    Term term = 1;
    for (Index index = 2; index <= kLast; ++index) {
      if (dice.Below(12) == 0) term += 10;  // Room for terms whose leaders got nowhere.
      entries_.push_back(SomeEntry(index, term, dice));
    }
    REQUIRE(CreateDirectory(disk_.env(), "/data").ok());
    auto opened = OpenMachine::Open(disk_, true, nullptr);
    INFO(kv::Describe(opened.status()));
    REQUIRE(opened.ok());
    states_.emplace_back("nothing");
    states_.push_back(Describe(***opened));
    for (const EntryPtr& entry : entries_) {
      (*opened)->Apply({entry});
      (*opened)->Work();
      states_.push_back(Describe(***opened));
      if (entry->index % 40 != 0) continue;
      const std::string path = fmt::format("/data/{}", entry->index);
      REQUIRE((**opened)->CreateSnapshot(path).ok());
    }
  }
  const EntryPtr& At(Index index) const { return entries_[index - 2]; }
  const std::string& StateAt(Index index) const { return states_.at(index); }
  // Copies the snapshot at `index`, a multiple of 40, as a transfer does.
  absl::StatusOr<Snapshot> CopyTo(FaultDisk& disk, Index index) const {
    const std::string source = fmt::format("/data/{}", index);
    RETURN_IF_ERROR(RemoveDirectory(disk.env(), "/data/incoming"));
    RETURN_IF_ERROR(CreateDirectory(disk.env(), "/data/incoming"));
    ASSIGN_OR_RETURN(const std::vector<std::string> names, ListDirectory(disk_.env(), source));
    for (const std::string& name : names) {
      ASSIGN_OR_RETURN(const auto bytes, ReadFile(disk_.env(), fmt::format("{}/{}", source, name)));
      RETURN_IF_ERROR(WriteFileAtomically(disk.env(), "/data/incoming/" + name, *bytes));
    }
    return VerifySnapshot(disk.env(), "/data/incoming");
  }

 private:
  mutable FaultDisk disk_;
  std::vector<EntryPtr> entries_;
  std::vector<std::string> states_;  // By index.
};

struct Member {
  std::unique_ptr<LogStore> store;
  std::unique_ptr<LogWatermark> watermark;
  std::unique_ptr<OpenMachine> machine;
  raft::StoredState found;
};

// As a restarting process does. The founding is repeated until the log knows of it.
absl::StatusOr<Member> OpenMember(FaultDisk& disk, std::atomic<bool>* broken = nullptr) {
  Member member;
  RETURN_IF_ERROR(CreateDirectory(disk.env(), "/data"));
  DatabaseOptions options;
  options.memtable_bytes = 64 << 10;
  options.background_jobs = 1;
  options.on_background_error = [broken](const absl::Status&) {
    if (broken) *broken = true;
  };
  ASSIGN_OR_RETURN(auto database, OpenRocksDatabase(disk.env(), "/data/log", options));
  member.store = std::make_unique<LogStore>(std::move(database));
  ASSIGN_OR_RETURN(LogStore::Contents contents, member.store->Load());
  ASSIGN_OR_RETURN(member.watermark,
                   LogWatermark::Open(disk.env(), "/data/log/FLOOR", kOwner, contents));
  const bool bootstrapped = !contents.empty();
  ASSIGN_OR_RETURN(member.machine, OpenMachine::Open(disk, !bootstrapped, broken));
  if (!bootstrapped) {
    LogUpdate begin;
    begin.hard_state = HardState{.term = kBootstrapping.term, .vote = 0};
    begin.reset = kBootstrapping;
    RETURN_IF_ERROR(member.watermark->LowerFor({&begin, 1}));
    RETURN_IF_ERROR(member.store->Commit({&begin, 1}));
    contents.hard_state = *begin.hard_state;
    contents.base = kBootstrapping;
  }
  ASSIGN_OR_RETURN(member.found,
                   LoadStoredState(kOwner.member_id, std::move(contents), *member.store,
                                   *member.watermark, **member.machine));
  return member;
}

class Workload {
 public:
  struct Step {
    size_t operations = 0;
    HardState hard_state;
    Index base = 0;                 // The log begins after this at the latest.
    std::vector<EntryPtr> entries;  // Of the log; the first may be below `base`.
    Index flushed = 0;
    std::optional<Position> reset;  // Instead, the log may have been reset to this.

    Index last() const { return entries.empty() ? base : entries.back()->index; }
  };

  Workload(FaultDisk& disk, const Reference& reference, uint64_t seed)
      : disk_(disk), reference_(reference), dice_(seed) {
    steps_.emplace_back();
  }

  absl::Status Run() {
    ASSIGN_OR_RETURN(member_, OpenMember(disk_, &broken_));
    now_.hard_state = {.term = 1, .vote = 0};
    now_.base = now_.flushed = committed_ = applied_ = 1;
    Acknowledge();
    while (applied_ < kLast) {
      RETURN_IF_ERROR(TakeStep());
      if (broken_) return absl::UnavailableError("a background write failed");
      Acknowledge();
    }
    return absl::OkStatus();
  }
  void Close() { member_ = {}; }
  const std::vector<Step>& steps() const { return steps_; }
  size_t installations() const { return installations_; }

 private:
  void Acknowledge() {
    now_.operations = disk_.operations();
    steps_.push_back(now_);
  }
  absl::Status Commit(LogUpdate update) {
    RETURN_IF_ERROR(member_.watermark->LowerFor({&update, 1}));
    return member_.store->Commit({&update, 1});
  }
  void CutFrom(Index index) {
    while (!now_.entries.empty() && now_.entries.back()->index >= index) now_.entries.pop_back();
  }

  // Appends committed entries. They replace uncommitted ones.
  absl::Status Append() {
    const Index from = held_ + 1;
    const Index to = std::min<Index>(kLast, from + dice_.Below(6));
    if (from > kLast) return absl::OkStatus();
    LogUpdate update;
    CutFrom(from);
    for (Index index = from; index <= to; ++index) {
      update.entries.push_back(reference_.At(index));
      now_.entries.push_back(reference_.At(index));
    }
    if (update.entries.back()->term > now_.hard_state.term) {
      now_.hard_state = {.term = update.entries.back()->term, .vote = 0};
      update.hard_state = now_.hard_state;
    }
    RETURN_IF_ERROR(Commit(std::move(update)));
    held_ = to;
    return absl::OkStatus();
  }
  // Entries of a leader that got nowhere: of a term between two that committed something.
  absl::Status AppendStray() {
    if (now_.last() > held_ || held_ < 2 || held_ + 1 > kLast) return absl::OkStatus();
    const Term next = reference_.At(held_ + 1)->term;
    if (next == reference_.At(held_)->term) return absl::OkStatus();
    LogUpdate update;
    if (now_.hard_state.term < next - 5) {
      now_.hard_state = {.term = next - 5, .vote = 0};
      update.hard_state = now_.hard_state;
    }
    const uint64_t count = 1 + dice_.Below(4);
    for (uint64_t i = 1; i <= count; ++i) {
      update.entries.push_back(SomeEntry(held_ + i, next - 5, dice_));
      now_.entries.push_back(update.entries.back());
    }
    return Commit(std::move(update));
  }
  absl::Status Apply() {
    committed_ = std::max(committed_, held_);
    std::vector<EntryPtr> run;
    const Index to = std::min(committed_, applied_ + 1 + dice_.Below(12));
    for (Index index = applied_ + 1; index <= to; ++index) run.push_back(reference_.At(index));
    if (run.empty()) return absl::OkStatus();
    member_.machine->Apply(run);
    applied_ = to;
    if (dice_.Coin()) member_.machine->Work();
    return absl::OkStatus();
  }
  absl::Status FlushAndDrop() {
    RETURN_IF_ERROR((*member_.machine)->Flush());
    ASSIGN_OR_RETURN(const Position durable, (*member_.machine)->Durable());
    if (durable.index != applied_) return absl::InternalError("a flush that did not cover all");
    now_.flushed = durable.index;
    Acknowledge();
    if (durable.index <= now_.base || dice_.Coin()) return absl::OkStatus();
    const Index through = now_.base + 1 + dice_.Below(durable.index - now_.base);
    const EntryPtr& entry = reference_.At(through);
    now_.base = through;
    return member_.store->DropThrough(entry->position());
  }
  absl::Status TakeSnapshot() {
    RETURN_IF_ERROR(CreateDirectory(disk_.env(), "/data/outgoing"));
    const std::string path = fmt::format("/data/outgoing/{}", disk_.operations());
    ASSIGN_OR_RETURN(const Snapshot snapshot, (*member_.machine)->CreateSnapshot(path));
    return RemoveDirectory(disk_.env(), snapshot.path);
  }
  absl::Status InstallSnapshot() {
    const Index index = (std::max(applied_, committed_) / 40 + 1) * 40;
    if (index >= kLast) return absl::OkStatus();
    ASSIGN_OR_RETURN(const Snapshot snapshot, reference_.CopyTo(disk_, index));
    const Position position = snapshot.manifest.position;
    if (position.term > now_.hard_state.term) {
      now_.hard_state = {.term = position.term, .vote = 0};
      LogUpdate promise;
      promise.hard_state = now_.hard_state;
      RETURN_IF_ERROR(Commit(std::move(promise)));
      Acknowledge();
    }
    RETURN_IF_ERROR(member_.store->BeginInstalling(position));
    Acknowledge();
    now_.reset = position;
    RETURN_IF_ERROR((*member_.machine)->InstallSnapshot(snapshot));
    now_.flushed = index;
    Acknowledge();
    now_.reset.reset();
    now_.entries.clear();
    now_.base = index;
    LogUpdate reset;
    reset.reset = position;
    RETURN_IF_ERROR(Commit(std::move(reset)));
    applied_ = committed_ = held_ = index;
    ++installations_;
    return absl::OkStatus();
  }
  absl::Status Restart() {
    member_ = {};
    ASSIGN_OR_RETURN(member_, OpenMember(disk_, &broken_));
    applied_ = member_.found.applied;
    return absl::OkStatus();
  }
  absl::Status TakeStep() {
    const uint64_t draw = dice_.Below(100);
    if (draw < 40) return Append();
    if (draw < 50) return AppendStray();
    if (draw < 75) return Apply();
    if (draw < 84) return FlushAndDrop();
    if (draw < 87) return TakeSnapshot();
    if (draw < 90) return InstallSnapshot();
    if (draw < 92) return Restart();
    return member_.watermark->Raise(committed_, *member_.store);
  }

  FaultDisk& disk_;
  const Reference& reference_;
  Dice dice_;
  std::atomic<bool> broken_ = false;
  Step now_;
  std::vector<Step> steps_;
  Index held_ = 1;  // The log holds the committed entries up to here.
  Index committed_ = 0;
  Index applied_ = 0;
  size_t installations_ = 0;
  Member member_;
};

bool Matches(const raft::StoredState& found, const Workload::Step& step) {
  if (found.hard_state != step.hard_state || found.base.index > step.base) return false;
  const Index last = found.entries.empty() ? found.base.index : found.entries.back()->index;
  if (last != step.last()) return false;
  for (const EntryPtr& entry : step.entries) {
    if (entry->index <= step.base) continue;
    if (*found.entries[entry->index - found.base.index - 1] != *entry) return false;
  }
  return true;
}

std::string Judge(Member& member, const Reference& reference, const Workload::Step& before,
                  const Workload::Step& after) {
  const raft::StoredState& found = member.found;
  KvStateMachine& machine = **member.machine;
  const auto was_reset = [&found](const Workload::Step& step) {
    return step.reset == found.base && found.entries.empty() && found.hard_state == step.hard_state;
  };
  const bool same =
      Matches(found, before) || Matches(found, after) || was_reset(before) || was_reset(after);
  if (!same) {
    return fmt::format(
        "the log holds term {}, {} entries after {}; acknowledged term {}, entries to {} after {}",
        found.hard_state.term, found.entries.size(), found.base.index, before.hard_state.term,
        before.last(), before.base);
  }
  if (found.applied < before.flushed) {
    return fmt::format("the state stands at {}, {} was flushed", found.applied, before.flushed);
  }
  if (Describe(machine) != reference.StateAt(found.applied)) {
    return fmt::format("the state is {}, not {}", Describe(machine),
                       reference.StateAt(found.applied));
  }
  // Replay what is certainly committed: what the reference has too.
  std::vector<EntryPtr> rest;
  for (const EntryPtr& entry : found.entries) {
    if (entry->index <= found.applied) continue;
    if (*entry != *reference.At(entry->index)) break;
    rest.push_back(entry);
  }
  if (rest.empty()) return "";
  member.machine->Apply(rest);
  if (Describe(machine) != reference.StateAt(rest.back()->index)) {
    return fmt::format("after the replay the state is {}, not {}", Describe(machine),
                       reference.StateAt(rest.back()->index));
  }
  return "";
}

TEST_CASE("a member recovers log, floor and state after a power cut at any point") {
  const size_t stride = CrashStride(2) * 3;
  const uint64_t seed = test::Seed() + 500;
  const Reference reference(seed);
  FaultDisk disk;
  Workload workload(disk, reference, seed);
  const absl::Status ran = workload.Run();
  INFO(kv::Describe(ran));
  REQUIRE(ran.ok());
  workload.Close();
  CHECK(workload.installations() > 0);
  const CutCount count =
      CutEverywhere(fmt::format("member, seed {}", seed), disk.trace(), seed, stride,
                    [&](FaultDisk& after, size_t operations) -> Verdict {
                      const std::vector<Workload::Step>& steps = workload.steps();
                      size_t acknowledged = 0;
                      while (acknowledged + 1 < steps.size() &&
                             steps[acknowledged + 1].operations <= operations) {
                        ++acknowledged;
                      }
                      auto member = OpenMember(after);
                      if (!member.ok())
                        return {.failure = kv::Describe(member.status()), .found = ""};
                      Verdict verdict;
                      verdict.found = fmt::format("base {}, {} entries", member->found.base.index,
                                                  member->found.entries.size());
                      verdict.failure = Judge(*member, reference, steps[acknowledged],
                                              steps[std::min(acknowledged + 1, steps.size() - 1)]);
                      return verdict;
                    });
  std::cout << fmt::format(
      "member, seed {}: {} operations, {} adoptions, {} cuts, {} of them "
      "twice\n",
      seed, disk.operations(), workload.installations(), count.cuts, count.nested);
}

TEST_CASE("a member whose state overtakes its log recovers after a power cut at any point") {
  const uint64_t seed = test::Seed();
  Dice dice(seed);
  FaultDisk disk;
  Member member = OpenMember(disk).value();
  kvd::internal::ClusterVersion raise;
  raise.set_version(kApplyAheadVersion);
  std::map<Index, std::string> states = {{1, Describe(**member.machine)}};
  std::map<size_t, Index> durable = {{0, 1}};  // The key is a number of disk operations.
  LogUpdate unsynced;
  for (Index index = 2; index <= 12; ++index) {
    const EntryPtr entry = index > 2 ? SomeEntry(index, 1, dice)
                                     : MakeEntry(index, 1, EntryKind::kCommand,
                                                 Command(kvd::internal::CLUSTER_VERSION, raise));
    unsynced.entries.push_back(entry);
    if (index % 6 == 2) {
      REQUIRE(member.store->Commit({&unsynced, 1}).ok());
      unsynced.entries.clear();
      durable[disk.operations()] = index;
      REQUIRE(member.watermark->Raise(index, *member.store).ok());
    }
    member.machine->Apply({entry});
    member.machine->Work();
    states[index] = Describe(**member.machine);
    if (index % 6 != 0) continue;
    REQUIRE((*member.machine)->Flush().ok());
    durable[disk.operations()] = index;
  }
  member = {};
  const auto judge = [&](FaultDisk& after, size_t operations) -> Verdict {
    const auto opened = OpenMember(after);
    if (!opened.ok()) return {.failure = kv::Describe(opened.status()), .found = ""};
    const Index last = opened->found.base.index + opened->found.entries.size();
    const std::string state = Describe(**opened->machine);
    const bool sound = last >= std::prev(durable.upper_bound(operations))->second &&
                       state == states.at(opened->found.applied);
    const std::string found = fmt::format("the log ends at {}", last);
    return {.failure = sound ? "" : found + ", and the state is " + state, .found = found};
  };
  CutEverywhere(fmt::format("ahead, seed {}", seed), disk.trace(), seed, CrashStride(2), judge);
}

}  // namespace
}  // namespace kv::test
