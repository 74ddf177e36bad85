#include <atomic>
#include <functional>
#include <utility>

#include "base/check.h"
#include "base/status.h"
#include "base/text.h"
#include "storage/db/scan_cache.h"
#include "storage/disk/disk_error.h"
#include "storage/disk/files.h"
#include "storage/mvcc/history_reader.h"
#include "storage/mvcc/key_search.h"
#include "storage/mvcc/mvcc.h"
#include "storage/mvcc/users.h"
#include "storage/mvcc/values.h"

namespace kv {
namespace {

constexpr size_t kMovesBetweenChecks = 4096;
constexpr size_t kBytesPerMove = 1024;  // Reading this many bytes takes as long as one cursor move.

// Detects the cancellation of a long read: polls `wanted` every kMovesBetweenChecks cursor moves.
class CancelCheck {
 public:
  explicit CancelCheck(std::function<bool()> wanted) : wanted_(std::move(wanted)) {}

  void CountMoves(size_t moves) {
    if (Add(moves) < kMovesBetweenChecks) return;
    moves_ = 0;
    if (!wanted_()) canceled_ = true;
  }
  void CountBytes(size_t bytes) { Add(bytes / kBytesPerMove); }
  bool canceled() const { return canceled_; }
  static absl::Status Error() { return absl::CancelledError("the read was canceled"); }

 private:
  // Adds to moves_ with a separate load and store, because an atomic increment per row would be
  // slow. A lost update only delays the next check.
  size_t Add(size_t moves) {
    moves += moves_.load(std::memory_order_relaxed);
    moves_.store(moves, std::memory_order_relaxed);
    return moves;
  }

  const std::function<bool()> wanted_;
  std::atomic<size_t> moves_ = 0;  // The number of cursor moves since the last check.
  std::atomic<bool> canceled_ = false;
};

// A view whose reads fail after a cancellation.
class CancellableView final : public DatabaseView {
 public:
  CancellableView(std::shared_ptr<const DatabaseView> data, std::function<bool()> wanted)
      : data_(std::move(data)), check_(std::make_shared<CancelCheck>(std::move(wanted))) {}

  absl::StatusOr<std::optional<std::string>> Get(std::string_view key) const override {
    absl::StatusOr<std::optional<std::string>> value = data_->Get(key);
    if (value.ok() && *value) check_->CountBytes((*value)->size());
    check_->CountMoves(1);
    if (check_->canceled()) return CancelCheck::Error();
    return value;
  }
  absl::Status GetMany(std::span<const std::string> keys, VisitRow visit) const override {
    return data_->GetMany(keys, [&](std::optional<std::string_view> value) {
      if (value) check_->CountBytes(value->size());
      check_->CountMoves(1);
      return check_->canceled() ? CancelCheck::Error() : visit(value);
    });
  }
  std::unique_ptr<Cursor> NewCursor(std::string_view lower, std::string_view upper) const override {
    return std::make_unique<CancellableCursor>(data_->NewCursor(lower, upper), check_);
  }
  std::unique_ptr<Cursor> Scan(std::string_view lower, std::string_view upper) const override {
    check_->CountMoves(1);
    return std::make_unique<CancellableCursor>(data_->Scan(lower, upper), check_);
  }
  absl::Status WithRocks(const ReadRocks& read) const override { return data_->WithRocks(read); }
  void ReportCorruption(const absl::Status& error) const override {
    data_->ReportCorruption(error);
  }

 private:
  class CancellableCursor final : public Cursor {
   public:
    CancellableCursor(std::unique_ptr<Cursor> rows, std::shared_ptr<CancelCheck> check)
        : rows_(std::move(rows)), check_(std::move(check)) {}

    void Seek(std::string_view key) override {
      rows_->Seek(key);
      check_->CountMoves(1);
    }
    void SeekForPrev(std::string_view key) override {
      rows_->SeekForPrev(key);
      check_->CountMoves(1);
    }
    void Next() override {
      rows_->Next();
      check_->CountMoves(1);
    }
    void Prev() override {
      rows_->Prev();
      check_->CountMoves(1);
    }
    bool Valid() const override { return !check_->canceled() && rows_->Valid(); }
    std::string_view key() const override { return rows_->key(); }
    std::string_view value() const override {
      const std::string_view value = rows_->value();
      check_->CountBytes(value.size());
      return value;
    }
    absl::Status status() const override {
      return check_->canceled() ? CancelCheck::Error() : rows_->status();
    }

   private:
    const std::unique_ptr<Cursor> rows_;
    const std::shared_ptr<CancelCheck> check_;
  };

  const std::shared_ptr<const DatabaseView> data_;
  const std::shared_ptr<CancelCheck> check_;
};

// A checksum over versions of keys, in the order that they are added.
class VersionHash {
 public:
  explicit VersionHash(uint32_t begin = 0) : value_(begin) {}
  void Add(std::string_view key, const RecordView& record) {
    frame_.clear();
    PutBytes(frame_, key);
    AppendKeyRecord(frame_, record);
    value_ = Crc32c(frame_, value_);
  }
  uint32_t value() const { return value_; }

 private:
  uint32_t value_;
  std::string frame_;
};

absl::StatusOr<KeyRecordPtr> ReadRecord(const DatabaseView& data, const std::string& row) {
  ASSIGN_OR_RETURN(const std::optional<std::string> bytes, data.Get(row));
  if (!bytes) return nullptr;
  RecordView record;
  if (!DecodeKeyRecord(*bytes, record)) return MalformedRowError("key");
  return CopyKeyRecord(record);
}

}  // namespace

View View::AtRevision(Revision revision) const {
  KV_CHECK(revision <= revision_ && revision >= state_.compacted,
           "the view cannot read the revision");
  if (revision == revision_) return *this;
  return View(store_, data_, state_, revision);
}

View View::WithCancel(std::function<bool()> wanted) const {
  View view = *this;
  if (wanted) view.data_ = std::make_shared<CancellableView>(data_, std::move(wanted));
  return view;
}

View View::WithCachedScans() const {
  // Smaller than a batch's scan cache, because many reads run concurrently.
  constexpr size_t kScanCacheBytes = size_t{1} << 20;
  View view = *this;
  view.data_ = WithScanCache(data_, kScanCacheBytes);
  return view;
}

View View::WithMeter(Meter meter) const {
  View view = *this;
  view.meter_ = std::move(meter);
  return view;
}

absl::Status View::Charge(uint64_t more_bytes) const {
  if (meter_ && !meter_(more_bytes)) return CancelCheck::Error();
  return absl::OkStatus();
}

absl::StatusOr<KeyRecordPtr> View::Get(std::string_view key) const {
  // Use the cached record, unless it is newer than the view's revision.
  if (auto found = store_->cache_.Find(key); found && found->since <= revision_) {
    return std::move(found->record);
  }
  ASSIGN_OR_RETURN(KeyRecordPtr record, ReadRecord(*data_, CurrentKey(key)));
  // If the key may have changed since the view's revision, look for its old version in the history.
  if (revision_ < state_.revision && (record == nullptr || record->mod > revision_)) {
    std::optional<ChangeId> latest;
    if (record != nullptr) latest = {.revision = record->mod, .sub = record->sub};
    HistoryReader past(*data_, revision_);
    ASSIGN_OR_RETURN(const std::optional<RecordView> found, past.Read(key, latest));
    record = found ? CopyKeyRecord(*found) : nullptr;
  }
  ASSIGN_OR_RETURN(record, WithValue(*data_, std::move(record)));
  if (revision_ == state_.revision) store_->cache_.Offer(key, record, revision_);
  return record;
}

absl::StatusOr<std::optional<std::string>> View::GetSession(uint64_t id) const {
  return data_->Get(SessionKey(id));
}

absl::Status View::VisitSessions(
    const std::function<absl::Status(uint64_t id, std::string_view row)>& visit) const {
  const std::string first = SessionKey(0);
  const auto rows = data_->Scan(first, SessionUpper());
  for (; rows->Valid(); rows->Next()) {
    if (rows->key().size() != first.size()) return MalformedRowError("session");
    RETURN_IF_ERROR(visit(ReadBigEndian(rows->key().substr(1)), rows->value()));
  }
  return rows->status();
}

absl::StatusOr<std::optional<std::string>> View::GetMetadata(std::string_view name) const {
  return data_->Get(MetadataKey(name));
}

absl::Status View::VisitMetadata(
    std::string_view prefix,
    const std::function<void(std::string_view name, std::string_view row)>& visit) const {
  const std::string first = MetadataKey(prefix);
  const std::string end = EndOfPrefix(first);
  const auto rows = data_->Scan(first, end);
  for (; rows->Valid(); rows->Next()) visit(rows->key().substr(first.size()), rows->value());
  return rows->status();
}

KeyIterator View::NewIterator(const KeyRange& range, Direction direction) const {
  return KeyIterator(data_, range, direction, revision_, state_.revision, /*pending=*/nullptr);
}

ValueReader View::NewValueReader(ValueReader::Visit visit) const {
  return ValueReader(*store_, *data_, std::move(visit));
}

// Counts the keys in `range` one by one, and stops when the count reaches `most`.
absl::StatusOr<int64_t> View::CountByIteration(const KeyRange& range, int64_t most) const {
  int64_t count = 0;
  if (range.empty()) return count;
  if (revision_ == state_.revision) {
    // Count the rows without decoding them, because this table has one row per live key.
    const auto keys = data_->Scan(CurrentLower(range), CurrentUpper(range));
    for (; count < most && keys->Valid(); keys->Next()) ++count;
    RETURN_IF_ERROR(keys->status());
    return count;
  }
  KeyIterator iterator = NewIterator(range, Direction::kAscending);
  while (count < most && iterator.Next()) ++count;
  RETURN_IF_ERROR(iterator.status());
  return count;
}

absl::StatusOr<int64_t> View::Count(const KeyRange& range) const {
  const int64_t changes = state_.revision - revision_;
  if (changes == 0 || range.empty()) return CountUncached(range);
  std::optional<int64_t> keys;
  if (const std::optional<PastCounts::Count> cached = store_->past_counts_.Find(revision_, range)) {
    if (cached->range == range) return cached->keys;
    // The cached range has the same end but starts earlier, so subtract the extra keys. Give up
    // after `changes` keys, because counting from scratch is then no slower.
    ASSIGN_OR_RETURN(const int64_t keys_before,
                     CountByIteration({cached->range.first, range.first}, /*most=*/changes));
    if (keys_before < changes) keys = cached->keys - keys_before;
  }
  if (!keys) {
    ASSIGN_OR_RETURN(keys, CountUncached(range));
  }
  store_->past_counts_.Add({.revision = revision_, .range = range, .keys = *keys});
  return *keys;
}

absl::StatusOr<int64_t> View::CountUncached(const KeyRange& range) const {
  // Count the keys one by one if the view has no precomputed count for this range, or if that is
  // cheaper than undoing all changes since the view's revision.
  if (!prepared_ || prepared_->range != range ||
      state_.revision - revision_ > prepared_->sum.whole) {
    return CountByIteration(range);
  }
  int64_t count = prepared_->sum.whole;
  for (const KeyCounts::Part& end : prepared_->sum.ends) {
    ASSIGN_OR_RETURN(const int64_t counted, CountPart(*data_, end));
    count += counted;
  }
  if (revision_ == state_.revision) return count;
  // Start from the current count and undo the changes since the view's revision.
  const auto undo = [&](ChangeId, const HistoryRow& row) {
    if (row.is_live == row.was_live || !range.Contains(row.key)) return;
    count += row.was_live ? 1 : -1;
  };
  RETURN_IF_ERROR(VisitHistory(*data_, revision_ + 1, state_.revision, undo));
  return count;
}

absl::StatusOr<uint64_t> View::LiveBytes(size_t leases) const {
  uint64_t bytes = kLeaseBytes * leases;
  KeyIterator iterator = NewIterator(KeyRange::Everything(), Direction::kAscending);
  while (iterator.Next()) {
    const RecordView& record = iterator.record();
    bytes += CurrentKey(iterator.key()).size() + EncodedBytes(record);
    if (record.out_of_line) {
      bytes += ValueKey(record.mod, record.sub).size() + record.out_of_line.bytes;
    }
    if (record.lease != 0) bytes += AttachedKey(record.lease, iterator.key()).size();
  }
  RETURN_IF_ERROR(iterator.status());
  return bytes;
}

absl::StatusOr<KeySearch> View::SearchKeys(const KeyRange& range) const {
  KeySearch search{.range = range};
  if (range.empty()) return search;
  const auto rows = data_->Scan(CurrentLower(range), CurrentUpper(range));
  while (rows->Valid() && search.Add(KeyOfCurrent(rows->key()))) rows->Next();
  absl::Status status = rows->status();
  // If the scan hit a disk error, search RocksDB's files one by one instead.
  if (IsDiskError(status)) {
    status = data_->WithRocks(std::bind_front(&KeySearch::AddFiles, &search));
  }
  RETURN_IF_ERROR(status);
  if (revision_ == state_.revision) return search;
  // Also add the keys from the later history, because they may have been deleted since revision_.
  const auto add = [&search](ChangeId, const HistoryRow& row) { search.Add(row.key); };
  const absl::Status history = VisitHistory(*data_, revision_ + 1, state_.revision, add);
  if (!IsDiskError(history)) RETURN_IF_ERROR(history);
  if (!history.ok()) search.gaps.push_back(range);  // Corrupt history could hide any key.
  return search;
}

absl::Status View::VisitMilestones(
    const KeyRange& range,
    const std::function<absl::StatusOr<bool>(const MilestoneId&)>& visit) const {
  if (range.empty()) return absl::OkStatus();
  const auto rows = data_->Scan(MilestoneLower(range), MilestoneUpper(range));
  while (rows->Valid()) {
    const std::optional<MilestoneId> milestone = ParseMilestoneKey(rows->key());
    if (!milestone) return MalformedRowError("milestone");
    if (milestone->revision > revision_) {
      rows->Seek(MilestoneKey(milestone->key, revision_));
      continue;
    }
    ASSIGN_OR_RETURN(const bool more, visit(*milestone));
    if (!more) break;
    rows->Seek(MilestonesEnd(milestone->key));
  }
  return rows->status();
}

absl::Status View::VisitAttached(
    int64_t lease, const std::function<absl::Status(std::string_view key)>& visit) const {
  const auto rows = data_->Scan(AttachedKey(lease, {}), AttachedUpper(lease));
  for (; rows->Valid(); rows->Next()) {
    RETURN_IF_ERROR(visit(KeyOfAttached(rows->key())));
  }
  return rows->status();
}

absl::StatusOr<std::optional<std::string>> View::FindAttached(int64_t lease,
                                                              std::string_view from) const {
  const auto rows = data_->Scan(AttachedKey(lease, from), AttachedUpper(lease));
  if (rows->Valid()) return std::string(KeyOfAttached(rows->key()));
  RETURN_IF_ERROR(rows->status());
  return std::nullopt;
}

size_t BytesOf(const KeyEvent& event) {
  size_t bytes = event.key.size();
  if (event.record != nullptr) bytes += event.record->value.size();
  if (event.previous != nullptr) bytes += event.previous->value.size();
  return bytes;
}

absl::StatusOr<std::map<int64_t, Lease>> View::Leases() const { return Mvcc::ReadLeases(*data_); }

absl::StatusOr<std::vector<RevisionEvents>> View::History(
    Revision first, size_t events_max, size_t bytes_max,
    const std::function<bool(std::string_view key)>& wanted) const {
  if (first < state_.compacted) return CompactedError();
  std::vector<RevisionEvents> revisions;
  size_t events = 0;
  size_t skipped = 0;
  size_t bytes = 0;
  uint64_t previous_bytes = 0;
  const auto cursor = data_->Scan(HistoryLower(first), HistoryUpper(revision_));
  for (; cursor->Valid(); cursor->Next()) {
    const std::optional<ChangeId> at = ParseHistoryKey(cursor->key());
    const std::optional<HistoryRow> row = DecodeHistoryRow(cursor->value());
    if (!at || !row) return MalformedRowError("history");
    if (revisions.empty() || revisions.back().revision != at->revision) {
      if ((events >= events_max || bytes >= bytes_max) && !revisions.empty()) break;
      revisions.push_back({.revision = at->revision, .events = {}});
      previous_bytes = 0;
    }
    if (wanted && !wanted(row->key)) {
      ++skipped;
      if (skipped % kSkippedPerEvent == 0) ++events;
      bytes += row->key.size();
      continue;
    }
    ++events;
    KeyEvent event{.key = std::string(row->key), .record = nullptr, .previous = nullptr};
    if (!row->is_live) {
      auto tombstone = std::make_shared<KeyRecord>();
      tombstone->mod = at->revision;
      tombstone->sub = at->sub;
      tombstone->tombstone = true;
      event.record = std::move(tombstone);
    }
    // Versions that were replaced at the compacted revision are no longer available.
    if (row->was_live && at->revision > state_.compacted) {
      event.previous = CopyKeyRecord(row->previous);
      // Count the value that LoadPreviousValues will read.
      if (previous_bytes < kPreviousBytesMax) bytes += row->previous.out_of_line.bytes;
      previous_bytes += row->previous.out_of_line.bytes;
    }
    bytes += BytesOf(event) + row->value_bytes;
    revisions.back().events.push_back(std::move(event));
  }
  RETURN_IF_ERROR(cursor->status());
  RETURN_IF_ERROR(LoadPreviousValues(revisions));
  if (!revisions.empty()) RETURN_IF_ERROR(FillNewRecords(revisions));
  return revisions;
}

absl::Status View::LoadPreviousValues(std::vector<RevisionEvents>& revisions) const {
  ReadAhead ahead(*store_, [&revisions](ReadAhead& upcoming) {
    for (const RevisionEvents& revision : revisions) {
      for (const KeyEvent& event : revision.events) {
        if (event.previous != nullptr) upcoming.AddValue(ViewOf(*event.previous));
      }
    }
  });
  for (RevisionEvents& revision : revisions) {
    uint64_t bytes = 0;
    for (KeyEvent& event : revision.events) {
      ASSIGN_OR_RETURN(event.previous, WithPreviousValue(*data_, event.previous, bytes, ahead));
    }
  }
  return absl::OkStatus();
}

// Fills KeyEvent::record, which history rows do not store. Walks backwards: an event's record is
// the `previous` of the key's next event. For a key's last event, it is read with Get.
absl::Status View::FillNewRecords(std::vector<RevisionEvents>& revisions) const {
  const View final_view = AtRevision(revisions.back().revision);
  struct Later {
    KeyRecordPtr replaced;      // The version that the key's next change replaced.
    KeyEvent* event = nullptr;  // The key's last event in the revision where it was last visited.
  };
  std::map<std::string_view, Later> keys;
  ReadAhead ahead(*store_, [&revisions](ReadAhead& upcoming) {
    for (auto revision = revisions.rbegin(); revision != revisions.rend(); ++revision) {
      for (auto event = revision->events.rbegin(); event != revision->events.rend(); ++event) {
        if (event->record == nullptr) upcoming.AddKey(event->key, /*with_value=*/true);
      }
    }
  });
  for (auto revision = revisions.rbegin(); revision != revisions.rend(); ++revision) {
    for (auto event = revision->events.rbegin(); event != revision->events.rend(); ++event) {
      const auto [key, is_last_event] = keys.try_emplace(event->key);
      Later& later = key->second;
      const bool same_revision = !is_last_event && later.event->record->mod == revision->revision;
      if (same_revision && revision->revision == state_.compacted) {
        // As in etcd, the compacted revision keeps only the last change of each key. Mark this
        // earlier event for removal below.
        event->record = nullptr;
        continue;
      }
      if (event->record == nullptr) {
        if (is_last_event) {
          ahead.BeforeRead();
          ASSIGN_OR_RETURN(event->record, final_view.Get(event->key));
        } else {
          ASSIGN_OR_RETURN(event->record, WithValue(*data_, later.replaced));
        }
        if (event->record == nullptr || event->record->mod != revision->revision) {
          return MalformedRowError("history");
        }
      }
      later.replaced = event->previous;
      if (!same_revision) {
        later.event = &*event;
      } else if (later.event->record->tombstone) {
        // This revision wrote the key and then deleted it. The deletion's `previous` must be the
        // version from before the revision.
        later.event->previous = event->previous;
      }
    }
  }
  std::erase_if(revisions.front().events,
                [](const KeyEvent& event) { return event.record == nullptr; });
  return absl::OkStatus();
}

absl::Status View::CheckValues(Values which) const {
  const Revision after = which == Values::kAll ? 0 : store_->values_checked_.load();
  // Only values that are already flushed will be remembered as checked, because a value in a
  // memtable has no file checksum and could still become corrupt.
  ASSIGN_OR_RETURN(const AppliedState flushed, store_->DurableState());
  const auto values = data_->Scan(ValueKey(after + 1, 0), ValueUpper());
  absl::Status status = values->status();
  const auto check = [&](const RecordView& record) {
    if (status.ok() && record.out_of_line && record.mod > after) {
      status = ReadValue(*data_, record).status();
    }
  };
  // Find the changed keys in the history. If that history is compacted, or if all values must be
  // checked, scan all keys instead.
  const bool scans_keys = after == 0 || after < state_.compacted;
  const auto check_change = [&](ChangeId at, const HistoryRow& row) {
    check(row.previous);
    if (scans_keys || row.value_bytes < kOutOfLineBytesMin) return;
    const absl::StatusOr<KeyRecordPtr> current = ReadRecord(*data_, CurrentKey(row.key));
    status.Update(current.status());
    if (current.value_or(nullptr) && (*current)->mod == at.revision) check(ViewOf(**current));
  };
  // An incremental check has nothing to do if no out-of-line value was written since the last one.
  if (values->Valid() || which == Values::kAll) {
    KeyIterator keys = NewIterator(KeyRange::Everything(), Direction::kAscending);
    while (scans_keys && keys.Next()) check(keys.record());
    RETURN_IF_ERROR(keys.status());
    RETURN_IF_ERROR(
        VisitHistory(*data_, std::max(after, state_.compacted) + 1, revision_, check_change));
  }
  if (status.ok()) store_->values_checked_ = std::min(revision_, flushed.revision);
  return status;
}

absl::StatusOr<uint32_t> View::HashKeys() const {
  VersionHash hash;
  KeyIterator iterator = NewIterator(KeyRange::Everything(), Direction::kAscending);
  while (iterator.Next()) hash.Add(iterator.key(), iterator.record());
  RETURN_IF_ERROR(iterator.status());
  return hash.value();
}

// Extends HashKeys with the replaced versions and the deletions since the compacted revision.
absl::StatusOr<uint32_t> View::Hash() const {
  ASSIGN_OR_RETURN(const uint32_t keys, HashKeys());
  VersionHash hash(keys);
  const auto add = [&hash](ChangeId at, const HistoryRow& row) {
    if (row.was_live) hash.Add(row.key, row.previous);
    if (!row.is_live) hash.Add(row.key, {.mod = at.revision, .sub = at.sub, .value = {}});
  };
  RETURN_IF_ERROR(VisitHistory(*data_, state_.compacted + 1, revision_, add));
  return hash.value();
}

absl::StatusOr<uint32_t> View::HashState() const {
  ASSIGN_OR_RETURN(const uint32_t hash, Hash());
  return HashLeasesAndUsers(hash);
}

absl::StatusOr<uint32_t> View::HashLeasesAndUsers(uint32_t hash) const {
  const auto leases = data_->Scan(LeaseLower(), LeaseUpper());
  for (; leases->Valid(); leases->Next()) {
    hash = Crc32c(leases->value(), Crc32c(leases->key(), hash));
  }
  RETURN_IF_ERROR(leases->status());
  RETURN_IF_ERROR(VisitSessions([&hash](uint64_t id, std::string_view row) {
    hash = Crc32c(row, Crc32c(SessionKey(id), hash));
    return absl::OkStatus();
  }));
  ASSIGN_OR_RETURN(const std::string users, EncodedUsersOf(*this));
  return Crc32c(users, hash);
}

absl::StatusOr<uint32_t> View::HashAttached(uint32_t hash) const {
  // Scan the whole table. Lease IDs sort as unsigned numbers, so -1 is the last one.
  const auto rows = data_->Scan(AttachedKey(0, {}), AttachedUpper(-1));
  for (; rows->Valid(); rows->Next()) hash = Crc32c(rows->key(), hash);
  RETURN_IF_ERROR(rows->status());
  return hash;
}

}  // namespace kv
