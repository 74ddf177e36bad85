// DataDirectory is the disk of a node. It holds the lock, owns the identity, creates and opens log
// and state, and records the end of the disk's member. Its functions block on the disk, and run on
// the node's loop. It decides nothing: start_plan.h does.
//
//   <data>/LOCK        held while the process lives
//   <data>/identity    who this disk is (server/member/cluster/identity.h)
//   <data>/member/     log/ (with log/FLOOR), STATE, state-N/, incoming/, outgoing/
//   <data>/restore/    a backup with which this disk founds a cluster (storage/snapshot/restore.h)
//   <data>/removed-*/  data of the disk's former member, until the new one votes
//   <data>/superseded-*/  data of a cluster that was given up; only an operator deletes it
//   <data>/repairs     the disk's damage and its last repairs (server/member/repair/history.h)
//   <data>/damaged/    the files that the last repair has replaced, while there is space
//   <data>/refused-orders  the values of --force-new-cluster that must never act
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "server/member/repair/recheck.h"
#include "server/member/start_plan.h"

namespace rocksdb {
class FileLock;
}

namespace kv {

class DataDirectory {
 public:
  using OnLeases = std::function<void(std::vector<LeaseChange>)>;  // See KvMachineOptions.
  // Posts `history_changed` to the node's loop after each change of history(). `storage` must
  // outlive this object.
  DataDirectory(NodeContext& context, const StorageOptions& storage, OnLeases on_leases,
                std::function<void()> history_changed);
  ~DataDirectory();
  DataDirectory(const DataDirectory&) = delete;
  DataDirectory& operator=(const DataDirectory&) = delete;

  // Creates the directory if it is missing. A directory of etcd becomes a backup in restore/.
  absl::Status Create();
  // Returns false if another process holds the lock. Creates nothing but the empty file LOCK.
  absl::StatusOr<bool> TryLock();
  bool locked() const { return lock_ != nullptr; }
  // Takes over the facts. Unless the plan refuses or halts, it also counts this start. Confirmed
  // damage makes identity() STALE, but only in memory, so the files can still come back.
  absl::Status Load(const DiskFacts& facts, const StartPlan& plan);
  // Puts a backup into restore/: that of this cluster, or that of --restore-from if the id is 0.
  // Returns false while it waits for kvctl to do so.
  absl::StatusOr<bool> StageBackup(const RestoreSettings& restore, uint64_t cluster_id);
  // Creates the log and the state. A disk that has joined needs the members that admitted it.
  absl::Status CreateData(const std::optional<raft::Members>& joined);
  // Opens the log and the state. With kReadOnly, a damaged log yields its remaining entries.
  enum class LogAccess { kWrite, kReadOnly };
  absl::StatusOr<MemberData> Open(LogAccess access);
  // Applies the committed log, so that Describe knows the revision. The replica must not run.
  absl::Status ReplayLog();
  // Records that this value of --force-new-cluster must never act.
  absl::Status RefuseOrder(const std::string& order);

  const cluster::Identity& identity() const { return identity_; }
  // Stores the identity durably. After an error, identity() is unchanged.
  absl::Status Write(cluster::Identity identity);
  const std::vector<std::string>& peer_urls() const { return peer_urls_; }
  const std::string& backup() const { return backup_; }  // See Founder::backup. Load sets it.
  // Adds the damage flags and `superseded_by` to `status`. If `status.holds` is empty, also fills
  // in the summary of log and state from when they were opened.
  void Describe(cluster::NodeStatus& status) const;
  const StorageOptions& storage() const { return storage_; }
  std::string Path(std::string_view name) const { return storage_.Path(name); }

  const repair::History& history() const { return history_; }
  bool log_corrupt() const { return !history_.log_corruption.empty(); }  // Or a damaged identity.
  // Whether the findings of history() were read again after a pause. Each change resets it.
  bool corruption_confirmed() const { return corruption_confirmed_; }
  void ConfirmCorruption();
  bool had_state_corruption() const {
    return had_state_corruption_;
  }  // An earlier process found some.
  StateCorruption& state_corruption() { return *state_corruption_; }
  // Checks the files STATE, identity and FLOOR, and records any damage. Returns true if identity
  // and FLOOR are intact.
  bool CheckSmallFiles();
  repair::Recheck& recheck() { return recheck_; }
  void WithdrawLogCorruption(bool repaired);
  void RemoveCorruptFilesIfShort();  // Deletes damaged/ before it can make writes fail.

  // Each EndAs function records that this member must never run again, and ends the process.
  void EndAsRemoved();
  void EndAsCorrupt();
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
  void LoadHistory(const repair::History& stored);
  void UpdateHistory(repair::History next);
  void WriteHistory();
  void ForgetCorruption();  // Call it when the disk gets new files.
  void OnStateCorruption();
  void OnLogCorruption(const absl::Status& corruption);
  absl::Status CreateState(Position at, raft::Members members,
                           const std::optional<PendingRestore>& restore);
  DatabaseOptions LogOptions();
  KvMachineOptions MachineOptions();
  void EndAs(cluster::State state, std::string message);
  bool RecordEnd(cluster::State state, std::string& message);
  std::string AsidePath() const;  // Where the data of this member goes when the disk becomes blank.
  std::string NewUuid();

  NodeContext& context_;
  const MemberOptions& config_;
  const StorageOptions& storage_;
  rocksdb::Env* const env_;
  const OnLeases on_leases_;
  const std::function<void()> history_changed_;
  const std::shared_ptr<StateCorruption> state_corruption_;
  repair::History history_;
  repair::Recheck recheck_{context_.runtime, *context_.loop, env_, storage_.data_dir};
  uint64_t state_repairs_ = 0;  // The repairs of `state_corruption_` that `history_` has counted.
  rocksdb::FileLock* lock_ = nullptr;
  cluster::Identity identity_;
  std::vector<std::string> peer_urls_;
  std::string backup_;
  std::vector<std::string> refused_orders_;
  bool corruption_confirmed_ = false;
  bool had_state_corruption_ = false;
  bool halted_ = false;      // The plan of the last Load changes no data.
  bool unreadable_ = false;  // See StartPlan.
  std::optional<cluster::Holding> holding_;
  cluster::Ancestors ancestors_;
  bool restores_automatically_ = false;
  bool copies_removed_ = false;
};

}  // namespace kv
