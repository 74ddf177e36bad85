#include "storage/db/open_database.h"

#include <rocksdb/listener.h>
#include <rocksdb/system_clock.h>

#include <algorithm>

#include "absl/strings/match.h"
#include "base/status.h"
#include "storage/db/purge.h"
#include "storage/disk/disk_error.h"
#include "storage/disk/files.h"
#include "storage/disk/pinned_directory.h"

namespace kv {
namespace {

// The free space that compactions leave for the Raft log, on top of what the next flush needs.
constexpr uint64_t kCompactionReserveBytes = uint64_t{6} << 20;
// How often and for how long a writer checks whether a compaction has given its space back.
constexpr int kRoomCheckMicros = 10'000;
constexpr int kRoomChecksMax = 1000;

// Describes an SST or blob file. `checksum` is RocksDB's file checksum, a big-endian CRC-32C.
LiveFile DataFile(const std::string& path, uint64_t bytes, const std::string& checksum) {
  LiveFile file{{.name = path.substr(path.rfind('/') + 1), .bytes = bytes}};
  if (checksum.size() == 4) file.crc32c = __builtin_bswap32(ByteReader(checksum).U32());
  return file;
}

// Reports the first failed background write. RocksDB's own retries are disabled, because a
// successful retry after a failed sync proves nothing; the process must terminate.
class BackgroundErrors : public rocksdb::EventListener {
 public:
  explicit BackgroundErrors(OpenDatabase& open) : open_(open) {}

  void OnCompactionCompleted(rocksdb::DB*, const rocksdb::CompactionJobInfo& job) override {
    // Leave it to RocksDB to retry the compactions of the Raft log, which are small.
    const bool lacked_space = !open_.configured.write_ahead_log && LacksSpaceForOutput(job.status);
    if (!lacked_space && !ShowsCorruption(job.status)) return;
    open_.StopCompactions(job.cf_name == kHistoryFamily ? 1 : 0);
    if (lacked_space) open_.compaction_lacked_space = true;
  }

  void OnTableFileCreationStarted(const rocksdb::TableFileCreationBriefInfo& file) override {
    if (file.reason == rocksdb::TableFileCreationReason::kCompaction) {
      open_.compaction_space->ExpectOutput(file.file_path);
    }
  }

  void OnBackgroundError(rocksdb::BackgroundErrorReason reason, rocksdb::Status* error) override {
    // Ignore a flush that the shutdown interrupted, because the Raft log still has the data.
    if (error->IsShutdownInProgress()) return;
    if (reason == rocksdb::BackgroundErrorReason::kCompaction && ShowsCorruption(*error)) {
      open_.compaction_failed = true;
      // ConvertStatus is called for its side effect: it reports the corruption to on_corruption.
      open_.ConvertStatus(*error, "compact").IgnoreError();
      *error = rocksdb::Status::OK();  // The compaction has changed nothing, so writes may go on.
      return;
    }
    if (reason == rocksdb::BackgroundErrorReason::kCompaction && LacksSpaceForOutput(*error)) {
      *error = rocksdb::Status::OK();  // RocksDB deletes the partial output.
      return;
    }
    const auto& report = open_.configured.on_background_error;
    if (reported_.exchange(true) || !report) return;
    report(FromRocks(*error, fmt::format("a background write to the database failed (reason {})",
                                         static_cast<int>(reason))));
  }

  // Disables auto recovery. RocksDB would flush once the disk has space again, even if
  // max_bgerror_resume_count is 0. Closing the database during that recovery would hang.
  void OnErrorRecoveryBegin(rocksdb::BackgroundErrorReason, rocksdb::Status,
                            bool* auto_recovery) override {
    *auto_recovery = false;
  }

 private:
  OpenDatabase& open_;
  std::atomic<bool> reported_ = false;
};

// Grows the Env's shared thread pools, so that no database waits for another one's jobs. A member
// always has the log and the state open, and sometimes also a replacement state and a checkpoint.
void AddBackgroundThreads(rocksdb::Env* env, const DatabaseOptions& options) {
  const int databases = std::clamp(OpenDatabase::count.load(), 2, 4);
  env->IncBackgroundThreadsIfNeeded(databases, rocksdb::Env::Priority::HIGH);
  env->IncBackgroundThreadsIfNeeded(databases * (options.background_jobs - 1),
                                    rocksdb::Env::Priority::LOW);
}

}  // namespace

uint64_t OpenDatabase::UnflushedBytes() const {
  using Properties = rocksdb::DB::Properties;
  if (configured.write_ahead_log) return 0;
  uint64_t bytes = 0;
  db->GetAggregatedIntProperty(Properties::kCurSizeAllMemTables, &bytes);
  const auto filter_bytes = static_cast<uint64_t>(
      kMemtableFilterRatio * static_cast<double>(StateBufferBytes(configured)));
  return bytes - std::min(bytes, filter_bytes);
}

uint64_t OpenDatabase::BytesForCompactions() {
  const uint64_t free = FreeBytes();
  const MutexLock lock(mutex);  // Compactions also run while `db` is being opened and closed.
  return free - std::min(free, kCompactionReserveBytes + (running ? UnflushedBytes() : 0));
}

bool OpenDatabase::HasTemporaryTables() {
  std::vector<rocksdb::Env::FileAttributes> files;
  if (!env.GetChildrenFileAttributes(path, &files).ok()) return false;
  uint64_t bytes = 0;
  for (const auto& file : files) bytes += file.name.ends_with(".sst") ? file.size_bytes : 0;
  uint64_t live_bytes = 0;
  db->GetAggregatedIntProperty(rocksdb::DB::Properties::kLiveSstFilesSize, &live_bytes);
  return bytes > live_bytes;
}

void OpenDatabase::AwaitRoomToFlush(uint64_t written_bytes) {
  unchecked_bytes += written_bytes;
  if (unchecked_bytes < kCompactionReserveBytes / 2) return;
  unchecked_bytes = 0;
  for (int checks = 0; checks < kRoomChecksMax; ++checks) {
    if (BytesForCompactions() > 0 || !HasTemporaryTables()) {
      gave_up_on_room = false;
      return;
    }
    if (gave_up_on_room) return;
    env.GetSystemClock()->SleepForMicroseconds(kRoomCheckMicros);
    DeleteObsoleteFiles(*db).PermitUncheckedError();
  }
  gave_up_on_room = true;
}

void OpenDatabase::StopCompactions(size_t family) {
  const MutexLock lock(mutex);
  if (!running || stops.contains(family)) return;
  stops[family] = std::async(std::launch::async, [this, family] {
    db->SetOptions(families[family], {{"disable_auto_compactions", "true"}}).PermitUncheckedError();
  });
}

absl::Status OpenDatabase::ResumeCompactions() {
  std::map<size_t, std::future<void>> stopped;
  {
    const MutexLock lock(mutex);
    stopped.swap(stops);
  }
  stopped.clear();  // Waits for the threads of StopCompactions.
  return ConvertStatus(db->EnableAutoCompaction(families), "compact");
}

void OpenDatabase::Close() {
  closed = true;
  // Destroying the futures waits for their threads. They are declared before the lock so that
  // this happens after the mutex is released.
  std::map<size_t, std::future<void>> pending_stops;
  const MutexLock lock(mutex);
  running = false;
  pending_stops.swap(stops);
}

std::vector<LiveFile> OpenDatabase::LiveFiles() const {
  std::vector<LiveFile> files = ledger->Files();
  std::erase_if(files, [this](const LiveFile& file) {  // Recovery does not need these files.
    return file.name == "IDENTITY" || (file.name.ends_with(".log") && !configured.write_ahead_log);
  });
  for (rocksdb::ColumnFamilyHandle* handle : families) {
    rocksdb::ColumnFamilyMetaData family;
    db->GetColumnFamilyMetaData(handle, &family);
    for (const rocksdb::LevelMetaData& level : family.levels) {
      for (const rocksdb::SstFileMetaData& table : level.files) {
        files.push_back(DataFile(table.relative_filename, table.size, table.file_checksum));
      }
    }
    for (const rocksdb::BlobMetaData& blob : family.blob_files) {
      files.push_back(DataFile(blob.blob_file_name, blob.blob_file_size, blob.checksum_value));
    }
  }
  return files;
}

absl::Status OpenDatabase::ReportIfLive(const LiveFile& file, const absl::Status& result) const {
  const auto is_same = [&file](const LiveFile& live) {
    return live.name == file.name && live.serial == file.serial;
  };
  if (result.ok() || closed || std::ranges::none_of(LiveFiles(), is_same)) {
    return absl::OkStatus();
  }
  return Report(result);
}

absl::Status OpenDatabase::CheckFiles(absl::FunctionRef<bool(const std::string& name)> wanted,
                                      ReadFrom from) {
  for (const LiveFile& file : LiveFiles()) {
    if (IsDataFile(file.name) && !wanted(file.name)) continue;
    RETURN_IF_ERROR(ReportIfLive(file, CheckedFile(&env, path, file, from).ReadAll().status()));
  }
  return absl::OkStatus();
}

void OpenDatabase::CheckSourceFiles(const absl::Status& error) {
  if (!absl::IsDataLoss(error)) return;
  const auto mentions = [&](const auto& name) { return absl::StrContains(error.message(), name); };
  // Verify the SST and blob files that the error names, or all of them if it names none.
  const bool all = !mentions(".sst") && !mentions(".blob");
  CheckFiles([&](const std::string& name) { return all || mentions(name); }).IgnoreError();
}

absl::Status OpenDatabase::Report(const absl::Status& error) const {
  if (absl::IsDataLoss(error) && configured.on_corruption && !closed) {
    configured.on_corruption(error);
  }
  return error;
}

absl::Status OpenDatabase::ConvertStatus(const rocksdb::Status& status,
                                         std::string_view action) const {
  if (status.ok()) return absl::OkStatus();  // Fast path: this is called for every row.
  if (ShowsCorruption(status)) {
    std::string text = ErrorText(status);
    if (text.find(path) == text.npos) {
      text += "; the last file read was " + FileLedger::LastRead();
    }
    return Report(CorruptFile("the database " + path, text, TypeOfRocksError(status)));
  }
  return FromRocks(status, fmt::format("cannot {} the database {}", action, path));
}

absl::StatusOr<std::optional<std::string>> OpenDatabase::Get(const rocksdb::ReadOptions& options,
                                                             std::string_view key) const {
  std::string value;
  const rocksdb::Status status = db->Get(options, FamilyOf(key), key, &value);
  if (status.IsNotFound()) return std::nullopt;
  if (status.IsIncomplete()) return absl::UnavailableError("not in memory");
  RETURN_IF_ERROR(ConvertStatus(status, "read"));
  return value;
}

rocksdb::Status OpenFamilies(OpenDatabase& open) {
  const DatabaseOptions& options = open.configured;
  if (!options.read_only) AddBackgroundThreads(&open.env, options);
  const rocksdb::BlockBasedTableOptions table = TableOptions(options);
  rocksdb::Options rocks = RocksOptions(&open.env, options, table);
  rocks.create_if_missing = !options.read_only;
  rocks.listeners.push_back(std::make_shared<BackgroundErrors>(open));
  std::vector<rocksdb::ColumnFamilyDescriptor> families = {
      {rocksdb::kDefaultColumnFamilyName, rocks}};
  if (!options.write_ahead_log)
    families.emplace_back(std::string(kHistoryFamily), HistoryOptions(rocks, table));
  std::conditional_t<(ROCKSDB_MAJOR < 10), rocksdb::DB*, std::unique_ptr<rocksdb::DB>> opened = {};
  const rocksdb::Status status =
      options.read_only
          ? rocksdb::DB::OpenForReadOnly(rocks, open.path, families, &open.families, &opened)
          : rocksdb::DB::Open(rocks, open.path, families, &open.families, &opened);
  open.db = std::unique_ptr<rocksdb::DB>(std::exchange(opened, nullptr));
  open.cache = table.block_cache;
  const MutexLock lock(open.mutex);
  open.running = status.ok();
  return status;
}

}  // namespace kv
