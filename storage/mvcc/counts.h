// Counts live keys without scanning them all. The key space is divided into buckets of adjacent
// keys, and each bucket stores its key count. To count a range exactly, add up the buckets that it
// covers fully, and scan the partly covered bucket at either end with CountPart.
//
// Not thread-safe. Uses one small map entry for every 100 to 250 keys.
#pragma once

#include <cstdint>
#include <deque>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "absl/container/btree_map.h"
#include "base/mutex.h"
#include "storage/db/database.h"
#include "storage/mvcc/keys.h"

namespace kv {

// This metadata row exists if the store has ever had a long key (kLongKeyBytes).
inline constexpr std::string_view kLongKeysRow = "long-keys";

class KeyCounts {
 public:
  static constexpr int64_t kBucketKeysMax = 256;

  // Starts with one empty bucket that covers all keys.
  KeyCounts();

  int64_t keys() const { return keys_; }

  // Returns false if a bucket's count would become negative, which means that the counts are wrong.
  bool Add(std::string_view key, int64_t delta);

  // Records that the store has had a long key. SumOf then leaves Part::rest unset, because scanning
  // outside the requested range could hit long keys or their tombstones.
  void NoteLongKey() { had_long_key_ = true; }

  // The part of a bucket that a range covers.
  struct Part {
    KeyRange range;
    std::optional<KeyRange> rest;  // The rest of the bucket, if it is contiguous.
    int64_t bucket_keys = 0;       // The number of keys in the whole bucket.
  };
  struct Sum {
    int64_t whole = 0;       // The number of keys in the buckets that the range covers fully.
    std::vector<Part> ends;  // The partly covered buckets, two at most. CountPart counts them.
  };
  Sum SumOf(const KeyRange& range) const;

  // Divides a range into at most `most` + 1 subranges with similar key counts, for stratified
  // sampling. Each stratum ends where the next one begins.
  struct Stratum {
    std::string first;
    int64_t keys = 0;  // A partly covered bucket contributes half of its keys.
  };
  std::vector<Stratum> Strata(const KeyRange& range, int64_t most) const;

  // FindOversized returns a bucket with more than kBucketKeysMax keys. To split it, pass its first
  // key, the key `middle` at which the new bucket begins, and the number of keys in the new bucket.
  struct Oversized {
    KeyRange range;
    int64_t keys = 0;
  };
  std::optional<Oversized> FindOversized() const;
  void Split(const std::string& first, std::string middle, int64_t right_keys);

  // Writes the buckets that changed since the last call, as rows of the bucket table.
  void Persist(WriteSet& writes);
  size_t dirty() const { return dirty_.size(); }
  // Loads a row of the bucket table. Call it in row order. Returns false if the row is malformed.
  // A bucket that is too large is split only after its next change, so that startup stays quick.
  bool Load(std::string_view row_key, std::string_view row_value);
  // To rebuild the counts, Forget every row of the old table, then Append all keys in order.
  void Forget(std::string_view row_key);
  void Append(std::string_view key);

 private:
  using Buckets = absl::btree_map<std::string, int64_t, std::less<>>;
  Buckets::iterator BucketOf(std::string_view key);
  void MergeAround(Buckets::iterator bucket);

  // Maps a bucket's first key to its number of live keys. A bucket ends where the next one begins.
  // The first bucket begins before every key, so the map is never empty.
  Buckets buckets_;
  int64_t keys_ = 0;
  bool had_long_key_ = false;
  std::set<std::string> oversized_;
  std::set<std::string> dirty_;  // First keys of buckets to write, or to delete if they are gone.
};

// Returns the number of live keys in `part`. `data` must be at the same revision as the counts.
// Scans the part and the rest of its bucket in lockstep until either ends, and calls `on_key` for
// each key that it reads in the part.
absl::StatusOr<int64_t> CountPart(
    const DatabaseView& data, const KeyCounts::Part& part,
    absl::FunctionRef<void(std::string_view)> on_key = [](std::string_view) {});

// Caches recent range counts at old revisions, for paginated lists. Each page reports how many keys
// remain in the range, always at the same revision. Subtracting the previous page's keys from its
// cached count is cheaper than replaying all changes since the list began. Thread-safe.
class PastCounts {
 public:
  struct Count {
    Revision revision = 0;
    KeyRange range;
    int64_t keys = 0;
  };
  // Returns the smallest cached range at `revision` that contains `range` and has the same end.
  std::optional<Count> Find(Revision revision, const KeyRange& range) const;
  void Add(Count count);  // Evicts the oldest count if the cache is full.

 private:
  mutable Mutex mutex_;
  std::deque<Count> counts_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv
