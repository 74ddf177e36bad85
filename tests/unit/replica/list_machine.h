// A Machine for tests: its state is the list of applied commands.
#pragma once

#include <rocksdb/env.h>

#include <algorithm>
#include <atomic>
#include <string>
#include <vector>

#include "base/check.h"
#include "base/mutex.h"
#include "server/replica/proposal_id.h"
#include "server/replica/state_machine.h"
#include "storage/disk/files.h"

namespace kv::test {

class ListMachine final : public StateMachine {
 public:
  struct State {
    Position applied;
    raft::Members members;
    std::vector<std::string> commands;
  };

  // `founders` are the members as of position {1, 1}.
  explicit ListMachine(raft::Members initial_members) {
    state_.applied = {.index = 1, .term = 1};
    state_.members = std::move(initial_members);
    durable_ = state_;
  }

  std::vector<Reply> Apply(std::span<const Committed> run) override {
    MutexLock lock(mutex_);
    std::vector<Reply> replies;
    for (const Committed& committed : run.first(std::min(run.size(), run_max_))) {
      const Entry& entry = *committed.entry;
      KV_CHECK(entry.index == state_.applied.index + 1, "applied in order");
      state_.applied = entry.position();
      Reply reply;
      if (entry.kind == EntryKind::kCommand) {
        const std::string& command = state_.commands.emplace_back(WithoutId(entry.data));
        if (committed.wants_reply) reply.body = "did " + command;
        if (committed.wants_reply && command == "large") reply.body.resize(size_t{20} << 20);
        if (command == "refuse") reply.status = absl::FailedPreconditionError("as asked");
      } else if (entry.kind == EntryKind::kMembers) {
        state_.members = *raft::DecodeMembers(entry.data);
      }
      replies.push_back(std::move(reply));
    }
    ++runs_;
    return replies;
  }
  raft::Health health() const override { return raft::Health::kHealthy; }
  absl::Status DryRun(std::string_view) override { return absl::OkStatus(); }
  absl::Status CheckCommand(std::string_view command) const override {
    return WithoutId(command) == "malformed" ? absl::InvalidArgumentError("as asked")
                                             : absl::OkStatus();
  }
  Position applied() const override {
    MutexLock lock(mutex_);
    return state_.applied;
  }
  absl::StatusOr<Position> Durable() const override {
    MutexLock lock(mutex_);
    return durable_.applied;
  }
  uint32_t cluster_version() const override { return cluster_version_; }
  void SetClusterVersion(uint32_t version) { cluster_version_ = version; }
  uint64_t data_bytes() const override { return 0; }
  raft::Members members() const override {
    MutexLock lock(mutex_);
    return state_.members;
  }
  absl::Status Flush() override {
    MutexLock lock(mutex_);
    durable_ = state_;
    return absl::OkStatus();
  }
  absl::StatusOr<Snapshot> CreateSnapshot(const std::string& path) override {
    rocksdb::Env* env = rocksdb::Env::Default();
    State state = this->state();
    absl::Status made = CreateDirectory(env, path);
    if (!made.ok()) return made;
    std::string bytes;
    for (const std::string& command : state.commands) PutBytes(bytes, command);
    made = WriteFileAtomically(env, path + "/commands", bytes);
    if (!made.ok()) return made;
    return WriteManifest(env, path, state.applied, raft::Encode(state.members));
  }
  absl::Status InstallSnapshot(const Snapshot& snapshot) override {
    rocksdb::Env* env = rocksdb::Env::Default();
    auto bytes = ReadFile(env, snapshot.path + "/commands");
    if (!bytes.ok()) return bytes.status();
    State state;
    state.applied = snapshot.manifest.position;
    state.members = *raft::DecodeMembers(snapshot.manifest.members);
    for (ByteReader reader(**bytes); !reader.rest().empty();) {
      state.commands.emplace_back(reader.Bytes());
    }
    MutexLock lock(mutex_);
    state_ = std::move(state);
    durable_ = state_;
    ++installed_;
    return RemoveDirectory(env, snapshot.path);
  }

  State state() const {
    MutexLock lock(mutex_);
    return state_;
  }
  std::vector<std::string> commands() const { return state().commands; }
  int installed() const {
    MutexLock lock(mutex_);
    return installed_;
  }
  int runs() const {
    MutexLock lock(mutex_);
    return runs_;
  }
  // From now on, applies at most `max` entries at a time.
  void LimitRuns(size_t max) {
    MutexLock lock(mutex_);
    run_max_ = max;
  }
  // Loses everything that was not flushed.
  void Crash() {
    MutexLock lock(mutex_);
    state_ = durable_;
  }

 private:
  static std::string_view WithoutId(std::string_view command) {
    return command.substr(command.starts_with(ProposalIds::kField) ? ProposalIds::kBytes : 0);
  }

  std::atomic<uint32_t> cluster_version_ = 1;
  mutable Mutex mutex_;
  State state_ ABSL_GUARDED_BY(mutex_);
  State durable_ ABSL_GUARDED_BY(mutex_);
  int installed_ ABSL_GUARDED_BY(mutex_) = 0;
  int runs_ ABSL_GUARDED_BY(mutex_) = 0;
  size_t run_max_ ABSL_GUARDED_BY(mutex_) = SIZE_MAX;
};

}  // namespace kv::test
