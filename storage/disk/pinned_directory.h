// PinnedDirectory is a file system wrapper that binds the data directory's path to the directory it
// referred to at startup. RocksDB opens files by path, so a volume mounted over the data directory
// of a running member would otherwise receive that member's writes and deletions.
//
// The wrapper keeps a descriptor open for the directory and for each subdirectory with live data,
// such as member/ and member/log/, and accesses their files through /proc/self/fd. It also tracks
// which of them don't exist. Before creating, renaming or deleting anything, it checks that the
// paths still refer to the pinned directories. I/O on open files bypasses the wrapper.
//
// Without /proc, only the check is done, and it can miss a change that races with the operation.
// Paths outside the directory are not translated. All functions are thread-safe and may block.
#pragma once

#include <rocksdb/file_system.h>
#include <sys/stat.h>

#include <atomic>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>

#include "base/descriptor.h"
#include "base/mutex.h"

namespace kv {

// A path for system calls that keeps referring to the same directory while this object lives.
struct PinnedPath {
  std::string path;
  std::shared_ptr<const Descriptor> directory = nullptr;  // Null if `path` is not translated.
  std::string pin = {};  // The normalized path if it is a pinned directory, or else empty.
};

class PinnedDirectory : public rocksdb::FileSystemWrapper {
 public:
  using OnChange = std::function<void(const std::string& change)>;

  static std::shared_ptr<PinnedDirectory> Make();

  // Pins `root` (--data-dir), which need not exist yet. Call it once. `data_dir` contains the lock
  // file, and is either `root` or, in a directory taken over from etcd, a subdirectory. If a write
  // finds that a pinned path has changed, `on_change` is called with the result of FindChange. If
  // that callback returns, the write fails. Pin returns false if /proc is missing.
  bool Pin(std::string root, std::string data_dir, OnChange on_change);

  // If a path no longer refers to its pinned directory or lock file, returns a description. Ignores
  // I/O errors. Also ignores a deletion that left nothing at the path, or only a new directory
  // without data, because the open files may then be the last copy of the data.
  std::optional<std::string> FindChange();
  // Whether someone has emptied the directory, which means that the lock and identity files are
  // both gone. (Before kvd takes the lock, it means that the data found by Pin is gone.) Creating
  // files fails from then on, because `kubeadm reset` needs the directory to stay empty.
  bool WasEmptied();
  // Whether the pinned directory has a member's data, etcd's data or a restored backup.
  bool HasData();
  // Like HasData, but for the directory that the root's path refers to now.
  bool PathHasData() const;
  // Returns the descriptor of the pinned directory `path`, even if the path has changed since. Null
  // if the directory doesn't exist or /proc is missing.
  std::shared_ptr<const Descriptor> DescriptorOf(const std::string& path);

  // Translates a path for a write that bypasses this class. Returns nullopt if the data directory
  // has been replaced or emptied, in which case the caller must not write.
  std::optional<PinnedPath> ResolveForWrite(const std::string& path);
  // Replaces the /proc/self/fd paths in `text` with the original paths.
  std::string UntranslatePaths(std::string text);

 private:
  class Operations;  // Overrides the operations of FileSystem.

  // A pinned directory or lock file.
  struct Held {
    std::shared_ptr<const Descriptor> descriptor = nullptr;  // Null if nothing was at the path.
    struct stat info = {};

    bool IsGone() const;  // Whether it never existed or was deleted.
  };
  // Whether an operation concerns a directory's entry in its parent, or its content.
  enum class Part { kEntry, kContent };

  PinnedDirectory() : FileSystemWrapper(FileSystem::Default()) {}

  static std::optional<Held> Hold(const std::string& path, int flags);
  PinnedPath Resolve(const std::string& path, Part part = Part::kEntry);
  // These record that kvd itself created or removed a directory. Hold the mutex across both the
  // change and the call, so that FindChange does not report the change.
  void OnCreated(const PinnedPath& directory) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void OnRemoved(const std::string& pin) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);

  // Pin sets these fields before other threads use the file system.
  std::string root_;
  std::string data_dir_;
  OnChange on_change_;
  bool has_proc_ = false;

  std::atomic<bool> has_unlocked_data_ = false;  // Pin found data, and the lock isn't taken yet.
  Mutex mutex_;
  std::map<std::string, Held> pins_ ABSL_GUARDED_BY(mutex_);  // Keyed by the original path.
};

// The instance that WatchedDisk() wraps. Never destroyed.
const std::shared_ptr<PinnedDirectory>& ThePinnedDirectory();

// Like status.ToString(), but with the original paths instead of /proc/self/fd. Use it in messages.
std::string ErrorText(const rocksdb::Status& status);

}  // namespace kv
