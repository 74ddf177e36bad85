#include "storage/snapshot/restore.h"

#include <rocksdb/env.h>

#include <algorithm>
#include <cstdlib>
#include <vector>

#include "base/status.h"
#include "storage/disk/disk_space.h"
#include "storage/disk/files.h"

namespace kv {
namespace {

constexpr std::string_view kRestoreKind = "kvd restore";
constexpr uint32_t kFromClockFormat = 2;  // This format means `from_clock`, and appends `above`.

std::string DirectoryIn(const std::string& data_dir) { return data_dir + "/restore"; }
std::string UnfinishedIn(const std::string& data_dir) {
  return fmt::format("{}/{}", data_dir, kUnfinishedRestore);
}
std::string WantedIn(const std::string& data_dir) { return data_dir + "/restore.wanted"; }
std::string OptionsFileIn(const std::string& restore) { return restore + "/ORDER"; }
std::string SnapshotIn(const std::string& restore) { return restore + "/snapshot"; }

Record Encode(const RestoreOptions& options) {
  Record record{.kind = std::string(kRestoreKind)};
  PutU64(record.body, options.cluster_id);
  PutU64(record.body, static_cast<uint64_t>(options.revision));
  PutU64(record.body, options.bump);
  PutU8(record.body, options.mark_compacted ? 1 : 0);
  PutBytes(record.body, options.sha256);
  PutU8(record.body, options.checksums == Checksums::kAllFiles ? 1 : 0);
  PutU32(record.body, options.cluster_version);
  if (options.from_clock) {
    record.format = kFromClockFormat;
    PutU64(record.body, static_cast<uint64_t>(options.above));
  }
  return record;
}

absl::StatusOr<RestoreOptions> Decode(const Record& record, const std::string& path) {
  ByteReader reader(record.body);
  RestoreOptions options;
  options.cluster_id = reader.U64();
  options.revision = static_cast<Revision>(reader.U64());
  options.bump = reader.U64();
  options.mark_compacted = reader.U8() != 0;
  options.sha256 = std::string(reader.Bytes());
  options.checksums = reader.U8() != 0 ? Checksums::kAllFiles : Checksums::kSmallFiles;
  options.cluster_version = reader.U32();
  options.from_clock = record.format >= kFromClockFormat;
  if (options.from_clock) options.above = static_cast<Revision>(reader.U64());
  if (!record.WasFullyParsedBy(reader)) {
    return DataLoss(
        "{} is corrupt: it has the wrong length; empty the data directory and run \"kvctl snapshot "
        "restore\" again",
        path);
  }
  return options;
}

absl::Status CheckFreeSpace(rocksdb::Env* env, const std::string& data_dir, uint64_t needed) {
  std::string existing = data_dir;
  while (env->FileExists(existing).IsNotFound() && ParentDirectory(existing) != existing) {
    existing = ParentDirectory(existing);
  }
  const uint64_t free = FreeDiskBytes(env, existing);
  if (free >= needed) return absl::OkStatus();
  return ResourceExhausted(
      "cannot restore the backup: it needs about {} MiB, but only {} MiB of disk space is free in "
      "{}; free some space, or use a larger disk",
      (needed >> 20) + 1, free >> 20, data_dir);
}

// Verifies the snapshot and unpacks it into restore.part. Sets the fields of `options` that
// describe the snapshot.
absl::StatusOr<SnapshotInfo> Unpack(rocksdb::Env* env, const SnapshotExtractor& read,
                                    const std::string& data_dir, RestoreOptions& options) {
  ASSIGN_OR_RETURN(const SnapshotInfo verified, read({}));  // An empty target only verifies.
  const Revision revision = verified.header.revision;
  if (options.BumpFor(revision) >
      static_cast<uint64_t>(kRevisionMax - std::min(kRevisionMax, revision))) {
    return InvalidArgument(
        "cannot bump the backup's revision {} by {}: the maximum is {}; use a lower "
        "--bump-revision",
        revision, options.BumpFor(revision), kRevisionMax);
  }
  // BeginRestore deletes the files of an interrupted restore, so that their space counts as free.
  ASSIGN_OR_RETURN(const bool has_leftovers, FileExists(env, UnfinishedIn(data_dir)));
  if (has_leftovers) RETURN_IF_ERROR(BeginRestore(env, data_dir).status());
  RETURN_IF_ERROR(CheckFreeSpace(env, data_dir, verified.extracted_bytes));
  RETURN_IF_ERROR(CreateDirectories(env, data_dir));
  ASSIGN_OR_RETURN(const std::string snapshot, BeginRestore(env, data_dir));
  ASSIGN_OR_RETURN(SnapshotInfo info, read(snapshot));
  if (info.sha256.empty()) info.sha256 = verified.sha256;
  options.cluster_id = info.header.cluster_id;
  options.revision = info.header.revision;
  options.bump = options.BumpFor(options.revision);
  options.sha256 = info.sha256;
  options.checksums = info.checksums;
  options.cluster_version = info.header.cluster_version;
  return info;
}

}  // namespace

Revision FirstRevisionAt(absl::Time now, Revision known) {
  constexpr absl::Time kEpoch = absl::FromUnixSeconds(1'767'225'600);  // 2026-01-01, UTC.
  constexpr absl::Duration kTimePerRevision = absl::Microseconds(10);
  constexpr Revision kClockMax = 98'000'000'000'000;            // Reached in 2057.
  constexpr auto kBump = static_cast<Revision>(kRevisionBump);  // About three hours.
  const Revision clock = (now - kEpoch) / kTimePerRevision;
  if (clock > known && clock < kClockMax) return clock;
  // The clock is wrong, or the revisions are ahead of it, for example after an explicit jump. Jump
  // from `known` instead, by a distance that still depends on the time, so that two restores of the
  // same backup differ. If the clock is only slightly behind, a short jump lets it catch up soon.
  known = std::min(known, kRevisionMax);
  Revision cycle = kBump;
  while (cycle < std::abs(known - clock) && cycle < 1000 * kBump) cycle *= 2;
  return known + kBump + (clock % cycle + cycle) % cycle;
}

Revision RestoreOptions::ChooseAbove() const { return from_clock ? std::max(revision, above) : 0; }

uint64_t RestoreOptions::BumpFor(Revision restored) const {
  const Revision highest = std::min(above, kRevisionMax);
  if (bump == 0 || highest <= restored) return bump;
  const uint64_t distance = static_cast<uint64_t>(highest - restored) + bump / 2;
  return (distance / bump + 1) * bump;
}

std::string RestoreOptions::Describe() const {
  return fmt::format("SHA-256 {}, revision {}, bump {}{}", sha256, revision,
                     from_clock ? "automatic" : std::to_string(bump),
                     mark_compacted ? "" : ", with history");
}

absl::Status CheckRestoreTarget(rocksdb::Env* env, const std::string& data_dir) {
  ASSIGN_OR_RETURN(const bool exists, FileExists(env, data_dir));
  ASSIGN_OR_RETURN(const bool requested, IsRestoreRequested(env, data_dir));
  if (!exists || requested) return absl::OkStatus();
  ASSIGN_OR_RETURN(const std::vector<std::string> names, ListDirectory(env, data_dir));
  if (std::ranges::count(names, "member") > 0) {
    return FailedPrecondition(
        "cannot restore the backup: the data directory {} is not empty (it contains a member's "
        "data); stop that member and move its files aside, or use another directory",
        data_dir);
  }
  for (const std::string& name : names) {
    // The root directory of a file system has a lost+found.
    if (name == "lost+found") continue;
    // An interrupted restore may have left these files, and their temporary copies.
    if (name == kUnfinishedRestore || name.starts_with(kInitialClusterFile)) continue;
    if (name.starts_with(kRestoreDownloadFile)) continue;
    const bool has_identity = std::ranges::count(names, "identity") > 0;
    return FailedPrecondition(
        "cannot restore the backup: the data directory {} is not empty (it contains {}); use an "
        "empty data directory{}",
        data_dir, name,
        has_identity
            ? ". With --restore-from=-, send the backup to the member whose log says \"waiting "
              "for a backup\""
            : "");
  }
  return absl::OkStatus();
}

absl::StatusOr<bool> RequestRestore(rocksdb::Env* env, const std::string& data_dir) {
  ASSIGN_OR_RETURN(const bool prepared, FileExists(env, DirectoryIn(data_dir)));
  ASSIGN_OR_RETURN(const bool has_wanted_file, FileExists(env, WantedIn(data_dir)));
  if (prepared && has_wanted_file) RETURN_IF_ERROR(RemoveFile(env, WantedIn(data_dir)));
  if (!prepared && !has_wanted_file) {
    RETURN_IF_ERROR(WriteFileAtomically(env, WantedIn(data_dir), ""));
  }
  return prepared;
}

absl::StatusOr<bool> IsRestoreRequested(rocksdb::Env* env, const std::string& data_dir) {
  ASSIGN_OR_RETURN(const bool has_wanted_file, FileExists(env, WantedIn(data_dir)));
  ASSIGN_OR_RETURN(const bool prepared, FileExists(env, DirectoryIn(data_dir)));
  // If the member has data, restore.wanted is stale. A waiting member leaves the file behind when
  // it is restarted without --restore-from.
  ASSIGN_OR_RETURN(const bool has_data, FileExists(env, data_dir + "/member"));
  return has_wanted_file && !prepared && !has_data;
}

absl::StatusOr<SnapshotInfo> PrepareRestore(rocksdb::Env* env, const SnapshotExtractor& read,
                                            const std::string& data_dir, RestoreOptions options,
                                            std::string_view initial_cluster) {
  RETURN_IF_ERROR(CheckRestoreTarget(env, data_dir));
  ASSIGN_OR_RETURN(SnapshotInfo info, Unpack(env, read, data_dir, options));
  // Check again, because a kvd may have started in `data_dir` during Unpack.
  RETURN_IF_ERROR(CheckRestoreTarget(env, data_dir));
  const std::string list = fmt::format("{}/{}", data_dir, kInitialClusterFile);
  if (initial_cluster.empty()) {
    RETURN_IF_ERROR(RemoveFile(env, list));
  } else {
    RETURN_IF_ERROR(WriteFileAtomically(env, list, fmt::format("{}\n", initial_cluster)));
  }
  RETURN_IF_ERROR(FinishRestore(env, data_dir, options));
  return info;
}

absl::StatusOr<SnapshotInfo> AddRestore(rocksdb::Env* env, const SnapshotExtractor& read,
                                        const std::string& data_dir, RestoreOptions options) {
  ASSIGN_OR_RETURN(SnapshotInfo info, Unpack(env, read, data_dir, options));
  RETURN_IF_ERROR(FinishRestore(env, data_dir, options));
  return info;
}

absl::StatusOr<std::string> BeginRestore(rocksdb::Env* env, const std::string& data_dir) {
  // Delete any earlier snapshot, but keep the directory restore.part. As long as it exists, kvd
  // refuses to start, rather than starting without the data.
  const std::string unfinished = UnfinishedIn(data_dir);
  RETURN_IF_ERROR(CreateDirectory(env, unfinished));
  RETURN_IF_ERROR(RemoveDirectory(env, SnapshotIn(unfinished)));
  return SnapshotIn(unfinished);
}

absl::Status FinishRestore(rocksdb::Env* env, const std::string& data_dir,
                           const RestoreOptions& options) {
  const std::string unfinished = UnfinishedIn(data_dir);
  RETURN_IF_ERROR(WriteRecord(env, OptionsFileIn(unfinished), Encode(options)));
  return Rename(env, unfinished, DirectoryIn(data_dir));
}

absl::StatusOr<std::optional<PendingRestore>> FindRestore(rocksdb::Env* env,
                                                          const std::string& data_dir) {
  const std::string restore = DirectoryIn(data_dir);
  ASSIGN_OR_RETURN(const bool exists, FileExists(env, restore));
  if (!exists) return std::nullopt;
  // The process that ran FinishRestore may have crashed before syncing its rename, so sync it now.
  RETURN_IF_ERROR(SyncDirectory(env, data_dir));
  const std::string path = OptionsFileIn(restore);
  ASSIGN_OR_RETURN(const std::optional<Record> record, ReadRecord(env, path, kRestoreKind));
  if (!record) {
    return DataLoss(
        "{} is missing; empty the data directory and run \"kvctl snapshot restore\" again", path);
  }
  ASSIGN_OR_RETURN(const RestoreOptions options, Decode(*record, path));
  return PendingRestore{.options = options, .snapshot = SnapshotIn(restore)};
}

std::string RestoreConflictMessage(const std::string& data_dir) {
  return fmt::format(
      "{} contains both a member and a restored backup. To use the backup, restore it into an "
      "empty data directory. To keep the member, move {} aside",
      data_dir, DirectoryIn(data_dir));
}

absl::Status RemoveRestore(rocksdb::Env* env, const std::string& data_dir) {
  RETURN_IF_ERROR(RemoveDirectory(env, UnfinishedIn(data_dir)));
  RETURN_IF_ERROR(RemoveFile(env, WantedIn(data_dir)));
  ASSIGN_OR_RETURN(const bool exists, FileExists(env, DirectoryIn(data_dir)));
  if (!exists) return absl::OkStatus();
  // Rename first, because a half-deleted restore/ would look like a pending but corrupt restore.
  const std::string used = fmt::format("{}/{}restore", data_dir, kRemovedPrefix);
  RETURN_IF_ERROR(RemoveDirectory(env, used));
  RETURN_IF_ERROR(Rename(env, DirectoryIn(data_dir), used));
  return RemoveDirectory(env, used);
}

}  // namespace kv
