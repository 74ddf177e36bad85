#include "server/kv/watch/watched_keys.h"

#include <algorithm>
#include <iterator>
#include <utility>

namespace kv {

WatchedKeys::WatchedKeys(std::span<const Watcher* const> watchers) : ranges_() {
  std::vector<KeyRange> all;
  for (const Watcher* watcher : watchers) {
    const KeyRange& range = watcher->range;
    all.push_back(watcher->one_key ? KeyRange::FromRequest(range.first, {}) : range);
  }
  std::ranges::sort(all, {}, &KeyRange::first);
  // Merge overlapping ranges.
  for (KeyRange& range : all) {
    if (ranges_.empty() || !ranges_.back().Contains(range.first)) {
      ranges_.push_back(std::move(range));
    } else if (range.unbounded() || !ranges_.back().Contains(range.end)) {
      ranges_.back().end = std::move(range.end);
    }
  }
}

const KeyRange* WatchedKeys::Find(std::string_view key) const {
  const auto after = std::ranges::upper_bound(ranges_, key, std::less<>(), &KeyRange::first);
  return after != ranges_.begin() && std::prev(after)->Contains(key) ? &*std::prev(after) : nullptr;
}

bool WatchedKeys::Includes(const Watcher& watcher) const {
  const KeyRange* const range = Find(watcher.range.first);
  return range != nullptr && (watcher.one_key || range->unbounded() ||
                              (!watcher.range.unbounded() && watcher.range.end <= range->end));
}

}  // namespace kv
