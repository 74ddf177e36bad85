// This store does not use storage/disk/files.h, because a shared disk that is slow or full must not
// count as a failure of the member's own disk.
#include <fcntl.h>
#include <sys/stat.h>

#include <algorithm>
#include <cerrno>
#include <cstdio>
#include <cstring>
#include <filesystem>
#include <functional>
#include <optional>
#include <random>
#include <set>

#include "absl/time/time.h"
#include "base/descriptor.h"
#include "base/mutex.h"
#include "base/owned_path.h"
#include "base/same_file.h"
#include "base/status.h"
#include "storage/objects/stores.h"

namespace kv::objects {
namespace {

namespace fs = std::filesystem;

constexpr size_t kFilePieceBytes = size_t{256} << 10;

// SyncParent, CreateParents and RenameAsOwner set errno on failure. SyncParent ignores EINVAL,
// because some network mounts cannot sync a directory.
bool SyncParent(const fs::path& path) {
  const Descriptor parent(open(path.parent_path().c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC));
  return parent.get() >= 0 && (fsync(parent.get()) == 0 || errno == EINVAL);
}

bool CreateParents(const fs::path& path) {
  const fs::path parent = path.parent_path();
  if (access(parent.c_str(), F_OK) == 0) return true;
  const auto create = [](const char* name) { return mkdir(name, 0770); };
  return errno == ENOENT && CreateParents(parent) &&
         (OwnedPath(parent).Call(create) == 0 || errno == EEXIST) && SyncParent(parent);
}

bool RenameAsOwner(const std::string& from, const std::string& to) {
  const OwnedPath target(to);
  return OwnedPath(from).Call([&target](const char* name) {
    return target.Call(std::bind_front(std::rename, name));
  }) == 0;
}

class FileStore final : public ObjectStore {
 public:
  FileStore(std::string root, const std::atomic<bool>* cancelled)
      : root_(std::move(root)), cancelled_(cancelled) {}

  absl::Status Put(const std::string& name, const Source& source) override {
    if (Cancelled()) return Failed("write", name, ECANCELED);
    ASSIGN_OR_RETURN(const Root root, OpenRoot("write", name, /*create=*/true));
    const std::string path = root.path + name;
    std::random_device random;
    const std::string temporary = fmt::format("{}.{:08x}{:08x}.tmp", path, random(), random());
    if (!CreateParents(path)) return Failed("write", name);
    absl::Status status = Write(name, temporary, source);
    if (status.ok() && (!RenameAsOwner(temporary, path) || !SyncParent(path))) {
      status = Failed("write", name);
    }
    if (!status.ok()) OwnedPath(temporary).Call(unlink);
    if (struct stat info{}; status.ok() && stat(path.c_str(), &info) == 0) Remember(name, info);
    return status;
  }

  absl::Status Get(const std::string& name, const Sink& sink) override {
    ASSIGN_OR_RETURN(const Root root, OpenRoot("read", name));
    const Descriptor file(open((root.path + name).c_str(), O_RDONLY | O_CLOEXEC));
    if (file.get() < 0 && errno == ENOENT) {
      return NotFound("cannot read {}: the object does not exist; check the URL", UrlOf(name));
    }
    if (file.get() < 0) return Failed("read", name);
    if (struct stat info{}; fstat(file.get(), &info) == 0) Remember(name, info);
    std::string piece(kFilePieceBytes, 0);
    while (!Cancelled()) {
      const ssize_t bytes = read(file.get(), piece.data(), piece.size());
      if (bytes == 0) return absl::OkStatus();
      if (bytes < 0 && errno != EINTR) return Failed("read", name);
      if (bytes > 0) RETURN_IF_ERROR(sink({piece.data(), static_cast<size_t>(bytes)}));
    }
    return Failed("read", name, ECANCELED);
  }

  absl::Status Delete(const std::string& name) override {
    if (Cancelled()) return Failed("delete", name, ECANCELED);
    ASSIGN_OR_RETURN(const Root root, OpenRoot("delete", name));
    const std::string path = root.path + name;
    if ((OwnedPath(path).Call(unlink) == 0 && SyncParent(path)) || errno == ENOENT) {
      return absl::OkStatus();
    }
    return Failed("delete", name);
  }

  absl::Status List(const std::string& folder, const std::string& after,
                    const Visit& visit) override {
    ASSIGN_OR_RETURN(const Root root, OpenRoot("list", folder));
    const fs::path path = root.path + folder;
    std::set<std::string> names;
    std::error_code error, ignored;
    for (fs::directory_iterator it(path, error), end; !error && it != end; it.increment(error)) {
      std::string name = it->path().filename().string() + (it->is_directory(ignored) ? "/" : "");
      if (name > after) names.insert(std::move(name));
    }
    if (error && error.value() != ENOENT) return Failed("list", folder, error.value());
    for (const std::string& name : names) {
      if (Cancelled()) return Failed("list", folder, ECANCELED);
      struct stat file = {};
      if (!name.ends_with('/') && stat((path / name).c_str(), &file) != 0) {
        if (errno == ENOENT) continue;  // The file was deleted meanwhile.
        return Failed("list", folder);
      }
      ASSIGN_OR_RETURN(const bool more, visit(name, static_cast<uint64_t>(file.st_size)));
      if (!more) break;
    }
    return absl::OkStatus();
  }

  std::string UrlOf(std::string_view name) const override {
    std::string url = fmt::format("file://{}{}", root_, name);
    if (name.empty() && root_ != "/") url.pop_back();
    return url;
  }

 private:
  // The store's directory. It is kept open only during an operation, so that the file system can be
  // unmounted in between.
  struct Root {
    Descriptor held;
    std::string path;  // Ends with a slash.
  };
  struct Object {
    std::string name;
    absl::Time modified = absl::InfinitePast();
  };

  // Opens the store's directory. If it is not the same directory as last time, it must contain the
  // newest object seen so far, as it would after a remount or a move. If it doesn't, the call
  // fails, because the path now leads to an empty mount point, another store or an old copy.
  absl::StatusOr<Root> OpenRoot(const char* verb, const std::string& name, bool create = false) {
    const auto [last_directory, newest] = [this] {
      const MutexLock lock(mutex_);
      return std::pair(directory_, newest_);
    }();
    if (create && newest.name.empty() && !CreateParents(root_)) return Failed(verb, name);
    const OwnedPath owned(root_, OwnedPath::Use::kOpen);
    // Prefer a /proc/self/fd path, which keeps referring to the directory that is checked below.
    // But use the real path if OwnedPath has to act as another user or has found another user's
    // symlink, because a /proc path would hide symlinks from its later checks.
    const bool use_descriptor =
        !owned.has_foreign_link() && owned.user() == 0 && HasDescriptorPaths();
    const auto open_directory = [](const char* path) {
      return open(path, O_PATH | O_DIRECTORY | O_CLOEXEC);
    };
    Descriptor held(use_descriptor ? owned.Call(open_directory) : open_directory(root_.c_str()));
    struct stat directory{};
    if (held.get() < 0 || fstat(held.get(), &directory) != 0) {
      if (!newest.name.empty()) return Failed(verb, name);
      return Root{Descriptor(-1), root_};  // The caller's own file access will report any error.
    }
    struct stat object{};
    const bool same_directory = last_directory && IsSameFile(*last_directory, directory);
    const bool has_seen_object = !newest.name.empty();
    if (has_seen_object && !same_directory &&
        (fstatat(held.get(), newest.name.c_str(), &object, 0) != 0 ||
         absl::TimeFromTimespec(object.st_mtim) < newest.modified)) {
      return Unavailable(
          "cannot {} {}: {} now points to a different directory that lacks the latest backup data. "
          "Remount or move back the original, or restart kvd to use the new one",
          verb, UrlOf(name), UrlOf(""));
    }
    const MutexLock lock(mutex_);
    directory_ = directory;
    std::string path = use_descriptor ? DescriptorPath(held.get()) + "/" : root_;
    return Root{std::move(held), std::move(path)};
  }

  // Keeps track of the most recently modified object, which OpenRoot uses to recognize the store.
  void Remember(const std::string& name, const struct stat& info) {
    const absl::Time modified = absl::TimeFromTimespec(info.st_mtim);
    const MutexLock lock(mutex_);
    if (modified >= newest_.modified) newest_ = {name, modified};
  }

  bool Cancelled() const { return cancelled_ != nullptr && *cancelled_; }

  absl::Status Failed(const char* verb, const std::string& name, int error = errno) const {
    const std::string what =
        fmt::format("cannot {} {}: {}", verb, UrlOf(name), std::strerror(error));
    if (error == ECANCELED) return absl::CancelledError(what);
    if (error == ENOSPC || error == EDQUOT) {
      return absl::ResourceExhaustedError(what + " (disk full); free up or add disk space");
    }
    if (error == EACCES && OwnedPath(root_ + name).has_foreign_link()) {
      return absl::PermissionDeniedError(what +
                                         "; the path contains a symlink that another user may have "
                                         "created; remove the symlink or use a path without it");
    }
    if (error == EACCES || error == EPERM || error == EROFS) {
      return PermissionDenied("{}; give user {} access to the directory", what,
                              std::max(geteuid(), OwnedPath(root_ + name).user()));
    }
    return absl::UnavailableError(what + "; check the path, and that its storage is mounted");
  }

  absl::Status Write(const std::string& name, const std::string& path, const Source& source) const {
    const Descriptor file(OwnedPath(path).Call([](const char* owned) {
      return open(owned, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0660);
    }));
    if (file.get() < 0) return Failed("write", name);
    while (!Cancelled()) {
      ASSIGN_OR_RETURN(const std::string piece, source());
      if (piece.empty()) return fsync(file.get()) == 0 ? absl::OkStatus() : Failed("write", name);
      for (std::string_view rest = piece; !rest.empty();) {
        const ssize_t bytes = write(file.get(), rest.data(), rest.size());
        if (bytes < 0 && errno != EINTR) return Failed("write", name);
        if (bytes > 0) rest.remove_prefix(static_cast<size_t>(bytes));
      }
    }
    return Failed("write", name, ECANCELED);
  }

  const std::string root_;
  const std::atomic<bool>* const cancelled_;
  Mutex mutex_;
  // Identifies the directory that the last operation used.
  std::optional<struct stat> directory_ ABSL_GUARDED_BY(mutex_);
  Object newest_ ABSL_GUARDED_BY(mutex_);  // The newest object read or written so far.
};

}  // namespace

std::unique_ptr<ObjectStore> NewFileStore(std::string root, const std::atomic<bool>* cancelled) {
  return std::make_unique<FileStore>(std::move(root), cancelled);
}

}  // namespace kv::objects
