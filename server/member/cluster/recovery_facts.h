// RecoveryFacts describes which copies of a cluster's data exist, on disks and in the continuous
// backup. ToApi converts it to the Admin API messages that kvctl and proto/recovery_rules.h use.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "proto/recovery_rules.h"
#include "server/member/cluster/node_status.h"
#include "storage/mvcc/restore_record.h"

namespace kv::cluster {

// The newest state that the continuous backup of one cluster can restore.
struct BackupEnd {
  std::string url;
  std::string key_file{};   // Empty if the backup is not encrypted.
  uint64_t cluster_id = 0;  // 0 if the store could not be listed.
  std::string error{};      // If this is set, the fields below are unknown.
  Position last{};          // The last entry. Its term is 0 if it is unknown.
  int64_t revision = 0;
  int64_t time_ms = 0;
  // False if objects are missing, in which case a restore must name the revision.
  bool complete = false;
  Ancestors ancestors{};
  // True if the backup's history diverges from the log of the member that read it, as after a fork.
  bool foreign = false;
  bool absent = false;  // The store is reachable but has no backup. `error` is also set.
  // True if `error` is permanent and gives no reason to expect newer writes of the reader's
  // cluster. Either the backup has no base, or it is another cluster's and is corrupt or needs
  // another key.
  bool irrelevant = false;

  // The next three fields come from the backup's `head` object, so they may be set despite `error`.

  // The ID of the backup that continues this one (backup::FindSuccessor), or 0.
  uint64_t continued_by = 0;
  // The cluster and revision that this cluster was restored from. The revision is 0 if it has
  // recorded no restore.
  SourceCluster restored_from{};
  // True if the backed-up cluster might have been started with the same --restore-from value as
  // this process.
  bool used_restore_setting = false;
  friend bool operator==(const BackupEnd&, const BackupEnd&) = default;
};

struct RecoveryFacts {
  std::vector<PeerStatus> processes;
  std::vector<BackupEnd> backups{};
};

kvd::v1::State ToApi(State state);
recovery::Disk ToApi(const NodeStatus& status);  // Also fills in the recovery details.
recovery::Backup ToApi(const BackupEnd& end);
recovery::Facts ToApi(const RecoveryFacts& facts);  // Leaves `self` and `deployment` unset.

}  // namespace kv::cluster
