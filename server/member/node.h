// Node is a complete cluster member except for the client port. A kvd process runs one node, while
// tests and the simulation run several in one thread. It owns the replica, the state machine and:
//
//   DataDirectory  the lock, identity, log and state
//   Startup        bootstrap, join and disaster recovery, before the replica runs
//   Membership     this member's registration and, on the leader, membership changes
//   WatchPeers     detects peers that have moved or belong to another cluster
//   Probation      stops a member that lost its disk and bootstrapped a new cluster by mistake
//   SecondVoter    delays clients after a restore until two voters have the data
//   SelfRepair     finds and reports corruption on the disk
//   BackgroundTask optional work that the owner adds, such as the continuous backup
//
// A node uses threads, sockets and clocks only through Runtime and Network. Start returns
// immediately and continues on the node's loop. A startup error states the cause and what to do
// next, and changes nothing that a later start depends on. See server/member/cluster/README.md for
// the life cycle of a data directory.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "absl/time/time.h"
#include "server/member/background_task.h"
#include "server/member/context.h"
#include "server/member/data_directory.h"
#include "server/member/membership/membership.h"
#include "server/member/probation.h"
#include "server/member/restore_sources.h"
#include "server/member/second_voter.h"
#include "server/member/self_repair.h"
#include "server/member/startup.h"
#include "server/member/state_check.h"

namespace kv {

// The options of all parts of a node. Node passes each part only the options that it needs.
struct NodeConfig : StartOptions {
  MembershipOptions membership;
  RepairOptions repair;
  ReplicaOptions replica;  // Node sets `data_dir` and the fields after it, except `command_suffix`.
  std::vector<BackgroundTask::Factory> tasks;

  std::function<CpuLoad()> cpu_load;  // Optional. The function must not block.
  ReplicaMetrics metrics;
  LeaseMetrics lease_metrics;
};

// Returns the Raft command that raises the cluster version to `version`.
std::string RaiseClusterVersion(uint32_t version);

class Node {
 public:
  // The arguments must outlive the node. Calls to a destroyed node get "the member is stopping".
  Node(Runtime& runtime, Network& network, rocksdb::Env* env, ProcessHooks& process,
       NodeConfig config);
  // Destroying a node without calling Stop leaves the disk as a crash would.
  ~Node();
  Node(const Node&) = delete;
  Node& operator=(const Node&) = delete;

  // Calls `started` once, on the node's loop, unless the node stops first. OK means that replica()
  // and machine() may be used and that the bootstrap marker, if any, matches this cluster. The
  // callback is not called while the node is halted (see membership_status()).
  void Start(absl::AnyInvocable<void(absl::Status) &&> started);
  // Call it instead of Start to tell operators why the node does not start.
  void ReportHalted(std::string reason) {
    context_.Report(cluster::State::kHalted, {std::move(reason)});
  }

  // Calls `done` on the node's loop once the state holds the cluster's data, including all entries
  // recorded on disk as committed. Clients must wait for this, because a newly joined member has no
  // keys or users. It also waits for an unreadable or diverged state to be repaired, but not for a
  // state that merely can't apply further entries. Thread-safe after startup. `done` is not called
  // if the node stops first.
  void AwaitData(absl::AnyInvocable<void() &&> done);

  // Shuts down gracefully: lets the background tasks finish, transfers leadership, waits up to
  // `drain` for requests in flight, writes the log watermark, and calls `stopped` on the node's
  // loop. Call it once, from any thread.
  void Stop(absl::Duration drain, absl::AnyInvocable<void() &&> stopped);

  // Asks the leader for the restart lock, or to remove this member. The process may exit if `done`
  // gets OK, and should retry otherwise. Thread-safe once Start has succeeded.
  void RequestRestartLock(cluster::StopReason reason, Membership::Answered done) {
    membership_->RequestRestartLock(reason, std::move(done));
  }

  // The following accessors are valid once Start has succeeded.
  Replica& replica() { return *replica_; }
  KvStateMachine& machine() { return *machine_; }
  KvStore& store() { return machine_->store(); }
  KvBackend& backend() { return machine_->backend(); }
  LeaseManager& leases() { return *leases_; }
  const cluster::Identity& identity() const { return disk_.identity(); }
  // These two forward to every BackgroundTask. Thread-safe.
  void DescribeTasks(kvd::v1::MemberStatus& status) const;
  bool TasksKeepEntriesThrough(Index index);

  // Thread-safe. May be called before Start.
  MembershipStatus membership_status() const { return context_.status(); }
  // Whether store() exists yet. Call it only on the node's loop.
  bool has_store() const { return machine_ != nullptr; }
  // `done` runs on the node's loop, unless the node is destroyed first.
  void ReadNodeStatus(absl::AnyInvocable<void(cluster::NodeStatus) &&> done);
  // Collects the status of all known peers, with this node first, and then spends up to
  // `backup_timeout` reading the backup. `done` runs on the node's loop.
  using FactsGathered = absl::AnyInvocable<void(cluster::RecoveryFacts) &&>;
  void GatherFacts(absl::Duration backup_timeout, FactsGathered done);
  // Abandons a cluster that has lost all its disks, or one side of a fork (`kvctl recover forget`).
  void ForgetCluster(uint64_t cluster_id, absl::AnyInvocable<void(absl::Status) &&> done);

 private:
  void Run(MemberData data);
  void MakeReplica(MemberData data);
  void FinishTasks(Loop::Task then);
  void OnStarted(absl::Status status);
  void Halt(std::string reason, Loop::Task stopped = [] {});
  void OnSuperseded(uint64_t by);
  Task<> AwaitSuccessor(Position base, std::vector<EntryPtr> entries);
  absl::Status ForgetSuperseded(uint64_t cluster_id);
  bool IsReplaying() const;
  void ResumeLeasesAfterReplay();
  void LookForData(absl::AnyInvocable<void() &&> done);
  void AddRunningStatus(cluster::NodeStatus& node_status) const;

  const NodeConfig config_;
  // These components belong to the node's loop. Other threads may use them only once Start has
  // succeeded.
  NodeContext context_;
  DataDirectory disk_;
  Startup startup_;
  SelfRepair repair_{context_, config_.repair, disk_, [this] { return startup_.node_status(); }};
  const std::unique_ptr<BackupSurvey> backups_ = NewBackupSurvey(config_.restore, context_);
  absl::AnyInvocable<void(absl::Status) &&> started_;
  // For detecting a stuck state machine: the index of the next entry to apply, and the time when a
  // status report first saw that entry in the log.
  mutable Index awaited_index_ = 0;
  mutable absl::Duration awaited_since_;
  Index commit_at_start_ = 0;
  std::unique_ptr<KvStateMachine> machine_;
  // `leases_` and `tasks_` form a reference cycle with `replica_`. So ~Node first closes the lease
  // manager and the tasks, then destroys the replica, and only then destroys those two.
  std::unique_ptr<LeaseManager> leases_;
  std::vector<std::unique_ptr<BackgroundTask>> tasks_;
  std::unique_ptr<Replica> replica_;
  std::unique_ptr<StateCheck> state_check_;
  std::unique_ptr<Membership> membership_;
  std::optional<Probation> probation_;
  SecondVoter second_voter_{context_, disk_, config_.membership.reconciler.max_voters};
  bool superseded_ = false;  // Another cluster has replaced this one. Set by AwaitSuccessor.
};

}  // namespace kv
