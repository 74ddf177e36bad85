// Node is one member without its client port. Production runs one; tests and the simulation run
// several in one thread. It owns the replica and the state machine, and these parts:
//
//   DataDirectory  the disk: lock, identity, log and state
//   Startup        everything before the replica runs, founding, joining and recovery included
//   Uploader       the continuous backup, if there is one
//   Membership     the member's place in its cluster, and the leader's changes of the members
//   PeerWatch      the other processes: their new addresses, and other clusters among them
//   SelfRepair     finds and reports damage on the disk
//   SupersededMember  what runs instead of the replica after the cluster was given up
//
// It starts no thread, opens no socket and reads no clock except through Runtime and Network. Start
// returns at once and works on the node's own loop. An error has the reason and the next step, and
// changes nothing that a later start depends on. server/cluster/README.md follows a disk's path.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "absl/time/time.h"
#include "server/backup/uploader.h"
#include "server/node/backup_survey.h"
#include "server/node/context.h"
#include "server/node/data_directory.h"
#include "server/node/membership.h"
#include "server/node/peer_watch.h"
#include "server/node/self_repair.h"
#include "server/node/startup.h"
#include "server/node/state_check.h"
#include "server/node/superseded_member.h"

namespace kv {

// The command that sets the cluster's machine version.
std::string RaiseClusterVersion(uint32_t version);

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

  // Once started: calls `done` on the node's loop when the state is one of this cluster, and has
  // all entries that the disk records as committed. A disk that joined begins empty, without the
  // keys and the users, so it must not answer clients yet. The same holds for a state that cannot
  // be opened or has diverged. A stalled state is served as it is. `done` is not called if the node
  // is stopped before. Any thread.
  void AwaitData(absl::AnyInvocable<void() &&> done);

  // Uploads the last changes, transfers leadership, waits at most `drain` for requests in flight,
  // writes the floor, then calls `stopped` on a loop of the node's. Any thread, once, in any state.
  void Stop(absl::Duration drain, absl::AnyInvocable<void() &&> stopped);

  // Once started: asks the leader whether this process may stop, or removes this member. `done`
  // gets an empty string if the process may end now; otherwise the reason to wait, or an error if
  // no leader answered: ask again. Any thread; `done` runs on a loop of the node's.
  void AskPermit(cluster::PermitReason reason, Membership::Answered done) {
    membership_->AskPermit(reason, std::move(done));
  }
  void Leave(Membership::Answered done) { membership_->Leave(std::move(done)); }

  // Once started.
  Replica& replica() { return *replica_; }
  KvMachine& machine() { return *machine_; }
  LeaseManager& leases() { return *leases_; }
  const backup::Uploader* uploader() const { return uploader_.get(); }  // May be null.
  const cluster::Identity& identity() const { return disk_.identity(); }

  // At any time, from any thread.
  MembershipStatus membership_status() const { return context_.status(); }
  // `done` runs on the node's loop, or never if the node is destroyed before.
  void ReadNodeStatus(absl::AnyInvocable<void(cluster::NodeStatus) &&> done);
  // Asks all processes that this one knows for their status, and then reads the backup for at
  // most `backup_timeout`. This process is the first of the result; `done` as above.
  using FactsGathered = absl::AnyInvocable<void(cluster::RecoveryFacts) &&>;
  void GatherFacts(absl::Duration backup_timeout, FactsGathered done);
  // An operator gives up a cluster whose disks are all lost, or the losing side of a fork. An error
  // says why that is refused.
  void ForgetCluster(uint64_t cluster_id, absl::AnyInvocable<void(absl::Status) &&> done);

 private:
  void Run(MemberData data);
  void MakeReplica(MemberData data);
  void AfterLastUpload(Loop::Task then);
  void OnStarted(absl::Status status);
  void Halt(std::string reason, Loop::Task stopped = [] {});
  void OnSuperseded(uint64_t by);
  void RunAsSuperseded(Position base, std::vector<EntryPtr> entries);
  void LookForData(absl::AnyInvocable<void() &&> done);
  void AddRunningStatus(cluster::NodeStatus& node_status) const;

  // Owned by the loop. Other threads use what Start made only after `started`.
  NodeContext context_;
  DataDirectory disk_;
  Startup startup_;
  SelfRepair repair_{context_, disk_, [this] { return startup_.node_status(); }};
  BackupSurvey backups_{context_};
  absl::AnyInvocable<void(absl::Status) &&> started_;
  bool halted_ = false;
  Index commit_at_start_ = 0;
  std::unique_ptr<KvMachine> machine_;
  // Machine and replica call the next two, which use both. So these are closed before the replica
  // is destroyed, and destroyed after it.
  std::unique_ptr<LeaseManager> leases_;
  std::unique_ptr<backup::Uploader> uploader_;
  std::unique_ptr<Replica> replica_;
  std::unique_ptr<StateCheck> state_check_;
  std::unique_ptr<Membership> membership_;
  std::optional<PeerWatch> peer_watch_;
  std::optional<SupersededMember> superseded_;
};

}  // namespace kv
