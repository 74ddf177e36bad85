// The sources, other than its peers, from which an empty node can get data: a backup or an etcd
// data directory. Startup decides when to use them. They are implemented in server/ops/backup and
// server/ops/migration, so the member knows nothing about the formats or the object stores.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "absl/functional/any_invocable.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "server/member/cluster/recovery_facts.h"
#include "storage/mvcc/lineage.h"
#include "storage/snapshot/restore.h"

namespace kv {

class NodeContext;

// Determines which revisions the backups under --backup-url cover. Use it on the node's loop.
class BackupSurvey {
 public:
  static constexpr absl::Duration kTimeout = absl::Seconds(10);

  struct Found {
    // One entry per cluster under --backup-url, or a single entry with the error. Empty if
    // --backup-url is not set.
    std::vector<cluster::BackupEnd> ends{};
    Revision highest = 0;  // The highest revision found, even in a backup that cannot be restored.
  };
  using Done = absl::AnyInvocable<void(Found) &&>;

  virtual ~BackupSurvey() = default;

  // Calls `done` once, within `timeout`, unless the node is destroyed first. If `cluster_id` is not
  // 0, that cluster's backup is read first. A backup whose history diverges from `own`, this
  // member's history, is marked BackupEnd::foreign.
  virtual void Read(uint64_t cluster_id, absl::Duration timeout, Lineage own, Done done) = 0;
};

// Snapshot files and continuous backups.
class BackupSource {
 public:
  virtual ~BackupSource() = default;

  // Each survey reads independently of the others. `context` must outlive the survey.
  virtual std::unique_ptr<BackupSurvey> NewSurvey(NodeContext& context) const = 0;
  // Downloads a backup into `data_dir`, as AddRestore does, and blocks until done. `from` is the
  // value of --restore-from, or empty for the backup of `options.cluster_id` under --backup-url.
  virtual absl::StatusOr<SnapshotInfo> Restore(const NodeContext& context, const std::string& from,
                                               const std::string& data_dir,
                                               RestoreOptions options) const = 0;
};

// A --data-dir with etcd's layout, in which kvd's own data directory is a subdirectory. It may
// still hold etcd's data. The functions block on the disk.
class EtcdLayout {
 public:
  virtual ~EtcdLayout() = default;

  virtual const std::string& path() const = 0;
  // Whether the directory has etcd files that are not fully converted yet.
  virtual absl::StatusOr<bool> NeedsConversion(rocksdb::Env* env) const = 0;
  virtual absl::StatusOr<bool> IsPrepared(rocksdb::Env* env) const = 0;
  // Creates the layout, and turns any etcd data into a backup in restore/. After a crash or an
  // error, the next call completes the work. Returns warnings for the operator.
  virtual absl::StatusOr<std::vector<std::string>> Prepare(rocksdb::Env* env) const = 0;
};

inline constexpr std::string_view kRestoreFromKvctl = "-";

// What empty nodes do if the bootstrap marker or the continuous backup shows that a cluster
// existed. With kDefault they halt, except that pods with neither persistent volumes nor a backup
// start a new, empty cluster.
enum class OnTotalLoss { kDefault, kHalt, kRestore };

// When an empty node restores a backup, and which one.
struct RestoreSettings {
  // --restore-from: the snapshot file or backup URL that one initial member restores, or empty. It
  // is used with discovery. The value kRestoreFromKvctl makes that member wait until kvctl has
  // restored a backup into its data directory.
  std::string from;
  uint64_t from_cluster_id = 0;  // --restore-cluster-id
  RestoreOptions options;
  OnTotalLoss on_total_loss = OnTotalLoss::kDefault;
  std::string backup_url;                              // Empty if there is no continuous backup.
  absl::Duration backup_interval = absl::Seconds(10);  // The time between backup uploads.
  // Required if fetches_backup() is true or `backup_url` is set.
  std::shared_ptr<const BackupSource> source;

  bool fetches_backup() const { return !from.empty() && from != kRestoreFromKvctl; }
};

// Returns a survey of `settings.source`. Without a source, the survey finds no backups.
std::unique_ptr<BackupSurvey> NewBackupSurvey(const RestoreSettings& settings,
                                              NodeContext& context);

}  // namespace kv
