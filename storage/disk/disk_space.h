// Measures the disk space that a member uses and the space that is left for it.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

namespace kv {

struct DiskSpace {
  // The bytes that the member's files take. A file with several hard links counts once.
  uint64_t used = 0;
  uint64_t free = 0;  // The bytes that are available to any program.

  uint64_t total() const { return used + free; }  // The most that the member can use.
};

// Returns the disk usage, or nullopt if it cannot be read. Calls lstat on every file below
// `directory`, so call it only about once a second. If the free space has not changed, skips that
// scan and returns `previous`.
std::optional<DiskSpace> MeasureDiskSpace(const std::string& directory,
                                          const std::optional<DiskSpace>& previous);

}  // namespace kv
