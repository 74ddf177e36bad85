#include "storage/db/long_keys.h"

#include <endian.h>

#include <algorithm>
#include <cstring>
#include <map>

#include "base/mark.h"
#include "base/mutex.h"
#include "base/text.h"
#include "storage/db/database.h"

namespace kv {
namespace {

// RocksDB appends a tag to each key: the row's sequence number, shifted by 8 bits, and its type.
constexpr size_t kTagBytes = 8;
std::string_view Untagged(rocksdb::Slice key) { return {key.data(), key.size() - kTagBytes}; }
uint64_t TagOf(rocksdb::Slice key) {
  uint64_t tag = 0;
  std::memcpy(&tag, key.data() + key.size() - kTagBytes, kTagBytes);
  return le64toh(tag);
}
// Whether the tag belongs to exactly one put or deletion. The targets of seeks have another type,
// or the lowest or the highest sequence number.
bool IsUnique(uint64_t tag) { return (tag & 0xff) <= 1 && tag >> 8 != 0 && ~tag >> 8 != 0; }

class MemtableFactory final : public rocksdb::SkipListFactory, rocksdb::MemTableRep::KeyComparator {
 public:
  using SkipListFactory::CreateMemTableRep;
  rocksdb::MemTableRep* CreateMemTableRep(const KeyComparator&, rocksdb::Allocator* allocator,
                                          const rocksdb::SliceTransform* prefix,
                                          rocksdb::Logger* log) override {
    return SkipListFactory::CreateMemTableRep(*this, allocator, prefix, log);
  }

  // A row begins with the size of its key, as a varint.
  rocksdb::Slice decode_key(const char* row) const override {
    for (size_t size = 0, shift = 0;; shift += 7) {
      size |= static_cast<size_t>(*row & 0x7f) << shift;
      if ((*row++ & 0x80) == 0) return {row, size};
    }
  }
  int operator()(const char* row, const rocksdb::Slice& b) const override {
    const rocksdb::Slice a = decode_key(row);
    if (const int order = Untagged(a).compare(Untagged(b)); order != 0) return order;
    const uint64_t tag_a = TagOf(a), tag_b = TagOf(b);
    return int{tag_a < tag_b} - int{tag_a > tag_b};  // The newer row comes first.
  }
  // Debian builds RocksDB with assertions. They call this for each two rows that a search passes.
  int operator()(const char* row, const char* other) const override {
    constexpr size_t kOrdersMax = 4096;
    const rocksdb::Slice a = decode_key(row), b = decode_key(other);
    if (std::min(a.size(), b.size()) < kLongKeyBytes) return (*this)(row, b);
    const bool unique = IsUnique(TagOf(a)) && IsUnique(TagOf(b));
    if (!unique || MUTANT("db.long_keys_compared_again")) return (*this)(row, b);
    const MutexLock lock(mutex_);
    if (orders_.size() == kOrdersMax) orders_.clear();
    const auto [known, is_new] = orders_.try_emplace({TagOf(a), TagOf(b)});
    if (is_new) known->second = (*this)(row, b);
    return known->second;
  }

 private:
  mutable Mutex mutex_;
  mutable std::map<std::pair<uint64_t, uint64_t>, int> orders_ ABSL_GUARDED_BY(mutex_);
};

struct BytewiseOrder final : rocksdb::Comparator {
  using Slice = rocksdb::Slice;
  const char* Name() const override { return rocksdb::BytewiseComparator()->Name(); }
  int Compare(const Slice& a, const Slice& b) const override { return a.compare(b); }
  using Comparator::CompareWithoutTimestamp;
  int CompareWithoutTimestamp(const Slice& a, bool, const Slice& b, bool) const override {
    return a.compare(b);
  }
  bool EqualWithoutTimestamp(const Slice& a, const Slice& b) const override { return a == b; }
  void FindShortSuccessor(std::string*) const override {}
  // A seek reads the block if its target is between the block's last key and the separator.
  void FindShortestSeparator(std::string* last, const Slice& next) const override {
    constexpr size_t kCloseBytes = 256;
    if (last->size() >= kLongKeyBytes && !MUTANT("db.separator_far_from_long_key")) {
      std::string close = EndOfPrefix(last->substr(0, kCloseBytes));
      const bool fits = next.compare(close) > 0 || MUTANT("db.separator_passes_the_next_key");
      if (fits && *last < close) return last->swap(close);
    }
    rocksdb::BytewiseComparator()->FindShortestSeparator(last, next);
  }
};

class BlockPolicy final : public rocksdb::FlushBlockPolicy {
 public:
  explicit BlockPolicy(FlushBlockPolicy* by_size) : by_size_(by_size) {}

  // Returns whether this row begins a new block. The index then gets a separator, which is about as
  // long as the prefix that the row's key shares with the previous one.
  bool Update(const rocksdb::Slice& key, const rocksdb::Slice& value) override {
    const size_t bytes = key.size() + value.size();
    bool begins = by_size_->Update(key, value) ||
                  (bytes >= kLongKeyBytes && !last_.empty() && !MUTANT("db.long_key_shares_block"));
    if (begins) StateComparator()->FindShortestSeparator(&last_, Untagged(key));
    if (last_.size() > index_bytes_left_ && !MUTANT("db.index_unbounded")) begins = false;
    if (begins) index_bytes_left_ -= last_.size();
    index_bytes_left_ += bytes / kRowBytesPerIndexByte;
    last_ = Untagged(key);
    return begins;
  }

 private:
  static constexpr size_t kRowBytesPerIndexByte = 32;
  const std::unique_ptr<FlushBlockPolicy> by_size_;
  // Enough to keep the first long key alone in its block, where seeks of other keys can end.
  size_t index_bytes_left_ = size_t{3} << 19;
  std::string last_;
};

struct BlockPolicyFactory final : rocksdb::FlushBlockBySizePolicyFactory {
  rocksdb::FlushBlockPolicy* NewFlushBlockPolicy(
      const rocksdb::BlockBasedTableOptions& table,
      const rocksdb::BlockBuilder& block) const override {
    return new BlockPolicy(FlushBlockBySizePolicyFactory::NewFlushBlockPolicy(table, block));
  }
};

}  // namespace

const rocksdb::Comparator* StateComparator() {
  static const auto* const order = new BytewiseOrder();  // RocksDB's threads may outlive main.
  return order;
}

std::shared_ptr<rocksdb::MemTableRepFactory> NewMemtableFactory() {
  return std::make_shared<MemtableFactory>();
}

std::shared_ptr<rocksdb::FlushBlockPolicyFactory> NewBlockPolicyFactory() {
  return std::make_shared<BlockPolicyFactory>();
}

}  // namespace kv
