#include "tests/unit/kv/machine_fixture.h"

#include <google/protobuf/message_lite.h>
#include <algorithm>
#include <catch2/catch_test_macros.hpp>
#include <cstdio>
#include <cstdlib>
#include <random>
#include <utility>

#include "base/status.h"

namespace kv {

uint64_t Dice::Next() {
  state_ += 0x9e3779b97f4a7c15;
  uint64_t mixed = state_;
  mixed = (mixed ^ (mixed >> 30)) * 0xbf58476d1ce4e5b9;
  mixed = (mixed ^ (mixed >> 27)) * 0x94d049bb133111eb;
  return mixed ^ (mixed >> 31);
}

std::string EncodeCommand(kvd::internal::Kind kind, const google::protobuf::MessageLite& body) {
  kvd::internal::Command command;
  command.set_kind(kind);
  command.set_min_version(1);
  command.set_body(body.SerializeAsString());
  return command.SerializeAsString();
}

std::vector<std::string> KeysOfLease(const KvStore& store, int64_t lease) {
  std::vector<std::string> keys;
  const absl::Status status = store.Latest().VisitAttached(lease, [&keys](std::string_view key) {
    keys.emplace_back(key);
    return absl::OkStatus();
  });
  REQUIRE(status.ok());
  return keys;
}

MachineFixture::MachineFixture(size_t record_cache_bytes, rocksdb::Env* env) {
  options_.env = env;
  options_.data_dir = path();
  options_.max_cluster_version = kVersion;
  options_.memtable_bytes = size_t{4} << 20;
  options_.record_cache_bytes = record_cache_bytes;
  options_.batch_cost_max = uint64_t{16} << 10;
  options_.work = [this](absl::AnyInvocable<void()&&> task) { work_.push_back(std::move(task)); };
  options_.work_after = [this](absl::Duration, absl::AnyInvocable<void()&&> task) {
    ++rests_;
    work_.push_back(std::move(task));
  };
  raft::Members members;
  members.voters = {1};
  const absl::Status bootstrapped =
      KvStateMachine::Create(options_, {.index = 1, .term = 1}, members);
  INFO(Describe(bootstrapped));
  REQUIRE(bootstrapped.ok());
  Open();
}

MachineFixture::~MachineFixture() = default;

void MachineFixture::Open() {
  absl::StatusOr<std::unique_ptr<KvStateMachine>> machine = KvStateMachine::Open(options_);
  INFO(Describe(machine.status()));
  REQUIRE(machine.ok());
  machine_ = *std::move(machine);
}

void MachineFixture::Close() {
  machine_.reset();
  work_.clear();
}

EntryPtr MachineFixture::Append(EntryKind kind, std::string data) {
  entries_.push_back(MakeEntry(entries_.size() + 2, 1, kind, std::move(data)));
  return entries_.back();
}

std::vector<Reply> MachineFixture::Apply(const std::vector<EntryPtr>& entries, size_t run) {
  std::vector<Reply> replies;
  while (replies.size() < entries.size()) {
    std::vector<Committed> committed;
    for (size_t i = replies.size(); i < std::min(replies.size() + run, entries.size()); ++i) {
      committed.push_back({.entry = entries[i], .wants_reply = true});
    }
    for (Reply& reply : machine_->Apply(committed)) replies.push_back(std::move(reply));
  }
  return replies;
}

Reply MachineFixture::Do(kvd::internal::Kind kind, const google::protobuf::MessageLite& body) {
  return Apply({Append(EntryKind::kCommand, EncodeCommand(kind, body))}).front();
}

bool MachineFixture::WorkOnce() {
  if (work_.empty()) return false;
  absl::AnyInvocable<void() &&> task = std::move(work_.front());
  work_.pop_front();
  std::move(task)();
  return true;
}

void MachineFixture::Work() {
  while (WorkOnce()) {
  }
}

void MachineFixture::CrashAndRecover() {
  Close();
  Open();
  const Index applied = machine_->applied().index;
  REQUIRE(applied <= entries_.size() + 1);
  Apply({entries_.begin() + static_cast<std::ptrdiff_t>(applied - 1), entries_.end()});
}

}  // namespace kv
