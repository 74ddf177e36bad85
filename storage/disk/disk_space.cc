#include "storage/disk/disk_space.h"

#include <rocksdb/env.h>
#include <sys/stat.h>
#include <sys/statvfs.h>

#include <cerrno>
#include <filesystem>
#include <set>
#include <system_error>

namespace kv {
namespace {

namespace fs = std::filesystem;

// Adds the disk usage of all files below `directory` to `bytes`. Skips files that vanish meanwhile
// and inaccessible directories, such as lost+found. Returns false after any other error.
bool AddFiles(const fs::path& directory, std::set<ino_t>& counted_inodes, uint64_t& bytes) {
  constexpr uint64_t kBlockBytes = 512;  // The unit of stat::st_blocks on every file system.
  std::error_code error;
  fs::directory_iterator entries(directory, error);
  for (; !error && entries != fs::directory_iterator(); entries.increment(error)) {
    struct stat file{};
    if (lstat(entries->path().c_str(), &file) != 0) continue;
    if (S_ISDIR(file.st_mode)) {
      if (!AddFiles(entries->path(), counted_inodes, bytes)) return false;
    } else if (file.st_nlink > 1 && !counted_inodes.insert(file.st_ino).second) {
      continue;  // Count a hard-linked file once. Snapshots consist of such links.
    }
    bytes += static_cast<uint64_t>(file.st_blocks) * kBlockBytes;
  }
  return !error || error == std::errc::no_such_file_or_directory ||
         error == std::errc::permission_denied;
}

// Returns the free space on the file system of `path`, or nullopt after an error. A file system
// without a limit reports no blocks (tmpfs with size=0), or an absurd number of them, or does not
// implement statfs at all. None of these means that it is full.
std::optional<uint64_t> StatFreeBytes(const std::string& path) {
  struct statvfs disk{};
  if (statvfs(path.c_str(), &disk) != 0 && errno != ENOSYS) return std::nullopt;
  const bool has_size = disk.f_frsize != 0 && (disk.f_blocks != 0 || disk.f_bavail != 0);
  if (!has_size || disk.f_bavail > DiskSpace::kUnlimitedBytes / disk.f_frsize)
    return DiskSpace::kUnlimitedBytes;
  return uint64_t{disk.f_bavail} * disk.f_frsize;
}

}  // namespace

uint64_t FreeDiskBytes(rocksdb::Env* env, const std::string& path) {
  uint64_t free = 0;
  if (!env->GetFreeSpace(path, &free).ok()) return DiskSpace::kUnlimitedBytes;
  // RocksDB reports 0 both for a full disk and for an unlimited one, so use statvfs to tell which.
  return free > 0 ? free : StatFreeBytes(path).value_or(0);
}

std::optional<DiskSpace> MeasureDiskSpace(const std::string& directory,
                                          const std::optional<DiskSpace>& previous) {
  const std::optional<uint64_t> free = StatFreeBytes(directory);
  if (!free) return std::nullopt;
  if (previous && previous->free == *free && *free != DiskSpace::kUnlimitedBytes) return previous;
  DiskSpace space{.used = 0, .free = *free};
  std::set<ino_t> counted_inodes;
  if (!AddFiles(directory, counted_inodes, space.used)) return std::nullopt;
  return space;
}

}  // namespace kv
