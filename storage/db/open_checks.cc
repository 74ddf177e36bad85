#include "storage/db/open_checks.h"

#include <algorithm>

#include "absl/strings/str_replace.h"
#include "base/bytes.h"
#include "base/status.h"
#include "storage/db/database.h"
#include "storage/disk/checked_file.h"
#include "storage/disk/disk_error.h"
#include "storage/disk/files.h"
#include "storage/disk/pinned_directory.h"

namespace kv {
namespace {

// Whether any SST file in `path` has format_version >= 6. It looks for the extra magic number that
// such files have in their footer, because one corrupt byte could fake the version field.
bool HasNewerTable(rocksdb::Env* env, const std::string& path) {
  constexpr uint64_t kMagicFromEnd = 52;
  const auto has_newer_format = [&](const std::string& name) {
    const uint64_t bytes = FileBytes(env, path + "/" + name).value_or(0);
    if (!name.ends_with(".sst") || bytes < kMagicFromEnd) return false;
    const auto magic = CheckedFile(env, path, {name}).ReadUnchecked(bytes - kMagicFromEnd, 4);
    return magic.ok() && ByteReader(*magic).U32() == 0x7a003e;
  };
  const absl::StatusOr<std::vector<std::string>> names = ListDirectory(env, path);
  return names.ok() && std::ranges::any_of(*names, has_newer_format);
}

}  // namespace

absl::Status DescribeOpenFailure(rocksdb::Env* env, const std::string& path,
                                 const rocksdb::Status& status) {
  // Correct the file name: RocksDB reports a missing .sst file with LevelDB's suffix .ldb.
  const std::string text = absl::StrReplaceAll(ErrorText(status), {{".ldb", ".sst"}});
  const auto mentions = [&text](std::string_view words) { return text.find(words) != text.npos; };
  const DiskErrorType type = TypeOfRocksError(status);
  if (status.IsNoSpace()) {
    const absl::Status full = ResourceExhausted(
        "cannot open the database {}: disk full; free some space and restart kvd ({})", path, text);
    return DiskError(full, type);
  }
  if (status.IsIOError() && type == DiskErrorType::kOther &&
      (mentions("lock hold by") || mentions("While lock file"))) {
    return Unavailable("the database {} is open in another process; stop that process first ({})",
                       path, text);
  }
  const bool unknown_format = mentions("format_version") || mentions("nknown format");
  if (unknown_format && HasNewerTable(env, path)) {
    return FailedPrecondition(
        "the database {} was written by a newer release; use that release or a later one ({})",
        path, text);
  }
  if (ShowsCorruption(status) || unknown_format || mentions("Column family not found")) {
    return CorruptFile("the database " + path, text, type);
  }
  return FromRocks(
      status,
      fmt::format("cannot open the database {} (check the directory, its permissions and the disk)",
                  path));
}

absl::Status CheckPresence(rocksdb::Env* env, const std::string& path, bool create_if_missing) {
  ASSIGN_OR_RETURN(const bool directory, FileExists(env, path));
  ASSIGN_OR_RETURN(const bool current, FileExists(env, path + "/CURRENT"));
  if (current) return absl::OkStatus();
  if (directory) {
    ASSIGN_OR_RETURN(const std::vector<std::string> names, ListDirectory(env, path));
    for (const std::string& name : names) {
      if (!IsDataFile(name) && !name.ends_with(".log")) continue;
      if (FileBytes(env, fmt::format("{}/{}", path, name)).value_or(0) == 0) continue;
      return DataLoss("the database {} is corrupt: it contains {}, but its CURRENT file is missing",
                      path, name);
    }
  }
  if (create_if_missing) return absl::OkStatus();
  return NotFound("there is no database in {}", path);
}

absl::Status SyncWhatRecoveryReads(rocksdb::Env* env, const std::string& path) {
  ASSIGN_OR_RETURN(const std::vector<std::string> names, ListDirectory(env, path));
  for (const std::string& name : names) {
    if (name.ends_with(".log")) RETURN_IF_ERROR(SyncFile(env, fmt::format("{}/{}", path, name)));
  }
  return SyncDirectory(env, path);
}

}  // namespace kv
