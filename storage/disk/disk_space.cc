#include "storage/disk/disk_space.h"

#include <sys/stat.h>
#include <sys/statvfs.h>

#include <filesystem>
#include <set>
#include <system_error>

namespace kv {
namespace {

namespace fs = std::filesystem;

// Adds the disk usage of all files below `directory` to `bytes`. Skips files that vanish meanwhile
// and inaccessible directories, such as lost+found. Returns false after any other error.
bool AddFiles(const fs::path& directory, std::set<ino_t>& linked, uint64_t& bytes) {
  constexpr uint64_t kBlockBytes = 512;  // The unit of stat::st_blocks on every file system.
  std::error_code error;
  fs::directory_iterator entries(directory, error);
  for (; !error && entries != fs::directory_iterator(); entries.increment(error)) {
    struct stat file{};
    if (lstat(entries->path().c_str(), &file) != 0) continue;
    if (S_ISDIR(file.st_mode)) {
      if (!AddFiles(entries->path(), linked, bytes)) return false;
    } else if (file.st_nlink > 1 && !linked.insert(file.st_ino).second) {
      continue;  // Count a hard-linked file once. Snapshots consist of such links.
    }
    bytes += static_cast<uint64_t>(file.st_blocks) * kBlockBytes;
  }
  return !error || error == std::errc::no_such_file_or_directory ||
         error == std::errc::permission_denied;
}

}  // namespace

std::optional<DiskSpace> MeasureDiskSpace(const std::string& directory,
                                          const std::optional<DiskSpace>& previous) {
  struct statvfs disk{};
  if (statvfs(directory.c_str(), &disk) != 0) return std::nullopt;
  DiskSpace space{.used = 0, .free = uint64_t{disk.f_bavail} * disk.f_frsize};
  if (previous && previous->free == space.free) return previous;
  std::set<ino_t> linked;
  if (!AddFiles(directory, linked, space.used)) return std::nullopt;
  return space;
}

}  // namespace kv
