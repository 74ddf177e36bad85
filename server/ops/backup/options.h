// The settings and the dependencies of the continuous backup.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>

#include "absl/time/time.h"
#include "base/status.h"
#include "server/kv/kv_backend.h"
#include "server/kv/kv_store.h"
#include "server/replica/replica.h"
#include "storage/backup/repository.h"
#include "storage/snapshot/restore.h"

namespace kv::backup {

// The callbacks may be called from any thread.
struct Options {
  ObjectStore* store = nullptr;  // The store outlives the node. Null if the backup is turned off.
  // --backup-url and --backup-key-file, for the commands that a recovery plan prints.
  std::string url;
  std::string key_file;
  // A hash of --restore-from and the flags that select the cluster, time or revision to restore. It
  // is 0 if --restore-from does not name a file or URL.
  uint64_t restore_setting = 0;
  bool restores_automatically = false;                 // --bootstrap-on-total-loss=restore
  std::function<absl::StatusOr<Keyring>()> read_keys;  // Called in each upload round.
  std::function<absl::Time()> now;                     // The wall clock, which may jump.
  // Fails if the store's storage may not be mounted, so that its content proves nothing. May block.
  std::function<absl::Status()> check_mounted = absl::OkStatus;
  // Called after each round that found or stored the `head` object of this timeline. May block.
  std::function<void(uint64_t timeline)> on_backup_seen = [](uint64_t) {};
  // Returns how many bytes the data directory may grow before writes are rejected. May block.
  std::function<uint64_t()> spare_bytes;
  // Restores the newest state into `directory`, verifies it, and records the result in the backup.
  // The record's time is the wall clock's plus `clock_correction`. Blocks, but gives up soon after
  // `wanted` returns false. DataLoss means a corrupt backup.
  std::function<absl::Status(uint64_t cluster_id, const std::string& directory,
                             absl::Duration clock_correction, const std::function<bool()>& wanted)>
      verify;
  // Like AddRestore, but restores a continuous backup. It reads the one at --restore-from if that
  // is a URL, and otherwise that of RestoreOptions::cluster_id under --backup-url. Empty if
  // --restore-from names a snapshot file.
  std::function<absl::StatusOr<SnapshotInfo>(rocksdb::Env*, RestoreOptions)> restore;

  absl::Duration interval = absl::Seconds(10);
  absl::Duration retention = absl::Hours(7 * 24);
  absl::Duration verify_interval = absl::Hours(24);  // Zero turns verification off.
  absl::Duration heartbeat_interval = absl::Minutes(5);
  size_t segment_bytes = size_t{4} << 20;  // A log segment is closed once it reaches this size.
  uint64_t journal_bytes_max = uint64_t{1} << 30;

  // Returns the cluster time if the wall clock is more than a second away from it. Otherwise the
  // wall clock is more exact, because the cluster time drifts between its corrections. The result
  // is rounded up, so that a restore to a time never includes a write that was sent later.
  int64_t NowMillis(std::optional<absl::Time> cluster_time) const {
    const absl::Time own = now();
    const bool is_skewed =
        cluster_time && absl::AbsDuration(*cluster_time - own) > absl::Seconds(1);
    return absl::ToUnixMillis(is_skewed ? *cluster_time : own) + 1;
  }
};

// The dependencies of the Uploader. The referenced objects must outlive it.
struct Parts {
  const Options& options;
  Runtime& runtime;
  Replica& replica;
  KvStore& kv_store;
  KvBackend& backend;
  rocksdb::Env* env = nullptr;
  std::string directory;  // An existing directory for temporary files, emptied at each start.

  absl::Time Now() const { return absl::FromUnixMillis(options.NowMillis(replica.ClusterTime())); }
  // Converts AppliedState::time_ms, which is 0 until a new cluster has applied its first command.
  absl::Time TimeOrNow(int64_t time_ms) const {
    return time_ms != 0 ? absl::FromUnixMillis(time_ms) : Now();
  }
  Point PointOf(const AppliedState& state) const {
    return {state.applied.index, state.revision, TimeOrNow(state.time_ms)};
  }
  absl::StatusOr<Repository> OpenRepository(uint64_t timeline) const {
    ASSIGN_OR_RETURN(Keyring keys, options.read_keys());
    return Repository(options.store, timeline, std::move(keys));
  }
};

}  // namespace kv::backup
