// The settings of a node, and what its parts share: the runtime, the node's loop, the log, and the
// status that operators see.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "absl/time/time.h"
#include "base/mutex.h"
#include "server/backup/options.h"
#include "server/cluster/bootstrap.h"
#include "server/cluster/slots.h"
#include "server/kv/kv_machine.h"
#include "server/kv/lease_manager.h"
#include "server/replica/replica.h"
#include "server/runtime/loop_handle.h"
#include "server/runtime/runtime.h"
#include "storage/disk/disk_space.h"
#include "storage/snapshot/restore.h"

namespace kv {

enum class LineLevel { kDebug, kInfo, kWarn };

inline constexpr std::string_view kRestoreFromKvctl = "-";

// What a node knows about damage on its disk, as kvd.v1.DiskHealth describes it.
struct DiskHealth {
  std::string damage = {};
  std::string next_step = {};
  bool needs_operator = false;
  absl::Time last_repair = absl::UnixEpoch();
  absl::Time last_scrub = absl::UnixEpoch();
};

struct NodeConfig {
  std::string name = "default";
  std::string data_dir;                                // Without a trailing slash.
  std::vector<cluster::ListedMember> initial_cluster;  // Sorted by name; holds `name`.
  // The error if --initial-cluster does not list this member correctly; else empty. It matters only
  // if the disk becomes blank, because a member does not need that list.
  std::string initial_cluster_fault;
  std::string initial_cluster_token;
  bool initial_cluster_exists = false;
  // Instead of initial_cluster: the members find each other. After a contradiction the process
  // does not end: it stays up as HALTED.
  std::optional<cluster::Discovery> discovery;
  // Null where the platform has none; `marker` sets Discovery::has_marker. They outlive the node.
  cluster::DesiredSource* desired = nullptr;
  cluster::NamesSource* names = nullptr;
  cluster::MarkerStore* marker = nullptr;
  std::vector<std::string> peer_urls;    // Advertised to the other members.
  bool peer_urls_are_guessed = false;    // If so, a member keeps those that it has published.
  std::vector<std::string> client_urls;  // Advertised to clients.
  std::string version;                   // Of this build.
  uint32_t machine_version = kMachineVersion;

  // --force-new-cluster: the cluster that is lost except for this member's disk, which creates a
  // new one with its data (server/cluster/force.h). 0: none. Ignored if the disk has another
  // cluster.
  uint64_t force_new_cluster = 0;
  bool force_discards_newer = false;  // The flag has the suffix kDiscardNewer.
  // Under discovery: a backup that a cluster of one founder begins with. Empty: no data.
  // kRestoreFromKvctl: the founder waits until kvctl has restored one into its data directory.
  std::string restore_from;
  RestoreOptions restore_order;
  // Set if `restore_from` is the URL of a continuous backup. Does what AddRestore does for a file.
  std::function<absl::StatusOr<SnapshotInfo>(rocksdb::Env*, RestoreOptions)> restore_archive;
  backup::Options backup;

  absl::Duration tick = absl::Milliseconds(100);
  raft::Options raft;
  size_t inflight_bytes_max = size_t{64} << 20;
  size_t command_fields_max = SIZE_MAX;  // Of a command that another member forwards.
  size_t flush_log_bytes = size_t{16} << 20;
  size_t log_memtable_bytes = size_t{16} << 20;
  size_t memtable_bytes = size_t{28} << 20;
  size_t block_cache_bytes = size_t{40} << 20;
  size_t record_cache_bytes = size_t{52} << 20;

  absl::Duration state_check_interval = absl::Minutes(1);
  absl::Duration scrub_interval = absl::Hours(24);           // Zero: no scrubber.
  absl::Duration acknowledged_interval = absl::Seconds(10);  // server/cluster/acknowledged.h

  cluster::ReconcilerOptions reconciler;
  bool count_decides = true;  // False: the desired count is used for founding only.
  absl::Duration desired_poll_interval = absl::Seconds(10);  // Of the leader.

  std::function<absl::Time()> now =
      absl::UnixEpoch;  // The time of day, for the history of repairs.
  std::function<std::optional<DiskSpace>()> measure_disk;  // Empty: the disk has no limit.
  OpenDatabase open_database;  // RocksDB under the node's Env when empty.
  // Called after the identity was read and before any network traffic: the place to open ports. May
  // be empty.
  std::function<absl::Status()> disk_taken;
  std::function<void(LineLevel, std::string_view line)> log;
  // The process must end, for this reason: the disk failed, or it lost acknowledged data. May
  // return; the node sends nothing more that others could rely on. Called on any loop.
  std::function<void(std::string_view message)> fatal;
  // This member was removed, and its disk says so: the process may end without an error. If empty,
  // `fatal` is called.
  std::function<void(std::string_view message)> removed;
  // The process must begin again at once, as after a crash. If empty, `fatal` is called.
  std::function<void(std::string_view message)> restart;
  // The member's cluster was given up for another one. The process stays up, but must stop serving
  // clients. Called on the node's loop. May be empty.
  std::function<void()> superseded;
  ReplicaMetrics metrics;
  LeaseMetrics lease_metrics;
};

// The membership of a process, as an operator sees it.
struct MembershipStatus {
  cluster::State state = cluster::State::kBlank;
  // The reasons why the process does not serve clients yet, each with names. When halted:
  // the contradiction. Empty: nothing.
  std::vector<std::string> waits;
  std::vector<std::string> warnings;  // Problems to fix, although the process serves.
  DiskHealth disk;
};

// Node owns it. It outlives all parts of the node, which run on `loop`.
class NodeContext {
 public:
  NodeContext(Runtime& its_runtime, Network& its_network, rocksdb::Env* its_env,
              NodeConfig settings)
      : runtime(its_runtime), network(its_network), env(its_env), config(std::move(settings)) {
    handle->Open(loop.get());
  }

  void Info(std::string_view line) const { config.log(LineLevel::kInfo, line); }
  void Warn(std::string_view line) const { config.log(LineLevel::kWarn, line); }

  // Runs `task` on the loop after `delay`, if the node is still active then.
  void After(absl::Duration delay, Loop::Task task) {
    loop->PostAfter(delay, [this, task = std::move(task)]() mutable {
      if (active) std::move(task)();
    });
  }

  // These four are thread-safe.
  void Report(cluster::State state, std::vector<std::string> waits) {
    const MutexLock lock(mutex_);
    status_.state = state;
    status_.waits = std::move(waits);
  }
  void SetWarnings(std::vector<std::string> warnings) {
    const MutexLock lock(mutex_);
    status_.warnings = std::move(warnings);
  }
  void SetDiskHealth(DiskHealth health) {
    const MutexLock lock(mutex_);
    status_.disk = std::move(health);
  }
  MembershipStatus status() const {
    const MutexLock lock(mutex_);
    return status_;
  }

  Runtime& runtime;
  Network& network;
  rocksdb::Env* const env;
  const NodeConfig config;
  bool active = true;  // False once the node stops or halts: its parts then start nothing new.
  const std::shared_ptr<LoopHandle> handle = std::make_shared<LoopHandle>();
  const std::unique_ptr<Executor> work = runtime.NewWorkQueue("machine-work", /*threads_max=*/2);
  const std::unique_ptr<Loop> loop = runtime.NewSequence("node");

 private:
  mutable Mutex mutex_;
  MembershipStatus status_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv
