#include <algorithm>
#include <iterator>
#include <utility>

#include "base/status.h"
#include "storage/mvcc/mvcc.h"
#include "storage/mvcc/past.h"
#include "storage/mvcc/values.h"

namespace kv {
namespace {

// One ReadPast and one seek take about as long as scanning so many rows.
constexpr uint64_t kPastRows = 19;
constexpr uint64_t kSeekRows = 6;
// A seek or a Get copies and compares its keys many times. So many of their bytes count as a row.
constexpr uint64_t kSearchedBytesPerRow = 64;

}  // namespace

bool RowMeter::Take(uint64_t more) {
  rows += more;
  return left == nullptr || (*left -= std::min(*left, more)) > 0;
}

KeyIterator::KeyIterator(std::shared_ptr<const DatabaseView> view, KeyRange range,
                         Direction direction, Revision at, Revision latest,
                         const PendingKeys* pending)
    : view_(std::move(view)), range_(std::move(range)), direction_(direction), at_(at) {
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

bool KeyIterator::Ahead(std::string_view a, std::string_view b) const {
  return direction_ == Direction::kAscending ? a < b : a > b;
}

void KeyIterator::Start() {
  CheckError(*current_);
  ReadMilestone();
}

// Copies a cursor's error to status_. A failed cursor looks exhausted, so the iterator would
// otherwise silently continue with the other cursor only.
void KeyIterator::CheckError(const Cursor& cursor) {
  if (status_.ok() && !cursor.Valid()) status_ = cursor.status();
}

const PendingKeys::value_type* KeyIterator::PendingKeyHere() const {
  if (pending_begin_ == pending_end_) return nullptr;
  return direction_ == Direction::kAscending ? &*pending_begin_ : &*std::prev(pending_end_);
}

void KeyIterator::ReadMilestone() {
  if (milestones_ == nullptr) return;
  CheckError(*milestones_);
  if (!milestones_->Valid()) return;
  std::optional<MilestoneId> milestone = ParseMilestoneKey(milestones_->key());
  if (!milestone) {
    status_ = DamagedStateError("has a malformed key in the milestone table");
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
    Start();
  }
  while (status_.ok()) {
    const PendingKeys::value_type* const pending = PendingKeyHere();
    if (pending != nullptr && pending->second.versions.empty() &&
        TakeRows(1)) {  // It was only read.
      direction_ == Direction::kAscending ? ++pending_begin_ : --pending_end_;
      continue;
    }
    const bool has_current = current_->Valid();
    const bool has_milestone = milestones_ != nullptr && milestones_->Valid();
    std::optional<std::string_view> next;
    if (has_current) next = KeyOfCurrent(current_->key());
    if (has_milestone && (!next || Ahead(milestone_.key, *next))) next = milestone_.key;
    if (pending != nullptr && (!next || Ahead(pending->first, *next))) next = pending->first;
    if (!next) return false;
    if (!TakeRows(RowMeter::RowsOf(*next))) return false;
    key_.assign(*next);
    const bool in_current = has_current && KeyOfCurrent(current_->key()) == key_;
    const bool in_pending = pending != nullptr && pending->first == key_;
    if (Resolve(in_current, in_pending ? &pending->second : nullptr)) return true;
    SkipKey();
  }
  return false;
}

bool KeyIterator::ReadValue() {
  if (record_.has_value()) return true;
  if (!TakeRows(record_.apart.bytes / RowMeter::kBytesPerRow)) return false;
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
bool KeyIterator::TakeRows(uint64_t rows) {
  if (meter_ == nullptr || !status_.ok() || meter_->Take(rows)) return status_.ok();
  status_ = ResourceExhausted("the read passes too many rows");
  return false;
}

void KeyIterator::SkipKey() {
  const bool ascending = direction_ == Direction::kAscending;
  if (current_->Valid() && KeyOfCurrent(current_->key()) == key_) {
    ascending ? current_->Next() : current_->Prev();
    CheckError(*current_);
  }
  if (milestones_ != nullptr && milestones_->Valid() && milestone_.key == key_) {
    ascending ? milestones_->Next() : milestones_->Prev();
    ReadMilestone();
    // If one cheap step did not get past the key's milestones, skip the rest with a seek.
    if (milestones_->Valid() && milestone_.key == key_ &&
        TakeRows(kSeekRows +
                 (key_.size() + range_.first.size() + range_.end.size()) / kSearchedBytesPerRow)) {
      if (ascending) {
        milestones_->Seek(MilestonesEnd(key_));
      } else {
        milestones_->SeekForPrev(MilestoneLower({.first = key_, .end = {}}));
      }
      ReadMilestone();
    }
  }
  if (const PendingKeys::value_type* const pending = PendingKeyHere();
      pending != nullptr && pending->first == key_) {
    ascending ? ++pending_begin_ : --pending_end_;
  }
}

bool KeyIterator::Resolve(bool in_current, const PendingKey* pending) {
  if (pending != nullptr) {
    for (auto at = pending->versions.rbegin(); at != pending->versions.rend(); ++at) {
      const KeyRecord& version = **at;
      if (version.mod > at_) continue;
      record_ = ViewOf(version);
      return !version.tombstone;
    }
  }
  if (in_current) {
    if (!DecodeKeyRecord(current_->value(), record_)) {
      status_ = DamagedStateError("has a malformed row in the key table");
      return false;
    }
    if (record_.mod <= at_) return true;
    return ResolvePast(ChangeId{.revision = record_.mod, .sub = record_.sub});
  }
  if (milestones_ == nullptr) return false;
  // The key is deleted now. When ascending, milestone_ is that deletion. If it is not after at_,
  // the key was not live at at_, so skip the history lookup.
  const bool gone = direction_ == Direction::kAscending && milestone_.revision <= at_;
  return !gone && ResolvePast(std::nullopt);
}

bool KeyIterator::ResolvePast(std::optional<ChangeId> latest) {
  uint64_t reads = 1;  // The search for a milestone.
  absl::StatusOr<KeyRecordPtr> found = ReadPast(*view_, key_, latest, at_, &reads);
  if (!found.ok()) {
    status_ = found.status();
    return false;
  }
  const uint64_t long_bytes = key_.size() - std::min(key_.size(), RowMeter::kBytesPerRow);
  if (!TakeRows(kPastRows + reads * long_bytes / kSearchedBytesPerRow)) return false;
  past_ = *std::move(found);
  if (past_ == nullptr) return false;
  record_ = ViewOf(*past_);
  return true;
}

}  // namespace kv
