// Reads the memory and CPU limits of this process from its control groups, version 1 or 2
// (https://docs.kernel.org/admin-guide/cgroup-v2.html, cgroup-v1/).
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>

#include "absl/status/statusor.h"

namespace kv {

struct CgroupLimits {
  std::optional<uint64_t> memory_bytes;
  std::optional<uint64_t> millicpus;  // 1000 is one CPU.
  // The cumulative time for which the cgroups were throttled, summed over all cores.
  std::optional<uint64_t> throttled_us;
  // The total length of the CFS scheduling periods in which the cgroups were throttled.
  uint64_t throttled_periods_us = 0;
  friend bool operator==(const CgroupLimits&, const CgroupLimits&) = default;
};

// Returns the smallest limits of the group of this process and all its visible ancestors. In a
// container, the process's group may look like the root. Files that cannot be read are ignored.
CgroupLimits ReadCgroupLimits(
    const std::function<absl::StatusOr<std::string>(const std::string& path)>& read_file);

}  // namespace kv
