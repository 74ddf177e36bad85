// A pending restore: a snapshot staged in the data directory for the member's first startup.
//
//   <data>/restore/ORDER       the encoded RestoreOptions
//   <data>/restore/snapshot/   the snapshot, with its manifest
//   <data>/restore/AUTOMATIC   marks a backup that kvd fetched; holds --restore-from, if set
//   <data>/initial-cluster     the --initial-cluster of the restore, if it had one; plain text
//   <data>/restore.download*   a snapshot file from a stream, while it is being restored
//   <data>/restore.wanted      an empty file: a running kvd waits for a restore (--restore-from=-)
//
// `kvctl snapshot restore` prepares the directory as restore.part and then renames it, so restore/
// is always complete. kvd bootstraps a cluster from it (server/member/cluster/bootstrap.h) and then
// removes it. The functions are stateless and block. See storage/README.md for the format.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "storage/mvcc/keys.h"
#include "storage/snapshot/snapshot_file.h"

namespace kv {

// A revision jump that far exceeds what a lost cluster can have written after its snapshot.
inline constexpr uint64_t kRevisionBump = 1'000'000'000;

// File names in the data directory. kvd reads kInitialClusterFile if no members are configured.
inline constexpr std::string_view kInitialClusterFile = "initial-cluster";
inline constexpr std::string_view kRestoreDownloadFile = "restore.download";
inline constexpr std::string_view kUnfinishedRestore = "restore.part";
// The name prefix of discarded directories. A member deletes them once it has become a voter.
inline constexpr char kRemovedPrefix[] = "removed-";
// The highest revision that a restore accepts. No cluster reaches it, and it is far from overflow.
inline constexpr Revision kRevisionMax = Revision{1} << 62;

// Returns the first revision of a cluster that is restored or recovered at the time `now`. `known`
// is the highest revision that an earlier cluster is known to have reached.
//
// The result advances by 100,000 per second, which is faster than a cluster writes on average. It
// therefore also exceeds the revisions of earlier restores that nobody remembers. It has at most 14
// digits, all that Lua prints, unless `known` is close to that limit.
Revision FirstRevisionAt(absl::Time now, Revision known);

struct RestoreOptions {
  // These five fields describe the snapshot being restored. PrepareRestore and AddRestore set them.
  uint64_t cluster_id = 0;
  Revision revision = 1;
  std::string sha256{};  // SnapshotInfo::sha256. Empty if the data does not come from a file.
  Checksums checksums = Checksums::kAllFiles;
  uint32_t cluster_version = 1;
  // The first revision of the new cluster is `revision` + `bump`, unless `from_clock` is set.
  uint64_t bump = 0;
  // If true, reads below the new cluster's first revision are rejected as compacted.
  bool mark_compacted = false;
  // The highest revision that any earlier cluster is known to have reached. It is stored only with
  // `from_clock`, because PrepareRestore and AddRestore replace `bump` with BumpFor(revision).
  Revision above = 0;
  // If true, the bootstrap coordinator chooses the first revision with FirstRevisionAt. That can't
  // happen earlier, because members that restore at different times must agree on it.
  bool from_clock = false;

  // With `from_clock`, returns the revision that the coordinator's choice must exceed. Otherwise 0.
  Revision ChooseAbove() const;

  // Returns how much to add to the revision `restored`. Normally that is `bump`. But if an earlier
  // cluster got further than `restored`, the new revision must exceed `above` by more than half a
  // bump, to allow for writes that were never backed up. The result is rounded up to a multiple of
  // `bump`, so that members agree on it even if they saw slightly different values of `above`.
  uint64_t BumpFor(Revision restored) const;

  // Describes the restored state. Members compare these strings, because two restores with equal
  // descriptions produce the same state.
  std::string Describe() const;
};

// Reads the source of a restore, like ReadSnapshotFile. It is called twice: with an empty `target`
// to verify, and then to extract. OpenSnapshotFile (storage/etcd/import.h) makes one for a file.
using SnapshotExtractor = std::function<absl::StatusOr<SnapshotInfo>(const std::string& target)>;

// Checks that `data_dir` is a valid restore target: it must be missing, empty apart from the
// leftovers of an interrupted restore, or belong to a member that is waiting for a restore.
absl::Status CheckRestoreTarget(rocksdb::Env* env, const std::string& data_dir);

// Prepares a restore in `data_dir`, which is created if missing. Checks the directory, the whole
// source and the free space before it writes anything. `initial_cluster` is stored unless it is
// empty. Returns the description of the source.
absl::StatusOr<SnapshotInfo> PrepareRestore(rocksdb::Env* env, const SnapshotExtractor& read,
                                            const std::string& data_dir, RestoreOptions options,
                                            std::string_view initial_cluster = {});

// Like PrepareRestore, but skips CheckRestoreTarget. A running member without data calls it.
absl::StatusOr<SnapshotInfo> AddRestore(rocksdb::Env* env, const SnapshotExtractor& read,
                                        const std::string& data_dir, RestoreOptions options);

// Polled by a member without data that is waiting for a restore. Returns true once another process
// has prepared the restore. Until then it returns false and keeps the file restore.wanted in place,
// which makes CheckRestoreTarget accept the directory.
absl::StatusOr<bool> RequestRestore(rocksdb::Env* env, const std::string& data_dir);
absl::StatusOr<bool> IsRestoreRequested(rocksdb::Env* env, const std::string& data_dir);

// These two functions prepare a restore without a SnapshotExtractor. BeginRestore returns the path
// at which the caller must put a complete, durable snapshot. FinishRestore then activates the
// restore. In between, kvd refuses to start in `data_dir`.
absl::StatusOr<std::string> BeginRestore(rocksdb::Env* env, const std::string& data_dir);
absl::Status FinishRestore(rocksdb::Env* env, const std::string& data_dir,
                           const RestoreOptions& options);

struct PendingRestore {
  RestoreOptions options;
  std::string snapshot;  // Path of the snapshot's directory; not verified yet.
};
// Returns the prepared restore, or nullopt if there is none. An unfinished restore is ignored.
absl::StatusOr<std::optional<PendingRestore>> FindRestore(rocksdb::Env* env,
                                                          const std::string& data_dir);
// The error message for a directory that contains both a member and a prepared restore.
std::string RestoreConflictMessage(const std::string& data_dir);
// Removes the prepared restore, any leftovers of an interrupted one, and restore.wanted. After a
// crash, restore/ is either complete or gone.
absl::Status RemoveRestore(rocksdb::Env* env, const std::string& data_dir);

}  // namespace kv
