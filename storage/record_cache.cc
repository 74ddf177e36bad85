#include "storage/record_cache.h"

#include <algorithm>
#include <new>
#include <utility>

namespace kv {
namespace {

constexpr size_t kShards = 16;
constexpr size_t kSlotsMin = 16;
// Memory for an entry besides key and value: the entry, two slots of the table, the record.
constexpr size_t kEntryBytes = 224;

size_t Cost(std::string_view key, const KeyRecordPtr& record) {
  return kEntryBytes + key.size() + (record == nullptr ? 0 : record->value.capacity());
}

}  // namespace

// The bytes of the key follow the entry in memory.
struct RecordCache::Entry {
  Found found;
  uint64_t hash = 0;
  size_t key_bytes = 0;
  bool used = false;  // Since it was last moved to the back of the queue.

  std::string_view key() const { return {reinterpret_cast<const char*>(this + 1), key_bytes}; }

  static Entry* Make(uint64_t hash, std::string_view key, Found found) {
    void* const place = ::operator new(sizeof(Entry) + key.size());
    auto* const entry = new (place)
        Entry{.found = std::move(found), .hash = hash, .key_bytes = key.size(), .used = false};
    std::ranges::copy(key, reinterpret_cast<char*>(entry + 1));
    return entry;
  }
  static void Drop(Entry* entry) {
    entry->~Entry();
    ::operator delete(entry);
  }
};

RecordCache::RecordCache(size_t bytes_max, KeyedHash hash) : hash_(hash), shards_(kShards) {
  for (Shard& shard : shards_) {
    const MutexLock lock(shard.mutex);
    shard.slots.resize(kSlotsMin);
  }
  SetLimit(bytes_max);
}

RecordCache::~RecordCache() {
  for (Shard& shard : shards_) {
    const MutexLock lock(shard.mutex);
    for (Entry* entry : shard.queue) Entry::Drop(entry);
  }
}

// The table within a shard uses the low bits of the hash.
RecordCache::Shard& RecordCache::ShardOf(uint64_t hash) { return shards_[(hash >> 48) % kShards]; }
const RecordCache::Shard& RecordCache::ShardOf(uint64_t hash) const {
  return shards_[(hash >> 48) % kShards];
}

size_t RecordCache::PlaceOf(const Shard& shard, uint64_t hash, std::string_view key) {
  const size_t mask = shard.slots.size() - 1;
  size_t at = hash & mask;
  while (shard.slots[at].entry != nullptr &&
         (shard.slots[at].hash != hash || shard.slots[at].entry->key() != key)) {
    at = (at + 1) & mask;
  }
  return at;
}

void RecordCache::Grow(Shard& shard) {
  std::vector<Slot> before(2 * shard.slots.size());
  before.swap(shard.slots);
  const size_t mask = shard.slots.size() - 1;
  for (const Slot& slot : before) {
    if (slot.entry == nullptr) continue;
    size_t at = slot.hash & mask;
    while (shard.slots[at].entry != nullptr) at = (at + 1) & mask;
    shard.slots[at] = slot;
  }
}

std::optional<RecordCache::Found> RecordCache::Find(std::string_view key) {
  const uint64_t hash = hash_(key);
  Shard& shard = ShardOf(hash);
  const MutexLock lock(shard.mutex);
  Entry* const entry = shard.slots[PlaceOf(shard, hash, key)].entry;
  if (entry == nullptr) return std::nullopt;
  entry->used = true;
  return entry->found;
}

// Follows the pointers from slot to value one step at a time, each for all keys. Each step
// prefetches what the next one reads, so that the memory accesses overlap.
void RecordCache::Prefetch(std::span<const std::string_view> keys) const {
  constexpr size_t kLine = 64;
  constexpr size_t kValueBytesMax = 1024;
  std::vector<uint64_t> hashes(keys.size());
  std::ranges::transform(keys, hashes.begin(), hash_);
  enum class Link { kSlot, kEntry, kRecord, kValue };
  for (const Link link : {Link::kSlot, Link::kEntry, Link::kRecord, Link::kValue}) {
    for (const uint64_t hash : hashes) {
      const Shard& shard = ShardOf(hash);
      const MutexLock lock(shard.mutex);
      const Slot& slot = shard.slots[hash & (shard.slots.size() - 1)];
      if (link == Link::kSlot) {
        __builtin_prefetch(&slot);
        continue;
      }
      if (slot.entry == nullptr || slot.hash != hash) continue;
      const KeyRecord* const record =
          link == Link::kEntry ? nullptr : slot.entry->found.record.get();
      if (link == Link::kEntry) {
        __builtin_prefetch(slot.entry);
        __builtin_prefetch(slot.entry + 1);
      } else if (record != nullptr && link == Link::kRecord) {
        __builtin_prefetch(record);
        __builtin_prefetch(record + 1);
      } else if (record != nullptr) {
        const size_t bytes = std::min(record->value.size(), kValueBytesMax);
        for (size_t at = 0; at < bytes; at += kLine) __builtin_prefetch(record->value.data() + at);
      }
    }
  }
}

void RecordCache::Set(std::string_view key, KeyRecordPtr record, Revision since) {
  const uint64_t hash = hash_(key);
  Shard& shard = ShardOf(hash);
  const MutexLock lock(shard.mutex);
  shard.changed = since;
  // A stream of large values that nobody reads would evict all other keys.
  const bool large = record != nullptr && record->apart;
  if (large && shard.slots[PlaceOf(shard, hash, key)].entry == nullptr) return;
  Keep(shard, hash, key, {.record = std::move(record), .since = since}, By::kWriter);
}

void RecordCache::Offer(std::string_view key, KeyRecordPtr record, Revision as_of, By by) {
  const uint64_t hash = hash_(key);
  Shard& shard = ShardOf(hash);
  const MutexLock lock(shard.mutex);
  // Hazard: the key may have been set and evicted since the view was made. Without this check the
  // old record would come back.
  if (shard.changed > as_of) return;
  if (shard.slots[PlaceOf(shard, hash, key)].entry != nullptr) return;
  const Revision since = record == nullptr ? as_of : record->mod;
  Keep(shard, hash, key, {.record = std::move(record), .since = since}, by);
}

void RecordCache::Keep(Shard& shard, uint64_t hash, std::string_view key, Found found, By by) {
  const size_t limit =
      by == By::kReader ? shard.bytes_max : std::max(shard.bytes, shard.bytes_max / 2);
  const size_t cost = Cost(key, found.record);
  Slot& slot = shard.slots[PlaceOf(shard, hash, key)];
  if (cost > limit) {
    // Evicting the other entries would not help. An older record of the key is outdated, so remove
    // it.
    if (Entry* const outdated = slot.entry) {
      std::erase(shard.queue, outdated);
      Erase(shard, outdated);
    }
    return;
  }
  if (slot.entry != nullptr) {
    shard.bytes -= Cost(key, slot.entry->found.record);
    slot.entry->found = std::move(found);
    slot.entry->used = true;
  } else {
    slot = {.hash = hash, .entry = Entry::Make(hash, key, std::move(found))};
    shard.queue.push_back(slot.entry);
    if (2 * shard.queue.size() > shard.slots.size()) Grow(shard);
  }
  shard.bytes += cost;
  while (shard.bytes > limit) EvictOne(shard);
}

void RecordCache::EvictOne(Shard& shard) {
  while (std::exchange(shard.queue.front()->used, false)) {
    shard.queue.push_back(shard.queue.front());
    shard.queue.pop_front();
  }
  Entry* const evicted = shard.queue.front();
  shard.queue.pop_front();
  Erase(shard, evicted);
}

void RecordCache::Erase(Shard& shard, Entry* entry) {
  shard.bytes -= Cost(entry->key(), entry->found.record);
  // Linear probing: close the gap. An entry moves into it, unless it would end up before its home
  // slot.
  const size_t mask = shard.slots.size() - 1;
  size_t hole = PlaceOf(shard, entry->hash, entry->key());
  for (size_t at = (hole + 1) & mask; shard.slots[at].entry != nullptr; at = (at + 1) & mask) {
    const size_t home = shard.slots[at].hash & mask;
    if (((at - home) & mask) < ((at - hole) & mask)) continue;
    shard.slots[hole] = shard.slots[at];
    hole = at;
  }
  shard.slots[hole] = {};
  Entry::Drop(entry);
}

void RecordCache::SetLimit(size_t bytes_max) {
  for (Shard& shard : shards_) {
    const MutexLock lock(shard.mutex);
    shard.bytes_max = bytes_max / kShards;
    while (shard.bytes > shard.bytes_max) EvictOne(shard);
  }
}

size_t RecordCache::bytes() const {
  size_t sum = 0;
  for (const Shard& shard : shards_) {
    const MutexLock lock(shard.mutex);
    sum += shard.bytes;
  }
  return sum;
}

}  // namespace kv
