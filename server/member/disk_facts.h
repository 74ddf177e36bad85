// DiskFacts describes the contents of a data directory at startup. Inspect collects the facts
// without modifying any file, and start_plan.h decides what to do. All functions block on disk I/O.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "server/kv/sessions.h"
#include "server/member/cluster/force.h"
#include "server/member/cluster/lone_voter.h"
#include "server/member/context.h"
#include "server/member/repair/repair_record.h"
#include "server/member/restore_sources.h"
#include "storage/disk/disk_space.h"
#include "storage/mvcc/restore_record.h"
#include "storage/snapshot/restore.h"

namespace kv {

// Names in the data directory (data_directory.h).
inline constexpr char kRepairRecordFile[] = "repairs";
inline constexpr char kRejectedForceRequestsFile[] = "refused-orders";
inline constexpr char kRejectedForceRequestsKind[] = "kvd refused";
inline constexpr char kSupersededPrefix[] = "superseded-";
// Exists in restore/ if kvd downloaded the backup itself.
inline constexpr char kAutomaticFile[] = "/AUTOMATIC";
inline constexpr char kWatermarkFile[] = "member/log/FLOOR";

// Where a member's data is, and how much memory its databases may use.
struct StorageOptions {
  std::string data_dir;  // The path has no trailing slash.
  // Set if --data-dir has etcd's layout. `data_dir` is then below it.
  std::shared_ptr<const EtcdLayout> etcd;

  size_t log_memtable_bytes = size_t{16} << 20;
  size_t memtable_bytes = size_t{28} << 20;
  size_t block_cache_bytes = size_t{40} << 20;
  size_t record_cache_bytes = size_t{52} << 20;
  size_t command_fields_max = SIZE_MAX;  // The most protobuf fields in a forwarded command.
  SessionLimits session_limits = {};     // Only tests may change them.

  OpenDatabase open_database;  // If empty, the node opens RocksDB with its Env.
  std::function<std::optional<DiskSpace>()> measure_disk;  // If empty, the disk has no limit.
  bool disk_was_full = false;  // The last process exited on a full disk, so wait for space.

  std::string Path(std::string_view file) const { return data_dir + "/" + std::string(file); }
  // Returns the directory that was passed as --data-dir.
  const std::string& configured_dir() const { return etcd ? etcd->path() : data_dir; }
};

// Whether an error from opening a file or database means that data is missing or unreadable.
inline bool IsCorruption(const absl::Status& error) {
  return absl::IsDataLoss(error) || absl::IsNotFound(error);
}

// The open log and state of a member.
struct MemberData {
  absl::Status log_error;    // If set, `stored` has only the surviving entries.
  absl::Status state_error;  // After an error, `machine` is a placeholder or null.
  std::unique_ptr<LogStore> log;
  std::unique_ptr<LogWatermark> watermark;
  raft::StoredState stored;
  std::unique_ptr<KvStateMachine> machine;
  cluster::Unconfirmed unconfirmed{};  // Empty unless this member is the sole voter.

  cluster::LogSummary Summary() const;  // `machine` must be set.
};

// Opens the log and its watermark into `data`, and reads the log into `contents`. If only the
// watermark fails, `data.log` and `contents` are still set. `state` supplies the Env and the path.
absl::Status OpenLog(const cluster::Identity& identity, const DatabaseOptions& log,
                     const KvStateMachineOptions& state, MemberData& data,
                     LogStore::Contents& contents);
// Opens the log and the state, and checks that they are consistent. If only the state is corrupt,
// an empty placeholder stands in for it, unless `state` is read-only.
MemberData OpenMemberData(const cluster::Identity& identity, const DatabaseOptions& log,
                          const KvStateMachineOptions& state);
KvStateMachineOptions ReadOnlyState(rocksdb::Env* env, const StorageOptions& storage,
                                    uint32_t cluster_version);

// Returns how far the revision jumps when the member `identity` is created from `restore`.
uint64_t RevisionJump(const RestoreOptions& restore, const cluster::Identity& identity);

struct DiskFacts {
  absl::Status error;          // If this is set, the other facts are incomplete.
  bool has_etcd_data = false;  // The directory holds etcd data that is not converted yet.
  // True if --data-dir should have etcd's directory layout, but that is missing or incomplete.
  bool lacks_layout = false;
  bool has_member = false;   // Whether member/ exists. Its contents are not checked.
  bool moved_aside = false;  // removed-<id>/ has the data of the identity's member.
  // The cluster version of the state. Without a state, the version of the backup in restore/.
  std::optional<uint32_t> cluster_version;

  // For an empty directory, this is BLANK with no UUID. If the identity file is lost, this is a
  // MEMBER with the IDs recorded in the log watermark.
  cluster::Identity identity;
  absl::Status identity_error;
  repair::RepairRecord repair_record;
  // The --force-new-cluster values that must never take effect.
  std::vector<std::string> rejected_force_requests;

  std::optional<RestoreOptions> restore;  // The backup in restore/, if it is intact.
  // If kvd chose that backup automatically, this is the last member list of the backed-up cluster.
  std::optional<raft::Members> automatic_restore;
  std::string restored_from;  // The value of --restore-from, if kvd has fetched the backup for it.
  absl::Status restore_error;
  bool restore_interrupted = false;  // restore.part/ exists.

  // The remaining fields are set only for an initialized MEMBER or STALE directory.
  absl::Status log_error;
  absl::Status state_error;
  // A summary of the log and the state. Not set if the state cannot be opened.
  std::optional<cluster::LogSummary> holds;
  // The newest configuration. Unlike `holds`, it is read from the log even if the state cannot be
  // opened.
  raft::Members members;
  cluster::Ancestors ancestors;
  std::vector<SourceCluster> sources;  // RestoreRecord::sources, or empty if there is no record.
  bool has_jumped = false;   // The revision is so high that a restore must have raised it.
  bool was_written = false;  // A client has written data, perhaps only into the log.

  // The error that keeps the member from voting, or OK.
  const absl::Status& voting_error() const {
    return identity_error.ok() ? log_error : identity_error;
  }
};

// Collects the facts. This can be slow, because it verifies all checksums of a backup in restore/.
DiskFacts Inspect(rocksdb::Env* env, const MemberOptions& member, const StorageOptions& storage,
                  const cluster::ForceOptions& force);

}  // namespace kv
