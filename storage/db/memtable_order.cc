#include "storage/db/memtable_order.h"

#include <endian.h>

#include <algorithm>
#include <bit>
#include <cstring>

namespace kv {
namespace {

// Compares memtable entries (rows). A row begins with the size of its key, as a varint. The key
// ends with an 8-byte little-endian tag that holds the row's sequence number and type.
class RowOrder final : public rocksdb::MemTableRep::KeyComparator {
 public:
  rocksdb::Slice decode_key(const char* row) const override {
    const auto size = static_cast<uint8_t>(*row);
    return size < 0x80 ? rocksdb::Slice(row + 1, size) : LongKeyOf(row);
  }
  int operator()(const char* row, const rocksdb::Slice& key) const override {
    return Compare(decode_key(row), key);
  }
  int operator()(const char* row, const char* other) const override {
    return Compare(decode_key(row), decode_key(other));
  }

 private:
  static constexpr size_t kWord = 8;

  static rocksdb::Slice LongKeyOf(const char* row) {
    for (size_t size = 0, shift = 0;; shift += 7) {
      size |= static_cast<size_t>(*row & 0x7f) << shift;
      if ((*row++ & 0x80) == 0) return {row, size};
    }
  }
  static uint64_t WordAt(rocksdb::Slice key, size_t at) {
    uint64_t word = 0;
    std::memcpy(&word, key.data() + at, kWord);
    return word;
  }
  static int Order(uint64_t a, uint64_t b) { return int{a > b} - int{a < b}; }

  // Compares the first `bytes` bytes. For short keys, calling memcmp costs more than comparing
  // words. The last word may extend into the tag.
  static int CompareBytes(rocksdb::Slice a, rocksdb::Slice b, size_t bytes) {
    if (bytes > 4 * kWord) return std::memcmp(a.data(), b.data(), bytes);
    for (size_t at = 0; at < bytes; at += kWord) {
      const uint64_t left = be64toh(WordAt(a, at));
      const uint64_t right = be64toh(WordAt(b, at));
      if (left == right) continue;
      const auto equal_bytes = static_cast<size_t>(std::countl_zero(left ^ right)) / 8;
      return at + equal_bytes < bytes ? Order(left, right) : 0;
    }
    return 0;
  }

  static int Compare(rocksdb::Slice a, rocksdb::Slice b) {
    const size_t common = std::min(a.size(), b.size()) - kWord;
    if (const int order = CompareBytes(a, b, common); order != 0) return order;
    if (a.size() != b.size()) return Order(a.size(), b.size());
    // The keys are equal, so compare their tags: the newer row comes first.
    return Order(le64toh(WordAt(b, common)), le64toh(WordAt(a, common)));
  }
};

class MemtableFactory final : public rocksdb::SkipListFactory {
 public:
  using SkipListFactory::CreateMemTableRep;
  rocksdb::MemTableRep* CreateMemTableRep(const rocksdb::MemTableRep::KeyComparator&,
                                          rocksdb::Allocator* allocator,
                                          const rocksdb::SliceTransform* prefix,
                                          rocksdb::Logger* log) override {
    static const auto* const order = new RowOrder();  // RocksDB's threads may outlive main.
    return SkipListFactory::CreateMemTableRep(*order, allocator, prefix, log);
  }
};

}  // namespace

std::shared_ptr<rocksdb::MemTableRepFactory> NewMemtableFactory() {
  return std::make_shared<MemtableFactory>();
}

}  // namespace kv
