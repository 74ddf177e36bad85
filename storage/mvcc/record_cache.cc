#include "storage/mvcc/record_cache.h"

#include <algorithm>
#include <bit>
#include <new>
#include <string>
#include <utility>

#include "absl/container/inlined_vector.h"
#include "base/check.h"

namespace kv {
namespace {

constexpr size_t kShards = 16;
constexpr size_t kSlotsMin = 16;
// Updates use borrowed memory only until the cache has this size.
constexpr size_t kBorrowedByWritesMax = size_t{64} << 20;

}  // namespace

// A variable-size entry: the key and the encoded record follow this header in memory.
class RecordCache::Entry {
 public:
  static std::unique_ptr<Entry> Make(std::string_view key, const KeyRecordPtr& record,
                                     Revision since) {
    const size_t used = sizeof(Entry) + key.size() + InlineBytes(record);
    const size_t allocated = (used + kAlignment - 1) / kAlignment * kAlignment;
    std::unique_ptr<Entry> entry(::new (::operator new(allocated)) Entry);
    entry->key_bytes_ = static_cast<uint32_t>(key.size());
    entry->capacity_ = static_cast<uint16_t>(allocated - sizeof(Entry) - key.size());
    std::ranges::copy(key, reinterpret_cast<char*>(entry.get() + 1));
    entry->Assign(record, since);
    return entry;
  }
  // Stores `record` in place if that doesn't change cost(), and returns whether it did. The entry
  // is usually in the CPU cache, whereas newly allocated memory is not.
  bool Overwrite(const KeyRecordPtr& record, Revision since) {
    const size_t bytes = InlineBytes(record);
    const bool fits = bytes > 0 && bytes <= capacity_ && capacity_ - bytes < 2 * kAlignment;
    if (!fits || large_ != nullptr) return false;
    Assign(record, since);
    return true;
  }
  // Forces an unsized delete, because the allocation is larger than sizeof(Entry).
  static void operator delete(void* entry) { ::operator delete(entry); }

  std::string_view key() const { return {reinterpret_cast<const char*>(this + 1), key_bytes_}; }

  Hit Read() const {
    if (record_bytes_ == 0) return {.record = large_, .since = since_};
    RecordView record;
    const std::string_view encoded(key().data() + key_bytes_, record_bytes_);
    KV_CHECK(DecodeKeyRecord(encoded, record), "a cached record is malformed");
    return {.record = CopyKeyRecord(record), .since = since_};
  }

  // The memory that the entry takes. On average, the table has three slots for each entry, and the
  // allocator rounds a block up by an eighth.
  size_t cost() const {
    const size_t large = large_ == nullptr ? 0 : sizeof(KeyRecord) + large_->value.capacity();
    return 3 * sizeof(Slot) + (sizeof(Entry) + key_bytes_ + capacity_ + large) * 9 / 8;
  }

 private:
  static constexpr size_t kAlignment = 16;

  // Returns the size of the encoded record, or 0 if the record is large or null.
  static size_t InlineBytes(const KeyRecordPtr& record) {
    const bool is_small = record != nullptr && record->value_bytes() < kOutOfLineBytesMin;
    return is_small ? EncodedBytes(ViewOf(*record)) : 0;
  }
  void Assign(const KeyRecordPtr& record, Revision since) {
    since_ = since;
    record_bytes_ = static_cast<uint16_t>(InlineBytes(record));
    if (record_bytes_ == 0) {
      large_ = record;
      return;
    }
    const EncodedRecord encoded(ViewOf(*record));
    char* const after_key = reinterpret_cast<char*>(this + 1) + key_bytes_;
    std::ranges::copy(encoded.value(), std::ranges::copy(encoded.head(), after_key).out);
  }

  Revision since_ = 0;
  KeyRecordPtr large_;  // Set instead of the encoded record if the value is large.
  uint32_t key_bytes_ = 0;
  uint16_t record_bytes_ = 0;  // See InlineBytes.
  uint16_t capacity_ = 0;      // The space for the encoded record.
};

RecordCache::RecordCache(size_t bytes_max, KeyedHash hash) : hash_(hash), shards_(kShards) {
  for (Shard& shard : shards_) {
    const MutexLock lock(shard.mutex);
    shard.slots.resize(kSlotsMin);
  }
  SetLimit(bytes_max);
}

RecordCache::~RecordCache() = default;

// Picks the shard by the high bits of the hash, because the low bits pick the slot.
RecordCache::Shard& RecordCache::ShardOf(uint64_t hash) { return shards_[(hash >> 48) % kShards]; }

size_t RecordCache::FindSlot(const Shard& shard, uint64_t hash, std::string_view key) {
  const size_t mask = shard.slots.size() - 1;
  for (size_t at = hash & mask;; at = (at + 1) & mask) {
    const Slot& slot = shard.slots[at];
    if (slot.entry == nullptr) return at;
    if (slot.hash == static_cast<uint32_t>(hash) && slot.entry->key() == key) return at;
  }
}

void RecordCache::Resize(Shard& shard, size_t slots) {
  std::vector<Slot> old_slots(slots);
  old_slots.swap(shard.slots);
  const size_t mask = shard.slots.size() - 1;
  for (Slot& slot : old_slots) {
    if (slot.entry == nullptr) continue;
    size_t at = slot.hash & mask;
    while (shard.slots[at].entry != nullptr) at = (at + 1) & mask;
    shard.slots[at] = std::move(slot);
  }
}

std::optional<RecordCache::Hit> RecordCache::Find(std::string_view key, Origin by) {
  const uint64_t hash = hash_(key);
  Shard& shard = ShardOf(hash);
  const MutexLock lock(shard.mutex);
  Slot& slot = shard.slots[FindSlot(shard, hash, key)];
  if (slot.entry == nullptr) return std::nullopt;
  slot.used = true;
  if (by == Origin::kReader) slot.read = true;
  return slot.entry->Read();
}

// Prefetches the slots of all keys, then their entries, so that the memory accesses overlap.
void RecordCache::Prefetch(std::span<const std::string_view> keys) {
  constexpr size_t kLine = 64;
  // Guess the size of an entry, because reading its real size would itself be a cache miss.
  constexpr size_t kEntryBytes = 6 * kLine;
  if (keys.size() < 2) return;  // There is nothing to overlap.
  absl::InlinedVector<uint64_t, 64> hashes(keys.size());
  std::ranges::transform(keys, hashes.begin(), hash_);
  for (const bool is_entry_pass : {false, true}) {
    for (const uint64_t hash : hashes) {
      const Shard& shard = ShardOf(hash);
      const MutexLock lock(shard.mutex);
      const size_t mask = shard.slots.size() - 1;
      size_t place = hash & mask;
      __builtin_prefetch(&shard.slots[place]);
      if (!is_entry_pass) continue;
      while (shard.slots[place].entry != nullptr &&
             shard.slots[place].hash != static_cast<uint32_t>(hash)) {
        place = (place + 1) & mask;
      }
      const auto* const entry = reinterpret_cast<const char*>(shard.slots[place].entry.get());
      if (entry == nullptr) continue;
      for (size_t at = 0; at < kEntryBytes; at += kLine) __builtin_prefetch(entry + at);
    }
  }
}

void RecordCache::Set(std::string_view key, const KeyRecordPtr& record, Revision since) {
  const uint64_t hash = hash_(key);
  Shard& shard = ShardOf(hash);
  const MutexLock lock(shard.mutex);
  shard.changed = since;
  const size_t place = FindSlot(shard, hash, key);
  Origin origin = Origin::kWriter;
  if (Slot& slot = shard.slots[place]; slot.entry == nullptr) {
    // Don't let deletions and large values that nobody reads evict useful entries.
    if (record == nullptr || record->out_of_line) return;
    if (record->version == 1) origin = Origin::kCreator;
  } else if (slot.entry->Overwrite(record, since)) {
    slot.used = true;
    return;
  }
  Store(shard, hash, place, Entry::Make(key, record, since), origin);
}

void RecordCache::Offer(std::string_view key, const KeyRecordPtr& record, Revision as_of,
                        Origin origin) {
  const uint64_t hash = hash_(key);
  const Revision since = record == nullptr ? as_of : record->mod;
  std::unique_ptr<Entry> entry = Entry::Make(key, record, since);
  Shard& shard = ShardOf(hash);
  const MutexLock lock(shard.mutex);
  // Ignore the offer if the shard was written after `as_of`. The key may have been set and evicted
  // since then, and the offer would bring back a stale record.
  if (shard.changed > as_of) return;
  const size_t place = FindSlot(shard, hash, key);
  if (shard.slots[place].entry == nullptr) Store(shard, hash, place, std::move(entry), origin);
}

void RecordCache::Store(Shard& shard, uint64_t hash, size_t place, std::unique_ptr<Entry> entry,
                        Origin origin) {
  // A shard that is already larger than this origin may make it keeps its size.
  const size_t limit = std::max(shard.bytes, shard.bytes_max[static_cast<size_t>(origin)]);
  if (Slot& old = shard.slots[place]; old.entry != nullptr) {
    const size_t bytes = shard.bytes - old.entry->cost() + entry->cost();
    if (bytes <= limit) {
      shard.bytes = bytes;
      old.used = true;
      old.entry = std::move(entry);
      return;
    }
    // The new entry needs more room. Remove the old one, then evict and insert as for a new key.
    Erase(shard, place);
  }
  if (entry->cost() > limit) return;
  while (shard.bytes + entry->cost() > limit) EvictOne(shard);
  ++shard.entries;
  if (2 * shard.entries > shard.slots.size()) Resize(shard, 2 * shard.slots.size());
  shard.bytes += entry->cost();
  Slot& slot = shard.slots[FindSlot(shard, hash, entry->key())];
  // Newly created keys are evicted first, because many of them are never used again.
  const bool used = origin != Origin::kCreator;
  slot = {.hash = static_cast<uint32_t>(hash),
          .used = used,
          .read = origin == Origin::kReader,
          .entry = std::move(entry)};
}

void RecordCache::EvictOne(Shard& shard) {
  // The clock hand visits 8 adjacent slots, then jumps. A linear sweep would leave the slots ahead
  // of it densely filled, which lengthens probes. kJump is odd, so the hand reaches every group.
  constexpr size_t kNeighbors = 8;
  constexpr size_t kJump = 0x9e3779b1;
  while (true) {
    const size_t step = shard.hand++;
    const size_t group = step / kNeighbors * kJump;
    const size_t at = (group * kNeighbors + step % kNeighbors) & (shard.slots.size() - 1);
    Slot& slot = shard.slots[at];
    if (slot.entry == nullptr) continue;
    if (!slot.used) return Erase(shard, at);
    slot.used = false;
  }
}

void RecordCache::Erase(Shard& shard, size_t place) {
  shard.bytes -= shard.slots[place].entry->cost();
  --shard.entries;
  // Backward-shift deletion: move each later entry into the hole, but never before its home slot.
  const size_t mask = shard.slots.size() - 1;
  size_t hole = place;
  for (size_t at = (hole + 1) & mask; shard.slots[at].entry != nullptr; at = (at + 1) & mask) {
    const size_t home = shard.slots[at].hash & mask;
    if (((at - home) & mask) < ((at - hole) & mask)) continue;
    shard.slots[hole] = std::move(shard.slots[at]);
    hole = at;
  }
  shard.slots[hole] = {};
  // Shrink a sparse table, because free slots waste memory and slow down EvictOne.
  if (8 * shard.entries < shard.slots.size() && shard.slots.size() > kSlotsMin) {
    Resize(shard, shard.slots.size() / 2);
  }
}

void RecordCache::SetLimit(size_t own, size_t borrowed) {
  const size_t all = own + borrowed;
  const size_t written = std::max(own / 2, std::min(own / 2 + borrowed, kBorrowedByWritesMax));
  for (Shard& shard : shards_) {
    const MutexLock lock(shard.mutex);
    shard.bytes_max = {all / kShards, written / kShards, own / 8 / kShards};
    while (shard.bytes > all / kShards) EvictOne(shard);
  }
}

void RecordCache::DropUnread() {
  for (Shard& shard : shards_) {
    const MutexLock lock(shard.mutex);
    for (Slot& slot : shard.slots) {
      if (slot.entry == nullptr || slot.read) continue;
      shard.bytes -= slot.entry->cost();
      --shard.entries;
      slot = {};
    }
    // Rebuild the table, because the holes have broken its probe sequences.
    Resize(shard, std::max(kSlotsMin, std::bit_ceil(2 * shard.entries)));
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
