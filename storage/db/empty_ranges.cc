#include "storage/db/empty_ranges.h"

#include <algorithm>
#include <iterator>
#include <utility>

#include "base/text.h"

namespace kv {
namespace {

constexpr size_t kRecentPutsMax = 8192;
// A merged range is valid only from the later of its two sequence numbers, so older snapshots can't
// use it. Add therefore delays a merge while such snapshots exist, but for at most this many puts,
// because unmerged ranges slow down searches.
constexpr size_t kMergeDelayPuts = 512;
constexpr size_t kRangesBytesMax = size_t{4} << 20;
constexpr size_t kRangeBytes = 128;  // The memory of a range without its keys.

}  // namespace

void EmptyRanges::OnPut(std::string_view key, Sequence sequence) {
  const MutexLock lock(mutex_);
  if (puts_.size() < kRecentPutsMax) puts_.emplace_back();
  Put& put = puts_[put_count_ % kRecentPutsMax];
  ++put_count_;
  newest_evicted_ = std::exchange(put.sequence, sequence);
  put.size = static_cast<uint8_t>(key.copy(put.key.data(), put.key.size()));
  // If the key falls into a range that was recorded as empty, cut it out of that range.
  const auto next = ranges_.upper_bound(key);
  if (next == ranges_.begin() || std::prev(next)->second.upper <= key) return;
  Remove(key, KeyAfter(key));
  ClearIfFull();
}

void EmptyRanges::Add(const Range& range, Sequence at, Sequence oldest) {
  const MutexLock lock(mutex_);
  if (at < newest_evicted_) return;
  // Insert only the parts of `range` that aren't recorded yet. The existing ranges keep their
  // earlier sequence numbers, so that older snapshots can still use them.
  std::string_view gap_begin = range.lower;
  for (auto entry = FirstEndingAtOrAfter(gap_begin);
       entry != ranges_.end() && entry->first < range.upper; ++entry) {
    Insert(gap_begin, entry->first, at);
    gap_begin = entry->second.upper;
  }
  Insert(gap_begin, range.upper, at);

  // Exclude the keys that were put after the snapshot. If a key was truncated to fit into `puts_`,
  // exclude every key with that prefix.
  for (size_t age = 1; age <= puts_.size(); ++age) {
    const Put& put = puts_[(put_count_ - age) % kRecentPutsMax];
    if (put.sequence <= at) break;
    const std::string_view key(put.key.data(), put.size);
    if (key >= range.upper || key < std::string_view(range.lower).substr(0, key.size())) continue;
    Remove(key, key.size() < put.key.size() ? KeyAfter(key) : EndOfPrefix(std::string(key)));
  }

  // Merge adjacent ranges once all snapshots can use both.
  Sequence mergeable_through = oldest;
  if (put_count_ > kMergeDelayPuts) {
    mergeable_through =
        std::max(oldest, puts_[(put_count_ - kMergeDelayPuts) % kRecentPutsMax].sequence);
  }
  for (auto left = FirstEndingAtOrAfter(range.lower);
       left != ranges_.end() && left->first < range.upper;) {
    const auto right = std::next(left);
    if (right == ranges_.end()) break;
    const Sequence since = std::max(left->second.since, right->second.since);
    if (left->second.upper != right->first || since > mergeable_through) {
      left = right;
      continue;
    }
    const std::string upper = std::move(Extract(right).mapped().upper);
    const std::string lower = std::move(Extract(left).key());
    Insert(lower, upper, since);
    left = ranges_.find(lower);
  }
  ClearIfFull();
}

// Skips the recorded ranges at the start of `range`. The result ends where the next recorded range
// begins. If that one is too new for the snapshot `at`, the result includes it and stops there, so
// that a single call doesn't walk all ranges.
EmptyRanges::Range EmptyRanges::FirstPart(Range range, Sequence at) const {
  const MutexLock lock(mutex_);
  auto entry = ranges_.upper_bound(range.lower);
  if (entry != ranges_.begin() && std::prev(entry)->second.upper > range.lower) --entry;
  for (; entry != ranges_.end() && entry->first < range.upper; ++entry) {
    const std::string& end = std::min(entry->second.upper, range.upper);
    if (entry->second.since > at) return {std::move(range.lower), end};
    if (entry->first > range.lower) return {std::move(range.lower), entry->first};
    range.lower = end;
  }
  return range;
}

EmptyRanges::Range EmptyRanges::LastPart(Range range, Sequence at) const {
  const MutexLock lock(mutex_);
  auto entry = std::make_reverse_iterator(ranges_.lower_bound(range.upper));
  for (; entry != ranges_.rend() && entry->second.upper > range.lower; ++entry) {
    const std::string& begin = std::max(entry->first, range.lower);
    if (entry->second.since > at) return {begin, std::move(range.upper)};
    if (entry->second.upper < range.upper) return {entry->second.upper, std::move(range.upper)};
    range.upper = begin;
  }
  return range;
}

EmptyRanges::Ranges::iterator EmptyRanges::FirstEndingAtOrAfter(std::string_view key) {
  const auto next = ranges_.lower_bound(key);
  if (next != ranges_.begin() && std::prev(next)->second.upper >= key) return std::prev(next);
  return next;
}

// Does nothing if the range is empty.
void EmptyRanges::Insert(std::string_view lower, std::string_view upper, Sequence since) {
  if (lower >= upper) return;
  ranges_.emplace(lower, RangeEnd{.upper = std::string(upper), .since = since});
  bytes_ += kRangeBytes + lower.size() + upper.size();
}

EmptyRanges::Ranges::node_type EmptyRanges::Extract(Ranges::iterator range) {
  bytes_ -= kRangeBytes + range->first.size() + range->second.upper.size();
  return ranges_.extract(range);
}

void EmptyRanges::Remove(std::string_view lower, std::string_view upper) {
  for (auto entry = FirstEndingAtOrAfter(lower); entry != ranges_.end() && entry->first < upper;) {
    const Ranges::node_type old = Extract(entry++);
    Insert(old.key(), lower, old.mapped().since);
    Insert(upper, old.mapped().upper, old.mapped().since);
  }
}

void EmptyRanges::ClearIfFull() {
  if (bytes_ <= kRangesBytesMax) return;
  ranges_.clear();
  bytes_ = 0;
}

}  // namespace kv
