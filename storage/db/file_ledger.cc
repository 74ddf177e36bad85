#include "storage/db/file_ledger.h"

#include <algorithm>
#include <atomic>
#include <cerrno>
#include <cstring>
#include <filesystem>
#include <utility>

#include "base/entry.h"
#include "base/status.h"
#include "storage/db/database.h"

namespace kv {
namespace {

using rocksdb::IODebugContext;
using rocksdb::IOOptions;
using rocksdb::IOStatus;
using rocksdb::Slice;

constexpr size_t kLedgerTailBytes = 32;

// Records the file's name in FileLedger::LastRead on every read.
class NamedReader final : public rocksdb::FSRandomAccessFileOwnerWrapper {
 public:
  NamedReader(std::unique_ptr<rocksdb::FSRandomAccessFile> file, std::string name)
      : FSRandomAccessFileOwnerWrapper(std::move(file)), name_(std::move(name)) {}

  IOStatus Read(uint64_t offset, size_t bytes, const IOOptions& options, Slice* result,
                char* scratch, IODebugContext* debug) const override {
    FileLedger::LastRead() = name_;
    return target()->Read(offset, bytes, options, result, scratch, debug);
  }

 private:
  const std::string name_;
};

}  // namespace

class FileLedger::Writer final : public rocksdb::FSWritableFileOwnerWrapper {
 public:
  Writer(std::unique_ptr<rocksdb::FSWritableFile> file, FileLedger& ledger, LiveFile empty)
      : FSWritableFileOwnerWrapper(std::move(file)),
        ledger_(ledger),
        path_(ledger.directory_ + "/" + empty.name),
        written_(std::move(empty)) {}

  IOStatus Append(const Slice& data, const IOOptions& options, IODebugContext* debug) override {
    const bool is_truncated = IsTruncated(options, debug);  // This write could hide that.
    IOStatus status = target()->Append(data, options, debug);
    if (!status.ok()) return status;
    const std::string_view added = data.ToStringView();
    const uint32_t crc32c = Crc32c(added, *written_.crc32c);
    const MutexLock lock(ledger_.mutex_);
    written_.was_truncated |= is_truncated;
    written_.bytes += added.size();
    written_.crc32c = crc32c;
    written_.tail = added.substr(added.size() - std::min(added.size(), kLedgerTailBytes));
    return status;
  }
  IOStatus Append(const Slice& data, const IOOptions& options, const rocksdb::DataVerificationInfo&,
                  IODebugContext* debug) override {
    return Append(data, options, debug);
  }
  IOStatus Sync(const IOOptions& options, IODebugContext* debug) override {
    return RecordAfter([&] { return target()->Sync(options, debug); });
  }
  IOStatus Fsync(const IOOptions& options, IODebugContext* debug) override {
    return RecordAfter([&] { return target()->Fsync(options, debug); });
  }

 private:
  // Whether another process has truncated the file. Reading its last synced byte is much cheaper
  // than asking for its size, which needs a path lookup.
  bool IsTruncated(const IOOptions& options, IODebugContext* debug) {
    const uint64_t synced = synced_;
    if (synced == 0) return false;
    if (reader_ == nullptr &&
        !ledger_.target()->NewRandomAccessFile(path_, {}, &reader_, debug).ok()) {
      return false;
    }
    char last = 0;
    Slice read;
    return reader_->Read(synced - 1, 1, options, &read, &last, debug).ok() && read.empty();
  }

  // Runs `sync` and records the size and checksum that the file had beforehand, because the sync
  // may not cover concurrent appends.
  IOStatus RecordAfter(absl::FunctionRef<IOStatus()> sync) {
    LiveFile covered = [this] {
      const MutexLock lock(ledger_.mutex_);
      return written_;
    }();
    IOStatus status = sync();
    const MutexLock lock(ledger_.mutex_);
    const auto entry = ledger_.files_.find(covered.name);
    if (!status.ok() || entry == ledger_.files_.end()) return status;
    synced_ = covered.bytes;
    entry->second = std::move(covered);
    return status;
  }

  FileLedger& ledger_;
  const std::string path_;
  LiveFile written_;  // This field changes only under the ledger's mutex.
  std::atomic<uint64_t> synced_ = 0;
  std::unique_ptr<rocksdb::FSRandomAccessFile> reader_;
};

std::string& FileLedger::LastRead() {
  thread_local std::string name;
  return name;
}

std::string FileLedger::NameOf(const std::string& path) const {
  const std::filesystem::path file = std::filesystem::path(path).lexically_normal();
  // The file is directly in `directory_` if appending its name to the directory gives its path.
  return (directory_ / file.filename()).lexically_normal() == file ? file.filename() : "";
}

absl::Status FileLedger::Inherit() {
  ASSIGN_OR_RETURN(const std::vector<std::string> names, ListDirectory(env_, directory_));
  const MutexLock lock(mutex_);
  for (const std::string& name : names) {
    if (IsDataFile(name) || name.starts_with("MANIFEST-")) inherited_.insert(name);
    if (!name.ends_with(".log")) continue;
    ASSIGN_OR_RETURN(const ExpectedFile log, MeasureFile(env_, directory_, name));
    if (log.bytes == 0) continue;
    inherited_.insert(name);
    files_[name] = {log};
  }
  return absl::OkStatus();
}

void FileLedger::DeletePostponed() {
  std::set<std::string> names;
  {
    const MutexLock lock(mutex_);
    inherited_.clear();
    names.swap(postponed_);
  }
  // Errors are ignored, because the next startup deletes leftover files.
  for (const auto& name : names) env_->DeleteFile(directory_ + "/" + name).PermitUncheckedError();
}

std::vector<LiveFile> FileLedger::Files() const {
  const MutexLock lock(mutex_);
  std::vector<LiveFile> files;
  for (const auto& [name, file] : files_) files.push_back(file);
  return files;
}

IOStatus FileLedger::NewWritableFile(const std::string& path, const rocksdb::FileOptions& options,
                                     std::unique_ptr<rocksdb::FSWritableFile>* file,
                                     IODebugContext* debug) {
  const std::string name = NameOf(path);
  {
    const MutexLock lock(mutex_);  // Forget any old file: RocksDB may reuse a name after a crash.
    files_.erase(name);
    inherited_.erase(name);
    postponed_.erase(name);
  }
  IOStatus status = target()->NewWritableFile(path, options, file, debug);
  if (!status.ok() || name.empty() || IsDataFile(name)) return status;
  const MutexLock lock(mutex_);
  files_[name] = {{.name = name, .crc32c = 0, .grows = true}, ++serial_};
  *file = std::make_unique<Writer>(std::move(*file), *this, files_[name]);
  return status;
}

IOStatus FileLedger::NewRandomAccessFile(const std::string& path,
                                         const rocksdb::FileOptions& options,
                                         std::unique_ptr<rocksdb::FSRandomAccessFile>* file,
                                         IODebugContext* debug) {
  // Record the name before any read, because RocksDB 11 may already fail when it opens the file.
  if (IsDataFile(path)) LastRead() = NameOf(path);
  IOStatus status = target()->NewRandomAccessFile(path, options, file, debug);
  if (status.ok()) *file = std::make_unique<NamedReader>(std::move(*file), NameOf(path));
  return status;
}

IOStatus FileLedger::GetFileSize(const std::string& path, const IOOptions& options, uint64_t* bytes,
                                 IODebugContext* debug) {
  // Record the name here too, because RocksDB may reject a file for its size without reading it.
  if (IsDataFile(path)) LastRead() = NameOf(path);
  return target()->GetFileSize(path, options, bytes, debug);
}

IOStatus FileLedger::RenameFile(const std::string& from, const std::string& to,
                                const IOOptions& options, IODebugContext* debug) {
  const std::string name = NameOf(to);
  // Take both names out of the ledger during the rename, so that a concurrent check doesn't report
  // them as missing or changed.
  auto entry = [&] {
    const MutexLock lock(mutex_);
    files_.erase(name);
    return files_.extract(NameOf(from));
  }();
  IOStatus status = target()->RenameFile(from, to, options, debug);
  if (!status.ok() || entry.empty() || name.empty()) return status;
  entry.key() = entry.mapped().name = name;
  entry.mapped().grows = name != "CURRENT";
  const MutexLock lock(mutex_);
  files_.insert(std::move(entry));
  return status;
}

IOStatus FileLedger::LinkFile(const std::string& from, const std::string& to,
                              const IOOptions& options, IODebugContext* debug) {
  IOStatus status = target()->LinkFile(from, to, options, debug);
  // RocksDB copies a file if linking it returns NotSupported, which normally covers only EXDEV and
  // ENOTSUP. Treat these errors the same way. The status has no errno, so match the text.
  for (const int error : {EPERM, EACCES, ENOSYS, EINVAL, EMLINK}) {
    if (status.ToString().ends_with(std::strerror(error))) return IOStatus::NotSupported();
  }
  return status;
}

IOStatus FileLedger::DeleteFile(const std::string& path, const IOOptions& options,
                                IODebugContext* debug) {
  const std::string name = NameOf(path);
  {
    const MutexLock lock(mutex_);
    files_.erase(name);
    if (inherited_.contains(name)) {
      postponed_.insert(name);
      return IOStatus::OK();
    }
  }
  return target()->DeleteFile(path, options, debug);
}

}  // namespace kv
