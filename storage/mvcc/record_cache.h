// A size-bounded cache of current key records, including negative entries for missing keys.
//
// The apply loop calls Set for each key that it changes. Readers on any thread call Find, and call
// Offer after reading a key from the database. Revisions keep the cache coherent: each entry stores
// the revision from which it is valid, and an offer is ignored if it comes from a view older than
// the shard's latest Set. Each call briefly locks one shard.
//
// Only reads can grow the cache to its full size, so a member that serves no reads uses less
// memory. Updates grow it to 50% at most, and newly created keys to 12.5%, because many of those
// (such as Kubernetes events) are never used again.
//
// Lookups in a large cache are dominated by CPU cache misses, so the hash table is flat and an
// entry holds its key and encoded record in one allocation. Find copies a small record and shares a
// large one. Callers that know their keys in advance can call Prefetch.
#pragma once

#include <array>
#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string_view>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "base/keyed_hash.h"
#include "base/mutex.h"
#include "storage/mvcc/key_record.h"
#include "storage/mvcc/keys.h"

namespace kv {

class RecordCache {
 public:
  explicit RecordCache(size_t bytes_max, KeyedHash hash = KeyedHash());
  ~RecordCache();

  struct Hit {
    KeyRecordPtr record;  // Null if the key does not exist.
    Revision since = 0;   // The record is valid from this revision on.
  };
  // Whether an entry comes from a read, an update or a key's creation. This determines how far the
  // entry may grow the cache.
  enum class Origin { kReader, kWriter, kCreator };

  std::optional<Hit> Find(std::string_view key, Origin by = Origin::kReader);
  // Loads the entries for these keys into the CPU cache. Does not change the record cache.
  void Prefetch(std::span<const std::string_view> keys);

  // Stores the record that a command wrote at revision `since`. Must be called from one thread, in
  // revision order. If the record is too big to cache, the key's old entry is just removed. A
  // deletion or a record with an out-of-line value is stored only if the key is already cached.
  void Set(std::string_view key, const KeyRecordPtr& record, Revision since);
  // Stores what a view at revision `as_of` returned for `key`, unless it may be outdated.
  void Offer(std::string_view key, const KeyRecordPtr& record, Revision as_of,
             Origin origin = Origin::kReader);

  size_t bytes() const;
  // The limit is `own` plus `borrowed`, which is memory that another cache doesn't need now. Evicts
  // the excess entries at once.
  void SetLimit(size_t own, size_t borrowed = 0);
  void DropUnread();  // Evicts the entries that only writes have used.

 private:
  class Entry;
  // A slot of a hash table with linear probing. Free if it has no entry.
  struct Slot {
    uint32_t hash = 0;
    bool used = false;  // Whether the entry was used since Shard::hand last passed it.
    bool read = false;  // Whether a reader has ever used it.
    std::unique_ptr<Entry> entry{};
  };
  struct Shard {
    mutable Mutex mutex;
    // The number of slots is a power of two. Between an eighth and a half of them are in use.
    std::vector<Slot> slots ABSL_GUARDED_BY(mutex);
    size_t entries ABSL_GUARDED_BY(mutex) = 0;
    // Eviction follows the clock algorithm: the hand visits all slots in turn, and evicts the first
    // entry that was not used since its last visit.
    size_t hand ABSL_GUARDED_BY(mutex) = 0;
    size_t bytes ABSL_GUARDED_BY(mutex) = 0;
    std::array<size_t, 3> bytes_max ABSL_GUARDED_BY(mutex) = {};  // For each Origin.
    Revision changed ABSL_GUARDED_BY(mutex) = 0;                  // Revision of the latest Set.
  };

  // Returns the index of the key's slot, or of the free slot where the key would go.
  static size_t FindSlot(const Shard& shard, uint64_t hash, std::string_view key)
      ABSL_SHARED_LOCKS_REQUIRED(shard.mutex);
  static void Resize(Shard& shard, size_t slots) ABSL_EXCLUSIVE_LOCKS_REQUIRED(shard.mutex);
  Shard& ShardOf(uint64_t hash);
  // Inserts or replaces `entry`, evicting others as needed. `place` is the result of FindSlot.
  static void Store(Shard& shard, uint64_t hash, size_t place, std::unique_ptr<Entry> entry,
                    Origin origin) ABSL_EXCLUSIVE_LOCKS_REQUIRED(shard.mutex);
  static void EvictOne(Shard& shard) ABSL_EXCLUSIVE_LOCKS_REQUIRED(shard.mutex);
  static void Erase(Shard& shard, size_t place) ABSL_EXCLUSIVE_LOCKS_REQUIRED(shard.mutex);

  const KeyedHash hash_;
  std::vector<Shard> shards_;
};

}  // namespace kv
