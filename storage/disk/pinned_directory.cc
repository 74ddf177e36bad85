#include "storage/disk/pinned_directory.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <fmt/ranges.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <cstring>
#include <filesystem>
#include <utility>
#include <vector>

#include "absl/container/inlined_vector.h"
#include "absl/strings/str_split.h"
#include "base/same_file.h"

namespace kv {
namespace {

using rocksdb::FileOptions;
using rocksdb::IODebugContext;
using rocksdb::IOOptions;
using rocksdb::IOStatus;

// Whether a subdirectory holds live data, in kvd's own directory layout (storage/README.md) or in a
// directory taken over from etcd (storage/etcd/README.md). Only these subdirectories are pinned,
// because kvctl or an operator may move or create the others.
bool HoldsLiveData(std::string_view name) {
  constexpr std::array<std::string_view, 6> kNames = {"member",      "kvd",      "log",
                                                      "placeholder", "incoming", "outgoing"};
  return name.starts_with("state-") || std::ranges::count(kNames, name) > 0;
}

// Paths whose existence shows that the directory has data. The lock file, the identity file and
// member/kvd are not listed, because a failed startup leaves them behind. The order matters:
// startup moves data only to paths later in this list, so a concurrent scan can't miss it.
constexpr std::array kSignsOfData = {"/member/snap/db",     "/member/kvd.part",   "/restore",
                                     "/member/kvd/restore", "/member/kvd/member", "/member/log",
                                     "/member/STATE"};

}  // namespace

bool PinnedDirectory::Held::IsGone() const {
  struct stat now{};
  return descriptor == nullptr || (fstat(descriptor->get(), &now) == 0 && now.st_nlink == 0);
}

// Opens `path` in order to pin it. A missing path yields an empty Held. Any other error yields
// nullopt, so that the next access tries again.
std::optional<PinnedDirectory::Held> PinnedDirectory::Hold(const std::string& path, int flags) {
  // Use O_PATH, because closing any other kind of descriptor would release our lock on the file.
  Descriptor descriptor(open(path.c_str(), O_PATH | O_CLOEXEC | flags));
  if (descriptor.get() < 0) return errno == ENOENT ? std::optional(Held{}) : std::nullopt;
  struct stat info{};
  if (fstat(descriptor.get(), &info) != 0) return std::nullopt;
  return Held{std::make_shared<const Descriptor>(std::move(descriptor)), info};
}

bool PinnedDirectory::Pin(std::string root, std::string data_dir, OnChange on_change) {
  root_ = std::move(root);
  data_dir_ = std::move(data_dir);
  on_change_ = std::move(on_change);
  has_proc_ = HasDescriptorPaths();
  // Resolving this path pins every directory along it.
  Resolve(data_dir_ + "/member");
  has_unlocked_data_ = HasData();
  return has_proc_;
}

// Translates `path` into a /proc/self/fd path through its deepest pinned directory. On the way down
// from the root, it pins any directory with live data that is not pinned yet.
// This runs for every append to the Raft log (see FileLedger), so it avoids allocations.
PinnedPath PinnedDirectory::Resolve(const std::string& path, Part part) {
  if (root_.empty() || !path.starts_with(root_)) return {path};
  const absl::string_view relative = absl::string_view(path).substr(root_.size());
  if (!relative.empty() && relative.front() != '/') return {path};
  const absl::InlinedVector<std::string, 4> names =
      absl::StrSplit(relative, '/', absl::SkipEmpty());

  PinnedPath result;
  auto below = names.begin();  // The first name below `result.directory`.
  // Returns the path that ends before the name `end`, through the descriptor of `result.directory`.
  const auto translate = [&](auto end) {
    return fmt::format("{}/{}", DescriptorPath(result.directory->get()),
                       fmt::join(below, end, "/"));
  };
  std::string pin;
  pin.reserve(path.size());
  pin = root_;
  const MutexLock lock(mutex_);
  for (auto name = names.begin();; ++name) {
    if (!pins_.contains(pin)) {
      std::optional<Held> opened = Hold(result.directory ? translate(name) : pin, O_DIRECTORY);
      if (opened) pins_[pin] = *std::move(opened);
    }
    const bool is_last = name == names.end();
    if (is_last) result.pin = pin;
    const auto held = pins_.find(pin);
    if (held == pins_.end() || held->second.descriptor == nullptr) break;
    if (is_last && part == Part::kEntry) break;
    if (has_proc_) result.directory = held->second.descriptor;
    below = name;
    if (is_last || !HoldsLiveData(*name)) break;
    pin.append("/").append(*name);
  }
  result.path = result.directory ? translate(names.end()) : path;
  return result;
}

std::optional<std::string> PinnedDirectory::FindChange() {
  const MutexLock lock(mutex_);
  for (const auto& [path, held] : pins_) {
    struct stat named{};
    if (stat(path.c_str(), &named) != 0) {
      const bool is_missing = errno == ENOENT || errno == ENOTDIR;
      if (is_missing && !held.IsGone()) return path + " was moved or unmounted";
    } else if (held.descriptor == nullptr) {
      return path + " was created by another process or a mount";
    } else if (!IsSameFile(named, held.info)) {
      // Don't report a directory that was deleted and recreated empty. Our open files may be the
      // last copy of the data, and a restart would close them.
      if (S_ISDIR(held.info.st_mode) && held.IsGone() && !PathHasData()) continue;
      // Stat again, because overlayfs may renumber a directory when it is first written to.
      struct stat now{};
      if (fstat(held.descriptor->get(), &now) != 0 || !IsSameFile(named, now)) {
        return path + " was replaced, mounted over or unmounted";
      }
    }
  }
  return std::nullopt;
}

bool PinnedDirectory::WasEmptied() {
  if (has_unlocked_data_) return !HasData();
  {
    const MutexLock lock(mutex_);
    const auto held = pins_.find(data_dir_ + "/LOCK");
    if (held == pins_.end() || !held->second.IsGone()) return false;
  }
  return FileExists(data_dir_ + "/identity", {}, nullptr).IsNotFound();
}

bool PinnedDirectory::HasData() {
  return std::ranges::any_of(kSignsOfData, [this](const char* sign) {
    return FileExists(root_ + sign, {}, nullptr).ok();
  });
}

bool PinnedDirectory::PathHasData() const {
  return std::ranges::any_of(
      kSignsOfData, [this](const char* sign) { return access((root_ + sign).c_str(), F_OK) == 0; });
}

std::shared_ptr<const Descriptor> PinnedDirectory::DescriptorOf(const std::string& path) {
  const MutexLock lock(mutex_);
  const auto held = pins_.find(path);
  return !has_proc_ || held == pins_.end() || held->second.IsGone() ? nullptr
                                                                    : held->second.descriptor;
}

std::optional<PinnedPath> PinnedDirectory::ResolveForWrite(const std::string& path) {
  PinnedPath resolved = Resolve(path);
  if (const std::optional<std::string> change = FindChange()) {
    on_change_(*change);
    return std::nullopt;
  }
  if (path.starts_with(root_ + "/") && WasEmptied()) return std::nullopt;
  return resolved;
}

std::string PinnedDirectory::UntranslatePaths(std::string text) {
  const MutexLock lock(mutex_);
  for (const auto& [path, held] : pins_) {
    if (held.descriptor == nullptr) continue;
    const std::string translated = DescriptorPath(held.descriptor->get()) + "/";
    for (size_t at = 0; (at = text.find(translated, at)) != text.npos; at += path.size()) {
      text.replace(at, translated.size(), path + "/");
    }
  }
  return text;
}

void PinnedDirectory::OnCreated(const PinnedPath& directory) {
  if (directory.pin.empty()) return;
  // If the pinned directory still exists, someone has just moved it. Keep its pin, so that
  // FindChange reports the move.
  if (const auto old = pins_.find(directory.pin); old != pins_.end() && !old->second.IsGone()) {
    return;
  }
  OnRemoved(directory.pin);
  std::optional<Held> created = Hold(directory.path, O_DIRECTORY);
  // A new directory is empty. If this one has files, someone replaced it after the mkdir, so record
  // the path as missing, which makes FindChange report it.
  std::error_code error;
  if (!std::filesystem::is_empty(directory.path, error) && !error) created = Held{};
  if (created) {
    pins_[directory.pin] = *std::move(created);
  } else {
    pins_.erase(directory.pin);
  }
}

void PinnedDirectory::OnRemoved(const std::string& pin) {
  if (pin.empty()) return;
  std::erase_if(pins_, [&pin](const auto& each) { return each.first.starts_with(pin + "/"); });
  // Record the directory as missing. A state-N directory is forgotten instead, because such names
  // are never reused and their entries would pile up.
  if (std::filesystem::path(pin).filename().string().starts_with("state-")) {
    pins_.erase(pin);
  } else {
    pins_[pin] = Held{};
  }
}

class PinnedDirectory::Operations final : public PinnedDirectory {
 public:
  const char* Name() const override { return "kvd.PinnedDirectory"; }

  // The following operations only read. In each, the temporary that Resolve returns keeps its
  // descriptor open until the wrapped call has returned.

  IOStatus NewSequentialFile(const std::string& path, const FileOptions& options,
                             std::unique_ptr<rocksdb::FSSequentialFile>* file,
                             IODebugContext* debug) override {
    return target()->NewSequentialFile(Resolve(path).path, options, file, debug);
  }

  IOStatus NewRandomAccessFile(const std::string& path, const FileOptions& options,
                               std::unique_ptr<rocksdb::FSRandomAccessFile>* file,
                               IODebugContext* debug) override {
    return target()->NewRandomAccessFile(Resolve(path).path, options, file, debug);
  }

  IOStatus NewDirectory(const std::string& path, const IOOptions& options,
                        std::unique_ptr<rocksdb::FSDirectory>* directory,
                        IODebugContext* debug) override {
    return target()->NewDirectory(Resolve(path, Part::kContent).path, options, directory, debug);
  }

  // Doesn't call RocksDB's FileExists, which drops the error text and aborts on errors like ESTALE.
  IOStatus FileExists(const std::string& path, const IOOptions&, IODebugContext*) override {
    const PinnedPath resolved = Resolve(path);
    if (access(resolved.path.c_str(), F_OK) == 0) return IOStatus::OK();
    const int error = errno;
    if (std::ranges::count(std::array{ENOENT, ENOTDIR, EACCES, ELOOP, ENAMETOOLONG}, error) > 0) {
      return IOStatus::NotFound();
    }
    return IOStatus::IOError("while stat " + path, std::strerror(error));
  }

  IOStatus IsDirectory(const std::string& path, const IOOptions& options, bool* is_directory,
                       IODebugContext* debug) override {
    return target()->IsDirectory(Resolve(path).path, options, is_directory, debug);
  }

  IOStatus GetChildren(const std::string& path, const IOOptions& options,
                       std::vector<std::string>* names, IODebugContext* debug) override {
    return target()->GetChildren(Resolve(path, Part::kContent).path, options, names, debug);
  }

  IOStatus GetChildrenFileAttributes(const std::string& path, const IOOptions& options,
                                     std::vector<rocksdb::FileAttributes>* files,
                                     IODebugContext* debug) override {
    return target()->GetChildrenFileAttributes(Resolve(path, Part::kContent).path, options, files,
                                               debug);
  }

  IOStatus GetFileSize(const std::string& path, const IOOptions& options, uint64_t* bytes,
                       IODebugContext* debug) override {
    return target()->GetFileSize(Resolve(path).path, options, bytes, debug);
  }

  IOStatus GetFileModificationTime(const std::string& path, const IOOptions& options,
                                   uint64_t* time, IODebugContext* debug) override {
    return target()->GetFileModificationTime(Resolve(path).path, options, time, debug);
  }

  IOStatus GetFreeSpace(const std::string& path, const IOOptions& options, uint64_t* bytes,
                        IODebugContext* debug) override {
    return target()->GetFreeSpace(Resolve(path, Part::kContent).path, options, bytes, debug);
  }

  IOStatus NumFileLinks(const std::string& path, const IOOptions& options, uint64_t* count,
                        IODebugContext* debug) override {
    return target()->NumFileLinks(Resolve(path).path, options, count, debug);
  }

  IOStatus AreFilesSame(const std::string& first, const std::string& second,
                        const IOOptions& options, bool* same, IODebugContext* debug) override {
    return target()->AreFilesSame(Resolve(first).path, Resolve(second).path, options, same, debug);
  }

  // The following operations modify the directory, so they go through Write, which first checks
  // that it has not been replaced or emptied.

  IOStatus NewWritableFile(const std::string& path, const FileOptions& options,
                           std::unique_ptr<rocksdb::FSWritableFile>* file,
                           IODebugContext* debug) override {
    return Write(path, [&](const PinnedPath& to) {
      return target()->NewWritableFile(to.path, options, file, debug);
    });
  }

  IOStatus ReopenWritableFile(const std::string& path, const FileOptions& options,
                              std::unique_ptr<rocksdb::FSWritableFile>* file,
                              IODebugContext* debug) override {
    return Write(path, [&](const PinnedPath& to) {
      return target()->ReopenWritableFile(to.path, options, file, debug);
    });
  }

  IOStatus ReuseWritableFile(const std::string& path, const std::string& old_path,
                             const FileOptions& options,
                             std::unique_ptr<rocksdb::FSWritableFile>* file,
                             IODebugContext* debug) override {
    return Write(path, [&](const PinnedPath& to) {
      return target()->ReuseWritableFile(to.path, Resolve(old_path).path, options, file, debug);
    });
  }

  IOStatus NewRandomRWFile(const std::string& path, const FileOptions& options,
                           std::unique_ptr<rocksdb::FSRandomRWFile>* file,
                           IODebugContext* debug) override {
    return Write(path, [&](const PinnedPath& to) {
      return target()->NewRandomRWFile(to.path, options, file, debug);
    });
  }

  IOStatus NewMemoryMappedFileBuffer(
      const std::string& path, std::unique_ptr<rocksdb::MemoryMappedFileBuffer>* buffer) override {
    return Write(path, [&](const PinnedPath& to) {
      return target()->NewMemoryMappedFileBuffer(to.path, buffer);
    });
  }

  IOStatus NewLogger(const std::string& path, const IOOptions& options,
                     std::shared_ptr<rocksdb::Logger>* logger, IODebugContext* debug) override {
    return Write(path, [&](const PinnedPath& to) {
      return target()->NewLogger(to.path, options, logger, debug);
    });
  }

  IOStatus Truncate(const std::string& path, size_t bytes, const IOOptions& options,
                    IODebugContext* debug) override {
    return Write(path, [&](const PinnedPath& file) {
      return target()->Truncate(file.path, bytes, options, debug);
    });
  }

  IOStatus DeleteFile(const std::string& path, const IOOptions& options,
                      IODebugContext* debug) override {
    return Write(path, [&](const PinnedPath& file) {
      return target()->DeleteFile(file.path, options, debug);
    });
  }

  IOStatus LinkFile(const std::string& from, const std::string& to, const IOOptions& options,
                    IODebugContext* debug) override {
    return Write(to, [&](const PinnedPath& link) {
      return target()->LinkFile(Resolve(from).path, link.path, options, debug);
    });
  }

  IOStatus RenameFile(const std::string& from, const std::string& to, const IOOptions& options,
                      IODebugContext* debug) override {
    const PinnedPath source = Resolve(from);
    return Write(to, [&](const PinnedPath& destination) {
      const auto move = [&] {
        return target()->RenameFile(source.path, destination.path, options, debug);
      };
      // When a pinned directory is renamed, update the pins so that FindChange doesn't report it.
      if (source.pin.empty() && destination.pin.empty()) return move();
      const MutexLock lock(mutex_);
      const std::optional<Held> moved = Hold(source.path, O_DIRECTORY);
      IOStatus status = move();
      if (!status.ok()) return status;
      OnRemoved(source.pin);
      OnRemoved(destination.pin);
      pins_.erase(destination.pin);
      if (moved && !destination.pin.empty()) pins_[destination.pin] = *moved;
      return status;
    });
  }

  IOStatus CreateDir(const std::string& path, const IOOptions& options,
                     IODebugContext* debug) override {
    return Write(path, [&](const PinnedPath& directory) {
      const MutexLock lock(mutex_);
      IOStatus status = target()->CreateDir(directory.path, options, debug);
      if (status.ok()) OnCreated(directory);
      return status;
    });
  }

  // Creates the directory itself, to give it mode 0700 instead of RocksDB's more permissive mode.
  // If mkdir fails, the RocksDB call that follows reports the error.
  IOStatus CreateDirIfMissing(const std::string& path, const IOOptions& options,
                              IODebugContext* debug) override {
    return Write(path, [&](const PinnedPath& directory) {
      const MutexLock lock(mutex_);
      const bool was_missing = mkdir(directory.path.c_str(), S_IRWXU) == 0 || errno != EEXIST;
      IOStatus status = target()->CreateDirIfMissing(directory.path, options, debug);
      if (status.ok() && was_missing) OnCreated(directory);
      return status;
    });
  }

  IOStatus DeleteDir(const std::string& path, const IOOptions& options,
                     IODebugContext* debug) override {
    return Write(path, [&](const PinnedPath& directory) {
      const MutexLock lock(mutex_);
      IOStatus status = target()->DeleteDir(directory.path, options, debug);
      if (status.ok()) OnRemoved(directory.pin);
      return status;
    });
  }

  // When it locks the data directory's LOCK file, it also pins that file. This reveals if someone
  // replaces the directory's contents but not the directory itself.
  IOStatus LockFile(const std::string& path, const IOOptions& options, rocksdb::FileLock** lock,
                    IODebugContext* debug) override {
    return Write(path, [&](PinnedPath file) {
      IOStatus status = target()->LockFile(file.path, options, lock, debug);
      if (!status.ok()) return status;
      const MutexLock guard(mutex_);
      if (!root_.empty() && path == data_dir_ + "/LOCK") {
        has_unlocked_data_ = false;
        file.pin = path;
        if (std::optional<Held> held = Hold(file.path, 0)) pins_[path] = *std::move(held);
      }
      locks_[*lock] = std::move(file);
      return status;
    });
  }

  IOStatus UnlockFile(rocksdb::FileLock* lock, const IOOptions& options,
                      IODebugContext* debug) override {
    PinnedPath file;
    {
      const MutexLock guard(mutex_);
      file = std::move(locks_[lock]);
      locks_.erase(lock);
      pins_.erase(file.pin);
    }
    return target()->UnlockFile(lock, options, debug);
  }

 private:
  IOStatus Write(const std::string& path, const std::function<IOStatus(const PinnedPath&)>& write) {
    if (const std::optional<PinnedPath> resolved = ResolveForWrite(path)) return write(*resolved);
    return IOStatus::PathNotFound(path, "the data directory was emptied or replaced");
  }

  // Keeps the directory descriptor of each lock open. RocksDB identifies a lock by its path, which
  // contains the descriptor number, so that number must not be reused while the lock is held.
  std::map<rocksdb::FileLock*, PinnedPath> locks_ ABSL_GUARDED_BY(mutex_);
};

std::shared_ptr<PinnedDirectory> PinnedDirectory::Make() { return std::make_shared<Operations>(); }

const std::shared_ptr<PinnedDirectory>& ThePinnedDirectory() {
  static const auto* const directory = new auto(PinnedDirectory::Make());
  return *directory;
}

std::string ErrorText(const rocksdb::Status& status) {
  return ThePinnedDirectory()->UntranslatePaths(status.ToString());
}

}  // namespace kv
