// The union of several watchers' keys, as sorted, disjoint ranges. Unsynced watchers share one pass
// over the history, and this set selects the events that the pass reads.
#pragma once

#include <span>
#include <string_view>
#include <vector>

#include "server/kv/watch/watcher.h"
#include "storage/mvcc/keys.h"

namespace kv {

// Holds its own copy of the keys, so it can be passed to another thread.
class WatchedKeys {
 public:
  WatchedKeys() = default;  // The default set contains every possible key.
  explicit WatchedKeys(std::span<const Watcher* const> watchers);

  bool Contains(std::string_view key) const { return Find(key) != nullptr; }
  // Whether this set contains every key in the watcher's range.
  bool Includes(const Watcher& watcher) const;

 private:
  const KeyRange* Find(std::string_view key) const;  // Returns the range with the key, or null.

  std::vector<KeyRange> ranges_ = {KeyRange::Everything()};
};

}  // namespace kv
