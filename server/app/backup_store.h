// Connects a node to the object stores of --backup-url and --restore-from, and verifies backups.
//
// Verification runs in a child process of the same binary, so that it can have a low priority and a
// disk error or a bug during replay cannot crash the member.
#pragma once

#include <atomic>
#include <memory>
#include <optional>

#include "server/app/config/config.h"

namespace kv {

class BackupStore {
 public:
  explicit BackupStore(const Config& config) : config_(config) {}  // `config` must outlive it.

  void AddTo(NodeConfig& node);  // This object must outlive the node.
  absl::Status CheckKeys() const;
  void Cancel() { cancelled_ = true; }  // Makes all calls to the stores fail. Thread-safe.

 private:
  absl::StatusOr<SnapshotInfo> Restore(rocksdb::Env* env, RestoreOptions restore) const;

  const Config& config_;
  std::atomic<bool> cancelled_ = false;
  std::unique_ptr<ObjectStore> store_;
};

// If this process is the child that verifies a backup, runs the verification and returns the exit
// status. Otherwise returns nullopt.
std::optional<int> RunIfVerification(int argc, char** argv);

}  // namespace kv
