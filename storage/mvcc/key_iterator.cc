#include <algorithm>
#include <iterator>
#include <utility>

#include "base/status.h"
#include "storage/mvcc/history_reader.h"
#include "storage/mvcc/mvcc.h"
#include "storage/mvcc/values.h"

namespace kv {
namespace {

// The costs of reading an old version and of a seek, expressed as numbers of scanned rows.
constexpr uint64_t kOldVersionCostRows = 19;
constexpr uint64_t kSeekCostRows = 6;
// A seek or Get copies and compares its keys many times, so this many key bytes count as one row.
constexpr uint64_t kSearchedBytesPerRow = 64;

}  // namespace

bool RowMeter::Charge(uint64_t more) {
  rows += more;
  if (left == nullptr) return true;
  *left -= std::min(*left, more);
  return *left > 0;
}

KeyIterator::KeyIterator(std::shared_ptr<const DatabaseView> view, KeyRange range,
                         Direction direction, Revision at, Revision latest,
                         const PendingKeys* pending)
    : view_(std::move(view)),
      range_(std::move(range)),
      direction_(direction),
      at_(at),
      past_(*view_, at) {
  if (range_.empty()) return;
  const auto open = [this](const std::string& lower, const std::string& upper) {
    if (direction_ == Direction::kAscending) return view_->Scan(lower, upper);
    std::unique_ptr<Cursor> rows = view_->NewCursor(lower, upper);
    rows->SeekForPrev(upper);
    return rows;
  };
  current_ = open(CurrentLower(range_), CurrentUpper(range_));
  if (at_ < latest) {
    milestones_ = open(MilestoneLower(range_), MilestoneUpper(range_));
  } else if (pending != nullptr) {
    pending_begin_ = pending->lower_bound(range_.first);
    pending_end_ = range_.unbounded() ? pending->end() : pending->lower_bound(range_.end);
  }
}

bool KeyIterator::Precedes(std::string_view a, std::string_view b) const {
  return direction_ == Direction::kAscending ? a < b : a > b;
}

// Copies a cursor's error to status_. A failed cursor looks exhausted, so the iterator would
// otherwise silently continue with the other cursor only.
void KeyIterator::CheckError(const Cursor& cursor) {
  if (status_.ok() && !cursor.Valid()) status_ = cursor.status();
}

void KeyIterator::Advance(Cursor& cursor) const {
  if (direction_ == Direction::kAscending) {
    cursor.Next();
  } else {
    cursor.Prev();
  }
}

void KeyIterator::AdvancePending() {
  if (direction_ == Direction::kAscending) {
    ++pending_begin_;
  } else {
    --pending_end_;
  }
}

const PendingKeys::value_type* KeyIterator::NextPendingKey() const {
  if (pending_begin_ == pending_end_) return nullptr;
  return direction_ == Direction::kAscending ? &*pending_begin_ : &*std::prev(pending_end_);
}

void KeyIterator::ReadMilestone() {
  if (milestones_ == nullptr) return;
  CheckError(*milestones_);
  if (!milestones_->Valid()) return;
  std::optional<MilestoneId> milestone = ParseMilestoneKey(milestones_->key());
  if (!milestone) {
    status_ = CorruptStateError("has a malformed key in the milestone table");
    return;
  }
  milestone_ = *std::move(milestone);
}

bool KeyIterator::Next() {
  if (current_ == nullptr || !status_.ok()) return false;
  if (started_) {
    SkipKey();
  } else {
    started_ = true;
    CheckError(*current_);
    ReadMilestone();
  }
  while (status_.ok() && FindKey() && ChargeRows(RowMeter::RowsOf(key_))) {
    if (Resolve()) return true;
    SkipKey();
  }
  return false;
}

// Sets key_ to the next key from three merged sources: the table of current keys, the milestone
// table (for keys deleted since at_) and the batch's pending keys. Returns false at the end.
bool KeyIterator::FindKey() {
  const PendingKeys::value_type* pending = NextPendingKey();
  // Skip the keys that the batch has only read.
  while (pending != nullptr && pending->second.versions.empty() && ChargeRows(1)) {
    AdvancePending();
    pending = NextPendingKey();
  }
  in_current_ = current_->Valid();
  bool found = in_current_;
  if (found) key_ = KeyOfCurrent(current_->key());
  // Replaces key_ with `key` if `key` comes first. Returns whether the two are equal afterwards.
  const auto merge_key = [&](std::string_view key) {
    if (found && !Precedes(key, key_)) return key == key_;
    key_ = key;
    in_current_ = false;
    found = true;
    return true;
  };
  // An iterator never has both milestones and pending keys, so the second merge_key call can't
  // invalidate in_milestones_.
  in_milestones_ = milestones_ != nullptr && milestones_->Valid() && merge_key(milestone_.key);
  const bool at_pending = pending != nullptr && merge_key(pending->first);
  in_pending_ = at_pending ? &pending->second : nullptr;
  return found;
}

bool KeyIterator::ReadValue() {
  if (record_.has_value()) return true;
  if (!ChargeRows(record_.out_of_line.bytes / RowMeter::kBytesPerRow)) return false;
  absl::StatusOr<std::string> value = kv::ReadValue(*view_, record_);
  if (!value.ok()) {
    status_ = value.status();
    return false;
  }
  value_ = *std::move(value);
  record_.value = value_;
  return true;
}

// Charges `rows` to the row limit. Returns false if the limit is reached, or after an error.
bool KeyIterator::ChargeRows(uint64_t rows) {
  if (!status_.ok()) return false;
  if (meter_ == nullptr || meter_->Charge(rows)) return true;
  status_ = ResourceExhausted("the read scans too many rows");
  return false;
}

void KeyIterator::SkipKey() {
  if (in_pending_ != nullptr) AdvancePending();
  if (in_current_) {
    Advance(*current_);
    CheckError(*current_);
  }
  if (!in_milestones_) return;
  const std::string key = std::exchange(milestone_.key, {});
  Advance(*milestones_);
  ReadMilestone();
  // A single step is cheap and often reaches the next key. If it didn't, seek past this key's rows.
  if (!milestones_->Valid() || milestone_.key != key) return;
  const size_t searched_bytes = key.size() + range_.first.size() + range_.end.size();
  if (!ChargeRows(kSeekCostRows + searched_bytes / kSearchedBytesPerRow)) return;
  if (direction_ == Direction::kAscending) {
    milestones_->Seek(MilestonesEnd(key));
  } else {
    milestones_->SeekForPrev(MilestoneLower({.first = key, .end = {}}));
  }
  ReadMilestone();
}

// Sets record_ to the version of key_ at revision at_. Returns false if the key was not live then.
bool KeyIterator::Resolve() {
  if (in_pending_ != nullptr) {
    for (auto at = in_pending_->versions.rbegin(); at != in_pending_->versions.rend(); ++at) {
      const KeyRecord& version = **at;
      if (version.mod > at_) continue;
      record_ = ViewOf(version);
      return !version.tombstone;
    }
  }
  if (in_current_) {
    if (!DecodeKeyRecord(current_->value(), record_)) {
      status_ = MalformedRowError("key");
      return false;
    }
    if (record_.mod <= at_) return true;
    if (record_.create <= at_) return ResolvePast({{.revision = record_.mod, .sub = record_.sub}});
  }
  // The key is missing now or was created after at_. It could only have existed at that revision if
  // it was deleted later, and every deletion leaves a milestone.
  if (!in_milestones_) return false;
  if (milestone_.revision <= at_) {
    // An ascending cursor is at the key's newest milestone, so the key was not deleted after at_. A
    // descending cursor is at the oldest one, so the newer milestones still have to be searched.
    return direction_ == Direction::kDescending && ResolvePast(std::nullopt);
  }
  const std::optional<uint32_t> sub = DecodeMilestone(milestones_->value());
  if (!sub) {
    status_ = MalformedRowError("milestone");
    return false;
  }
  return ResolvePast({{.revision = milestone_.revision, .sub = *sub}});
}

bool KeyIterator::ResolvePast(std::optional<ChangeId> later) {
  const absl::StatusOr<std::optional<RecordView>> found = past_.Read(key_, later);
  if (!found.ok()) {
    status_ = found.status();
    return false;
  }
  // A long key makes every lookup slower, so charge extra for its bytes beyond kBytesPerRow.
  const uint64_t long_bytes = key_.size() - std::min(key_.size(), RowMeter::kBytesPerRow);
  if (!ChargeRows(kOldVersionCostRows + past_.reads() * long_bytes / kSearchedBytesPerRow)) {
    return false;
  }
  if (*found) record_ = **found;
  return found->has_value();
}

}  // namespace kv
