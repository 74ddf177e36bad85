#include <fmt/format.h>
#include <rocksdb/perf_context.h>

#include <algorithm>
#include <atomic>
#include <catch2/catch_test_macros.hpp>
#include <catch2/generators/catch_generators.hpp>
#include <filesystem>
#include <fstream>
#include <string>
#include <thread>
#include <vector>

#include "base/check.h"
#include "base/status.h"
#include "proto/etcd/rpc.pb.h"
#include "server/kv/errors.h"
#include "server/kv/lease_commands.h"
#include "server/kv/txn.h"
#include "tests/support/seed.h"
#include "tests/unit/kv/machine_fixture.h"

namespace kv {
namespace {

using kvd::internal::CLUSTER_VERSION;
using kvd::internal::COMPACT;
using kvd::internal::DELETE_RANGE;
using kvd::internal::PUT;
using kvd::internal::TXN;

etcdserverpb::PutRequest PutOf(const std::string& key, const std::string& value) {
  etcdserverpb::PutRequest put;
  put.set_key(key);
  put.set_value(value);
  return put;
}

etcdserverpb::CompactionRequest CompactOf(int64_t revision) {
  etcdserverpb::CompactionRequest request;
  request.set_revision(revision);
  return request;
}

std::string Value(const KvStore& store, const std::string& key) {
  etcdserverpb::RangeRequest request;
  request.set_key(key);
  const auto response = store.Range(request);
  REQUIRE(response.ok());
  return response->kvs_size() == 0 ? "" : response->kvs(0).value();
}

constexpr Revision kKeysInTurn = 8;
constexpr Revision kRevisions = 3000;

// A log with all kinds of commands.
std::vector<std::string> RandomCommands(Dice& dice, int count) {
  std::vector<std::string> commands;
  int64_t revision = 1;
  const auto key = [&dice] { return "key" + std::to_string(dice.Below(50)); };
  for (int i = 0; i < count; ++i) {
    const uint64_t choice = dice.Below(20);
    if (choice < 12) {
      commands.push_back(EncodeCommand(PUT, PutOf(key(), std::to_string(i))));
      ++revision;
    } else if (choice < 15) {
      etcdserverpb::DeleteRangeRequest request;
      request.set_key(key());
      if (dice.OneIn(3)) request.set_range_end(key());
      commands.push_back(EncodeCommand(DELETE_RANGE, request));
    } else if (choice < 19) {
      etcdserverpb::TxnRequest txn;
      auto& compare = *txn.add_compare();
      compare.set_key(key());
      compare.set_target(etcdserverpb::Compare::VERSION);
      compare.set_result(etcdserverpb::Compare::GREATER);
      compare.set_version(1);
      *txn.add_success()->mutable_request_put() = PutOf("then" + key(), "x");
      *txn.add_failure()->mutable_request_put() = PutOf("else" + key(), "y");
      commands.push_back(EncodeCommand(TXN, txn));
      ++revision;
    } else {
      commands.push_back(EncodeCommand(
          COMPACT,
          CompactOf(static_cast<int64_t>(dice.Below(static_cast<uint64_t>(revision)) + 1))));
    }
  }
  return commands;
}

void Fill(MachineFixture& fixture, const std::vector<std::string>& commands) {
  for (const std::string& command : commands) fixture.Append(EntryKind::kCommand, command);
}

std::vector<EntryPtr> Part(const MachineFixture& fixture, size_t from, size_t to) {
  return {fixture.entries().begin() + static_cast<std::ptrdiff_t>(from),
          fixture.entries().begin() + static_cast<std::ptrdiff_t>(to)};
}

Snapshot TakeFrom(MachineFixture& fixture, const std::string& name) {
  absl::StatusOr<Snapshot> snapshot = fixture.machine().CreateSnapshot(fixture.path() + "/" + name);
  INFO(Describe(snapshot.status()));
  REQUIRE(snapshot.ok());
  return *std::move(snapshot);
}

// Copies a snapshot to another member's directory, as a transfer does.
Snapshot Transfer(const Snapshot& snapshot, MachineFixture& to, const std::string& name) {
  Snapshot copy = snapshot;
  copy.path = to.path() + "/" + name;
  std::filesystem::copy(snapshot.path, copy.path);
  return copy;
}

std::vector<std::string> StateDirectories(const std::string& path) {
  std::vector<std::string> names;
  for (const auto& each : std::filesystem::directory_iterator(path)) {
    const std::string name = each.path().filename().string();
    if (name.starts_with("state-")) names.push_back(name);
  }
  std::sort(names.begin(), names.end());
  return names;
}

}  // namespace

TEST_CASE(
    "members that applied the same entries agree, whatever their runs, crashes and snapshots") {
  const uint64_t seed = test::Seed();
  INFO("KVD_SEED=" << seed);
  Dice dice(seed);
  const std::vector<std::string> commands = RandomCommands(dice, 600);
  MachineFixture one_by_one;
  MachineFixture in_runs(0);
  MachineFixture by_snapshot;
  Fill(one_by_one, commands);
  Fill(in_runs, commands);
  Fill(by_snapshot, commands);

  one_by_one.Apply(Part(one_by_one, 0, 400), 1);
  in_runs.Apply(Part(in_runs, 0, 600), 97);
  in_runs.Work();
  in_runs.CrashAndRecover();
  by_snapshot.Apply(Part(by_snapshot, 0, 5), 5);
  const Snapshot snapshot = Transfer(TakeFrom(one_by_one, "taken"), by_snapshot, "incoming");
  CHECK(snapshot.manifest.position == Position{.index = 401, .term = 1});
  REQUIRE(by_snapshot.machine().InstallSnapshot(snapshot).ok());
  CHECK(by_snapshot.store().applied_state() == one_by_one.store().applied_state());
  by_snapshot.Apply(Part(by_snapshot, 400, 600), 13);
  one_by_one.Apply(Part(one_by_one, 400, 600), 1);
  one_by_one.WorkOnce();

  const AppliedState head = one_by_one.store().applied_state();
  CHECK(head == in_runs.store().applied_state());
  CHECK(head == by_snapshot.store().applied_state());
  const uint32_t hash = one_by_one.store().Latest().Hash().value();
  CHECK(hash == in_runs.store().Latest().Hash().value());
  CHECK(hash == by_snapshot.store().Latest().Hash().value());
  by_snapshot.Work();
  CHECK(hash == by_snapshot.store().Latest().Hash().value());
}

TEST_CASE("a different entry gives another digest") {
  MachineFixture a;
  MachineFixture b;
  a.Do(PUT, PutOf("k", "v"));
  b.Do(PUT, PutOf("k", "w"));
  CHECK(a.store().applied_state().digest != b.store().applied_state().digest);
  a.Do(PUT, PutOf("k", "x"));
  b.Do(PUT, PutOf("k", "x"));
  CHECK(a.store().applied_state().digest != b.store().applied_state().digest);
}

TEST_CASE("a view survives the adoption of a snapshot, and the old state goes with it") {
  MachineFixture source;
  for (int i = 0; i < 10; ++i) source.Do(PUT, PutOf("k", "new" + std::to_string(i)));
  MachineFixture target;
  target.Do(PUT, PutOf("k", "old"));
  {
    const View view = target.store().Latest();
    REQUIRE(
        target.machine().InstallSnapshot(Transfer(TakeFrom(source, "taken"), target, "in")).ok());
    CHECK(Value(target.store(), "k") == "new9");
    REQUIRE(view.Get("k").ok());
    CHECK((*view.Get("k"))->value == "old");
    CHECK(StateDirectories(target.path()) ==
          std::vector<std::string>{"state-000001", "state-000002"});
  }
  CHECK(StateDirectories(target.path()) == std::vector<std::string>{"state-000002"});
  CHECK_FALSE(std::filesystem::exists(target.path() + "/in"));
  CHECK(target.machine().Durable()->index == 11);
  target.Close();
  target.Open();
  CHECK(Value(target.store(), "k") == "new9");
  CHECK(target.machine().applied().index == 11);
}

TEST_CASE("a snapshot that does not match its manifest is not adopted") {
  MachineFixture source;
  source.Do(PUT, PutOf("k", "new"));
  MachineFixture target;
  target.Do(PUT, PutOf("k", "old"));
  Snapshot snapshot = Transfer(TakeFrom(source, "taken"), target, "in");
  snapshot.manifest.position.index += 1;
  CHECK(target.machine().InstallSnapshot(snapshot).code() == absl::StatusCode::kDataLoss);
  CHECK(Value(target.store(), "k") == "old");
  // Its remains do not disturb the next adoption.
  REQUIRE(
      target.machine().InstallSnapshot(Transfer(TakeFrom(source, "again"), target, "in2")).ok());
  CHECK(Value(target.store(), "k") == "new");
}

TEST_CASE("after a crash during an adoption the old or the new state is valid") {
  MachineFixture fixture;
  fixture.Do(PUT, PutOf("k", "v"));
  REQUIRE(fixture.machine().Flush().ok());
  fixture.Close();
  // Placed, but STATE does not name it yet.
  std::filesystem::copy(fixture.path() + "/state-000001", fixture.path() + "/state-000002");
  fixture.Open();
  CHECK(StateDirectories(fixture.path()) == std::vector<std::string>{"state-000001"});
  CHECK(Value(fixture.store(), "k") == "v");
  fixture.Close();
  // STATE names the new one, the old one is still there.
  std::filesystem::copy(fixture.path() + "/state-000001", fixture.path() + "/state-000002");
  std::ofstream(fixture.path() + "/STATE") << "state-000002\n";
  fixture.Open();
  CHECK(StateDirectories(fixture.path()) == std::vector<std::string>{"state-000002"});
  CHECK(Value(fixture.store(), "k") == "v");
}

TEST_CASE("a missing or invalid state directory is refused") {
  MachineFixture fixture;
  fixture.Close();
  const std::string state = fixture.path() + "/STATE";
  const auto refusal = [&fixture] {
    const auto machine = KvStateMachine::Open(fixture.options());
    REQUIRE_FALSE(machine.ok());
    return std::string(Message(machine.status()));
  };
  std::ofstream(state) << "state-000009\n";
  CHECK(refusal().find("state-000009 is missing") != std::string::npos);
  std::ofstream(state) << "state-000001 03\n";  // One bit differs from "02".
  CHECK(refusal().find("STATE is corrupt") != std::string::npos);
  std::ofstream(state) << "../../etc\n";
  CHECK(refusal().find("expected a state directory name") != std::string::npos);
  const auto version = [&fixture] {
    return StateDirectory::ReadClusterVersion(fixture.options().env, fixture.options().data_dir);
  };
  CHECK(version().status().code() == absl::StatusCode::kDataLoss);
  std::filesystem::remove(state);
  CHECK(refusal().find("STATE is missing") != std::string::npos);
  CHECK_FALSE(version().value().has_value());
}

TEST_CASE("a state is not created twice, and an interrupted creation can be repeated") {
  MachineFixture fixture;
  raft::Members members;
  members.voters = {7};
  CHECK(KvStateMachine::Create(fixture.options(), {.index = 1, .term = 1}, members).code() ==
        absl::StatusCode::kAlreadyExists);
  fixture.Close();
  std::filesystem::remove(fixture.path() + "/STATE");
  REQUIRE(KvStateMachine::Create(fixture.options(), {.index = 1, .term = 1}, members).ok());
  fixture.Open();
  CHECK(fixture.machine().members() == members);
  CHECK(fixture.store().applied_state() == AppliedState{.applied = {.index = 1, .term = 1}});
}

TEST_CASE("a configuration takes effect with its entry and survives a restart and a snapshot") {
  MachineFixture fixture;
  raft::Members members;
  members.voters = {1, 2, 3};
  members.records = {{2, "record"}};
  fixture.Apply({fixture.Append(EntryKind::kMembers, raft::Encode(members)),
                 fixture.Append(EntryKind::kEmpty, "")});
  CHECK(fixture.machine().members() == members);
  CHECK(fixture.machine().applied().index == 3);
  CHECK(fixture.store().applied_state().revision == 1);
  CHECK(TakeFrom(fixture, "taken").manifest.members == raft::Encode(members));
  fixture.Close();
  fixture.Open();
  CHECK(fixture.machine().members() == members);
  MachineFixture other;
  REQUIRE(other.machine().InstallSnapshot(Transfer(TakeFrom(fixture, "again"), other, "in")).ok());
  CHECK(other.machine().members() == members);
}

TEST_CASE("the cluster version never goes down") {
  MachineFixture fixture;
  kvd::internal::ClusterVersion version;
  const auto move_to = [&](uint32_t number) {
    version.set_version(number);
    const Reply reply = fixture.Do(CLUSTER_VERSION, version);
    REQUIRE(reply.status.ok());
    kvd::internal::ClusterVersion answer;
    REQUIRE(answer.ParseFromString(reply.body));
    CHECK(answer.version() == fixture.machine().cluster_version());
    return answer.version();
  };
  CHECK(fixture.machine().cluster_version() == 1);
  CHECK(move_to(MachineFixture::kVersion) == MachineFixture::kVersion);
  CHECK(move_to(0) == MachineFixture::kVersion);
  fixture.CrashAndRecover();
  CHECK(fixture.machine().cluster_version() == MachineFixture::kVersion);
}

TEST_CASE("a command takes effect only once the cluster has the version that it needs") {
  MachineFixture fixture;
  const auto put = [&fixture] {
    const std::string command = EncodeCommand(PUT, PutOf("a", "1").SerializeAsString(), 2);
    return fixture.Apply({fixture.Append(EntryKind::kCommand, command)}).front().status;
  };
  CHECK(Describe(put()).find("it needs cluster version 2") != std::string::npos);
  kvd::internal::ClusterVersion version;
  version.set_version(2);
  REQUIRE(fixture.Do(CLUSTER_VERSION, version).status.ok());
  CHECK(put().ok());

  REQUIRE(fixture.machine().Flush().ok());
  fixture.Close();
  KvStateMachineOptions older = fixture.options();
  older.max_cluster_version = 1;
  CHECK(Describe(KvStateMachine::Open(older).status()).find("this release is too old") !=
        std::string::npos);
}

TEST_CASE("STATE names a supported version while a member replays a log through older ones") {
  MachineFixture fixture;
  kvd::internal::ClusterVersion version;
  version.set_version(kMinClusterVersion - 1);
  REQUIRE(fixture.Do(CLUSTER_VERSION, version).status.ok());
  fixture.CrashAndRecover();
  CHECK(fixture.machine().cluster_version() == version.version());
  CHECK(StateDirectory::ReadClusterVersion(fixture.options().env, fixture.path()).value() ==
        kMinClusterVersion);
}

TEST_CASE("STATE may have the single digit that 0.1.0 writes") {
  MachineFixture fixture;
  fixture.Close();
  std::ofstream(fixture.path() + "/STATE") << "state-000001 2\n";
  CHECK(StateDirectory::ReadClusterVersion(fixture.options().env, fixture.path()).value_or(0) == 2);
}

TEST_CASE("a state of 0.1.0 or 0.2.0 counts as a copy after the upgrade, but a new one does not") {
  MachineFixture fixture;
  const auto raise_to = [&fixture](uint32_t to) {
    kvd::internal::ClusterVersion version;
    version.set_version(to);
    REQUIRE(fixture.Do(CLUSTER_VERSION, version).status.ok());
  };
  bool is_old = true;
  SECTION("0.1.0") { REQUIRE(fixture.Do(PUT, PutOf("a", "1")).status.ok()); }
  SECTION("0.2.0") { raise_to(2); }
  SECTION("a new cluster") { is_old = false; }
  SECTION("0.3.0") {
    raise_to(3);
    REQUIRE(fixture.Do(PUT, PutOf("a", "1")).status.ok());
    is_old = false;
  }
  raise_to(kMinClusterVersion);
  CHECK(fixture.store().Latest().GetMetadata(kSourcesRow).value().has_value() == is_old);
}

TEST_CASE("STATE names the cluster version, however the state has reached it") {
  const uint32_t next = kMinClusterVersion + 1;
  const auto named = [](const MachineFixture& fixture) {
    return StateDirectory::ReadClusterVersion(fixture.options().env, fixture.path()).value();
  };
  MachineFixture raised;
  kvd::internal::ClusterVersion version;
  version.set_version(next);
  REQUIRE(raised.Do(CLUSTER_VERSION, version).status.ok());
  CHECK(named(raised) == next);
  CHECK(raised.machine().Durable().value() == raised.machine().applied());

  MachineFixture other;
  SECTION("by a snapshot of the leader") {
    REQUIRE(other.machine().InstallSnapshot(Transfer(TakeFrom(raised, "taken"), other, "in")).ok());
    CHECK(named(other) == next);
  }
  SECTION("if the member crashed before the database had it") {
    other.Close();
    std::ofstream(other.path() + "/STATE") << fmt::format("state-000001 {:0{}}\n", next, next);
    other.Open();
    CHECK(named(other) == next);
    REQUIRE(other.Do(CLUSTER_VERSION, version).status.ok());
    CHECK(other.machine().cluster_version() == next);
  }
  SECTION("if an operator has written STATE without it") {
    raised.Close();
    std::ofstream(raised.path() + "/STATE") << "state-000001\n";
    raised.Open();
    CHECK(named(raised) == next);
  }
}

// Another member may have appended these. If they stopped a member, they would stop it again at
// each start, because they are in the log.
TEST_CASE(
    "malformed commands are refused by all members, and by the leader before they are appended") {
  kvd::internal::Command unknown;
  unknown.set_kind(static_cast<kvd::internal::Kind>(77));
  kvd::internal::Command early;
  early.set_kind(PUT);
  early.set_min_version(MachineFixture::kVersion + 1);
  for (const std::string& command : {std::string("\xff\xff"), std::string(),
                                     unknown.SerializeAsString(), early.SerializeAsString()}) {
    MachineFixture fixture;
    const std::vector<Reply> replies =
        fixture.Apply({fixture.Append(EntryKind::kCommand, command),
                       fixture.Append(EntryKind::kCommand, EncodeCommand(PUT, PutOf("a", "1")))});
    CHECK(Describe(replies[0].status).starts_with("INVALID_ARGUMENT: malformed command: "));
    CHECK(replies[1].status.ok());
    CHECK(fixture.store().applied_state().revision == 2);
    CHECK(fixture.machine().CheckCommand(command).code() == absl::StatusCode::kInvalidArgument);
  }
  MachineFixture fixture;
  CHECK(fixture.machine().CheckCommand(EncodeCommand(PUT, PutOf("a", "1"))).ok());
  // It stops members that are too old, so only the leader decides about it.
  kvd::internal::ClusterVersion version;
  version.set_version(MachineFixture::kVersion);
  CHECK_FALSE(fixture.machine().CheckCommand(EncodeCommand(CLUSTER_VERSION, version)).ok());
}

TEST_CASE("a damaged body ends no member") {
  INFO("KVD_SEED=" << test::Seed());
  Dice dice(test::Seed());
  MachineFixture fixture;
  for (std::string& command : RandomCommands(dice, 3000)) {
    kvd::internal::Command corrupt;
    REQUIRE(corrupt.ParseFromString(command));
    std::string& body = *corrupt.mutable_body();
    for (uint64_t changes = dice.Below(4); changes > 0 && !body.empty(); --changes) {
      body[dice.Below(body.size())] = static_cast<char>(dice.Next());
    }
    if (dice.OneIn(4)) corrupt.set_kind(static_cast<kvd::internal::Kind>(dice.Below(25)));
    if (corrupt.kind() == CLUSTER_VERSION) continue;
    fixture.Apply({fixture.Append(EntryKind::kCommand, corrupt.SerializeAsString())});
  }
  fixture.CrashAndRecover();
}

TEST_CASE("a member stops when the cluster needs a newer cluster version") {
  struct Stopped {
    std::string why;
  };
  TheCheckHook() = [](std::string_view failure) { throw Stopped{std::string(failure)}; };
  kvd::internal::ClusterVersion version;
  version.set_version(MachineFixture::kVersion + 1);
  std::string why;
  {
    MachineFixture fixture;
    try {
      fixture.Do(CLUSTER_VERSION, version);
    } catch (const Stopped& stopped) {
      why = stopped.why;
    }
    CHECK(StateDirectory::ReadClusterVersion(fixture.options().env, fixture.path()).value() ==
          version.version());
  }
  TheCheckHook() = nullptr;
  CHECK(why.find("the Raft log needs cluster version") != std::string::npos);
}

TEST_CASE("a run ends early when its commands write much, and a crash there loses nothing") {
  MachineFixture fixture;
  fixture.Do(PUT, PutOf("large", std::string(100'000, 'x')));
  etcdserverpb::PutRequest again;
  again.set_key("large");
  again.set_ignore_value(true);
  std::vector<Committed> run;
  for (int i = 0; i < 100; ++i) {
    run.push_back({.entry = fixture.Append(EntryKind::kCommand, EncodeCommand(PUT, again)),
                   .wants_reply = true});
  }
  CHECK(fixture.machine().Apply(run).size() == 1);
  CHECK(fixture.machine().applied() == run[0].entry->position());
  REQUIRE(fixture.machine().Flush().ok());
  fixture.CrashAndRecover();
  CHECK(fixture.machine().applied() == run.back().entry->position());
  CHECK(fixture.store().applied_state().revision == 102);
  CHECK(Value(fixture.store(), "large").size() == 100'000);
}

// Puts `count` keys in order, a thousand in each transaction.
void PutKeys(MachineFixture& fixture, int count) {
  for (int first = 0; first < count; first += 1000) {
    etcdserverpb::TxnRequest txn;
    for (int i = first; i < std::min(first + 1000, count); ++i) {
      *txn.add_success()->mutable_request_put() = PutOf(fmt::format("k{:06}", i), "v");
    }
    REQUIRE(fixture.Do(TXN, txn).status.ok());
  }
}

etcdserverpb::DeleteRangeRequest DeletionOf(int first, int end) {
  etcdserverpb::DeleteRangeRequest request;
  request.set_key(fmt::format("k{:06}", first));
  request.set_range_end(fmt::format("k{:06}", end));
  return request;
}

TEST_CASE("a command that compares, deletes or reads too many keys is refused") {
  constexpr int kCount = static_cast<int>(kCommandKeysMax) + 1000;
  MachineFixture fixture;
  PutKeys(fixture, kCount);
  const auto refusal = [&fixture](kvd::internal::Kind kind, const auto& request) {
    const int64_t keys = fixture.store().applied_state().keys;
    const Reply reply = fixture.Do(kind, request);
    if (!reply.status.ok()) CHECK(fixture.store().applied_state().keys == keys);
    return Describe(reply.status);
  };
  constexpr std::string_view kTooMany =
      "RESOURCE_EXHAUSTED: the request compares or deletes more than 100000 keys";

  CHECK(refusal(DELETE_RANGE, DeletionOf(0, kCount)).starts_with(kTooMany));
  etcdserverpb::TxnRequest compare;
  etcdserverpb::Compare& all = *compare.add_compare();
  all.set_key("k");
  all.set_range_end("l");
  all.set_target(etcdserverpb::Compare::VERSION);
  all.set_result(etcdserverpb::Compare::GREATER);
  compare.add_success()->mutable_request_delete_range()->set_key("none");
  CHECK(refusal(TXN, compare).starts_with(kTooMany));

  // The whole transaction counts, nested ones too.
  etcdserverpb::TxnRequest parts;
  *parts.add_success()->mutable_request_delete_range() = DeletionOf(0, 60'000);
  *parts.add_success()->mutable_request_txn()->add_success()->mutable_request_delete_range() =
      DeletionOf(60'000, kCount);
  CHECK(refusal(TXN, parts).starts_with(kTooMany));

  // The effect of a read does not depend on the client, so only its response is refused.
  etcdserverpb::TxnRequest reads;
  for (int i = 0; i < 5; ++i) {
    etcdserverpb::RangeRequest& range = *reads.add_success()->mutable_request_range();
    range.set_key("k");
    range.set_range_end("l");
    range.set_min_mod_revision(1 << 30);
  }
  *reads.add_success()->mutable_request_put() = PutOf("put", "beside");
  CHECK(Describe(PrecheckWrite(fixture.store().Latest(), reads, {}, kReplyBytesMax).status())
            .starts_with("RESOURCE_EXHAUSTED: the request scans more than 200000"));
  CHECK(
      Describe(fixture.Do(TXN, reads).status).starts_with("UNKNOWN: the request was applied, but"));
  CHECK(Value(fixture.store(), "put") == "beside");

  CHECK(refusal(DELETE_RANGE, DeletionOf(0, 60'000)) == "OK");
  CHECK(fixture.store().applied_state().keys == kCount - 60'000 + 1);
}

TEST_CASE("a write reads thousands of old versions, but pays for long bounds of their range") {
  MachineFixture fixture;
  etcdserverpb::TxnRequest fill;
  for (int key = 0; key < 5000; ++key) {
    *fill.add_success()->mutable_request_put() = PutOf(fmt::format("k{}", key), "v");
  }
  etcdserverpb::DeleteRangeRequest all;
  all.set_key("k");
  all.set_range_end("l");
  for (int round = 0; round < 12; ++round) {
    REQUIRE(fixture.Do(TXN, fill).status.ok());
    if (round >= 10) REQUIRE(fixture.Do(DELETE_RANGE, all).status.ok());
  }
  etcdserverpb::TxnRequest read;
  etcdserverpb::RangeRequest& range = *read.add_success()->mutable_request_range();
  range.set_key("k");
  range.set_range_end("l");
  range.set_revision(2);
  CHECK(fixture.Do(TXN, read).status.ok());
  range.mutable_range_end()->append(100'000, 'x');
  CHECK(absl::IsUnknown(fixture.Do(TXN, read).status));
}

TEST_CASE("a command's limit of memory refuses a deletion, but older commands have none") {
  MachineFixture fixture;
  kvd::internal::ClusterVersion version;
  version.set_version(kWorkLimitsVersion);
  REQUIRE(fixture.Do(kvd::internal::CLUSTER_VERSION, version).status.ok());
  REQUIRE(fixture.Do(PUT, PutOf(std::string(1000, 'k'), "v")).status.ok());
  etcdserverpb::DeleteRangeRequest all;
  all.set_key("k");
  all.set_range_end("l");
  const auto erase = [&](const std::string& limits) {
    const std::string command = EncodeCommand(DELETE_RANGE, all) + limits;
    return fixture.Apply({fixture.Append(EntryKind::kCommand, command)}).front().status;
  };
  CHECK(absl::IsResourceExhausted(erase(EncodeLimits({.deletion_bytes = 10'000}))));
  CHECK(fixture.store().applied_state().keys == 1);
  CHECK(erase("").ok());
  CHECK(fixture.store().applied_state().keys == 0);
}

TEST_CASE("a large deletion needs cluster version 2, in the command and in the cluster") {
  constexpr int kCount = static_cast<int>(kCommandKeysMax) + 1000;
  MachineFixture fixture;
  PutKeys(fixture, kCount);
  const auto keys_after = [&fixture](uint32_t min_version) {
    const std::string body = DeletionOf(0, kCount).SerializeAsString();
    fixture.Apply(
        {fixture.Append(EntryKind::kCommand, EncodeCommand(DELETE_RANGE, body, min_version))});
    return fixture.store().applied_state().keys;
  };
  CHECK(keys_after(2) == kCount);
  kvd::internal::ClusterVersion raise;
  raise.set_version(2);
  fixture.Do(kvd::internal::CLUSTER_VERSION, raise);
  CHECK(keys_after(1) == kCount);
  CHECK(keys_after(2) == 0);
}

TEST_CASE("a transaction that compares too many bytes is refused") {
  using etcdserverpb::Compare;
  MachineFixture fixture;
  fixture.Do(PUT, PutOf("k", std::string(kComparedBytesMax / 32, 'x')));
  for (const std::string end : {"", "l"}) {
    const auto succeeds = [&](int count, Compare::CompareResult result) {
      etcdserverpb::TxnRequest txn;
      for (int i = 0; i < count; ++i) {
        Compare& compare = *txn.add_compare();
        compare.set_key("k");
        compare.set_range_end(end);
        compare.set_target(Compare::VALUE);
        compare.set_result(result);
      }
      etcdserverpb::TxnResponse response;
      return response.ParseFromString(fixture.Do(TXN, txn).body) && response.succeeded();
    };
    CHECK(succeeds(32, Compare::GREATER));
    CHECK_FALSE(succeeds(33, Compare::GREATER));
    CHECK(succeeds(33, Compare::NOT_EQUAL));  // Reads no value.
    CHECK_FALSE(succeeds(1, Compare::EQUAL));
  }
}

TEST_CASE("a transaction that writes too many old values again is refused") {
  MachineFixture fixture;
  etcdserverpb::TxnRequest txn;
  for (uint64_t bytes = 0; bytes <= kIgnoreValueBytesMax; bytes += uint64_t{1} << 20) {
    const std::string key = "k" + std::to_string(bytes);
    fixture.Do(PUT, PutOf(key, std::string(size_t{1} << 20, 'x')));
    etcdserverpb::PutRequest& put = *txn.add_success()->mutable_request_put();
    put.set_key(key);
    put.set_ignore_value(true);
  }
  const Revision revision = fixture.store().applied_state().revision;
  const Reply refused = fixture.Do(TXN, txn);
  CHECK(Describe(refused.status).find("with ignore_value") != std::string::npos);
  CHECK(fixture.store().applied_state().revision == revision);
  txn.mutable_success()->RemoveLast();
  CHECK(fixture.Do(TXN, txn).status.ok());
}

TEST_CASE("Durable() advances with a flush") {
  MachineFixture fixture;
  fixture.Do(PUT, PutOf("k", "v"));
  CHECK(fixture.machine().Durable()->index == 1);
  CHECK(fixture.store().mvcc()->Memory().write_buffers > 0);
  REQUIRE(fixture.machine().Flush().ok());
  CHECK(*fixture.machine().Durable() == Position{.index = 2, .term = 1});
}

TEST_CASE("RangeAtOnce answers only from memory") {
  MachineFixture fixture;
  const std::string large(kOutOfLineBytesMin, 'v');
  fixture.Do(PUT, PutOf("k", large));
  etcdserverpb::RangeRequest get;
  get.set_key("k");
  REQUIRE(fixture.machine().Flush().ok());
  fixture.Close();
  fixture.Open();
  const auto cached = [&] { return fixture.store().mvcc()->FindCurrent("k"); };
  CHECK_FALSE(cached());
  CHECK(fixture.store().Range(get)->kvs(0).value() == large);
  REQUIRE(cached());  // From then on, also after a put.
  fixture.Do(PUT, PutOf("k", large + "w"));
  REQUIRE(cached());
  CHECK(cached()->record->value == large + "w");
}

TEST_CASE("callers that wait for a compaction get an error when the machine is destroyed") {
  MachineFixture fixture;
  fixture.Do(PUT, PutOf("k", "v"));
  fixture.Do(COMPACT, CompactOf(2));
  std::vector<absl::StatusCode> heard;
  fixture.backend().AwaitCompacted(
      2, [&heard](const absl::Status& status) { heard.push_back(status.code()); });
  CHECK(heard.empty());
  fixture.Close();
  CHECK(heard == std::vector<absl::StatusCode>{absl::StatusCode::kUnavailable});
}

TEST_CASE("a compaction rests only while clients write and it is ahead of them") {
  MachineFixture fixture;
  const auto write = [&fixture](int count) {
    for (int i = 0; i < count; ++i) fixture.Do(PUT, PutOf("k", "v"));
  };
  const auto rests_with = [&](int writes_per_step, bool awaited) {
    write(1000);
    const Revision revision = fixture.store().applied_state().revision;
    fixture.Do(COMPACT, CompactOf(revision));
    if (awaited) fixture.backend().AwaitCompacted(revision, [](const absl::Status&) {});
    do {
      write(writes_per_step);
    } while (fixture.WorkOnce());
    return fixture.rests();
  };
  CHECK(rests_with(0, /*awaited=*/false) == 0);
  CHECK(rests_with(100, /*awaited=*/false) == 0);
  CHECK(rests_with(1, /*awaited=*/true) == 0);
  CHECK(rests_with(1, /*awaited=*/false) >= 3);
}

TEST_CASE("a compaction continues on the new state when a snapshot is adopted") {
  MachineFixture source;
  for (int i = 0; i < 5; ++i) source.Do(PUT, PutOf("k", std::to_string(i)));
  source.Do(COMPACT, CompactOf(5));
  MachineFixture target;
  for (int i = 0; i < 5; ++i) target.Do(PUT, PutOf("k", std::to_string(i)));
  target.Do(COMPACT, CompactOf(3));
  bool heard = false;
  target.backend().AwaitCompacted(5, [&heard](const absl::Status& status) { heard = status.ok(); });
  REQUIRE(target.machine().InstallSnapshot(Transfer(TakeFrom(source, "taken"), target, "in")).ok());
  target.Work();
  CHECK(heard);
}

// Revision r, from 2 on, puts key r % kKeysInTurn; so what any key holds at any revision is known.
TEST_CASE("readers on other threads see only complete revisions") {
  MachineFixture fixture(4096);
  const auto key = [](Revision revision) { return "k" + std::to_string(revision % kKeysInTurn); };
  std::atomic<bool> done = false;
  std::atomic<int> faults = 0;
  std::vector<std::thread> readers;
  const KvStore& store = fixture.store();
  for (uint64_t reader = 0; reader < 2; ++reader) {
    readers.emplace_back([&store, &done, &faults, &key, reader] {
      Dice dice(reader);
      Revision seen = 0;
      while (!done) {
        etcdserverpb::RangeRequest one;
        one.set_key(key(static_cast<Revision>(dice.Below(kKeysInTurn))));
        const auto answer = store.Range(one);
        const Revision now = answer->header().revision();
        if (now < seen) ++faults;
        seen = now;
        Revision expected = now;
        while (expected >= 2 && key(expected) != one.key()) --expected;
        const Revision mod = answer->kvs_size() == 0 ? 1 : answer->kvs(0).mod_revision();
        if (std::max<Revision>(expected, 1) != mod) ++faults;

        etcdserverpb::RangeRequest all;
        all.set_key("k");
        all.set_range_end("l");
        all.set_count_only(dice.OneIn(2));
        const auto whole = store.Range(all);
        const Revision live = std::min(whole->header().revision() - 1, kKeysInTurn);
        if (whole->count() != live) ++faults;
        for (const auto& kv : whole->kvs()) {
          if (kv.mod_revision() + kKeysInTurn <= whole->header().revision()) ++faults;
        }
      }
    });
  }
  for (Revision revision = 2; revision < kRevisions;) {
    std::vector<EntryPtr> run;
    for (int i = 0; i < 7; ++i, ++revision) {
      run.push_back(
          fixture.Append(EntryKind::kCommand, EncodeCommand(PUT, PutOf(key(revision), "value"))));
    }
    fixture.Apply(run);
    if (revision % 100 < 7) {
      fixture.Do(COMPACT, CompactOf(revision - 20));
      fixture.Work();
    }
  }
  done = true;
  for (std::thread& reader : readers) reader.join();
  CHECK(faults == 0);
}

TEST_CASE("a transaction reads a bounded amount of large values that it does not return") {
  MachineFixture fixture;
  constexpr uint64_t kMiB = 1 << 20;
  for (int i = 0; i < 10; ++i) {
    REQUIRE(fixture.Do(PUT, PutOf(fmt::format("k{}", i), std::string(kMiB, 'x'))).status.ok());
  }
  etcdserverpb::RangeRequest read;
  const auto bytes_for_100_reads = [&] {
    etcdserverpb::TxnRequest txn;
    *txn.add_success()->mutable_request_put() = PutOf("other", "");
    for (int i = 0; i < 100; ++i) *txn.add_success()->mutable_request_range() = read;
    rocksdb::get_perf_context()->Reset();
    fixture.Do(TXN, txn);
    return rocksdb::get_perf_context()->get_read_bytes;
  };
  read.set_key("k0");
  read.set_count_only(true);
  CHECK(bytes_for_100_reads() < kMiB);
  read.set_revision(2);
  CHECK(bytes_for_100_reads() < kMiB);
  read.set_revision(0);
  read.set_count_only(false);
  read.set_range_end("l");
  read.set_limit(1);
  read.set_sort_target(etcdserverpb::RangeRequest::VALUE);
  read.set_sort_order(etcdserverpb::RangeRequest::ASCEND);
  const uint64_t sorted = bytes_for_100_reads();
  CHECK(sorted > 10 * kMiB);
  CHECK(sorted < 60 * kMiB);
}

TEST_CASE("the keys that one command deletes with leases are limited") {
  MachineFixture fixture;
  const auto grant = [&fixture](int64_t id) {
    etcdserverpb::LeaseGrantRequest request;
    request.set_id(id);
    request.set_ttl(60);
    REQUIRE(fixture.Do(kvd::internal::LEASE_GRANT, request).status.ok());
  };
  const auto attach = [&fixture](int64_t id, const std::string& key, size_t bytes) {
    etcdserverpb::PutRequest put = PutOf(key, std::string(bytes, 'v'));
    put.set_lease(id);
    REQUIRE(fixture.Do(PUT, put).status.ok());
  };
  const auto keys = [&fixture](int64_t id) { return KeysOfLease(fixture.store(), id).size(); };
  constexpr size_t kMiB = 1 << 20;
  constexpr size_t kFit = kLeaseDeletionBytesMax / kMiB;
  grant(1);
  grant(2);
  for (size_t i = 0; i < kFit + 5; ++i) attach(1, fmt::format("k{:03}", i), kMiB);
  attach(2, "other", 1);
  const Revision before = fixture.store().applied_state().revision;

  SECTION("a revoke must be repeated") {
    etcdserverpb::LeaseRevokeRequest request;
    request.set_id(1);
    CHECK(fixture.Do(kvd::internal::LEASE_REVOKE, request).status == LeaseHasMoreError());
    CHECK(keys(1) == 5);
    CHECK(Value(fixture.store(), fmt::format("k{:03}", kFit - 1)).empty());
    CHECK(Value(fixture.store(), fmt::format("k{:03}", kFit)).size() == kMiB);
    // Before kEndedLeaseVersion, the lease lives on, but the next leader does not restart its TTL.
    CHECK(fixture.store().mvcc()->FindLease(1)->remaining == 1);
    CHECK(fixture.Do(kvd::internal::LEASE_REVOKE, request).status.ok());
    CHECK_FALSE(fixture.store().mvcc()->FindLease(1).has_value());
    CHECK(fixture.store().applied_state().revision == before + 2);
  }
  SECTION("an expiry leaves the rest to the next one") {
    kvd::internal::LeaseExpiry expiry;
    expiry.set_term(fixture.entries().back()->term);
    for (const int64_t id : {1, 2}) {
      auto* expired = expiry.add_leases();
      expired->set_id(id);
      expired->set_granted(fixture.store().mvcc()->FindLease(id)->granted);
    }
    CHECK(fixture.Do(kvd::internal::LEASE_EXPIRE, expiry).status.ok());
    CHECK(keys(1) == 5);
    CHECK(keys(2) == 1);
    CHECK(fixture.Do(kvd::internal::LEASE_EXPIRE, expiry).status.ok());
    CHECK(fixture.store().mvcc()->Leases().empty());
    CHECK(fixture.store().applied_state().revision == before + 3);
  }
  SECTION("from version 4 on, the first command is final") {
    kvd::internal::ClusterVersion raise;
    raise.set_version(kEndedLeaseVersion);
    REQUIRE(fixture.Do(CLUSTER_VERSION, raise).status.ok());
    etcdserverpb::LeaseRevokeRequest revoke;
    revoke.set_id(1);
    kvd::internal::LeaseExpiry expiry;
    expiry.set_term(fixture.entries().back()->term);
    for (const int64_t id : {1, 2}) {
      auto* expired = expiry.add_leases();
      expired->set_id(id);
      expired->set_granted(fixture.store().mvcc()->FindLease(id)->granted);
    }
    if (GENERATE(true, false)) {
      CHECK(fixture.Do(kvd::internal::LEASE_EXPIRE, expiry).status.ok());
      CHECK(fixture.store().mvcc()->FindLease(2)->ended());
    } else {
      CHECK(fixture.Do(kvd::internal::LEASE_REVOKE, revoke).status == LeaseHasMoreError());
    }

    kvd::internal::LeaseCheckpoints renewal;
    renewal.set_term(expiry.term());
    renewal.add_checkpoints()->set_id(1);
    renewal.mutable_checkpoints(0)->set_granted(expiry.leases(0).granted());
    CHECK(fixture.Do(kvd::internal::LEASE_CHECKPOINT, renewal).status.ok());
    REQUIRE(fixture.machine().Flush().ok());
    fixture.CrashAndRecover();
    etcdserverpb::PutRequest put = PutOf("late", "v");
    put.set_lease(1);
    CHECK(fixture.Do(PUT, put).status == ToStatus(api::Error::kLeaseNotFound));
    etcdserverpb::LeaseGrantRequest again;
    again.set_id(1);
    CHECK(fixture.Do(kvd::internal::LEASE_GRANT, again).status ==
          ToStatus(api::Error::kLeaseExists));

    const auto continue_revoke = [&] {
      const std::string command = EncodeCommand(kvd::internal::LEASE_REVOKE, revoke);
      const EntryPtr entry = fixture.Append(EntryKind::kCommand, command + EncodeContinuesRevoke());
      return fixture.Apply({entry})[0].status;
    };
    CHECK(continue_revoke().ok());
    CHECK(keys(1) == 0);
    // A late continuation leaves the next lease with this ID alone.
    grant(1);
    attach(1, "next", 1);
    CHECK(continue_revoke() == ToStatus(api::Error::kLeaseNotFound));
    CHECK(keys(1) == 1);
  }
  CHECK(Value(fixture.store(), "k000").empty());
}

}  // namespace kv
