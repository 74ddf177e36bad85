// The settings and dependencies of a KvStateMachine and its KvBackend.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "absl/time/time.h"
#include "base/keyed_hash.h"
#include "server/kv/cluster_version.h"
#include "server/kv/lease_commands.h"
#include "server/kv/sessions.h"
#include "server/kv/state_corruption.h"
#include "server/kv/state_directory.h"
#include "storage/mvcc/read_ahead.h"

namespace kv {

struct KvStateMachineOptions {
  rocksdb::Env* env = nullptr;
  std::string data_dir;  // Must exist. See state_directory.h for its layout.
  // The member stops if the cluster version rises above this.
  uint32_t max_cluster_version = kMaxClusterVersion;
  size_t memtable_bytes = size_t{28} << 20;
  size_t block_cache_bytes = size_t{40} << 20;
  size_t record_cache_bytes = size_t{52} << 20;
  // Apply ends its batch once Batch::cost() has reached this limit.
  uint64_t batch_cost_max = uint64_t{8} << 20;
  // CheckCommand rejects commands with more protobuf fields than this (proto/internal/parse.h).
  size_t command_fields_max = SIZE_MAX;
  KeyedHash record_cache_hash = KeyedHash();  // The hash should have a random secret.
  // Runs a task on a thread that may block on disk I/O. Tasks may run in any order, and do nothing
  // if they run after the state machine has been destroyed.
  std::function<void(absl::AnyInvocable<void() &&>)> work;
  // Like `work`, but runs the task after a delay. If unset, compactions never pause.
  std::function<void(absl::Duration, absl::AnyInvocable<void() &&>)> work_after = nullptr;
  ReadAhead::Threads read_ahead = {};  // Optional. They must outlive all reads.
  // Called from any thread when writing the state failed. The owner must exit the process.
  std::function<void(const absl::Status&)> on_background_error;
  OpenDatabase open_database;  // If unset, RocksDB is used.
  // Optional. Called on the apply loop with lease changes, once they are visible to readers.
  std::function<void(std::vector<LeaseChange>)> on_leases;
  // Collects reports of corruption. If null, corruption that blocks an entry is fatal.
  std::shared_ptr<StateCorruption> corruption = nullptr;
  std::string corrupt_dir = {};       // Where InstallSnapshot moves a corrupt state's files.
  bool read_only = false;             // Opens the state for reads only, without modifying any file.
  SessionLimits session_limits = {};  // Only tests may change them.
};

}  // namespace kv
