#include "storage/mvcc/counts.h"

#include <iterator>
#include <utility>

#include "base/check.h"
#include "base/status.h"
#include "storage/disk/files.h"

namespace kv {
namespace {

// Two neighboring buckets are merged when their combined key count is below this. It is far below
// the limit for a split, so that a few changes do not split and merge a bucket repeatedly.
constexpr int64_t kMergedKeysMax = KeyCounts::kBucketKeysMax / 2;

}  // namespace

KeyCounts::KeyCounts() {
  buckets_.emplace("", 0);
  dirty_.insert("");
}

KeyCounts::Buckets::iterator KeyCounts::BucketOf(std::string_view key) {
  return std::prev(buckets_.upper_bound(key));
}

bool KeyCounts::Add(std::string_view key, int64_t delta) {
  if (key.size() >= kLongKeyBytes) NoteLongKey();
  const Buckets::iterator bucket = BucketOf(key);
  if (bucket->second + delta < 0) return false;
  bucket->second += delta;
  keys_ += delta;
  dirty_.insert(bucket->first);
  if (bucket->second > kBucketKeysMax) oversized_.insert(bucket->first);
  if (delta < 0 && bucket->second < kMergedKeysMax / 2) MergeAround(bucket);
  return true;
}

void KeyCounts::MergeAround(Buckets::iterator bucket) {
  if (const auto next = std::next(bucket);
      next != buckets_.end() && bucket->second + next->second < kMergedKeysMax) {
    bucket->second += next->second;
    dirty_.insert(next->first);
    oversized_.erase(next->first);
    bucket = std::prev(buckets_.erase(next));
  }
  if (bucket == buckets_.begin()) return;
  const auto previous = std::prev(bucket);
  if (previous->second + bucket->second >= kMergedKeysMax) return;
  previous->second += bucket->second;
  dirty_.insert(previous->first);
  oversized_.erase(bucket->first);
  buckets_.erase(bucket);
}

std::vector<KeyCounts::Stratum> KeyCounts::Strata(const KeyRange& range, int64_t most) const {
  // A stratum is complete once it has this many keys.
  const int64_t keys_min = (SumOf(range).whole + kBucketKeysMax) / most + 1;
  auto bucket = buckets_.upper_bound(range.first);
  const auto end = range.unbounded() ? buckets_.end() : buckets_.lower_bound(range.end);
  std::vector<Stratum> strata = {{.first = range.first, .keys = std::prev(bucket)->second / 2}};
  for (; !range.empty() && bucket != end; ++bucket) {
    if (strata.back().keys >= keys_min) strata.push_back({bucket->first});
    strata.back().keys += std::next(bucket) == end ? bucket->second / 2 : bucket->second;
  }
  return strata;
}

KeyCounts::Sum KeyCounts::SumOf(const KeyRange& range) const {
  Sum sum;
  if (range.empty()) return sum;
  if (range.first.empty() && range.unbounded()) return {.whole = keys_, .ends = {}};
  const auto stop = range.unbounded() ? buckets_.end() : buckets_.lower_bound(range.end);
  const auto start = std::prev(buckets_.upper_bound(range.first));
  const auto last = std::prev(stop);
  for (auto bucket = start; bucket != stop; ++bucket) {
    if (bucket != start && bucket != last) {
      sum.whole += bucket->second;
      continue;
    }
    const auto next = std::next(bucket);
    const bool is_last = next == buckets_.end();
    const bool begins_inside = bucket->first >= range.first;
    const bool ends_inside = range.unbounded() || (!is_last && next->first <= range.end);
    if (begins_inside && ends_inside) {
      sum.whole += bucket->second;
    } else if (bucket->second > 0) {
      const std::string& first = bucket->first;
      // The last bucket is unbounded, which is written as the end "". The first bucket's key is
      // always "", so it provides a string to refer to.
      const std::string& end = is_last ? buckets_.begin()->first : next->first;
      Part part{.range = {.first = begins_inside ? first : range.first,
                          .end = ends_inside ? end : range.end},
                .rest = std::nullopt,
                .bucket_keys = bucket->second};
      if (begins_inside && !had_long_key_) part.rest = {.first = range.end, .end = end};
      if (ends_inside && !had_long_key_) part.rest = {.first = first, .end = range.first};
      sum.ends.push_back(std::move(part));
    }
  }
  return sum;
}

absl::StatusOr<int64_t> CountPart(const DatabaseView& data, const KeyCounts::Part& part,
                                  absl::FunctionRef<void(std::string_view)> on_key) {
  const auto open = [&data](const KeyRange& range) {
    return data.Scan(CurrentLower(range), CurrentUpper(range));
  };
  const std::unique_ptr<Cursor> inside = open(part.range);
  const std::unique_ptr<Cursor> outside = part.rest ? open(*part.rest) : nullptr;
  // Step both cursors until one ends. If `inside` ends first, its rows are the answer. If `outside`
  // ends first, the answer is the bucket's total minus the rows outside.
  for (int64_t passed = 0;; ++passed) {
    if (!inside->Valid()) {
      RETURN_IF_ERROR(inside->status());
      return passed;
    }
    on_key(inside->key());
    inside->Next();
    if (outside == nullptr) continue;
    if (!outside->Valid()) {
      RETURN_IF_ERROR(outside->status());
      return part.bucket_keys - passed;
    }
    outside->Next();
  }
}

std::optional<KeyCounts::Oversized> KeyCounts::FindOversized() const {
  for (const std::string& first : oversized_) {
    const auto bucket = buckets_.find(first);
    if (bucket == buckets_.end() || bucket->second <= kBucketKeysMax) continue;
    const auto next = std::next(bucket);
    return Oversized{.range = {.first = first, .end = next == buckets_.end() ? "" : next->first},
                     .keys = bucket->second};
  }
  return std::nullopt;
}

void KeyCounts::Split(const std::string& first, std::string middle, int64_t right_keys) {
  const auto bucket = buckets_.find(first);
  KV_CHECK(bucket != buckets_.end() && right_keys > 0 && right_keys < bucket->second,
           "no such bucket to split");
  bucket->second -= right_keys;
  dirty_.insert(first);
  dirty_.insert(middle);
  if (bucket->second <= kBucketKeysMax) oversized_.erase(bucket->first);
  if (right_keys > kBucketKeysMax) oversized_.insert(middle);
  buckets_.emplace(std::move(middle), right_keys);
}

void KeyCounts::Persist(WriteSet& writes) {
  for (const std::string& first : dirty_) {
    const auto bucket = buckets_.find(first);
    if (bucket == buckets_.end()) {
      writes.Delete(BucketKey(first));
      continue;
    }
    writes.Put(BucketKey(first), EncodeU64(static_cast<uint64_t>(bucket->second)));
  }
  dirty_.clear();
  if (had_long_key_) writes.Put(MetadataKey(kLongKeysRow), {});
}

bool KeyCounts::Load(std::string_view row_key, std::string_view row_value) {
  ByteReader reader(row_value);
  const uint64_t keys = reader.U64();
  if (row_key.empty() || !reader.AtEnd()) return false;
  const std::string first(row_key.substr(1));
  buckets_.insert_or_assign(buckets_.end(), first, static_cast<int64_t>(keys));
  keys_ += static_cast<int64_t>(keys);
  dirty_.erase(first);
  return true;
}

void KeyCounts::Forget(std::string_view row_key) {
  if (!row_key.empty()) dirty_.insert(std::string(row_key.substr(1)));
}

void KeyCounts::Append(std::string_view key) {
  if (key.size() >= kLongKeyBytes) NoteLongKey();
  auto bucket = std::prev(buckets_.end());
  if (bucket->second >= kBucketKeysMax / 2) {
    bucket = buckets_.emplace_hint(buckets_.end(), std::string(key), 0);
    dirty_.insert(bucket->first);
  }
  ++bucket->second;
  ++keys_;
}

std::optional<PastCounts::Count> PastCounts::Find(Revision revision, const KeyRange& range) const {
  const MutexLock lock(mutex_);
  const Count* best = nullptr;
  for (const Count& each : counts_) {
    if (each.revision != revision || each.range.end != range.end) continue;
    if (each.range.first > range.first) continue;
    if (best == nullptr || each.range.first > best->range.first) best = &each;
  }
  return best == nullptr ? std::nullopt : std::optional(*best);
}

void PastCounts::Add(Count count) {
  constexpr size_t kCountsMax = 64;
  constexpr size_t kRangeBytesMax = 4096;
  if (count.range.first.size() + count.range.end.size() > kRangeBytesMax) return;
  const MutexLock lock(mutex_);
  if (counts_.size() == kCountsMax) counts_.pop_front();
  counts_.push_back(std::move(count));
}

}  // namespace kv
