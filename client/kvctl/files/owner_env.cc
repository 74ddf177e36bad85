#include "client/kvctl/files/owner_env.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <rocksdb/env.h>
#include <rocksdb/file_system.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>
#include <functional>
#include <memory>

#include "base/owned_path.h"
#include "base/same_file.h"
#include "base/user_name.h"
#include "storage/disk/files.h"

namespace kv::kvctl {
namespace {

// When the process runs as root, this file system accesses each file with the permissions of the
// user who owns its directory (see OwnedPath).
class OwnerFileSystem final : public rocksdb::FileSystemWrapper {
  using Status = rocksdb::IOStatus;
  using Path = const std::string&;
  using FileOptions = const rocksdb::FileOptions&;
  using Options = const rocksdb::IOOptions&;
  using Debug = rocksdb::IODebugContext*;
  using Writable = std::unique_ptr<rocksdb::FSWritableFile>*;

 public:
  OwnerFileSystem() : FileSystemWrapper(FileSystem::Default()) {}
  const char* Name() const override { return "kvd.OwnerFileSystem"; }

  Status NewSequentialFile(Path path, FileOptions options,
                           std::unique_ptr<rocksdb::FSSequentialFile>* file, Debug debug) override {
    return On(OwnedPath(path, OwnedPath::Use::kOpen), &FileSystem::NewSequentialFile, options, file,
              debug);
  }
  Status NewRandomAccessFile(Path path, FileOptions options,
                             std::unique_ptr<rocksdb::FSRandomAccessFile>* file,
                             Debug debug) override {
    return On(OwnedPath(path, OwnedPath::Use::kOpen), &FileSystem::NewRandomAccessFile, options,
              file, debug);
  }
  Status NewWritableFile(Path path, FileOptions options, Writable file, Debug debug) override {
    return Run(OwnedPath(path), [&](const char* name) {
      const Descriptor created(CreateExclusively(name, 0644));
      if (created.get() >= 0) {
        return target()->NewWritableFile(StableName(created, name), options, file, debug);
      }
      if (errno == EEXIST) {
        return Status::IOError(
            "a symlink or another user's file already exists at this path; remove it, or use "
            "another path");
      }
      if (errno == ENOENT) return Status::PathNotFound(std::strerror(errno));
      return errno == ENOSPC ? Status::NoSpace() : Status::IOError(std::strerror(errno));
    });
  }
  Status ReopenWritableFile(Path path, FileOptions options, Writable file, Debug debug) override {
    return On(OwnedPath(path), &FileSystem::ReopenWritableFile, options, file, debug);
  }
  Status ReuseWritableFile(Path path, Path old, FileOptions options, Writable file,
                           Debug debug) override {
    return OnBoth(path, old, &FileSystem::ReuseWritableFile, options, file, debug);
  }
  Status NewRandomRWFile(Path path, FileOptions options,
                         std::unique_ptr<rocksdb::FSRandomRWFile>* file, Debug debug) override {
    return On(OwnedPath(path), &FileSystem::NewRandomRWFile, options, file, debug);
  }
  Status NewLogger(Path path, Options options, std::shared_ptr<rocksdb::Logger>* logger,
                   Debug debug) override {
    return On(OwnedPath(path), &FileSystem::NewLogger, options, logger, debug);
  }
  Status Truncate(Path path, size_t bytes, Options options, Debug debug) override {
    return On(OwnedPath(path), &FileSystem::Truncate, bytes, options, debug);
  }
  Status DeleteFile(Path path, Options options, Debug debug) override {
    return On(OwnedPath(path), &FileSystem::DeleteFile, options, debug);
  }
  Status CreateDir(Path path, Options options, Debug debug) override {
    return On(OwnedPath(path), &FileSystem::CreateDir, options, debug);
  }
  Status CreateDirIfMissing(Path path, Options options, Debug debug) override {
    return On(OwnedPath(path), &FileSystem::CreateDirIfMissing, options, debug);
  }
  Status DeleteDir(Path path, Options options, Debug debug) override {
    return On(OwnedPath(path), &FileSystem::DeleteDir, options, debug);
  }
  Status RenameFile(Path from, Path to, Options options, Debug debug) override {
    return OnBoth(from, to, &FileSystem::RenameFile, options, debug);
  }
  Status LinkFile(Path from, Path to, Options options, Debug debug) override {
    return OnBoth(from, to, &FileSystem::LinkFile, options, debug);
  }
  Status LockFile(Path path, Options options, rocksdb::FileLock** lock, Debug debug) override {
    auto held = std::make_unique<Lock>(path);
    Status status = On(held->path, &FileSystem::LockFile, options, &held->lock, debug);
    *lock = status.ok() ? held.release() : nullptr;
    return status;
  }
  Status UnlockFile(rocksdb::FileLock* lock, Options options, Debug debug) override {
    const std::unique_ptr<Lock> held(static_cast<Lock*>(lock));
    return target()->UnlockFile(held->lock, options, debug);
  }

 private:
  // RocksDB tracks locks by file name, and an OwnedPath's name contains a file descriptor number.
  // Keeping the OwnedPath alive with the lock prevents another path from getting the same name.
  struct Lock : rocksdb::FileLock {
    explicit Lock(Path name) : path(name) {}
    OwnedPath path;
    rocksdb::FileLock* lock = nullptr;
  };

  static Status Run(const OwnedPath& path, const std::function<Status(const char*)>& call) {
    // This error remains only if path.Call() refuses to invoke the callback.
    Status status = Status::IOError(
        "root cannot follow a symlink that another user may have created; remove the symlink or "
        "use its target path");
    path.Call([&](const char* name) {
      status = call(name);
      // "Permission denied" would puzzle root, so explain that it was acting as another user.
      if (!status.ok() && errno == EACCES && getuid() == 0 && geteuid() != 0) {
        status =
            Status::IOError(fmt::format("permission denied for user {}; root acts as that user "
                                        "because it owns a directory in this path",
                                        UserName(geteuid())));
      }
      return 0;
    });
    return status;
  }
  // Calls `method` of the real file system on `path`, with the permissions of the directory's
  // owner.
  Status On(const OwnedPath& path, auto method, const auto&... arguments) {
    return Run(path, [&](const char* name) { return (target()->*method)(name, arguments...); });
  }
  // Like On(), for methods that take two paths.
  Status OnBoth(Path first, Path second, auto method, const auto&... arguments) {
    const OwnedPath path(first);
    return Run(OwnedPath(second),
               [&](const char* name) { return On(path, method, name, arguments...); });
  }
};

}  // namespace

rocksdb::Env* OwnerEnv() {
  static rocksdb::Env* const env =
      rocksdb::NewCompositeEnv(std::make_shared<OwnerFileSystem>()).release();
  return env;
}

absl::Status WriteAsOwner(const std::string& path, std::string_view bytes, bool create_parents) {
  if (create_parents) RETURN_IF_ERROR(CreateDirectories(OwnerEnv(), ParentDirectory(path)));
  return WriteFileAtomically(OwnerEnv(), path, bytes);
}

int CreateExclusively(const char* name, unsigned mode) {
  if (struct stat about{}; lstat(name, &about) == 0 && S_ISREG(about.st_mode)) unlink(name);
  return open(name, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, mode);
}

std::string StableName(const Descriptor& file, const std::string& path) {
  const std::string name = DescriptorPath(file.get());
  return access(name.c_str(), F_OK) == 0 ? name : path;
}

}  // namespace kv::kvctl
