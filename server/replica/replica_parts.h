// The settings and the dependencies of a Replica.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "base/runtime/runtime.h"
#include "server/raft/core.h"
#include "server/replica/health_stats.h"
#include "server/replica/network.h"
#include "server/replica/state_machine.h"
#include "storage/disk/disk_error.h"
#include "storage/log/log_store.h"
#include "storage/log/log_watermark.h"

namespace kv {

struct ReplicaOptions {
  absl::Duration tick = absl::Milliseconds(100);  // The value of --heartbeat-interval.
  raft::Options raft;
  uint32_t leader_priority = kDefaultLeaderPriority;
  size_t inflight_bytes_max = size_t{64} << 20;  // The limit for all pending proposals.
  // The state machine is flushed at the latest after this many bytes of applied log entries.
  size_t flush_log_bytes = size_t{16} << 20;
  std::string data_dir;  // Contains outgoing/ and incoming/, the directories for snapshots.
  // A cluster version that all members are known to support, even if they are not connected.
  uint32_t bootstrap_record_version = 1;
  std::set<MemberId> quarantined{};  // The initial value for Replica::Quarantine.
  // Returns the command that raises the cluster version to `version`, or nullopt if none is needed.
  // The leader calls it before the first command of its term and at each tick. `version` is the
  // highest one that every member supports if all are connected, and otherwise
  // `bootstrap_record_version`. Runs on the raft loop and must be cheap. May be empty.
  std::function<std::optional<std::string>(uint32_t version)> raise_cluster_version;
  // Returns bytes that the leader adds to each new command, given Replica::ClusterTime. Runs on the
  // raft loop. May be empty.
  std::function<std::string(std::optional<absl::Time> cluster_time)> command_suffix;
  // Called before a command is appended or forwarded. It may add to the command, or reject it with
  // an error. `now` is the uptime. Runs on the raft loop. May be empty.
  std::function<absl::Status(std::string& command, absl::Duration now)> admit_command;
};

// Callbacks for metrics. They run on the replica's loops. Each may be empty.
struct ReplicaMetrics {
  std::function<void(absl::Duration took, size_t bytes)> log_synced;
  std::function<void(absl::Duration took)> applied;
  std::function<void()> proposal_failed;
  std::function<void()> read_failed;
  std::function<void(MemberId leader)> leader_changed;     // `leader` is 0 if none is known.
  std::function<void(absl::Duration took)> snapshot_sent;  // Called only if the transfer succeeded.
  std::function<void(absl::Duration took)> snapshot_installed;
};

// The dependencies of a Replica. The raw pointers must stay valid until it is destroyed.
struct ReplicaParts {
  Runtime* runtime = nullptr;
  Network* network = nullptr;
  StateMachine* machine = nullptr;
  rocksdb::Env* env = nullptr;          // The file system of ReplicaOptions::data_dir.
  std::unique_ptr<LogStore> log_store;  // The LogWriter takes ownership of this and `watermark`.
  std::unique_ptr<LogWatermark> watermark;
  // Called after a disk failure, and must exit the process. If it returns, the replica acknowledges
  // nothing more.
  std::function<void(const absl::Status& error)> fatal = RequireDisk;
  // Returns the last index that a member is known to have acknowledged, as recorded in the
  // replicated log. Runs on any thread. May be empty.
  std::function<Index(MemberId)> acknowledged_in_log;
  // Called on any thread when a peer proves that this member has lost acknowledged data, for
  // example because an old copy of its disk was restored. The member must then stop. May be empty.
  std::function<void(std::string evidence)> on_stale_disk;
  // Called after rejecting a process from another cluster that mistook this member for one of its
  // peers. `caller` is unverified. May be empty.
  std::function<void(LocalIdentity caller)> on_foreign_cluster;
  // Called on the raft loop for every leader change, in order, with 0 if no leader is known.
  // term(), leader() and Status() already return the new values. May be empty.
  std::function<void(MemberId leader)> on_leader_change;
  // Called on the raft loop when this leader begins to transfer its leadership, and possibly again
  // during the transfer. May be empty.
  std::function<void()> on_transfer;
  // On the leader, called once for each committed entry that is not applied yet, in log order. Runs
  // on the raft loop. May be empty.
  std::function<void(const Entry&)> on_committed;
  std::function<CpuLoad()> cpu_load;       // Runs on the raft loop. May be empty.
  std::function<absl::Time()> wall_clock;  // If empty, this member has no cluster time.
  ReplicaMetrics metrics;
};

}  // namespace kv
