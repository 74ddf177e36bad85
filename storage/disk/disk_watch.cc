#include "storage/disk/disk_watch.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <rocksdb/env.h>
#include <rocksdb/file_system.h>
#include <unistd.h>

#include <atomic>
#include <cerrno>
#include <cstring>
#include <memory>
#include <set>
#include <utility>
#include <vector>

#include "base/descriptors.h"
#include "base/mutex.h"
#include "storage/disk/pinned_directory.h"
#include "storage/disk/wal_prefill.h"

namespace kv {
namespace {

using rocksdb::IODebugContext;
using rocksdb::IOOptions;
using rocksdb::IOStatus;
using rocksdb::Slice;

using WatchClock = std::chrono::steady_clock;

constexpr std::chrono::seconds kHangThreshold{5};

// A thread's running disk operation. The fields aren't updated together, so FindDiskHang may mix up
// two operations. That is harmless, because `action` and `object` always point to string literals.
struct CurrentOperation {
  std::atomic<WatchClock::rep> since = 0;  // The start time, or 0 if no operation is running.
  std::atomic<const char*> action = "";
  std::atomic<const char*> object = "";
};

// The current operations of all threads that have used the disk.
struct Operations {
  Mutex mutex;
  std::set<const CurrentOperation*> all ABSL_GUARDED_BY(mutex);
};

Operations& AllOperations() {
  static Operations* const operations = new Operations;  // Leaked: threads may outlive statics.
  return *operations;
}

struct ThreadOperation : CurrentOperation {
  ThreadOperation() {
    const MutexLock lock(AllOperations().mutex);
    AllOperations().all.insert(this);
  }
  ~ThreadOperation() {
    const MutexLock lock(AllOperations().mutex);
    AllOperations().all.erase(this);
  }
};
thread_local ThreadOperation thread_operation;

// Publishes the calling thread's disk operation to FindDiskHang for as long as this object lives.
class Watched {
 public:
  Watched(const char* action, const char* object) {
    thread_operation.action.store(action, std::memory_order_relaxed);
    thread_operation.object.store(object, std::memory_order_relaxed);
    thread_operation.since.store(WatchClock::now().time_since_epoch().count(),
                                 std::memory_order_release);
  }
  ~Watched() { thread_operation.since.store(0, std::memory_order_relaxed); }
  Watched(const Watched&) = delete;
  Watched& operator=(const Watched&) = delete;
};

const char* ObjectOf(const std::string& path) {
  if (path.find("/member/log") != std::string::npos) return "the log";
  if (path.find("/member/state-") != std::string::npos) return "the state";
  return "a file in the data directory";
}

// The reserve of file descriptors. They all refer to /dev/null.
struct DescriptorReserve {
  Mutex mutex;
  std::vector<int> all ABSL_GUARDED_BY(mutex);
};

DescriptorReserve& TheReserve() {
  static DescriptorReserve* const reserve = new DescriptorReserve;
  return *reserve;
}

// Calls `open`, and if the process is out of descriptors, releases a reserved one and retries. This
// needs a loop because another thread may take the released descriptor first.
template <typename Open>
IOStatus OpenWithReserve(const Open& open) {
  while (true) {
    IOStatus status = open();
    if (status.ok() || status.ToString().find(std::strerror(EMFILE)) == std::string::npos) {
      return status;
    }
    DescriptorReserve& reserve = TheReserve();
    const MutexLock lock(reserve.mutex);
    if (reserve.all.empty()) return status;
    close(reserve.all.back());
    reserve.all.pop_back();
  }
}

template <typename Wrapper>
class WatchedHandle : public Wrapper {
 public:
  template <typename File>
  WatchedHandle(std::unique_ptr<File> file, const char* object)
      : Wrapper(std::move(file)), object_(object) {}

 protected:
  using Base = Wrapper;
  const char* const object_;
};

class WatchedWritableFile final : public WatchedHandle<rocksdb::FSWritableFileOwnerWrapper> {
 public:
  using WatchedHandle::WatchedHandle;

  IOStatus Append(const Slice& data, const IOOptions& options, IODebugContext* debug) override {
    const Watched watched("writing", object_);
    return Base::Append(data, options, debug);
  }
  IOStatus Append(const Slice& data, const IOOptions& options,
                  const rocksdb::DataVerificationInfo& info, IODebugContext* debug) override {
    const Watched watched("writing", object_);
    return Base::Append(data, options, info, debug);
  }
  IOStatus PositionedAppend(const Slice& data, uint64_t offset, const IOOptions& options,
                            IODebugContext* debug) override {
    const Watched watched("writing", object_);
    return Base::PositionedAppend(data, offset, options, debug);
  }
  IOStatus Sync(const IOOptions& options, IODebugContext* debug) override {
    const Watched watched("syncing", object_);
    return Base::Sync(options, debug);
  }
  IOStatus Fsync(const IOOptions& options, IODebugContext* debug) override {
    const Watched watched("syncing", object_);
    return Base::Fsync(options, debug);
  }
  IOStatus RangeSync(uint64_t offset, uint64_t bytes, const IOOptions& options,
                     IODebugContext* debug) override {
    const Watched watched("syncing", object_);
    return Base::RangeSync(offset, bytes, options, debug);
  }
  IOStatus Close(const IOOptions& options, IODebugContext* debug) override {
    const Watched watched("closing", object_);
    return Base::Close(options, debug);
  }
};

class WatchedRandomRWFile final : public WatchedHandle<rocksdb::FSRandomRWFileOwnerWrapper> {
 public:
  using WatchedHandle::WatchedHandle;

  IOStatus Write(uint64_t offset, const Slice& data, const IOOptions& options,
                 IODebugContext* debug) override {
    const Watched watched("writing", object_);
    return Base::Write(offset, data, options, debug);
  }
  IOStatus Fsync(const IOOptions& options, IODebugContext* debug) override {
    const Watched watched("syncing", object_);
    return Base::Fsync(options, debug);
  }
};

class WatchedDirectory final : public WatchedHandle<rocksdb::FSDirectoryWrapper> {
 public:
  using WatchedHandle::WatchedHandle;

  IOStatus Fsync(const IOOptions& options, IODebugContext* debug) override {
    const Watched watched("syncing", object_);
    return Base::Fsync(options, debug);
  }
  IOStatus FsyncWithDirOptions(const IOOptions& options, IODebugContext* debug,
                               const rocksdb::DirFsyncOptions& how) override {
    const Watched watched("syncing", object_);
    return Base::FsyncWithDirOptions(options, debug, how);
  }
};

class WatchedRandomAccessFile final
    : public WatchedHandle<rocksdb::FSRandomAccessFileOwnerWrapper> {
 public:
  using WatchedHandle::WatchedHandle;

  IOStatus Read(uint64_t offset, size_t bytes, const IOOptions& options, Slice* result,
                char* scratch, IODebugContext* debug) const override {
    const Watched watched("reading", object_);
    return Base::Read(offset, bytes, options, result, scratch, debug);
  }
};

class WatchedFileSystem final : public rocksdb::FileSystemWrapper {
 public:
  using rocksdb::FileSystemWrapper::FileSystemWrapper;
  const char* Name() const override { return "kvd.WatchedFileSystem"; }

  IOStatus NewWritableFile(const std::string& path, const rocksdb::FileOptions& options,
                           std::unique_ptr<rocksdb::FSWritableFile>* file,
                           IODebugContext* debug) override {
    return Wrap<WatchedWritableFile>(
        path, file, [&] { return target()->NewWritableFile(path, options, file, debug); });
  }
  IOStatus ReopenWritableFile(const std::string& path, const rocksdb::FileOptions& options,
                              std::unique_ptr<rocksdb::FSWritableFile>* file,
                              IODebugContext* debug) override {
    return Wrap<WatchedWritableFile>(
        path, file, [&] { return target()->ReopenWritableFile(path, options, file, debug); });
  }
  IOStatus NewRandomRWFile(const std::string& path, const rocksdb::FileOptions& options,
                           std::unique_ptr<rocksdb::FSRandomRWFile>* file,
                           IODebugContext* debug) override {
    return Wrap<WatchedRandomRWFile>(
        path, file, [&] { return target()->NewRandomRWFile(path, options, file, debug); });
  }
  IOStatus NewRandomAccessFile(const std::string& path, const rocksdb::FileOptions& options,
                               std::unique_ptr<rocksdb::FSRandomAccessFile>* file,
                               IODebugContext* debug) override {
    return Wrap<WatchedRandomAccessFile>(
        path, file, [&] { return target()->NewRandomAccessFile(path, options, file, debug); });
  }
  IOStatus NewSequentialFile(const std::string& path, const rocksdb::FileOptions& options,
                             std::unique_ptr<rocksdb::FSSequentialFile>* file,
                             IODebugContext* debug) override {
    return OpenWithReserve([&] { return target()->NewSequentialFile(path, options, file, debug); });
  }
  IOStatus NewDirectory(const std::string& path, const IOOptions& options,
                        std::unique_ptr<rocksdb::FSDirectory>* directory,
                        IODebugContext* debug) override {
    return Wrap<WatchedDirectory>(
        path, directory, [&] { return target()->NewDirectory(path, options, directory, debug); });
  }
  IOStatus RenameFile(const std::string& from, const std::string& to, const IOOptions& options,
                      IODebugContext* debug) override {
    const Watched watched("renaming", ObjectOf(from));
    return target()->RenameFile(from, to, options, debug);
  }
  IOStatus DeleteFile(const std::string& path, const IOOptions& options,
                      IODebugContext* debug) override {
    const Watched watched("deleting", ObjectOf(path));
    return target()->DeleteFile(path, options, debug);
  }

 private:
  template <typename Wrapper, typename File, typename Open>
  static IOStatus Wrap(const std::string& path, std::unique_ptr<File>* file, const Open& open) {
    const IOStatus status = OpenWithReserve(open);
    if (status.ok()) *file = std::make_unique<Wrapper>(std::move(*file), ObjectOf(path));
    return status;
  }
};

}  // namespace

rocksdb::Env* WatchedDisk() {
  static rocksdb::Env* const disk =
      rocksdb::NewCompositeEnv(std::make_shared<WalPrefillFileSystem>(
                                   std::make_shared<WatchedFileSystem>(ThePinnedDirectory())))
          .release();
  return disk;
}

void ReserveDescriptors() {
  const auto wanted = static_cast<size_t>(ComputeDescriptorBudget().reserved);
  DescriptorReserve& reserve = TheReserve();
  const MutexLock lock(reserve.mutex);
  while (reserve.all.size() < wanted) {
    const int descriptor = open("/dev/null", O_RDONLY | O_CLOEXEC);
    if (descriptor < 0) return;
    reserve.all.push_back(descriptor);
  }
}

std::optional<DiskHang> FindDiskHang() {
  const WatchClock::rep now = WatchClock::now().time_since_epoch().count();
  const CurrentOperation* longest = nullptr;
  WatchClock::rep since = now;
  Operations& operations = AllOperations();
  const MutexLock lock(operations.mutex);
  for (const CurrentOperation* operation : operations.all) {
    const WatchClock::rep began = operation->since.load(std::memory_order_acquire);
    if (began == 0 || began >= since) continue;
    since = began;
    longest = operation;
  }
  const auto took =
      std::chrono::duration_cast<std::chrono::seconds>(WatchClock::duration(now - since));
  if (longest == nullptr || took < kHangThreshold) return std::nullopt;
  return DiskHang{.took = took,
                  .text = fmt::format("{} {} has taken {} s so far", longest->action.load(),
                                      longest->object.load(), took.count())};
}

}  // namespace kv
