// Tracks key ranges that contain only deleted rows, so that cursors can jump over them.
//
// RocksDB's iterator steps over every tombstone until a compaction drops it. Queues and locks
// create tombstones much faster than that, and exactly where the next read begins. A cursor that
// has passed many tombstones therefore records their range here, and a put splits the range at its
// key.
//
// Each range is empty from some sequence number on, and older snapshots ignore it. This is only an
// in-memory cache: it never changes a result, and uses 5 MiB at most. Thread-safe.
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

  // Must be called before any snapshot can see the put. `sequence` is the first sequence number of
  // the put's write batch.
  void OnPut(std::string_view key, Sequence sequence);
  // Records that `range` is empty in the snapshot `at`. `oldest` is the oldest open snapshot. Does
  // nothing if there have been too many puts since `at` to check them against the range.
  void Add(const Range& range, Sequence at, Sequence oldest);

  // Returns the next part of `range` that a search in snapshot `at` has to read: FirstPart for a
  // forward search, LastPart for a backward one. If the whole range is known to be empty, the
  // result is an empty range at its far end.
  Range FirstPart(Range range, Sequence at) const;
  Range LastPart(Range range, Sequence at) const;

 private:
  struct RangeEnd {
    std::string upper;
    Sequence since = 0;
  };
  using Ranges = std::map<std::string, RangeEnd, std::less<>>;  // Disjoint, keyed by lower bound.
  struct Put {
    Sequence sequence = 0;
    uint8_t size = 0;
    std::array<char, 119> key;  // A longer key is truncated and treated as a prefix.
  };

  // The first range that ends at or after `key`.
  Ranges::iterator FirstEndingAtOrAfter(std::string_view key) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void Insert(std::string_view lower, std::string_view upper, Sequence since)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  Ranges::node_type Extract(Ranges::iterator range) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void Remove(std::string_view lower, std::string_view upper) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void ClearIfFull() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);

  mutable Mutex mutex_;
  Ranges ranges_ ABSL_GUARDED_BY(mutex_);
  size_t bytes_ ABSL_GUARDED_BY(mutex_) = 0;  // The memory of `ranges_`.
  // A ring buffer of recent puts, so that Add can exclude keys that were written during the scan.
  std::vector<Put> puts_ ABSL_GUARDED_BY(mutex_);
  size_t put_count_ ABSL_GUARDED_BY(mutex_) = 0;
  Sequence newest_evicted_ ABSL_GUARDED_BY(mutex_) = 0;  // The newest put that left `puts_`.
};

// The smallest key that is greater than `key`.
inline std::string KeyAfter(std::string_view key) { return std::string(key) + '\0'; }

}  // namespace kv
