#include <algorithm>
#include <utility>

#include "base/check.h"
#include "base/status.h"
#include "storage/db/scan_cache.h"
#include "storage/mvcc/mvcc.h"
#include "storage/mvcc/values.h"

namespace kv {
namespace {

// The estimated memory overhead of one pending change, in bytes, on top of its key and values.
constexpr uint64_t kChangeCost = 1024;
// The approximate size of the database rows written for one key change, excluding the value.
constexpr size_t kRowsBytes = 256;
constexpr size_t kBatchScanCacheBytes = size_t{32} << 20;

KeyRecordPtr NewestOf(const PendingKey& pending) {
  if (pending.versions.empty()) return pending.base;
  return pending.versions.back()->tombstone ? nullptr : pending.versions.back();
}

KeyRecordPtr VersionAt(const PendingKey& pending, Revision at) {
  for (auto version = pending.versions.rbegin(); version != pending.versions.rend(); ++version) {
    if ((*version)->mod <= at) return (*version)->tombstone ? nullptr : *version;
  }
  return pending.base;
}

void WriteLeases(const std::map<int64_t, std::optional<Lease>>& leases, WriteSet& writes) {
  for (const auto& [id, lease] : leases) {
    if (lease) {
      writes.Put(LeaseKey(id), EncodeLease(*lease));
    } else {
      writes.Delete(LeaseKey(id));
    }
  }
}

// Returns how many bytes of key a deletion writes. The key appears once each in the current,
// history and milestone tables (keys.h), and in the attached-key table if it has a lease. The
// milestone table escapes each zero byte as two bytes.
size_t KeyBytesInRows(std::string_view key, int64_t lease) {
  return (lease == 0 ? 3 : 4) * key.size() + static_cast<size_t>(std::ranges::count(key, '\0'));
}

// Reserves buffer space for the large values and the deletions up front, because growing the buffer
// later would briefly double its memory use.
template <typename Change>
void ReserveRows(const std::vector<Change>& changes, WriteSet& writes) {
  size_t large = 0;
  for (const Change& change : changes) {
    large += change.record->out_of_line.bytes;
    if (!change.record->tombstone || change.previous == nullptr) continue;
    large += KeyBytesInRows(change.key->first, change.previous->lease) +
             EncodedBytes(ViewOf(*change.previous));
  }
  if (large > 0) writes.Reserve(large + changes.size() * kRowsBytes);
}

}  // namespace

// Each row exists three times: in the WriteSet, in RocksDB's batch and in the memtable. The key and
// value exist twice more, in the pending change and in its watch event. An out-of-line value is
// never copied.
uint64_t MemoryToDelete(std::string_view key, const RecordView& record) {
  constexpr uint64_t kOverheadBytes = 1300;
  const uint64_t value = record.value_bytes() < kOutOfLineBytesMin ? record.value_bytes() : 0;
  return kOverheadBytes + 3 * (KeyBytesInRows(key, record.lease) + value) +
         2 * (key.size() + value);
}

Batch::Batch(Mvcc& store, ReadAhead* ahead) : store_(store), ahead_(ahead) {
  const MutexLock lock(store.state_mutex_);
  base_ = WithScanCache(store.data_, kBatchScanCacheBytes);
  state_ = store.state_;
  base_revision_ = state_.revision;
  if (store.quotas_ != nullptr) quotas_ = std::make_shared<Quotas>(*store.quotas_);
  lease_count_ = store.leases_.size();
}

// Reads the key's record from the database, ignoring this batch's changes.
KeyRecordPtr Batch::ReadBase(std::string_view key) const {
  if (ahead_ != nullptr) ahead_->BeforeRead();
  absl::StatusOr<std::optional<std::string>> bytes = store_.database_->Get(CurrentKey(key));
  if (!Require(bytes.status()) || !*bytes) return nullptr;
  if (RecordView record; DecodeKeyRecord(**bytes, record)) return CopyKeyRecord(record);
  Require(CorruptStateError("has a malformed record"));
  return nullptr;
}

KeyRecordPtr Batch::Get(std::string_view key) {
  if (const auto at = pending_.find(key); at != pending_.end()) return NewestOf(at->second);
  if (auto found = store_.cache_.Find(key, RecordCache::Origin::kWriter)) {
    return std::move(found->record);
  }
  KeyRecordPtr record = ReadBase(key);
  if (record != nullptr && record->has_value()) {
    store_.cache_.Offer(key, record, base_revision_, RecordCache::Origin::kWriter);
  } else {
    // The key is missing or its value isn't loaded, so remember the result in this batch instead of
    // the cache. A transaction often compares a key and then puts it, and this saves a second read.
    pending_.emplace(std::string(key), PendingKey{.base = record, .versions = {}});
    cost_ += kRowsBytes + key.size();
  }
  return record;
}

KeyRecordPtr Batch::WithValue(KeyRecordPtr record) const {
  if (record == nullptr || record->has_value()) return record;
  if (ahead_ != nullptr) ahead_->BeforeRead();
  absl::StatusOr<KeyRecordPtr> complete = kv::WithValue(*base_, record);
  return Require(complete.status()) ? *std::move(complete) : std::move(record);
}

PendingKeys::value_type& Batch::PendingFor(std::string_view key) {
  // The keys of a lease or a large transaction often ascend, which needs no search.
  const bool is_last = pending_.empty() || pending_.rbegin()->first < key;
  const auto at = is_last ? pending_.end() : pending_.lower_bound(key);
  if (at != pending_.end() && at->first == key) return *at;
  std::optional<RecordCache::Hit> found = store_.cache_.Find(key, RecordCache::Origin::kWriter);
  KeyRecordPtr base = found ? std::move(found->record) : ReadBase(key);
  return *pending_.emplace_hint(at, std::string(key),
                                PendingKey{.base = std::move(base), .versions = {}});
}

KeyIterator Batch::NewIterator(const KeyRange& range, Direction direction, Revision at) const {
  KeyIterator iterator(base_, range, direction, at, base_revision_, &pending_);
  iterator.meter_ = &meter_;
  return iterator;
}

int64_t Batch::Count(const KeyRange& range, Revision at) const {
  int64_t count = 0;
  if (range.empty()) return count;
  if (at < base_revision_) {
    KeyIterator iterator = NewIterator(range, Direction::kAscending, at);
    while (iterator.Next()) ++count;
    // Charge(0) only tests the row limit. Reaching that limit must not fail the whole batch.
    const bool hit_row_limit = !meter_.Charge(0);
    if (!hit_row_limit) Require(iterator.status());
    return count;
  }
  KeyCounts::Sum sum;
  {
    const MutexLock lock(store_.state_mutex_);
    sum = store_.counts_.SumOf(range);
  }
  count = sum.whole;
  // Charge the row limit for the work of SumOf, estimated from the number of keys that it counted.
  meter_.Charge(static_cast<uint64_t>(count / (4 * KeyCounts::kBucketKeysMax)));
  const auto charge = [this](std::string_view key) { meter_.Charge(RowMeter::RowsOf(key)); };
  for (const KeyCounts::Part& end : sum.ends) {
    const absl::StatusOr<int64_t> counted = CountPart(*base_, end, charge);
    if (Require(counted.status())) count += *counted;
  }
  // Adjust the count for the keys that this batch has created or deleted.
  const auto last = range.unbounded() ? pending_.end() : pending_.lower_bound(range.end);
  for (auto key = pending_.lower_bound(range.first); key != last; ++key) {
    meter_.Charge(1);
    if (VersionAt(key->second, at) != nullptr) ++count;
    if (key->second.base != nullptr) --count;
  }
  return count;
}

void Batch::Put(std::string_view key, std::string value, int64_t lease) {
  PendingKeys::value_type& pending = PendingFor(key);
  const KeyRecordPtr old = NewestOf(pending.second);
  const Revision revision = state_.revision + 1;
  auto record = std::make_shared<KeyRecord>();
  record->create = old == nullptr ? revision : old->create;
  record->mod = revision;
  record->version = old == nullptr ? 1 : old->version + 1;
  record->lease = lease;
  record->sub = sub_++;
  record->value = std::move(value);
  Write(pending, std::move(record));
}

void Batch::Import(std::string_view key, KeyRecord record, bool is_new) {
  RaiseRevision(record.mod);
  PendingKeys::value_type& pending =
      is_new ? *pending_.try_emplace(std::string(key)).first : PendingFor(key);
  Write(pending, std::make_shared<KeyRecord>(std::move(record)));
  changes_.back().in_history = state_.revision >= state_.compacted;
}

void Batch::RaiseRevision(Revision revision) {
  KV_CHECK(revision >= state_.revision, "the revision would decrease");
  state_.revision = revision;
}

std::vector<Batch::Deleted> Batch::DeleteRange(const KeyRange& range) {
  std::vector<Deleted> deleted;
  // Fast path for a range that selects a single key, which needs no iterator.
  if (range == KeyRange::FromRequest(range.first, {})) {
    PendingKeys::value_type& pending = PendingFor(range.first);
    KeyRecordPtr old = NewestOf(pending.second);
    if (old == nullptr) return deleted;
    deleted.push_back({.key = range.first, .record = std::move(old)});
    Delete(pending);
    return deleted;
  }
  {
    KeyIterator iterator = NewIterator(range, Direction::kAscending, read_revision());
    while (iterator.Next()) {
      deleted.push_back(
          {.key = std::string(iterator.key()), .record = CopyKeyRecord(iterator.record())});
    }
    Require(iterator.status());
  }
  DeleteAll(deleted);
  return deleted;
}

void Batch::DeleteAll(std::span<const Deleted> keys) {
  auto next = pending_.end();  // The keys ascend, so this hint saves a search for each one.
  for (const Deleted& each : keys) {
    // If the batch has not touched the key yet, each.record is its record in the database.
    next = pending_.try_emplace(next, each.key, PendingKey{.base = each.record, .versions = {}});
    Delete(*next);
    ++next;
  }
}

void Batch::Delete(PendingKeys::value_type& key) {
  auto record = std::make_shared<KeyRecord>();
  record->mod = state_.revision + 1;
  record->sub = sub_++;
  record->tombstone = true;
  Write(key, std::move(record));
}

void Batch::Write(PendingKeys::value_type& key, std::shared_ptr<KeyRecord> record) {
  const KeyRecordPtr old = NewestOf(key.second);
  if (record->lease != 0) attached_[record->lease].push_back(&key);
  state_.keys += (record->tombstone ? 0 : 1) - (old == nullptr ? 0 : 1);
  cost_ += kChangeCost + key.first.size() + record->value.size() +
           (old == nullptr ? 0 : old->value_bytes());
  if (const std::string& value = record->value; value.size() >= kOutOfLineBytesMin) {
    record->out_of_line = {.bytes = static_cast<uint32_t>(value.size()), .checksum = Crc32c(value)};
  }
  if (const auto quota = quotas_ ? quotas_->Find(key.first) : std::nullopt) {
    quotas_->use(*quota).Add({.was_live = old != nullptr,
                              .is_live = !record->tombstone,
                              .value_bytes = record->value_bytes(),
                              .key = key.first,
                              .previous = old ? ViewOf(*old) : RecordView{}});
  }
  changes_.push_back({.key = &key, .record = record, .previous = old});
  key.second.versions.push_back(std::move(record));
}

std::optional<Lease> Batch::FindLease(int64_t id) const {
  const auto at = leases_.find(id);
  return at != leases_.end() ? at->second : store_.FindLease(id);
}

bool Batch::HasLease(int64_t id) const {
  if (const auto at = leases_.find(id); at != leases_.end()) {
    return at->second && !at->second->ended();
  }
  // Avoid store_.FindLease, which copies the lease, because this runs for every put with a lease.
  const MutexLock lock(store_.state_mutex_);
  const auto at = store_.leases_.find(id);
  return at != store_.leases_.end() && !at->second.ended();
}

std::optional<int64_t> Batch::FindLeaseIf(int64_t first, int64_t end,
                                          bool (*matches)(const Lease&)) const {
  for (auto at = leases_.lower_bound(first); at != leases_.end() && at->first < end; ++at) {
    if (at->second && matches(*at->second)) return at->first;
  }
  const MutexLock lock(store_.state_mutex_);
  const auto stored_end = store_.leases_.lower_bound(end);
  for (auto at = store_.leases_.lower_bound(first); at != stored_end; ++at) {
    if (matches(at->second) && !leases_.contains(at->first)) return at->first;
  }
  return std::nullopt;
}

int64_t Batch::CountLeasesOf(const std::string& owner) const {
  const auto at = lease_owners_.find(owner);
  return store_.CountLeasesOf(owner) + (at != lease_owners_.end() ? at->second : 0);
}

void Batch::SetLease(const Lease& lease) {
  EraseLease(lease.id);
  ++lease_count_;
  ++lease_owners_[lease.owner];
  leases_.insert_or_assign(lease.id, lease);
}

void Batch::EraseLease(int64_t id) {
  if (const std::optional<Lease> lease = FindLease(id)) {
    --lease_count_;
    --lease_owners_[lease->owner];
  }
  leases_.insert_or_assign(id, std::nullopt);
}

std::vector<std::string> Batch::AttachedKeys(int64_t lease, size_t max, std::string_view from,
                                             size_t bytes_max) const {
  std::vector<std::string> keys;
  const auto has_lease = [lease](const PendingKey& key) {
    const KeyRecordPtr newest = NewestOf(key);
    return newest != nullptr && newest->lease == lease;
  };
  // Bound the scan, so that it does not step over the tombstones of the following leases.
  const auto rows = base_->Scan(AttachedKey(lease, from), AttachedUpper(lease));
  for (size_t bytes = 0; rows->Valid(); rows->Next()) {
    const std::string_view key = KeyOfAttached(rows->key());
    meter_.Charge(RowMeter::RowsOf(key));
    if (const auto at = pending_.find(key); at != pending_.end() && !has_lease(at->second)) {
      continue;
    }
    keys.emplace_back(key);
    if (keys.size() >= max || bytes > bytes_max) break;
    bytes += key.size();
  }
  Require(rows->status());
  // Add the keys that this batch attached, but none beyond the point where the scan stopped.
  const bool scan_stopped_early = rows->Valid();
  if (const auto at = attached_.find(lease); at != attached_.end()) {
    for (const PendingKeys::value_type* key : at->second) {
      if (key->first < from || (scan_stopped_early && key->first > KeyOfAttached(rows->key()))) {
        continue;
      }
      // If only the smallest key is wanted, don't copy larger ones. Permission checks take this
      // path on every put.
      if (max == 1 && !keys.empty() && key->first >= keys.back()) continue;
      if (has_lease(key->second)) keys.push_back(key->first);
    }
  }
  if (!std::ranges::is_sorted(keys)) std::ranges::sort(keys);
  keys.erase(std::ranges::unique(keys).begin(), keys.end());
  if (keys.size() > max) keys.resize(max);
  return keys;
}

Quotas& Batch::ChangeQuotas() {
  if (quotas_ == nullptr) quotas_ = std::make_shared<Quotas>();
  changes_quotas_ = true;
  return *quotas_;
}

void Batch::SetSession(uint64_t id, std::optional<std::string> row) {
  cost_ += kRowsBytes;
  sessions_.insert_or_assign(id, std::move(row));
}

void Batch::SetMetadata(std::string_view name, std::optional<std::string> value) {
  metadata_.insert_or_assign(std::string(name), std::move(value));
}

void Batch::Finish() {
  if (sub_ > 0) ++state_.revision;
  sub_ = 0;
}

absl::StatusOr<std::vector<RevisionEvents>> Batch::Events() const {
  std::vector<RevisionEvents> revisions;
  uint64_t previous_bytes = 0;
  std::span<const Change> rest = changes_;
  ReadAhead ahead(store_, [&rest](ReadAhead& upcoming) {
    for (const Change& change : rest) {
      if (change.previous != nullptr) upcoming.AddValue(ViewOf(*change.previous));
    }
  });
  for (; !rest.empty(); rest = rest.subspan(1)) {
    const Change& change = rest.front();
    if (revisions.empty() || revisions.back().revision != change.record->mod) {
      revisions.push_back({.revision = change.record->mod, .events = {}});
      previous_bytes = 0;
    }
    KeyRecordPtr previous = change.previous;
    // If the key changed twice in one revision, report the version from before that revision.
    if (previous != nullptr && previous->mod == change.record->mod) {
      previous = VersionAt(change.key->second, change.record->mod - 1);
    }
    ASSIGN_OR_RETURN(previous,
                     WithPreviousValue(*base_, std::move(previous), previous_bytes, ahead));
    revisions.back().events.push_back(
        {.key = change.key->first, .record = change.record, .previous = std::move(previous)});
  }
  return revisions;
}

// Whether `change` gets a row in the milestone table (key_record.h). If a key has several eligible
// changes in one revision, only the first gets a row, because HistoryReader walks back from there
// to the version before the revision.
bool Batch::HasMilestone(const Change& change) const {
  if (!IsMilestone(*change.record)) return false;
  // An import may split a revision across batches, so check for a milestone in the database too.
  if (change.record->mod == base_revision_) {
    const auto earlier = base_->Get(MilestoneKey(change.key->first, base_revision_));
    if (!Require(earlier.status()) || earlier->has_value()) return false;
  }
  const auto& versions = change.key->second.versions;
  return std::none_of(versions.rbegin(), versions.rend(), [&change](const KeyRecordPtr& version) {
    return version->mod == change.record->mod && version->sub < change.record->sub &&
           IsMilestone(*version);
  });
}

void Batch::Rows::Put(std::string_view key, std::string_view head, std::string_view rest) {
  writes.Put(key, head, rest);
  grown += static_cast<int64_t>(key.size() + head.size() + rest.size());
}

void Batch::Rows::Replace(size_t bytes) {
  grown -= static_cast<int64_t>(bytes);
  replaced += bytes;
}

Batch::WrittenKeys Batch::Written() const {
  WrittenKeys written;
  written.reserve(pending_.size());
  for (const PendingKeys::value_type& key : pending_) {
    if (!key.second.versions.empty()) written.push_back(&key);
  }
  return written;
}

// Encodes the batch as database writes. Each table's rows are added in sorted order, because the
// memtable inserts a row faster if it follows the previous row of the same table.
Batch::Rows Batch::EncodeRows(const WrittenKeys& written, WriteSet empty) const {
  Rows rows{.writes = std::move(empty)};
  WriteSet& writes = rows.writes;
  ReserveRows(changes_, writes);
  std::string row;
  for (const PendingKeys::value_type* each : written) {
    const auto& [key, pending] = *each;
    row.clear();
    AppendCurrentKey(row, key);
    if (pending.base != nullptr) rows.Replace(row.size() + EncodedBytes(ViewOf(*pending.base)));
    if (!pending.versions.back()->tombstone) {
      const EncodedRecord record(ViewOf(*pending.versions.back()));
      rows.Put(row, record.head(), record.value());
    } else if (pending.base != nullptr) {
      writes.Delete(row);
    }
  }
  for (const PendingKeys::value_type* each : written) {
    const auto& [key, pending] = *each;
    const int64_t before = pending.base != nullptr ? pending.base->lease : 0;
    const int64_t after = pending.versions.back()->lease;  // A tombstone has no lease.
    if (before == after) continue;
    if (before != 0) {
      const std::string detached = AttachedKey(before, key);
      writes.Delete(detached);
      rows.Replace(detached.size());
    }
    if (after != 0) rows.Put(AttachedKey(after, key), {});
  }
  WriteLeases(leases_, writes);
  for (const auto& [id, session] : sessions_) {
    session ? writes.Put(SessionKey(id), *session) : writes.Delete(SessionKey(id));
  }
  EncodeChanges(rows);
  for (const auto& [name, value] : metadata_) {
    value ? writes.Put(MetadataKey(name), *value) : writes.Delete(MetadataKey(name));
  }
  return rows;
}

// Encodes the tables that are keyed by the change: history, milestones and large values.
void Batch::EncodeChanges(Rows& rows) const {
  std::string row;
  std::string bytes;
  for (const Change& change : changes_) {
    if (!change.in_history) continue;
    const KeyRecord& record = *change.record;
    row.clear();
    bytes.clear();
    AppendHistoryKey(row, record.mod, record.sub);
    const std::string_view previous_value = AppendHistoryHead(
        bytes, {.was_live = change.previous != nullptr,
                .is_live = !record.tombstone,
                .milestone = HasMilestone(change),
                .value_bytes = record.value_bytes(),
                .key = change.key->first,
                .previous = change.previous ? ViewOf(*change.previous) : RecordView{}});
    rows.Put(row, bytes, previous_value);
  }
  for (const Change& change : changes_) {
    const KeyRecord& record = *change.record;
    if (!change.in_history || !HasMilestone(change)) continue;
    rows.Put(MilestoneKey(change.key->first, record.mod), EncodeMilestone(record.sub));
  }
  for (const Change& change : changes_) {
    const KeyRecord& record = *change.record;
    if (record.out_of_line) rows.Put(ValueKey(record.mod, record.sub), record.value);
  }
  for (const Change& change : changes_) {
    // If a change has no history row, delete the value that it replaced now, because no compaction
    // will find it later.
    if (change.in_history || change.previous == nullptr || !change.previous->out_of_line) continue;
    row = ValueKey(change.previous->mod, change.previous->sub);
    rows.writes.Delete(row);
    rows.Replace(row.size() + change.previous->out_of_line.bytes);
  }
}

}  // namespace kv
