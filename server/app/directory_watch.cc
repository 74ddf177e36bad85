#include "server/app/directory_watch.h"

#include <fmt/format.h>
#include <sys/stat.h>

#include <atomic>

#include "base/status.h"
#include "server/app/abandoned_directory.h"
#include "server/app/restart.h"
#include "storage/disk/disk_space.h"
#include "storage/disk/disk_watch.h"
#include "storage/disk/files.h"
#include "storage/disk/pinned_directory.h"

namespace kv {
namespace {

// Returns the value of --data-dir. In a directory taken over from etcd, `config.data_dir` is a
// subdirectory of it.
const std::string& DataDirFlag(const Config& config) {
  return config.etcd_dir.empty() ? config.data_dir : config.etcd_dir;
}

// Identifies a data directory by its lock file's device, inode and modification time. The time is
// needed because inode numbers are reused.
std::string DirectoryId(const std::string& lock_file) {
  struct stat about{};
  if (stat(lock_file.c_str(), &about) != 0) return "";
  return fmt::format("{}:{}:{}.{}", about.st_dev, about.st_ino, about.st_mtim.tv_sec,
                     about.st_mtim.tv_nsec);
}

// The data directory, once this process has locked it. Never freed.
std::atomic<const std::string*> locked_data_dir = nullptr;

// A mark is void if the member has used no other directory since it was set, as when an empty
// volume was mounted by mistake and removed again. Only a process that kvd restarted can know that.
bool WasAbandoned(const std::string& data_dir) {
  const std::string id = DirectoryId(data_dir + "/LOCK");
  return WasLeftForAnotherDirectory(id) ||
         (IsMarkedAbandoned(data_dir) && !WasLastDirectoryInUse(id));
}

void RestartAfterChange(const std::string& change) {
  if (const std::string* data_dir = locked_data_dir) MarkAbandonedIfReplaced(*data_dir);
  RestartProcess(
      fmt::format("the data directory has changed: {}; stopping writes and restarting", change),
      /*disk_full=*/false);
}

}  // namespace

void PinDataDirectory(Config& config) {
  if (ThePinnedDirectory()->Pin(DataDirFlag(config), config.data_dir, RestartAfterChange)) return;
  config.warnings.emplace_back(
      "/proc is not mounted, so kvd cannot restart itself, and cannot fully protect a volume that "
      "is mounted on its data directory while it runs; mount /proc");
}

void RestartIfDirectoryIsLost() {
  if (const auto change = ThePinnedDirectory()->FindChange()) RestartAfterChange(*change);
  if (ThePinnedDirectory()->WasEmptied()) RestartAfterChange("its files were deleted");
}

void RememberDataDirectory(const Config& config) {
  // The member has got this far, so any mark is void. If it stays, the next start reports it.
  RemoveFile(WatchedDisk(), AbandonedMarkPath(config.data_dir)).IgnoreError();
  if (locked_data_dir == nullptr) locked_data_dir = new std::string(config.data_dir);
  if (const auto lock = ThePinnedDirectory()->ResolveForWrite(config.data_dir + "/LOCK")) {
    RecordDirectoryInUse(DirectoryId(lock->path));
  }
}

DirectoryWatch::DirectoryWatch(const Config& config)
    : root_(DataDirFlag(config)),
      data_dir_(config.data_dir),
      was_abandoned_(WasAbandoned(data_dir_)) {}

absl::Status DirectoryWatch::CheckNotAbandoned() const {
  if (!was_abandoned_ || MustAwaitData()) return absl::OkStatus();
  return absl::FailedPreconditionError(DescribeAbandonedFiles("start kvd"));
}

std::string DirectoryWatch::DescribeAbandonedFiles(std::string_view after_mount) const {
  return fmt::format(
      "{} contains outdated files that kvd used before switching to another directory, so its "
      "volume is probably not mounted. Mount the volume again, and {}. To use the outdated files "
      "instead, or if you copied them here on purpose, {}restart kvd",
      root_, after_mount,
      IsMarkedAbandoned(data_dir_) ? fmt::format("delete {} and ", AbandonedMarkPath(data_dir_))
                                   : "");
}

std::string DirectoryWatch::DescribeWait() const {
  if (ThePinnedDirectory()->HasData()) {
    if (!was_abandoned_) {
      return fmt::format("waiting until the new files in {} have stopped changing", root_);
    }
    return "waiting for the data: " + DescribeAbandonedFiles("kvd continues automatically");
  }
  return fmt::format(
      "waiting for the data in {}: the directory changed while kvd was running, and now has no "
      "data that kvd can read. Mount the volume or put the data back, and kvd continues "
      "automatically. To start empty instead, stop kvd and start it again",
      root_);
}

void DirectoryWatch::Check(bool serving) {
  PinnedDirectory& directory = *ThePinnedDirectory();
  // A serving member restarts if the directory was replaced, but not if it was only emptied.
  if (!serving || directory.FindChange()) RestartIfDirectoryIsLost();
  // The rest applies only to a process that is waiting for its data and now sees usable files.
  if (!MustAwaitData() || was_abandoned_ || !directory.HasData()) return;
  // Wait until the size stops changing, because a partial copy would look corrupt. Then restart,
  // because the configuration depends on the files.
  const uint64_t bytes = MeasureDiskSpace(root_, std::nullopt).value_or(DiskSpace()).used;
  const bool size_changed = awaited_bytes_ != bytes;
  awaited_bytes_ = bytes;
  if (size_changed) return;
  RestartProcess(fmt::format("{} has data; restarting to use it", root_), /*disk_full=*/false);
}

}  // namespace kv
