// A cache of current key records, bounded in bytes. It also remembers that a key does not exist.
//
// The apply loop calls Set for each key that it changed. Readers on any thread call Find, and Offer
// after they read a key from the database. Revisions keep the cache coherent: an entry knows since
// which revision it is valid, and an offer from a view older than the latest Set in its shard is
// ignored. Each call locks the mutex of one shard for a short time.
//
// Writes make the cache grow to half of its limit at most. Only reads fill the rest, so a member
// that nobody reads from takes less memory. New keys make it grow only to an eighth, because many
// are never used again, such as the events of Kubernetes.
//
// In a large cache most of the time of a lookup is spent waiting for memory. Therefore the table is
// flat, and an entry is one block of memory with the key and the encoded record. Find returns a
// copy of a small record, and shares a large one. A caller that knows its keys in advance can call
// Prefetch.
#pragma once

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

  struct Found {
    KeyRecordPtr record;  // Null if the key does not exist.
    Revision since = 0;   // The record is valid from this revision on.
  };
  std::optional<Found> Find(std::string_view key);
  // Loads the entries of these keys into the processor's cache. Does not change the record cache.
  void Prefetch(std::span<const std::string_view> keys) const;

  // Stores the record that a command wrote at revision `since`. An oversized record only removes
  // the key's old entry. A deletion, or a record whose value is stored apart, is kept only if its
  // key has an entry already. One thread calls it, in revision order.
  void Set(std::string_view key, KeyRecordPtr record, Revision since);
  enum class By { kReader, kWriter, kCreator };
  // Stores what a view at revision `as_of` returned for `key`, unless it may be outdated.
  void Offer(std::string_view key, KeyRecordPtr record, Revision as_of, By by = By::kReader);

  size_t bytes() const;
  void SetLimit(size_t bytes_max);  // Evicts the excess entries at once.

 private:
  class Entry;
  // A slot of a hash table with linear probing. Free if it has no entry.
  struct Slot {
    uint32_t hash = 0;
    bool used = false;  // Whether the entry was used since Shard::hand last passed it.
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
    size_t bytes_max ABSL_GUARDED_BY(mutex) = 0;
    Revision changed ABSL_GUARDED_BY(mutex) = 0;  // Revision of the latest Set.
  };

  // The slot of the key, or the free slot where it would go.
  static size_t PlaceOf(const Shard& shard, uint64_t hash, std::string_view key)
      ABSL_SHARED_LOCKS_REQUIRED(shard.mutex);
  static void Resize(Shard& shard, size_t slots) ABSL_EXCLUSIVE_LOCKS_REQUIRED(shard.mutex);
  Shard& ShardOf(uint64_t hash);
  const Shard& ShardOf(uint64_t hash) const;
  // Inserts or replaces `entry`, evicting others as needed. `place` is PlaceOf the entry's key.
  static void Keep(Shard& shard, uint64_t hash, size_t place, std::unique_ptr<Entry> entry, By by)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(shard.mutex);
  static void EvictOne(Shard& shard) ABSL_EXCLUSIVE_LOCKS_REQUIRED(shard.mutex);
  static void Erase(Shard& shard, size_t place) ABSL_EXCLUSIVE_LOCKS_REQUIRED(shard.mutex);

  const KeyedHash hash_;
  std::vector<Shard> shards_;
};

}  // namespace kv
