// Measures the disk space that a member uses and the space that is left for it.
#pragma once

#include <algorithm>
#include <cstdint>
#include <optional>
#include <string>

namespace rocksdb {
class Env;
}

namespace kv {

struct DiskSpace {
  static constexpr uint64_t kLogBytes = uint64_t{256} << 20;  // The Raft log's maximum size.
  // The free space of a file system that reports no size, such as tmpfs with size=0.
  static constexpr uint64_t kUnlimitedBytes = uint64_t{1} << 50;

  // The size of the member's files, counting hard-linked files once.
  uint64_t used = 0;
  uint64_t free = 0;  // The space available to unprivileged processes.

  uint64_t total() const { return used + free; }  // The most that the member can use.
  // The maximum data size: 40% of the space left after the log. The rest is headroom for deleted
  // data that has not been reclaimed yet.
  uint64_t data_limit() const { return (total() - std::min(kLogBytes, total() / 4)) / 5 * 2; }
  // The free space that remains after setting aside enough to rewrite every file.
  uint64_t spare() const { return free - std::min(free, used); }
  // Whether there is no room to rewrite every file, or `data_bytes` exceeds the data limit.
  bool IsTooSmallFor(uint64_t data_bytes) const { return used > free || data_bytes > data_limit(); }
};

// Returns the disk usage, or nullopt if it cannot be read. Calls lstat on every file below
// `directory`, so call it only about once a second. If the free space has not changed, skips that
// scan and returns `previous`.
std::optional<DiskSpace> MeasureDiskSpace(const std::string& directory,
                                          const std::optional<DiskSpace>& previous);
// Returns the free space on the file system of `path`, or kUnlimitedBytes if it is unknown. If the
// disk is in fact full, a later write reports that.
uint64_t FreeDiskBytes(rocksdb::Env* env, const std::string& path);

}  // namespace kv
