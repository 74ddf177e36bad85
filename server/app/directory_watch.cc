#include "server/app/directory_watch.h"

#include <fmt/format.h>
#include <sys/stat.h>

#include "server/app/restart.h"
#include "storage/disk/disk_space.h"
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

void RestartAfterChange(const std::string& change) {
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
  if (const auto lock = ThePinnedDirectory()->ResolveForWrite(config.data_dir + "/LOCK")) {
    RecordDirectoryInUse(DirectoryId(lock->path));
  }
}

DirectoryWatch::DirectoryWatch(const Config& config)
    : root_(DataDirFlag(config)),
      was_abandoned_(WasLeftForAnotherDirectory(DirectoryId(config.data_dir + "/LOCK"))) {}

std::string DirectoryWatch::DescribeWait() const {
  if (ThePinnedDirectory()->HasData()) {
    if (!was_abandoned_) {
      return fmt::format("waiting until the new files in {} have stopped changing", root_);
    }
    return fmt::format(
        "waiting for the data in {}: it now contains outdated files that kvd used before switching "
        "to another directory, which happens when a volume is unmounted. Mount the volume again, "
        "and kvd continues automatically. To use the outdated files instead, stop kvd and start it "
        "again",
        root_);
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
