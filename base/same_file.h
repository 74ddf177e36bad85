// Helpers for holding on to a directory even if its path later refers to a different one, for
// example after a mount or rename.
#pragma once

#include <sys/stat.h>
#include <unistd.h>

#include <string>

namespace kv {

// Compares the device too, because inode numbers are unique only within a file system.
inline bool IsSameFile(const struct stat& first, const struct stat& second) {
  return first.st_dev == second.st_dev && first.st_ino == second.st_ino;
}

// Returns a path that refers to the file or directory of `descriptor` until the descriptor is
// closed.
inline std::string DescriptorPath(int descriptor) {
  return "/proc/self/fd/" + std::to_string(descriptor);
}

// Whether DescriptorPath works. A chroot may have no /proc.
inline bool HasDescriptorPaths() { return access("/proc/self/fd", X_OK) == 0; }

}  // namespace kv
