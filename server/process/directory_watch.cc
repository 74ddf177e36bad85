#include "server/process/directory_watch.h"

#include <fmt/format.h>

#include <utility>

#include "server/process/restart.h"
#include "storage/disk/disk_space.h"
#include "storage/disk/pinned_directory.h"

namespace kv {
namespace {

const std::string& DataDirFlag(const Config& config) {
  return config.node.etcd_dir.empty() ? config.data_dir : config.node.etcd_dir;
}

void RestartAfterChange(const std::string& change) {
  RestartProcess(
      fmt::format("the data directory has changed: {}; kvd stops writing and restarts", change),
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

DirectoryWatch::DirectoryWatch(const Config& config) : root_(DataDirFlag(config)) {}

std::string DirectoryWatch::DescribeWait() const {
  if (ThePinnedDirectory()->HasData())
    return fmt::format("waiting until the new files in {} have stopped changing", root_);
  return fmt::format(
      "waiting for the data in {}: the directory changed while kvd was running, and now has no "
      "data that kvd can read. Mount the volume or put the data back, and kvd continues "
      "automatically. To start empty instead, stop kvd and start it again",
      root_);
}

void DirectoryWatch::Check(bool serving) {
  PinnedDirectory& directory = *ThePinnedDirectory();
  if (!serving || directory.FindChange()) RestartIfDirectoryIsLost();
  if (!MustAwaitData() || !directory.HasData()) return;
  // Let a copy finish, because half of it would look like a corrupt disk. Then restart, because the
  // configuration depends on the files.
  const uint64_t bytes = MeasureDiskSpace(root_, std::nullopt).value_or(DiskSpace()).used;
  if (std::exchange(awaited_bytes_, bytes) != bytes) return;
  RestartProcess(fmt::format("{} has data; kvd restarts to use it", root_), /*disk_full=*/false);
}

}  // namespace kv
