// Node is one member without its client port. Production runs one; tests and the simulation run
// several in one thread. It owns the replica and the state machine, and these parts:
//
//   DataDirectory  the disk: lock, identity, log and state
//   Startup        everything before the replica runs, founding, joining and recovery included
//   Membership     the member's place in its cluster, and the leader's changes of the members
//   WatchPeers     the other processes: their new addresses, and other clusters among them
//   Probation      stops a new cluster of one that another cluster counts as its member
//   SelfRepair     finds and reports damage on the disk
//   BackgroundTask optional work that the owner adds, such as the continuous backup
//
// It starts no thread, opens no socket and reads no clock except through Runtime and Network. Start
// returns at once and works on the node's own loop. An error has the reason and the next step, and
// changes nothing that a later start depends on. server/member/cluster/README.md follows a disk's
// path.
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
#include "server/member/membership.h"
#include "server/member/probation.h"
#include "server/member/restore_sources.h"
#include "server/member/self_repair.h"
#include "server/member/startup.h"
#include "server/member/state_check.h"

namespace kv {

// The options of all parts of a node. Node gives each part only its own.
struct NodeConfig : StartOptions {
  MembershipOptions membership;
  RepairOptions repair;
  ReplicaOptions replica;  // Node sets `data_dir` and the fields after it, except `command_suffix`.
  std::vector<BackgroundTask::Factory> tasks;

  std::function<CpuLoad()> cpu_load;  // It must not block. May be empty.
  ReplicaMetrics metrics;
  LeaseMetrics lease_metrics;
};

// The command that sets the cluster's machine version.
std::string RaiseClusterVersion(uint32_t version);

class Node {
 public:
  // The arguments must outlive the node. Calls to a destroyed node get "the member is stopping".
  Node(Runtime& runtime, Network& network, rocksdb::Env* env, ProcessHooks& process,
       NodeConfig config);
  // Unless Stop was called, this leaves the disk as a crash would.
  ~Node();
  Node(const Node&) = delete;
  Node& operator=(const Node&) = delete;

  // Calls `started` once, on the node's loop, unless the node stops first. OK means that replica()
  // and machine() may be used, and that the marker, if there is one, has confirmed the cluster.
  // It is not called while the node is halted (see membership_status()).
  void Start(absl::AnyInvocable<void(absl::Status) &&> started);
  // Call it instead of Start to tell operators why the node does not start.
  void ReportHalted(std::string reason) {
    context_.Report(cluster::State::kHalted, {std::move(reason)});
  }

  // Calls `done` on the node's loop when the state has the cluster's data, with all entries that
  // the disk records as committed. Clients must wait for that, because a disk that has joined
  // begins without keys and users. A state that is unreadable or has diverged waits for its repair,
  // but a stalled state is served as it is. Call it from any thread after the start. If the node
  // stops first, `done` is not called.
  void AwaitData(absl::AnyInvocable<void() &&> done);

  // Lets the background tasks finish, transfers leadership, waits at most `drain` for requests in
  // flight, writes the floor, and calls `stopped` on the node's loop. Call it once, from any
  // thread.
  void Stop(absl::Duration drain, absl::AnyInvocable<void() &&> stopped);

  // Asks the leader for the permit to stop, or to remove this member. If `done` gets OK, the
  // process may exit. Otherwise ask again. Thread-safe once Start has succeeded.
  void AskPermit(cluster::PermitReason reason, Membership::Answered done) {
    membership_->AskPermit(reason, std::move(done));
  }

  // The following accessors are valid once Start has succeeded.
  Replica& replica() { return *replica_; }
  KvMachine& machine() { return *machine_; }
  KvStore& store() { return machine_->store(); }
  KvBackend& backend() { return machine_->backend(); }
  LeaseManager& leases() { return *leases_; }
  const cluster::Identity& identity() const { return disk_.identity(); }
  // These two ask all background tasks (see BackgroundTask). Thread-safe.
  void DescribeTasks(kvd::v1::MemberStatus& status) const;
  bool TasksKeepEntriesThrough(Index index);

  // Thread-safe. May be called before Start.
  MembershipStatus membership_status() const { return context_.status(); }
  // `done` runs on the node's loop, or never if the node is destroyed before.
  void ReadNodeStatus(absl::AnyInvocable<void(cluster::NodeStatus) &&> done);
  // Asks all known processes for their status, and then reads the backup for at most
  // `backup_timeout`. This process comes first in the result. `done` runs on the node's loop.
  using FactsGathered = absl::AnyInvocable<void(cluster::RecoveryFacts) &&>;
  void GatherFacts(absl::Duration backup_timeout, FactsGathered done);
  // Gives up a cluster whose disks are all lost, or one side of a fork (`kvctl cluster forget`).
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
  void LookForData(absl::AnyInvocable<void() &&> done);
  void AddRunningStatus(cluster::NodeStatus& node_status) const;

  const NodeConfig config_;
  // Used on the node's loop. Other threads may use the components only once Start has succeeded.
  NodeContext context_;
  DataDirectory disk_;
  Startup startup_;
  SelfRepair repair_{context_, config_.repair, disk_, [this] { return startup_.node_status(); }};
  const std::unique_ptr<BackupSurvey> backups_ = NewBackupSurvey(config_.restore, context_);
  absl::AnyInvocable<void(absl::Status) &&> started_;
  // The next entry to apply, and when a status first showed it in the log.
  mutable std::pair<Index, absl::Duration> awaited_;
  Index commit_at_start_ = 0;
  std::unique_ptr<KvMachine> machine_;
  // `leases_` and `tasks_` form a reference cycle with `replica_`. So ~Node closes both,
  // destroys the replica, and only then destroys them.
  std::unique_ptr<LeaseManager> leases_;
  std::vector<std::unique_ptr<BackgroundTask>> tasks_;
  std::unique_ptr<Replica> replica_;
  std::unique_ptr<StateCheck> state_check_;
  std::unique_ptr<Membership> membership_;
  std::optional<Probation> probation_;
  bool superseded_ = false;  // AwaitSuccessor has begun.
};

}  // namespace kv
