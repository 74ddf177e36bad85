// Node is one member without its client port. Production runs one; tests and the simulation run
// several in one thread.
//
// It starts no thread, opens no socket and reads no clock except through Runtime and Network. Start
// returns at once and works on the node's own loop: it locks the data directory, reads the disk's
// identity, founds or joins a cluster if the disk is blank, opens log and state, and starts the
// Replica (server/README.md, "How a disk becomes a member"). An error is one sentence with the
// reason and the next step, and changes nothing that a later start depends on.
//
//   <data>/LOCK        held while the process lives
//   <data>/identity    who this disk is (server/cluster/identity.h)
//   <data>/member/     log/ (with log/FLOOR), STATE, state-N/, incoming/, outgoing/
//   <data>/restore/    a backup with which this disk founds a cluster (storage/restore.h)
//   <data>/removed-*/  under discovery: data of the disk's former member, until the new one votes
//   <data>/superseded-*/  the same if that member's cluster was given up: an operator deletes it
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "absl/time/time.h"
#include "base/mutex.h"
#include "server/cluster/bootstrap_driver.h"
#include "server/cluster/force.h"
#include "server/cluster/forming.h"
#include "server/cluster/lone_voter.h"
#include "server/cluster/peer_survey.h"
#include "server/kv/kv_machine.h"
#include "server/kv/lease_keeper.h"
#include "server/node/member_keeper.h"
#include "server/node/state_check.h"
#include "server/replica/replica.h"
#include "server/replica/serve_on_loop.h"
#include "server/runtime/loop_handle.h"
#include "server/runtime/runtime.h"
#include "storage/restore.h"

namespace rocksdb {
class Env;
class FileLock;
}  // namespace rocksdb

namespace kv {

using cluster::kFoundingPosition;
using cluster::kRestoredPosition;

enum class LineLevel { kDebug, kInfo, kWarn };

// The command that sets the cluster's machine version.
std::string RaiseClusterVersion(uint32_t version);

struct NodeConfig {
  std::string name = "default";
  std::string data_dir;
  std::vector<cluster::Listed> initial_cluster;  // Sorted by name; holds `name`.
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
  std::vector<std::string> client_urls;  // Advertised to clients.
  std::string version;                   // Of this build.
  uint32_t machine_version = kMachineVersion;

  // --force-new-cluster: the cluster that is lost except for this member's disk, which founds a new
  // one with its data (server/cluster/force.h). 0: none. Ignored if the disk has another cluster.
  uint64_t force_new_cluster = 0;
  // Under discovery: a backup that a cluster of one founder begins with. Empty: no data.
  std::string restore_from;
  RestoreOrder restore_order;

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
  absl::Duration note_interval = absl::Seconds(10);  // server/cluster/acknowledged.h

  cluster::ReconcilerOptions reconciler;
  bool count_decides = true;  // False: the desired count is used for founding only.
  absl::Duration desired_poll_interval = absl::Seconds(10);  // Of the leader.

  OpenDatabase open_database;  // RocksDB under the node's Env when empty.
  // Called after the identity was read and before any network traffic: the place to open ports. May
  // be empty.
  std::function<absl::Status()> disk_taken;
  std::function<void(LineLevel, std::string_view line)> log;
  // The process must end, for this reason: the disk failed, or it lost acknowledged data. May
  // return; the node sends nothing more that others could rely on. Called on any loop.
  std::function<void(std::string_view sentence)> fatal;
  // This member was removed, and its disk says so: the process may end without an error. If empty,
  // `fatal` is called.
  std::function<void(std::string_view sentence)> removed;
  ReplicaMetrics metrics;
  LeaseMetrics lease_metrics;
};

// The membership of a process, as an operator sees it.
struct MembershipStatus {
  cluster::State state = cluster::State::kBlank;
  // The reasons why the process does not serve clients yet, each with names. When halted:
  // the contradiction. Empty: nothing.
  std::vector<std::string> waits;
};

class Node {
 public:
  // The references outlive the node. It answers later requests with "the member is stopping".
  Node(Runtime& runtime, Network& network, rocksdb::Env* env, NodeConfig config);
  // Without Stop the disk is left as by a crash.
  ~Node();
  Node(const Node&) = delete;
  Node& operator=(const Node&) = delete;

  // `started` is called once, on the node's loop: OK when replica() and machine() may be used, or
  // an error. It is not called if the node is stopped or destroyed before. Under discovery a
  // contradiction is no error: the node halts (membership_status()). OK then also waits for the
  // marker.
  void Start(absl::AnyInvocable<void(absl::Status) &&> started);

  // Once started: calls `done` on the node's loop when the state is one of this cluster. A disk
  // that joined begins empty, without the keys and the users, so it must not answer clients yet.
  // `done` is not called if the node is stopped before. Any thread.
  void AwaitData(absl::AnyInvocable<void() &&> done);

  // Transfers leadership, waits at most `drain` for requests in flight, writes the floor, then
  // calls `stopped` on a loop of the node's. Any thread, once, in any state.
  void Stop(absl::Duration drain, absl::AnyInvocable<void() &&> stopped);

  // Once started: asks the leader whether this process may stop, or removes this member. `done`
  // gets an empty string if the process may end now; otherwise the reason to wait, or an error if
  // no leader answered: ask again. Any thread; `done` runs on a loop of the node's.
  void AskPermit(cluster::PermitReason reason, MemberKeeper::Answered done) {
    keeper_->AskPermit(reason, std::move(done));
  }
  void Leave(MemberKeeper::Answered done) { keeper_->Leave(std::move(done)); }

  // Once started.
  Replica& replica() { return *replica_; }
  KvMachine& machine() { return *machine_; }
  LeaseKeeper& leases() { return *leases_; }
  const cluster::Identity& identity() const { return identity_; }

  // At any time, from any thread.
  MembershipStatus membership_status() const;
  // `done` runs on the node's loop, or never if the node is destroyed before.
  void ReadNodeStatus(absl::AnyInvocable<void(cluster::NodeStatus) &&> done);
  // Asks all processes that this one knows for their status. Its own is the first; `done` as above.
  void SurveyPeers(cluster::PeersSurveyed done);
  // An operator gives up a cluster whose disks are all lost. An error says why that is refused.
  void ForgetCluster(uint64_t cluster_id, absl::AnyInvocable<void(absl::Status) &&> done);

 private:
  // The open database of the log, until the replica takes it.
  struct OpenLog {
    std::unique_ptr<LogStore> store;
    std::unique_ptr<Floor> floor;
    raft::StoredState stored;
  };
  // The only voter of a cluster, while it asks whether it may lead (lone_voter.h).
  struct SoleVoter {
    OpenLog log;
    cluster::LoneVoter voter;
    absl::Duration since;
    std::optional<absl::Duration> logged;
  };

#define KV_NODE_LOOP ABSL_EXCLUSIVE_LOCKS_REQUIRED(*loop_)
  // From Start to the replica, in this order (node.cc).
  void TakeLock() KV_NODE_LOOP;
  absl::Status LoadIdentity() KV_NODE_LOOP;
  absl::Status CheckName() const KV_NODE_LOOP;
  absl::Status PrepareRestore() KV_NODE_LOOP;
  absl::Status CheckPromisedBackup() const KV_NODE_LOOP;
  std::string HeldBackup() const { return restore_ ? restore_->order.Describe() : ""; }
  absl::Status OpenPorts() KV_NODE_LOOP;
  void BecomeMember() KV_NODE_LOOP;
  void MakeBootstrap() KV_NODE_LOOP;
  cluster::BootstrapOptions MakeBootstrapOptions() const;
  void OnMember(absl::Status status) KV_NODE_LOOP;
  absl::StatusOr<OpenLog> OpenData() KV_NODE_LOOP;
  absl::Status CreateData() KV_NODE_LOOP;
  absl::Status CreateState(Position at) KV_NODE_LOOP;
  raft::Members FirstMembers() const KV_NODE_LOOP;
  absl::StatusOr<std::unique_ptr<LogStore>> OpenLogStore(bool create) KV_NODE_LOOP;
  KvMachineOptions MachineOptions();
  void StartReplica(OpenLog log) KV_NODE_LOOP;
  void KeepLeases() KV_NODE_LOOP;
  void ServeLeases();
  void KeepMembers() KV_NODE_LOOP;
  void LookForData(absl::AnyInvocable<void() &&> done) KV_NODE_LOOP;
  void Answer(absl::Status status) KV_NODE_LOOP;
  void Close() KV_NODE_LOOP;

  // The membership duties of a running member (node_membership.cc).
  void TickMembership() KV_NODE_LOOP;
  void TickMembershipLater() KV_NODE_LOOP;
  void LogMissingLeader(const ReplicaStatus& status) KV_NODE_LOOP;
  void Publish(const raft::CoreStatus& core) KV_NODE_LOOP;
  void NotePublished() KV_NODE_LOOP;
  std::string OwnRecord(const raft::Members& members) const KV_NODE_LOOP;
  void Change(raft::MemberChange change, std::string_view what) KV_NODE_LOOP;
  void EndAsRemoved() KV_NODE_LOOP;
  void EndAsStale(std::string_view evidence) KV_NODE_LOOP;
  void EndAsSuperseded(uint64_t by) KV_NODE_LOOP;
  std::string StaleNextStep() const KV_NODE_LOOP;
  void EndAs(cluster::State state, std::string sentence) KV_NODE_LOOP;

  // Discovery (node_discovery.cc).
  absl::Status CheckSlot() const KV_NODE_LOOP;
  void ChooseNextUuid() KV_NODE_LOOP;
  void BeginAnew() KV_NODE_LOOP;
  absl::Status PutAside() KV_NODE_LOOP;
  void RemoveOldCopies() KV_NODE_LOOP;
  void ConfirmSoleVoter(OpenLog log) KV_NODE_LOOP;
  void LookForOtherMembers() KV_NODE_LOOP;
  void OnOthersSurveyed(const cluster::Others& others,
                        const std::vector<cluster::PeerStatus>& seen) KV_NODE_LOOP;
  void TickMarker() KV_NODE_LOOP;
  void CarryOut(cluster::Forming::Output output) KV_NODE_LOOP;
  void Halt(std::string sentence) KV_NODE_LOOP;
  void SetMembershipStatus(cluster::State state, std::vector<std::string> waits);

  // Recovery of a lost cluster, and the status of this process and others (node_recovery.cc).
  bool MustForce() const KV_NODE_LOOP;
  void ForceNewCluster() KV_NODE_LOOP;
  void ConfirmLoss(cluster::ForceFacts facts, int rounds) KV_NODE_LOOP;
  void ConfirmLossLater(cluster::ForceFacts facts, int rounds) KV_NODE_LOOP;
  void OnLossSurveyed(cluster::ForceFacts facts, int rounds) KV_NODE_LOOP;
  absl::Status FoundFromOwnData() KV_NODE_LOOP;
  absl::Status BecomeOnlyFounder() KV_NODE_LOOP;
  absl::Status PrepareBackup() KV_NODE_LOOP;
  cluster::NodeStatus OwnNodeStatus() const KV_NODE_LOOP;
  void AddRunningStatus(cluster::NodeStatus& node_status) const KV_NODE_LOOP;
  void AskStatus(const std::vector<cluster::Listed>& others,
                 cluster::PeersSurveyed done) KV_NODE_LOOP;
#undef KV_NODE_LOOP
  void Log(LineLevel level, std::string_view line) const { config_.log(level, line); }
  std::string Path(std::string_view name) const;

  // Constant after construction.
  Runtime& runtime_;
  Network& network_;
  rocksdb::Env* const env_;
  const NodeConfig config_;
  const std::shared_ptr<LoopHandle> handle_;

  // Owned by the loop. Other threads use what Start made only after `started`.
  rocksdb::FileLock* lock_ = nullptr;
  std::optional<absl::Duration> lock_reported_;
  cluster::Identity identity_;
  absl::AnyInvocable<void(absl::Status) &&> started_;
  absl::AnyInvocable<void() &&> stopped_;
  bool stopping_ = false;
  bool changing_ = false;  // This node has proposed a change of the members; no result yet.
  std::optional<PendingRestore> restore_;  // The backup that the new state is made from.
  bool halted_ = false;
  bool ports_open_ = false;
  bool copies_gone_ = false;  // No removed-* directory is left.
  std::optional<absl::Duration> marker_logged_;
  absl::Duration leaderless_logged_;
  std::unique_ptr<cluster::Forming> forming_;  // If there is a marker.

  mutable Mutex membership_mutex_;
  MembershipStatus membership_status_ ABSL_GUARDED_BY(membership_mutex_);

  std::unique_ptr<Executor> work_loop_;  // Outlives the machine, which posts to it.
  std::unique_ptr<KvMachine> machine_;
  // Machine and replica call the keeper, which uses both. So it is closed before they are
  // destroyed, and destroyed after them.
  std::unique_ptr<LeaseKeeper> leases_;
  std::unique_ptr<Replica> replica_;
  std::unique_ptr<StateCheck> state_check_;
  std::unique_ptr<MemberKeeper> keeper_;
  std::unique_ptr<cluster::BootstrapDriver> bootstrap_;
  std::unique_ptr<SoleVoter> sole_voter_;
  std::unique_ptr<Loop> loop_;
};

}  // namespace kv
