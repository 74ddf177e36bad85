// The settings and dependencies of a KvMachine and its KvBackend.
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
#include "server/kv/state_corruption.h"
#include "server/kv/state_directory.h"

namespace kv {

struct KvMachineOptions {
  rocksdb::Env* env = nullptr;
  std::string data_dir;  // Must exist. See state_directory.h for its layout.
  uint32_t max_cluster_version =
      kMaxClusterVersion;  // The member stops if the cluster needs a newer one.
  size_t memtable_bytes = size_t{28} << 20;
  size_t block_cache_bytes = size_t{40} << 20;
  size_t record_cache_bytes = size_t{52} << 20;
  // Apply ends its batch once Batch::cost() has reached this limit.
  uint64_t batch_cost_max = uint64_t{8} << 20;
  // CheckCommand refuses a command with more protobuf fields (proto/internal/parse.h).
  size_t command_fields_max = SIZE_MAX;
  KeyedHash record_cache_hash = KeyedHash();  // The hash should have a random secret.
  // Runs a task on a thread that may wait for the disk. Tasks may run in any order, and also after
  // the machine is destroyed; then they do nothing.
  std::function<void(absl::AnyInvocable<void() &&>)> work;
  // Runs a task like `work`, but after a delay. If it is empty, compactions never pause.
  std::function<void(absl::Duration, absl::AnyInvocable<void() &&>)> work_after = nullptr;
  // Called from any thread when writing the state failed. The owner must exit the process.
  std::function<void(const absl::Status&)> on_background_error;
  OpenDatabase open_database;  // If it is empty, the machine uses RocksDB.
  // Called on the apply loop with the changes of leases, after they are readable. May be empty.
  std::function<void(std::vector<LeaseChange>)> on_leases;
  // Receives all findings of damage. If it is null, damage that blocks an entry is fatal.
  std::shared_ptr<StateCorruption> corruption = nullptr;
  std::string corrupt_dir = {};  // The directory where Adopt leaves the files of a damaged state.
  bool read_only = false;        // Open changes no file, and the machine may only be read.
};

}  // namespace kv
