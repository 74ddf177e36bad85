#include "server/app/config/cgroup.h"

#include <fmt/format.h>

#include <algorithm>
#include <string_view>
#include <vector>

#include "absl/strings/str_split.h"
#include "base/text.h"

namespace kv {
namespace {

using ReadText = std::function<absl::StatusOr<std::string>(const std::string& path)>;

constexpr std::string_view kMount = "/sys/fs/cgroup";
// cgroup v1 reports "no limit" as a number above this value.
constexpr uint64_t kUnlimitedMemoryThreshold = uint64_t{1} << 60;

// Reads the word at `index` of a file as a number. Returns nothing for "max" and -1 (no limit).
std::optional<uint64_t> NumberIn(const ReadText& read_file, const std::string& path, size_t index) {
  const std::vector<std::string> words = Split(Trim(read_file(path).value_or("")), ' ');
  return index < words.size() ? ParseNumber<uint64_t>(words[index]) : std::nullopt;
}

void LowerLimit(std::optional<uint64_t>& limit, std::optional<uint64_t> value) {
  if (value) limit = std::min(limit.value_or(*value), *value);
}

// Lowers `limits` to the limits of the cgroup `group`. `controller` is empty for cgroup v2.
void ReadGroup(const ReadText& read_file, std::string_view controller, std::string_view group,
               CgroupLimits& limits) {
  const bool version2 = controller.empty();
  const std::string folder =
      fmt::format("{}{}{}{}/", kMount, version2 ? "" : "/", controller, group);
  const auto number = [&](const char* file, size_t index = 0) {
    return NumberIn(read_file, folder + file, index);
  };
  if (version2 || controller == "memory") {
    const auto bytes = number(version2 ? "memory.max" : "memory.limit_in_bytes");
    if (bytes && *bytes < kUnlimitedMemoryThreshold) LowerLimit(limits.memory_bytes, bytes);
    // Above memory.high (systemd's MemoryHigh=), the kernel stalls a process instead of killing it.
    if (version2) LowerLimit(limits.memory_bytes, number("memory.high"));
  }
  if (version2 || controller == "cpu") {
    const auto quota = number(version2 ? "cpu.max" : "cpu.cfs_quota_us");
    const auto period = version2 ? number("cpu.max", 1) : number("cpu.cfs_period_us");
    if (!quota || !period || *period == 0) return;
    LowerLimit(limits.millicpus, *quota * 1000 / *period);
    for (const std::string& line : Split(read_file(folder + "cpu.stat").value_or(""), '\n')) {
      const uint64_t value = ParseNumber<uint64_t>(line.substr(line.find(' ') + 1)).value_or(0);
      if (line.starts_with("nr_throttled ")) limits.throttled_periods_us += value * *period;
      if (!line.starts_with(version2 ? "throttled_usec " : "throttled_time ")) continue;
      limits.throttled_us = limits.throttled_us.value_or(0) + (version2 ? value : value / 1000);
    }
  }
}

}  // namespace

CgroupLimits ReadCgroupLimits(const ReadText& read_file) {
  CgroupLimits limits;
  const absl::StatusOr<std::string> groups = read_file("/proc/self/cgroup");
  if (!groups.ok()) return limits;
  // Each line is id:controllers:path. For cgroup v2, the controllers are empty. The path may
  // contain colons.
  for (const std::string& line : Split(Trim(*groups), '\n')) {
    const std::vector<std::string> parts = absl::StrSplit(line, absl::MaxSplits(':', 2));
    if (parts.size() < 3) continue;
    for (const std::string& controller : Split(parts[1], ',')) {
      // Read the process's group and then its ancestors, whose limits also apply.
      for (std::string_view group = parts[2]; group.size() > 1 && group[0] == '/';
           group = group.substr(0, group.rfind('/'))) {
        ReadGroup(read_file, controller, group, limits);
      }
      ReadGroup(read_file, controller, "", limits);  // Reads the root group.
    }
  }
  return limits;
}

}  // namespace kv
