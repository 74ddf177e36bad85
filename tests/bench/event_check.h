// Checks that a watcher received exactly the acknowledged writes.
#pragma once

#include <algorithm>
#include <compare>
#include <cstdint>
#include <deque>
#include <string>

namespace kv::bench {

struct Change {
  int64_t revision = 0;
  int64_t previous = 0;  // The key's revision before; 0 for a new key.
  uint64_t object = 0;
  uint64_t stamp = 0;  // Identifies the value.
  auto operator<=>(const Change&) const = default;
};

// Not a vector, because copying a large one would pause the load.
using Changes = std::deque<Change>;

// Describes the first difference, or returns an empty string. `written` must be sorted.
inline std::string CheckEvents(const Changes& written, const Changes& received) {
  const auto [write, event] =
      std::mismatch(written.begin(), written.end(), received.begin(), received.end());
  const bool writes_left = write != written.end();
  const bool events_left = event != received.end();
  if (writes_left && (!events_left || write->revision < event->revision)) {
    return "lost the event of revision " + std::to_string(write->revision);
  }
  if (!events_left) return {};
  return "got a repeated or wrong event at revision " + std::to_string(event->revision);
}

}  // namespace kv::bench
