// DataDirectory is the disk of a node. It holds the lock and the identity, creates and opens log
// and state, and records the end of the disk's member. Its functions block on the disk, and run on
// the node's loop. FAILED_PRECONDITION means that the disk contradicts itself or the settings.
//
//   <data>/LOCK        held while the process lives
//   <data>/identity    who this disk is (server/cluster/identity.h)
//   <data>/member/     log/ (with log/FLOOR), STATE, state-N/, incoming/, outgoing/
//   <data>/restore/    a backup with which this disk founds a cluster (storage/snapshot/restore.h)
//   <data>/removed-*/  data of the disk's former member, until the new one votes
//   <data>/superseded-*/  data of a cluster that was given up; only an operator deletes it
//   <data>/repairs     the disk's damage and its last repairs (server/repair/history.h)
//   <data>/damaged/    the files that the last repair has replaced, while there is space
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "server/cluster/identity.h"
#include "server/node/context.h"
#include "server/repair/history.h"

namespace rocksdb {
class FileLock;
}

namespace kv {

// The open log and state of a member.
struct MemberData {
  std::unique_ptr<LogStore> log;
  std::unique_ptr<Floor> floor;
  raft::StoredState stored;
  std::unique_ptr<KvMachine> machine;
};

class DataDirectory {
 public:
  using OnLeases = std::function<void(std::vector<LeaseChange>)>;  // See KvMachineOptions.
  // Posts `history_changed` to the node's loop after each change of history().
  DataDirectory(NodeContext& context, OnLeases on_leases, std::function<void()> history_changed);
  ~DataDirectory();
  DataDirectory(const DataDirectory&) = delete;
  DataDirectory& operator=(const DataDirectory&) = delete;

  // Creates and locks the directory. Returns false if another process holds the lock. Fails without
  // a change if this release is too old or too new for the data. Converts a directory of etcd.
  absl::StatusOr<bool> TryLock();
  // Reads or creates the identity, counts this start, and checks restored data. Call it after
  // TryLock. It may give up a cluster of one (cluster_of_one.h). If the log or the identity is
  // damaged, identity() is STALE, but only in memory, so an operator can still restore the files.
  absl::Status Load();
  // Whether Open must wait until kvctl has restored the data with which the cluster begins.
  absl::StatusOr<bool> AwaitsBackup();
  // Opens the log and the state of a member, and creates them at the first call. A disk that has
  // joined then needs `joined`, the members that admitted it. A placeholder replaces a state that
  // cannot be opened. A stale disk with a damaged log returns the remaining entries, and its `log`
  // and `floor` may be null.
  absl::StatusOr<MemberData> Open(const std::optional<raft::Members>& joined);
  // Applies the committed log, so that Describe knows the revision. The replica must not run.
  absl::Status Inspect();

  const cluster::Identity& identity() const { return identity_; }
  void set_identity(cluster::Identity written) { identity_ = std::move(written); }
  // Stores the identity durably. After an error, identity() is unchanged.
  absl::Status Write(cluster::Identity identity);
  const std::vector<std::string>& peer_urls() const { return peer_urls_; }
  const std::string& backup() const { return backup_; }  // See Founder::backup. Load sets it.
  // Adds the damage flags and `superseded_by` to `status`. If `status.holds` is empty, also fills
  // in the summary of log and state from when they were opened.
  void Describe(cluster::NodeStatus& status) const;
  std::string Path(std::string_view name) const;

  const repair::History& history() const { return history_; }
  bool log_damaged() const { return !history_.log_damage.empty(); }  // Or a damaged identity.
  StateDamage& state_damage() { return *state_damage_; }
  // Checks the files STATE, identity and FLOOR, and records any damage. Returns true if identity
  // and FLOOR are intact.
  bool CheckSmallFiles();
  void WithdrawLogDamage(bool repaired);
  void RemoveDamagedFilesIfShort();  // Deletes damaged/ before it can cause the alarm NOSPACE.

  // Each EndAs function records that this member must never run again, and ends the process.
  void EndAsRemoved();
  void EndAsDamaged();
  void EndAsStale(std::string_view evidence);

  // Records that the member's cluster was given up for cluster `by`. An error ends the process.
  void SetSupersededBy(uint64_t by);
  // Makes the disk STALE, so that it can join the successor. Call it after SetSupersededBy. Returns
  // the message with which the process must exit.
  std::string GiveUpForSuccessor();

  // Moves the data of the disk's former member aside, and makes this a blank disk.
  absl::Status MakeBlank();
  // Deletes the removed-* directories in the background. Call it once this member is a voter.
  void RemoveOldCopies();

 private:
  absl::Status PrepareLayout();
  absl::Status CheckVersion() const;
  absl::Status LoadIdentity();
  absl::Status LoadWithoutIdentity(const absl::Status& damage);
  void LoadHistory();
  void UpdateHistory(repair::History next);
  void ForgetDamage();  // Call it when the disk gets new files.
  void OnStateDamage();
  void OnLogDamage(const absl::Status& damage);
  absl::StatusOr<bool> ShouldGiveUpCluster(bool has_member);
  absl::Status GiveUpCluster();
  absl::Status CheckIdentity(bool has_member) const;
  absl::Status LoadBackup();
  absl::Status RemoveUsedRestore();
  bool RestoresFromFile() const;
  absl::Status CheckPromisedBackup() const;
  absl::StatusOr<std::optional<PendingRestore>> FirstBackup();
  absl::Status CreateData(const raft::Members& members);
  absl::Status CreateState(Position at, raft::Members members,
                           const std::optional<PendingRestore>& restore);
  absl::StatusOr<MemberData> OpenLogAndState();
  absl::Status OpenLog(bool create, MemberData& data, LogStore::Contents& contents);
  absl::StatusOr<std::unique_ptr<KvMachine>> OpenState(const LogStore::Contents& log);
  void Remember(const MemberData& data);
  KvMachineOptions MachineOptions();
  void EndAs(cluster::State state, std::string message);
  bool RecordEnd(cluster::State state, std::string& message);
  std::string StaleNextStep() const;
  std::string AsidePath() const;  // Where the data of this member goes when the disk becomes blank.
  std::string NewUuid();

  NodeContext& context_;
  const NodeConfig& config_;
  rocksdb::Env* const env_;
  const OnLeases on_leases_;
  const std::function<void()> history_changed_;
  const std::shared_ptr<StateDamage> state_damage_;
  repair::History history_;
  uint64_t state_repairs_ = 0;  // The repairs of `state_damage_` that `history_` has counted.
  rocksdb::FileLock* lock_ = nullptr;
  cluster::Identity identity_;
  std::vector<std::string> peer_urls_;
  std::string backup_;
  std::optional<MemberData> opened_;  // The data that Load has opened, until Open returns it.
  std::optional<cluster::Holding> holding_;
  std::vector<cluster::Ancestor> ancestors_;
  bool copies_removed_ = false;
};

}  // namespace kv
