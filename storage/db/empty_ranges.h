// Remembers which ranges of a database have only deleted rows, so that cursors jump over them.
//
// RocksDB's iterator steps over each tombstone until a compaction drops it. A queue or a lock makes
// tombstones much faster than that, and always where the next read begins. So a cursor that has
// passed many of them adds their range here, and each put takes its key out again.
//
// A range is empty in every snapshot from a certain sequence number on. Older snapshots do not use
// it. This is only a cache: it changes no result, takes 5 MiB at most, and is empty after an open.
// Thread-safe.
#pragma once

#include <array>
#include <cstdint>
#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "base/mutex.h"

namespace kv {

class EmptyRanges {
 public:
  using Sequence = uint64_t;  // RocksDB's sequence number.
  struct Range {
    std::string lower;  // Included.
    std::string upper;  // Excluded.
  };

  // Call it before a snapshot can see the put. `sequence` is that of the batch's first row.
  void OnPut(std::string_view key, Sequence sequence);
  // Records that the snapshot `at` has no row in `range`. No open snapshot is older than `oldest`.
  // Does nothing if thousands of puts have followed `at`.
  void Add(const Range& range, Sequence at, Sequence oldest);

  // These return the part of `range` that a search in the snapshot `at` must read first, forwards
  // or backwards. If all of `range` is known to be empty, that is an empty part at its far end.
  Range FirstPart(Range range, Sequence at) const;
  Range LastPart(Range range, Sequence at) const;

 private:
  struct Known {
    std::string upper;
    Sequence since = 0;
  };
  using Ranges = std::map<std::string, Known, std::less<>>;  // By their lower bounds; disjoint.
  struct Put {
    Sequence sequence = 0;
    uint8_t size = 0;
    std::array<char, 119> key;  // A longer key is cut, and then stands for all with this prefix.
  };

  // The first range that ends at or after `key`.
  Ranges::iterator From(std::string_view key) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void Insert(std::string_view lower, std::string_view upper, Sequence since)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  Ranges::node_type Extract(Ranges::iterator range) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void Remove(std::string_view lower, std::string_view upper) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void ClearIfFull() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);

  mutable Mutex mutex_;
  Ranges ranges_ ABSL_GUARDED_BY(mutex_);
  size_t bytes_ ABSL_GUARDED_BY(mutex_) = 0;  // The memory of `ranges_`.
  // A ring of the newest puts. A scan takes time, and must not add the keys that came meanwhile.
  std::vector<Put> puts_ ABSL_GUARDED_BY(mutex_);
  size_t put_count_ ABSL_GUARDED_BY(mutex_) = 0;
  Sequence forgotten_ ABSL_GUARDED_BY(mutex_) = 0;  // Of the newest put that has left the ring.
};

// The smallest key that is greater than `key`.
inline std::string KeyAfter(std::string_view key) { return std::string(key) + '\0'; }

}  // namespace kv
