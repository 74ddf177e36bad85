// DataDirectory manages a node's files. It holds the directory lock, stores the identity, creates
// and opens the log and the state, and records when the member is retired. The startup decisions
// are in start_plan.h. All functions run on the node's loop and may block on disk I/O.
//
//   LOCK            held for the lifetime of the process
//   identity        the member and cluster IDs (server/member/cluster/identity.h)
//   member/         log/ (with log/FLOOR), STATE, state-N/, incoming/, outgoing/
//   restore/        a backup to bootstrap a cluster from (storage/snapshot/restore.h)
//   removed-*/      the former member's data, kept until the new member is a voter
//   superseded-*/   the data of an abandoned cluster, which only an operator deletes
//   repairs         corruption findings and recent repairs (repair::RepairRecord)
//   damaged/        the files replaced by the last repair, kept while there is space
//   refused-orders  --force-new-cluster values that must never take effect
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
  using OnLeases = std::function<void(std::vector<LeaseChange>)>;  // See KvStateMachineOptions.
  // Posts `repair_record_changed` to the node's loop after each change of repair_record().
  // `storage` must outlive this object.
  DataDirectory(NodeContext& context, const StorageOptions& storage, OnLeases on_leases,
                std::function<void()> repair_record_changed);
  ~DataDirectory();
  DataDirectory(const DataDirectory&) = delete;
  DataDirectory& operator=(const DataDirectory&) = delete;

  // Creates the directory if needed, and converts any etcd data to a backup in restore/.
  absl::Status Create();
  // Returns false if another process holds the lock. Creates nothing but the empty file LOCK.
  absl::StatusOr<bool> TryLock();
  bool locked() const { return lock_ != nullptr; }
  // Initializes this object from `facts`, and stores an incremented boot epoch unless the plan is
  // to exit or halt. Confirmed corruption makes identity() STALE only in memory, in case the files
  // become readable again.
  absl::Status Load(const DiskFacts& facts, const StartPlan& plan);
  // Downloads the backup of `cluster_id` into restore/, or the --restore-from backup if the ID is
  // 0. Returns false while waiting for kvctl to put the backup there.
  absl::StatusOr<bool> StageBackup(const RestoreSettings& restore, uint64_t cluster_id);
  // Creates the log and the state. `joined` is the member list from the join response, if any.
  absl::Status CreateData(const std::optional<raft::Members>& joined);
  // Opens the log and the state. With kReadOnly, a corrupt log yields its surviving entries.
  enum class LogAccess { kWrite, kReadOnly };
  absl::StatusOr<MemberData> Open(LogAccess access);
  // Applies the committed entries so that Describe knows the revision. The replica must be stopped.
  absl::Status ReplayLog();
  // Durably records that this --force-new-cluster value must never take effect.
  absl::Status RejectForceRequest(const std::string& request);

  const cluster::Identity& identity() const { return identity_; }
  // Stores the identity durably. After an error, identity() is unchanged.
  absl::Status Write(cluster::Identity identity);
  const std::vector<std::string>& peer_urls() const { return peer_urls_; }
  // Describes the backup in restore/ that this node will bootstrap from. Empty if there is none.
  const std::string& backup() const { return backup_; }
  // Adds the corruption flags and `superseded_by` to `status`. If `status` has no log summary yet,
  // also adds the summary taken when the log and the state were opened.
  void Describe(cluster::NodeStatus& status) const;
  const StorageOptions& storage() const { return storage_; }
  std::string Path(std::string_view name) const { return storage_.Path(name); }

  const repair::RepairRecord& repair_record() const { return repair_record_; }
  // Whether the log or the identity file is corrupt.
  bool log_corrupt() const { return !repair_record_.log_corruption.empty(); }
  // Whether a recheck has confirmed the findings in repair_record(). Reset whenever they change.
  bool corruption_confirmed() const { return corruption_confirmed_; }
  void ConfirmCorruption();
  // Whether an earlier process found corruption in the state.
  bool had_state_corruption() const { return had_state_corruption_; }
  StateCorruption& state_corruption() { return *state_corruption_; }
  // Checks the STATE, identity and FLOOR files and records any corruption. Returns true if identity
  // and FLOOR are intact.
  bool CheckSmallFiles();
  repair::Recheck& recheck() { return recheck_; }
  // Clears the record of log corruption. `repaired` says whether that counts as a repair.
  void WithdrawLogCorruption(bool repaired);
  void RemoveCorruptFilesIfLowOnSpace();  // Deletes damaged/ before it can make writes fail.

  // Each RetireAs function records that this member must never run again, and ends the process.
  void RetireAsRemoved();
  void RetireAsCorrupt();
  void RetireAsStale(std::string_view evidence);

  // Records that cluster `by` has superseded this member's cluster. A write error is fatal.
  void SetSupersededBy(uint64_t by);
  // Marks the directory STALE so that the node can join the successor cluster. Call it after
  // SetSupersededBy. Returns the message with which the process must exit.
  std::string GiveUpForSuccessor();

  // Moves the former member's data aside, so that the directory counts as empty.
  absl::Status ResetToEmpty();
  // Deletes the removed-* directories in the background. Call it once this member is a voter.
  void RemoveOldCopies();

 private:
  void LoadRepairRecord(const repair::RepairRecord& stored);
  void UpdateRepairRecord(repair::RepairRecord next);
  void WriteRepairRecord();
  void ForgetCorruption();  // Call it when the files have been replaced.
  void OnStateCorruption();
  void OnLogCorruption(const absl::Status& corruption);
  absl::Status CreateState(Position at, raft::Members members,
                           const std::optional<PendingRestore>& restore);
  DatabaseOptions LogOptions();
  KvStateMachineOptions MachineOptions();
  void RetireAs(cluster::State state, std::string message);
  bool RecordRetirement(cluster::State state, std::string& message);
  std::string AsidePath() const;  // Where ResetToEmpty moves this member's data.
  std::string NewUuid();

  NodeContext& context_;
  const MemberOptions& config_;
  const StorageOptions& storage_;
  rocksdb::Env* const env_;
  const OnLeases on_leases_;
  const std::function<void()> repair_record_changed_;
  const std::shared_ptr<StateCorruption> state_corruption_;
  repair::RepairRecord repair_record_;
  repair::Recheck recheck_{context_.runtime, context_.actor.loop(), env_, storage_.data_dir};
  // How many state repairs `repair_record_` has already counted.
  uint64_t counted_state_repairs_ = 0;
  rocksdb::FileLock* lock_ = nullptr;
  cluster::Identity identity_;
  std::vector<std::string> peer_urls_;
  std::string backup_;
  std::vector<std::string> rejected_force_requests_;
  bool corruption_confirmed_ = false;
  bool had_state_corruption_ = false;
  bool halted_ = false;      // The plan passed to Load forbids changing data.
  bool unreadable_ = false;  // See StartPlan::unreadable.
  std::optional<cluster::LogSummary> log_summary_;
  cluster::Ancestors ancestors_;
  bool restores_automatically_ = false;
  bool copies_removed_ = false;
};

}  // namespace kv
