#include "server/app/backup_directory.h"

#include <spdlog/spdlog.h>
#include <sys/stat.h>

#include <cstring>
#include <filesystem>
#include <optional>
#include <utility>

#include "absl/time/time.h"
#include "base/status.h"
#include "base/text.h"

namespace kv {
namespace {

// The record's body is the URL (`bytes`) and the result of ModifiedAt (`u64`).
constexpr char kBackupSeenKind[] = "kvd share";

// Returns the modification time in Unix nanoseconds, or 0 after an error. The time of a cluster's
// folder changes with each upload, because the `head` object is replaced by a rename.
uint64_t ModifiedAt(const std::string& path) {
  struct stat about{};
  if (stat(path.c_str(), &about) != 0) return 0;
  return static_cast<uint64_t>(absl::ToUnixNanos(absl::TimeFromTimespec(about.st_mtim)));
}

bool IsClusterFolder(const std::string& name) {
  return name.size() == 16 && ParseNumber<uint64_t>(name, 16).has_value();
}

}  // namespace

BackupDirectory::BackupDirectory(rocksdb::Env* env, std::string url, const std::string& data_dir,
                                 bool may_create)
    : env_(env),
      url_(std::move(url)),
      directory_(url_.substr(std::strlen("file://"))),
      record_path_(data_dir + "/backup-seen"),
      may_create_(may_create) {}

absl::Status BackupDirectory::CheckMounted() const {
  std::error_code error;
  std::filesystem::directory_iterator entry(directory_, error);
  const bool is_missing = error == std::errc::no_such_file_or_directory;
  if (is_missing && !may_create_) {
    return Unavailable("the directory {} does not exist; mount or create it", url_);
  }
  if (error && !is_missing) return absl::OkStatus();  // The store reports this error itself.

  const absl::StatusOr<std::optional<Record>> record =
      ReadRecord(env_, record_path_, kBackupSeenKind);
  if (record.ok() && !*record) return absl::OkStatus();
  // If the record is unreadable, accept any backup, but not an empty directory.
  uint64_t seen = 0;
  if (record.ok()) {
    ByteReader reader((*record)->body);
    if (reader.Bytes() != url_) return absl::OkStatus();
    seen = reader.U64();
  }
  // Any cluster's folder will do, because a recovery or a fork moves the backup to a new one.
  for (; !error && entry != std::filesystem::directory_iterator(); entry.increment(error)) {
    if (IsClusterFolder(entry->path().filename()) && ModifiedAt(entry->path()) >= seen) {
      return absl::OkStatus();
    }
  }
  return Unavailable(
      "{} lacks the latest backup data that this member saw there, so its storage is probably not "
      "mounted. Mount it, and uploads resume automatically. To use the directory as it is, delete "
      "{}, or set a new --backup-url",
      url_, record_path_);
}

void BackupDirectory::Remember(uint64_t timeline) {
  const uint64_t modified = ModifiedAt(fmt::format("{}/{:016x}", directory_, timeline));
  if (modified == 0 || modified == recorded_time_) return;
  Record record{.kind = kBackupSeenKind};
  PutBytes(record.body, url_);
  PutU64(record.body, modified);
  // The backup must continue even if the local disk is full, so just try again in the next round.
  const absl::Status written = WriteRecord(env_, record_path_, record);
  if (written.ok()) recorded_time_ = modified;
  const bool had_warned = std::exchange(has_warned_, !written.ok());
  if (!written.ok() && !had_warned) spdlog::warn("backup: {}", Message(written));
}

}  // namespace kv
