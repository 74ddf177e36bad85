#include "storage/etcd/directory.h"

#include <fcntl.h>
#include <rocksdb/env.h>
#include <sys/file.h>

#include <cerrno>

#include "base/descriptor.h"
#include "base/status.h"
#include "storage/disk/disk_error.h"
#include "storage/etcd/etcd_file.h"
#include "storage/etcd/import.h"
#include "storage/etcd/wal.h"
#include "storage/snapshot/restore.h"

namespace kv {
namespace {

constexpr char kKvdFiles[] = "/member/kvd";
constexpr char kKvdFilesPart[] = "/member/kvd.part";
constexpr char kEtcdFiles[] = "/member/etcd";
constexpr char kEtcdSnap[] = "/member/snap";
constexpr char kEtcdSnapAside[] = "/member/etcd/snap";
constexpr char kEtcdWal[] = "/member/wal";
constexpr char kEtcdDatabase[] = "/member/snap/db";
constexpr std::string_view kGuardText =
    "kvd uses this data directory. This file stops etcd, which would start with missing data.\n"
    "To go back to etcd, see \"Migrate from etcd\" in the documentation of kvd.\n";

// Returns how many of `names` exist in `dir`.
absl::StatusOr<int> CountFiles(rocksdb::Env* env, const std::string& dir,
                               std::initializer_list<const char*> names) {
  int count = 0;
  for (const char* name : names) {
    ASSIGN_OR_RETURN(const bool exists, FileExists(env, dir + name));
    count += exists ? 1 : 0;
  }
  return count;
}

enum class Conversion { kNotNeeded, kNotBegun, kInterrupted };

absl::StatusOr<Conversion> FindConversion(rocksdb::Env* env, const std::string& dir) {
  ASSIGN_OR_RETURN(bool has_snap, FileExists(env, dir + kEtcdSnap));
  // Only a directory counts. A plain file is kvd's guard, which keeps etcd from starting.
  if (has_snap) {
    RETURN_IF_ERROR(
        FromRocks(env->IsDirectory(dir + kEtcdSnap, &has_snap), "cannot access " + dir));
  }
  if (has_snap) return Conversion::kNotBegun;
  ASSIGN_OR_RETURN(const int moved_directories,
                   CountFiles(env, dir, {kKvdFilesPart, kEtcdSnapAside}));
  // If both exist, the import finished and SwitchToKvd was interrupted after it moved etcd's files.
  if (moved_directories == 2) return Conversion::kInterrupted;
  ASSIGN_OR_RETURN(const bool has_wal, FileExists(env, dir + kEtcdWal));
  return has_wal ? Conversion::kNotBegun : Conversion::kNotNeeded;
}

// Locks `path` with flock, which Env doesn't offer. `other` names the likely lock owner for the
// error message. An open() failure is ignored, because the next access to the file reports it.
absl::StatusOr<Descriptor> LockAgainst(std::string_view other, const std::string& path, int mode) {
  Descriptor lock(open(path.c_str(), O_RDONLY | O_CLOEXEC));
  if (flock(lock.get(), mode | LOCK_NB) == 0 || errno != EWOULDBLOCK) return lock;
  return Aborted("{} is in use by {}; stop that process first", path, other);
}

absl::StatusOr<EtcdReader> OpenDatabaseIn(rocksdb::Env* env, const std::string& dir) {
  ASSIGN_OR_RETURN(std::optional<EtcdReader> reader, EtcdReader::Open(env, dir + kEtcdDatabase));
  if (!reader) return absl::DataLossError(dir + kEtcdDatabase + " is corrupt");
  return *std::move(reader);
}

// Checks that the database has all of its cluster's data, and returns the --initial-cluster to use.
absl::StatusOr<std::string> CheckConvertible(rocksdb::Env* env, const std::string& dir,
                                             const std::string& wal_dir) {
  ASSIGN_OR_RETURN(const int kvd_files,
                   CountFiles(env, dir, {kKvdFiles, "/member/log", kEtcdSnapAside}));
  if (kvd_files > 0) {
    return AlreadyExists(
        "{0}/member contains both etcd and kvd files, and either may have writes that the other "
        "lacks. To keep kvd's data, move snap and wal out of it. To keep etcd's data, move "
        "everything else out of it",
        dir);
  }
  const std::string wal = wal_dir.empty() ? dir + kEtcdWal : wal_dir;
  ASSIGN_OR_RETURN(const EtcdLog log, ReadEtcdLog(env, wal, dir + kEtcdSnap));
  ASSIGN_OR_RETURN(const EtcdReader reader, OpenDatabaseIn(env, dir));
  if (!log.restored_initial_cluster.empty()) return log.restored_initial_cluster;
  if (log.members != std::set{log.member_id}) {
    return FailedPrecondition("its cluster has other members, which may have newer data");
  }
  if (reader.applied() < log.last_write || reader.applied() > log.last_index) {
    return DataLoss("its database is at entry {}, but its write-ahead log ends at entry {}",
                    reader.applied(), log.last_index);
  }
  const absl::StatusOr<bool> has_v2_keys = HasV2Keys(env, dir + kEtcdSnap, wal);
  if (IsTransientDiskError(has_v2_keys.status())) return has_v2_keys.status();
  if (has_v2_keys.value_or(false)) {
    return FailedPrecondition(
        "clients have written keys with the v2 API, which kvd does not support");
  }
  // These are etcd's default name and peer URL, which serve as placeholders for the only member.
  return "default=http://localhost:2380";
}

// Imports etcd's database into member/kvd.part without modifying etcd's files. Returns warnings.
absl::StatusOr<std::vector<std::string>> ImportDatabase(rocksdb::Env* env, const std::string& dir,
                                                        const std::string& wal_dir) {
  ASSIGN_OR_RETURN(const std::string members, CheckConvertible(env, dir, wal_dir));
  const std::string part = dir + kKvdFilesPart;
  RETURN_IF_ERROR(RemoveDirectory(env, part));
  absl::StatusOr<SnapshotInfo> info = PrepareRestore(
      env, OpenSnapshotFile(env, dir + kEtcdDatabase, {.converts = true}), part, {}, members);
  if (info.ok()) return std::move(info->warnings);
  RemoveDirectory(env, part).IgnoreError();  // Free the disk space in case etcd is restarted.
  return info.status();
}

absl::Status MoveIfExists(rocksdb::Env* env, const std::string& from, const std::string& to) {
  ASSIGN_OR_RETURN(const bool exists, FileExists(env, from));
  if (exists) RETURN_IF_ERROR(Rename(env, from, to));
  return SyncDirectory(env, ParentDirectory(from));
}

// Replaces etcd's files with the completed kvd.part. Every step is idempotent.
absl::Status SwitchToKvd(rocksdb::Env* env, const std::string& dir, Conversion conversion) {
  // member/snap is briefly missing, which would let etcd start with an empty database. Creating
  // "proxy" prevents that, because etcd rejects a directory with both "member" and "proxy".
  RETURN_IF_ERROR(WriteFileAtomically(env, dir + "/proxy", kGuardText));
  const std::string aside = dir + kEtcdFiles;
  RETURN_IF_ERROR(CreateDirectory(env, aside));
  if (conversion == Conversion::kNotBegun) {
    RETURN_IF_ERROR(Rename(env, dir + kEtcdSnap, dir + kEtcdSnapAside));
  }
  RETURN_IF_ERROR(MoveIfExists(env, dir + kEtcdWal, aside + "/wal"));
  RETURN_IF_ERROR(WriteFileAtomically(env, dir + kEtcdSnap, kGuardText));
  RETURN_IF_ERROR(RemoveFile(env, dir + "/proxy"));
  return Rename(env, dir + kKvdFilesPart, dir + kKvdFiles);
}

// Fails if member/kvd is missing although the guard file member/snap shows that kvd has run here.
absl::Status CheckGuardHasFiles(rocksdb::Env* env, const std::string& dir) {
  ASSIGN_OR_RETURN(const bool has_files, FileExists(env, dir + kKvdFiles));
  ASSIGN_OR_RETURN(const bool has_guard, FileExists(env, dir + kEtcdSnap));
  if (!has_guard || has_files) return absl::OkStatus();
  return NotFound("{0}{1} is missing; put it back, or move {0}/member away to start without data",
                  dir, kKvdFiles);
}

// Fails if kvd would start without data that the operator expects it to serve.
absl::Status CheckNothingIsIgnored(rocksdb::Env* env, const std::string& dir,
                                   const std::string& wal_dir, Conversion conversion) {
  ASSIGN_OR_RETURN(const int conflicting, CountFiles(env, dir, {kEtcdSnap, "/restore/ORDER"}));
  // A restore was prepared in a directory that already holds a member.
  if (conflicting == 2) return absl::AlreadyExistsError(RestoreConflictMessage(dir));
  ASSIGN_OR_RETURN(const int sources, CountFiles(env, dir, {kKvdFiles, "/restore"}));
  if (sources > 0 || conversion == Conversion::kInterrupted) return absl::OkStatus();
  RETURN_IF_ERROR(CheckGuardHasFiles(env, dir));
  ASSIGN_OR_RETURN(const auto segments,
                   FilesWithSuffix(env, wal_dir.empty() ? dir + kEtcdWal : wal_dir, ".wal"));
  ASSIGN_OR_RETURN(const bool has_proxy, FileExists(env, dir + "/proxy"));
  if (segments.empty() && !has_proxy) return absl::OkStatus();
  return AlreadyExists(
      "{0} has no data, but {1} is left over from a previous member. Check --data-dir and its "
      "volume. To start without data, move {1} away",
      dir, segments.empty() ? dir + "/proxy" : wal_dir);
}

}  // namespace

std::string ResolveDataDirectory(const std::string& dir, bool as_etcd,
                                 const std::function<bool(const std::string& path)>& exists) {
  for (const char* name : {kKvdFiles, kKvdFilesPart, kEtcdSnap, kEtcdWal}) {
    if (exists(dir + name)) return dir + kKvdFiles;
  }
  // `dir` is used as is if it already holds an ordinary kvd member, or if it is DIR/member/kvd
  // itself, a path that operators may copy from kvd's messages.
  const bool is_plain =
      exists(dir + "/identity") || exists(dir + "/member/log") || dir.ends_with(kKvdFiles);
  return as_etcd && !is_plain ? dir + kKvdFiles : dir;
}

absl::StatusOr<bool> NeedsConversion(rocksdb::Env* env, const std::string& dir) {
  ASSIGN_OR_RETURN(const Conversion conversion, FindConversion(env, dir));
  return conversion != Conversion::kNotNeeded;
}

absl::StatusOr<bool> HasEtcdLayout(rocksdb::Env* env, const std::string& dir) {
  ASSIGN_OR_RETURN(const bool needs_conversion, NeedsConversion(env, dir));
  if (needs_conversion) return false;
  return FileExists(env, dir + kEtcdSnap);
}

absl::StatusOr<std::string> ReadPendingMembers(rocksdb::Env* env, const std::string& dir,
                                               const std::string& wal_dir) {
  ASSIGN_OR_RETURN(const Conversion conversion, FindConversion(env, dir));
  if (conversion == Conversion::kNotBegun) {
    ASSIGN_OR_RETURN(const Descriptor lock, LockAgainst("etcd", dir + kEtcdDatabase, LOCK_SH));
    return CheckConvertible(env, dir, wal_dir);
  }
  RETURN_IF_ERROR(CheckNothingIsIgnored(env, dir, wal_dir, conversion));
  // If a restore is pending, return the first initial-cluster file, searching from the directory
  // that holds the restore. A crash in PrepareEtcdLayout can leave that file behind in `dir`.
  bool is_pending = false;
  std::optional<std::string> list;
  for (const char* name : {kKvdFiles, kKvdFilesPart, ""}) {
    ASSIGN_OR_RETURN(const bool has_restore, FileExists(env, dir + name + "/restore"));
    is_pending |= has_restore;
    if (!is_pending || list) continue;
    ASSIGN_OR_RETURN(list, ReadFile(env, fmt::format("{}{}/{}", dir, name, kInitialClusterFile)));
  }
  return list.value_or("");
}

absl::StatusOr<std::vector<std::string>> PrepareEtcdLayout(rocksdb::Env* env,
                                                           const std::string& dir,
                                                           const std::string& wal_dir) {
  std::vector<std::string> warnings;
  RETURN_IF_ERROR(CreateDirectories(env, dir + "/member"));
  ASSIGN_OR_RETURN(const Descriptor lock, LockAgainst("another kvd", dir + "/member", LOCK_EX));
  ASSIGN_OR_RETURN(const Descriptor database, LockAgainst("etcd", dir + kEtcdDatabase, LOCK_SH));
  ASSIGN_OR_RETURN(const Conversion conversion, FindConversion(env, dir));
  if (conversion == Conversion::kNotBegun) {
    ASSIGN_OR_RETURN(warnings, ImportDatabase(env, dir, wal_dir));
  }
  if (conversion != Conversion::kNotNeeded) {
    RETURN_IF_ERROR(SwitchToKvd(env, dir, conversion));
    warnings.push_back(
        fmt::format("converted the etcd data in {0}, so etcd can no longer start there. Its old "
                    "files are in {0}{1}; delete them once you have a new backup",
                    dir, kEtcdFiles));
  }
  const std::string files = dir + kKvdFiles;
  RETURN_IF_ERROR(CheckGuardHasFiles(env, dir));
  ASSIGN_OR_RETURN(const bool has_guard, FileExists(env, dir + kEtcdSnap));
  RETURN_IF_ERROR(CreateDirectory(env, files));
  if (has_guard) return warnings;
  // Move any pending restore into member/kvd. kvctl prepares it directly in `dir`, because it can't
  // know that kvd will use the etcd layout.
  for (const std::string_view name : {{"restore"}, kUnfinishedRestore, kInitialClusterFile}) {
    RETURN_IF_ERROR(
        MoveIfExists(env, fmt::format("{}/{}", dir, name), fmt::format("{}/{}", files, name)));
  }
  RETURN_IF_ERROR(WriteFileAtomically(env, dir + kEtcdSnap, kGuardText));
  return warnings;
}

}  // namespace kv
