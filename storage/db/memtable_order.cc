#include "storage/db/memtable_order.h"

#include <endian.h>

#include <algorithm>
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

  static int Compare(rocksdb::Slice a, rocksdb::Slice b) {
    const size_t common = std::min(a.size(), b.size()) - kWord;
    if (const int order = std::memcmp(a.data(), b.data(), common); order != 0) return order;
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
