#include "storage/db/long_keys.h"

#include "base/text.h"
#include "storage/db/database.h"

namespace kv {
namespace {

// RocksDB appends a tag to each key: the row's sequence number, shifted by 8 bits, and its type.
constexpr size_t kTagBytes = 8;
std::string_view Untagged(rocksdb::Slice key) { return {key.data(), key.size() - kTagBytes}; }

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
  // Chooses the index key that separates a block ending in `last` from the next block. A seek for
  // any key up to that separator reads the first block. If the block ends in a long key, it is
  // expensive to read, so choose a separator as close to that key as possible without making it
  // long too.
  void FindShortestSeparator(std::string* last, const Slice& next) const override {
    constexpr size_t kCloseBytes = 256;
    if (last->size() >= kLongKeyBytes) {
      std::string close = EndOfPrefix(last->substr(0, kCloseBytes));
      if (*last < close && next.compare(close) > 0) return last->swap(close);
    }
    rocksdb::BytewiseComparator()->FindShortestSeparator(last, next);
  }
};

class BlockPolicy final : public rocksdb::FlushBlockPolicy {
 public:
  explicit BlockPolicy(FlushBlockPolicy* by_size) : by_size_(by_size) {}

  // Returns whether this row begins a new block. Each new block adds a separator key to the index,
  // about as long as the prefix that this key shares with the previous one. If the separator would
  // exceed the index budget, the current block grows instead.
  bool Update(const rocksdb::Slice& key, const rocksdb::Slice& value) override {
    const size_t bytes = key.size() + value.size();
    const bool wants_new_block =
        by_size_->Update(key, value) || (bytes >= kLongKeyBytes && !last_.empty());
    if (wants_new_block) StateComparator()->FindShortestSeparator(&last_, Untagged(key));
    const bool begins = wants_new_block && last_.size() <= index_bytes_left_;
    if (begins) index_bytes_left_ -= last_.size();
    index_bytes_left_ += bytes / kRowBytesPerIndexByte;
    last_ = Untagged(key);
    return begins;
  }

 private:
  static constexpr size_t kRowBytesPerIndexByte = 32;
  const std::unique_ptr<FlushBlockPolicy> by_size_;
  // The remaining budget for index separators. It starts large enough for the first long key to get
  // its own block, which keeps seeks for neighboring keys from reading it.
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

std::shared_ptr<rocksdb::FlushBlockPolicyFactory> NewBlockPolicyFactory() {
  return std::make_shared<BlockPolicyFactory>();
}

}  // namespace kv
