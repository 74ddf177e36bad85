#include "storage/mvcc/mvcc.h"

#include <algorithm>
#include <cmath>
#include <utility>

#include "base/check.h"
#include "base/coverage.h"
#include "base/status.h"
#include "storage/disk/disk_error.h"
#include "storage/disk/files.h"
#include "storage/mvcc/history_reader.h"

namespace kv {
namespace {

constexpr char kStateKind[] = "kvd state";
constexpr std::string_view kFormatRow = "format";
constexpr std::string_view kAppliedStateRow = "head";
constexpr std::string_view kCountsRow = "counts";  // The revision of the stored KeyCounts.

// Commit persists the key counts after this many key changes, provided that there were also at
// least 8 changes per dirty bucket. This bounds the history that LoadCounts replays after a crash.
constexpr size_t kChangesUnpersistedMin = 16384;
constexpr size_t kReusedWriteBytesMax = size_t{1} << 20;

std::string EncodeAppliedState(const AppliedState& state) {
  std::string out;
  out.reserve(7 * sizeof(uint64_t));
  PutU64(out, state.applied.index);
  PutU64(out, state.applied.term);
  PutU64(out, static_cast<uint64_t>(state.revision));
  PutU64(out, static_cast<uint64_t>(state.compacted));
  PutU64(out, static_cast<uint64_t>(state.keys));
  PutU64(out, state.digest);
  if (state.time_ms != 0) PutU64(out, static_cast<uint64_t>(state.time_ms));
  return out;
}

absl::StatusOr<AppliedState> DecodeAppliedState(std::string_view bytes) {
  ByteReader reader(bytes);
  AppliedState state;
  state.applied.index = reader.U64();
  state.applied.term = reader.U64();
  state.revision = static_cast<Revision>(reader.U64());
  state.compacted = static_cast<Revision>(reader.U64());
  state.keys = static_cast<int64_t>(reader.U64());
  state.digest = reader.U64();
  if (!reader.AtEnd()) state.time_ms = static_cast<int64_t>(reader.U64());
  if (!reader.AtEnd() || state.revision < 1 || state.compacted > state.revision || state.keys < 0) {
    return CorruptStateError("has a malformed applied position");
  }
  return state;
}

}  // namespace

absl::Status CorruptStateError(std::string_view what) {
  return DiskError(DataLoss(
      "the state database (member/state-* in the data directory) is corrupt: it {}", what));
}

absl::Status MalformedRowError(std::string_view table) {
  return CorruptStateError(fmt::format("has a malformed row in the {} table", table));
}

absl::Status CompactedError() {
  return OutOfRange("etcdserver: mvcc: required revision has been compacted");
}
absl::Status FutureRevisionError() {
  return OutOfRange("etcdserver: mvcc: required revision is a future revision");
}

absl::StatusOr<AppliedState> ReadAppliedState(const DatabaseView& data) {
  ASSIGN_OR_RETURN(const std::optional<std::string> row, data.Get(MetadataKey(kAppliedStateRow)));
  if (!row) return CorruptStateError("is missing the applied position");
  return DecodeAppliedState(*row);
}

std::string Mvcc::EncodeCompaction(const Compaction& compaction) {
  std::string out;
  PutU64(out, static_cast<uint64_t>(compaction.finished));
  PutU64(out, static_cast<uint64_t>(compaction.target));
  PutU64(out, static_cast<uint64_t>(compaction.next.revision));
  PutU32(out, compaction.next.sub);
  return out;
}

absl::StatusOr<Mvcc::Compaction> Mvcc::DecodeCompaction(std::string_view bytes) {
  ByteReader reader(bytes);
  Compaction compaction;
  compaction.finished = static_cast<Revision>(reader.U64());
  compaction.target = static_cast<Revision>(reader.U64());
  compaction.next.revision = static_cast<Revision>(reader.U64());
  compaction.next.sub = reader.U32();
  if (!reader.AtEnd()) return CorruptStateError("has a malformed compaction row");
  return compaction;
}

absl::Status Mvcc::Create(Database& database, Position applied,
                          const std::map<std::string, std::string, std::less<>>& metadata) {
  WriteSet writes;
  writes.Put(MetadataKey(kFormatRow), EncodeRecord({.kind = kStateKind}));
  writes.Put(MetadataKey(kSizeRow), EncodeU64(0));
  AppliedState state;
  state.applied = applied;
  writes.Put(MetadataKey(kAppliedStateRow), EncodeAppliedState(state));
  writes.Put(MetadataKey(kCompactionRow), EncodeCompaction({}));
  for (const auto& [name, value] : metadata) writes.Put(MetadataKey(name), value);
  RETURN_IF_ERROR(database.Write(writes, Sync::kNo));
  return database.Flush();
}

absl::Status Mvcc::ConvertForNewCluster(Database& database, const NewCluster& cluster) {
  const std::shared_ptr<const DatabaseView> data = database.View();
  ASSIGN_OR_RETURN(AppliedState state, ReadAppliedState(*data));
  const Revision before = state.revision;
  state.applied = cluster.applied;
  state.digest = 0;
  // Forget the time of the old cluster's last command. Otherwise, backups of the new cluster would
  // claim to cover a time before it existed.
  state.time_ms = 0;
  state.revision += static_cast<Revision>(cluster.bump);
  if (cluster.mark_compacted) state.compacted = state.revision;

  constexpr size_t kWriteBytes = size_t{1} << 20;
  WriteSet writes;
  writes.Put(MetadataKey(kAppliedStateRow), EncodeAppliedState(state));
  for (const auto& [name, value] : cluster.metadata) writes.Put(MetadataKey(name), value);
  // kCountsRow holds the revision at which the key counts were saved. If they are up to date, mark
  // them as valid for the new revision too. Otherwise, Open will update them.
  ASSIGN_OR_RETURN(const std::optional<std::string> counts, data->Get(MetadataKey(kCountsRow)));
  if (counts == EncodeU64(static_cast<uint64_t>(before))) {
    writes.Put(MetadataKey(kCountsRow), EncodeU64(static_cast<uint64_t>(state.revision)));
  }
  // Lease::granted tells apart leases that reuse an ID. It is an index in the old log, so replace
  // it with the index at which the new log begins, where no later lease can be granted.
  ASSIGN_OR_RETURN(auto leases, ReadLeases(*data));
  for (auto& [id, lease] : leases) {
    lease.granted = cluster.applied.index;
    writes.Put(LeaseKey(id), EncodeLease(lease));
    if (writes.bytes() < kWriteBytes) continue;
    RETURN_IF_ERROR(database.Write(writes, Sync::kNo));
    writes.Clear();
  }
  // A session's ID is an index in the old log too, and its client may have seen writes that are
  // lost.
  const auto sessions = data->Scan(SessionKey(0), SessionUpper());
  for (; sessions->Valid(); sessions->Next()) writes.Delete(sessions->key());
  RETURN_IF_ERROR(sessions->status());
  if (!writes.empty()) RETURN_IF_ERROR(database.Write(writes, Sync::kNo));
  return database.Flush();
}

absl::StatusOr<std::shared_ptr<Mvcc>> Mvcc::Open(std::shared_ptr<Database> database,
                                                 const MvccOptions& options) {
  // make_shared cannot call the private constructor.
  std::shared_ptr<Mvcc> store(new Mvcc(std::move(database), options));
  RETURN_IF_ERROR(store->Load());
  const MutexLock lock(store->write_mutex_);
  RETURN_IF_ERROR(store->SplitOversized());
  RETURN_IF_ERROR(store->PersistCounts());
  return store;
}

Mvcc::Mvcc(std::shared_ptr<Database> database, const MvccOptions& options)
    : database_(std::move(database)),
      read_ahead_(options.read_ahead),
      cache_bytes_(options.cache_bytes),
      cache_(options.cache_bytes, options.cache_hash),
      data_(database_->View()) {}

absl::Status Mvcc::Load() {
  const MutexLock lock(state_mutex_);
  ASSIGN_OR_RETURN(const auto format, data_->Get(MetadataKey(kFormatRow)));
  if (!format) return CorruptStateError("is empty or was not created by kvd");
  RETURN_IF_ERROR(DecodeRecord(*format, kStateKind, "the state database").status());
  ASSIGN_OR_RETURN(state_, ReadAppliedState(*data_));
  revision_ = state_.revision;
  ASSIGN_OR_RETURN(const auto compaction, data_->Get(MetadataKey(kCompactionRow)));
  if (!compaction) return CorruptStateError("is missing the compaction state");
  ASSIGN_OR_RETURN(compaction_, DecodeCompaction(*compaction));
  ASSIGN_OR_RETURN(const bool has_counts, LoadCounts());
  if (!has_counts) RETURN_IF_ERROR(RebuildCounts());
  ASSIGN_OR_RETURN(const auto long_keys, data_->Get(MetadataKey(kLongKeysRow)));
  if (long_keys) counts_.NoteLongKey();
  ASSIGN_OR_RETURN(quotas_, ReadQuotas(*data_, state_.revision));
  ASSIGN_OR_RETURN(leases_, ReadLeases(*data_));
  for (const auto& [id, lease] : leases_) ++lease_owners_[lease.owner];
  lease_bytes_ = kLeaseBytes * leases_.size();
  ASSIGN_OR_RETURN(const auto size, data_->Get(MetadataKey(kSizeRow)));
  if (!size) return CorruptStateError("is missing the data size");
  row_bytes_ = ByteReader(*size).U64();
  return absl::OkStatus();
}

// Loads the persisted key counts, and replays the later history, because a crash may have left them
// behind the applied state. Returns false if the counts must be rebuilt.
absl::StatusOr<bool> Mvcc::LoadCounts() {
  ASSIGN_OR_RETURN(const std::optional<std::string> row, data_->Get(MetadataKey(kCountsRow)));
  if (!row) return false;
  ByteReader reader(*row);
  const auto revision = static_cast<Revision>(reader.U64());
  if (!reader.AtEnd() || revision > state_.revision || revision < state_.compacted) {
    return false;
  }
  const auto rows = data_->Scan(BucketLower(), BucketUpper());
  for (; rows->Valid(); rows->Next()) {
    if (!counts_.Load(rows->key(), rows->value())) return false;
  }
  RETURN_IF_ERROR(rows->status());
  bool consistent = true;
  const auto replay = [&](ChangeId,
                          const HistoryRow& change) ABSL_EXCLUSIVE_LOCKS_REQUIRED(state_mutex_) {
    const int64_t delta = (change.is_live ? 1 : 0) - (change.was_live ? 1 : 0);
    if (consistent && delta != 0) consistent = counts_.Add(change.key, delta);
  };
  RETURN_IF_ERROR(VisitHistory(*data_, revision + 1, state_.revision, replay));
  return consistent && counts_.keys() == state_.keys;
}

absl::Status Mvcc::RebuildCounts() {
  counts_ = KeyCounts();
  const auto rows = data_->Scan(BucketLower(), BucketUpper());
  for (; rows->Valid(); rows->Next()) counts_.Forget(rows->key());
  RETURN_IF_ERROR(rows->status());
  const KeyRange all = KeyRange::Everything();
  const auto keys = data_->Scan(CurrentLower(all), CurrentUpper(all));
  for (; keys->Valid(); keys->Next()) counts_.Append(KeyOfCurrent(keys->key()));
  RETURN_IF_ERROR(keys->status());
  if (counts_.keys() != state_.keys) {
    return CorruptStateError(
        fmt::format("has {} keys, but its metadata records {}", counts_.keys(), state_.keys));
  }
  return absl::OkStatus();
}

absl::StatusOr<std::map<int64_t, Lease>> Mvcc::ReadLeases(const DatabaseView& data) {
  std::map<int64_t, Lease> leases;
  const auto rows = data.Scan(LeaseLower(), LeaseUpper());
  for (; rows->Valid(); rows->Next()) {
    const std::optional<int64_t> id = ParseLeaseKey(rows->key());
    std::optional<Lease> lease;
    if (id) lease = DecodeLease(*id, rows->value());
    if (!lease) return CorruptStateError("has a malformed lease");
    leases.emplace(*id, *lease);
  }
  RETURN_IF_ERROR(rows->status());
  return leases;
}

std::optional<Lease> Mvcc::FindLease(int64_t id) const {
  const MutexLock lock(state_mutex_);
  const auto at = leases_.find(id);
  if (at == leases_.end()) return std::nullopt;
  return at->second;
}

std::vector<Lease> Mvcc::Leases(int64_t from, size_t most) const {
  std::vector<Lease> leases;
  const MutexLock lock(state_mutex_);
  leases.reserve(std::min(most, leases_.size()));
  for (auto at = leases_.lower_bound(from); at != leases_.end() && leases.size() < most; ++at) {
    leases.push_back(at->second);
  }
  return leases;
}

int64_t Mvcc::CountAtLeast(const KeyRange& range) const {
  const MutexLock lock(state_mutex_);
  return counts_.SumOf(range).whole;
}

absl::StatusOr<Footprint> Mvcc::Measure(const KeyRange& range) const {
  constexpr int64_t kRowsMax = 1024;
  constexpr int64_t kStrataMax = 64;
  const View view = Latest(&range);
  Footprint size;
  ASSIGN_OR_RETURN(size.keys, view.Count(range));
  size.estimated = size.keys > kRowsMax;
  std::vector<KeyCounts::Stratum> strata = {{range.first, size.keys}};
  if (size.estimated) {
    const MutexLock lock(state_mutex_);
    strata = counts_.Strata(range, kStrataMax);
  }
  // Sample each stratum's first keys, and weight their average size by the stratum's key count.
  double keys = 0;
  double bytes = 0;
  for (size_t i = 0; i < strata.size(); ++i) {
    const KeyRange part{strata[i].first, i + 1 < strata.size() ? strata[i + 1].first : range.end};
    KeyIterator iterator = view.NewIterator(part, Direction::kAscending);
    int64_t rows = 0;
    uint64_t row_bytes = 0;
    for (; rows < kRowsMax / std::ssize(strata) && iterator.Next(); ++rows) {
      row_bytes += iterator.key().size() + iterator.record().value_bytes();
    }
    RETURN_IF_ERROR(iterator.status());
    if (rows == 0) continue;
    const auto weight = static_cast<double>(strata[i].keys);
    keys += weight;
    bytes += weight * static_cast<double>(row_bytes) / static_cast<double>(rows);
  }
  if (keys > 0) {
    size.bytes = static_cast<uint64_t>(std::round(bytes / keys * static_cast<double>(size.keys)));
  }
  return size;
}

size_t Mvcc::lease_count() const {
  const MutexLock lock(state_mutex_);
  return leases_.size();
}

int64_t Mvcc::CountLeasesOf(const std::string& owner) const {
  const MutexLock lock(state_mutex_);
  const auto at = lease_owners_.find(owner);
  return at != lease_owners_.end() ? at->second : 0;
}

std::map<std::string, int64_t> Mvcc::LeaseOwners() const {
  const MutexLock lock(state_mutex_);
  return lease_owners_;
}

std::shared_ptr<const Quotas> Mvcc::quotas() const {
  const MutexLock lock(state_mutex_);
  return quotas_;
}

AppliedState Mvcc::applied_state() const {
  const MutexLock lock(state_mutex_);
  return state_;
}

View Mvcc::Latest(const KeyRange* counted) const {
  const MutexLock lock(state_mutex_);
  View view(shared_from_this(), data_, state_, state_.revision);
  view.quotas_ = quotas_;
  if (counted != nullptr) {
    view.prepared_ = View::PreparedCount{.range = *counted, .sum = counts_.SumOf(*counted)};
  }
  return view;
}

absl::StatusOr<View> Mvcc::At(Revision revision, const KeyRange* counted) const {
  View view = Latest(counted);
  if (revision <= 0 || revision == view.state_.revision) return view;
  if (revision > view.state_.revision) return FutureRevisionError();
  if (revision < view.state_.compacted) {
    COVER("mvcc.read_of_compacted_revision");
    return CompactedError();
  }
  view.revision_ = revision;
  return view;
}

std::optional<Mvcc::Current> Mvcc::FindCached(std::string_view key) const {
  const Revision revision = revision_.load(std::memory_order_acquire);
  // Commit updates the cache before revision_. An entry newer than `revision` therefore belongs to
  // a Commit that is still in progress, and counts as a miss. Any other entry is current at
  // `revision`.
  auto found = cache_.Find(key);
  if (!found || found->since > revision) return std::nullopt;
  return Current{.record = std::move(found->record), .revision = revision};
}

std::optional<Mvcc::Current> Mvcc::FindCurrent(std::string_view key) const {
  if (std::optional<Current> cached = FindCached(key)) return cached;
  const View view = Latest();
  const absl::StatusOr<std::optional<std::string>> bytes =
      view.data_->GetFromMemory(CurrentKey(key));
  if (!bytes.ok()) return std::nullopt;
  Current current{.record = nullptr, .revision = view.revision()};
  if (*bytes) {
    RecordView record;
    if (!DecodeKeyRecord(**bytes, record) || !record.has_value()) return std::nullopt;
    current.record = CopyKeyRecord(record);
  }
  cache_.Offer(key, current.record, current.revision);
  return current;
}

absl::StatusOr<Mvcc::Current> Mvcc::GetCurrent(std::string_view key) const {
  if (std::optional<Current> cached = FindCached(key)) return *std::move(cached);
  const View view = Latest();
  ASSIGN_OR_RETURN(KeyRecordPtr record, view.Get(key));
  return Current{.record = std::move(record), .revision = view.revision()};
}

absl::StatusOr<AppliedState> Mvcc::DurableState() const {
  ASSIGN_OR_RETURN(const std::optional<std::string> row,
                   database_->GetPersisted(MetadataKey(kAppliedStateRow)));
  if (!row) return CorruptStateError("has no applied position on disk");
  return DecodeAppliedState(*row);
}

Revision Mvcc::compaction_finished() const {
  const MutexLock lock(state_mutex_);
  return compaction_.finished;
}

absl::Status Mvcc::Commit(Batch batch, Position applied, uint64_t digest) {
  KV_CHECK(batch.sub_ == 0, "Batch::Finish was not called");
  batch.state_.applied = applied;
  batch.state_.digest = digest;
  if (batch.changes_quotas_) {
    batch.SetMetadata(kQuotasRow, batch.quotas_->Encode(batch.revision()));
    if (batch.quotas_->size() == 0) batch.quotas_.reset();
  }
  const Batch::WrittenKeys written = batch.Written();
  auto [writes, grown, replaced] = batch.EncodeRows(written, std::exchange(spare_writes_, {}));
  RETURN_IF_ERROR(batch.status());
  writes.Put(MetadataKey(kAppliedStateRow), EncodeAppliedState(batch.state_));

  const MutexLock lock(write_mutex_);
  const uint64_t row_bytes = row_bytes_ + static_cast<uint64_t>(grown);
  deleted_bytes_ += replaced;
  writes.Put(MetadataKey(kSizeRow), EncodeU64(row_bytes));
  RETURN_IF_ERROR(database_->Write(writes, Sync::kNo));
  row_bytes_ = row_bytes;
  if (writes.bytes() <= kReusedWriteBytesMax) {
    writes.Clear();
    spare_writes_ = std::move(writes);
  }
  const bool compacts = applied_state().compacted != batch.state_.compacted;
  UpdateCache(written);
  Publish(batch, written);
  changes_since_persisted_ += batch.changes_.size();
  RETURN_IF_ERROR(SplitOversized());
  // Open catches the counts up from the history, so persist them before compaction deletes it.
  if (compacts) return PersistCounts();
  if (changes_since_persisted_ < kChangesUnpersistedMin) return absl::OkStatus();
  size_t dirty_buckets = 0;
  {
    const MutexLock state_lock(state_mutex_);
    dirty_buckets = counts_.dirty();
  }
  if (changes_since_persisted_ < 8 * dirty_buckets) return absl::OkStatus();
  return PersistCounts();
}

void Mvcc::UpdateCache(const Batch::WrittenKeys& written) {
  constexpr size_t kGroupKeys = 32;
  for (std::span rest = written; !rest.empty();) {
    const std::span group = rest.first(std::min(kGroupKeys, rest.size()));
    rest = rest.subspan(group.size());
    // Writing the database has pushed the entries out of the CPU cache.
    absl::InlinedVector<std::string_view, kGroupKeys> keys;
    for (const PendingKeys::value_type* each : group) keys.push_back(each->first);
    cache_.Prefetch(keys);
    for (const PendingKeys::value_type* each : group) {
      const KeyRecordPtr& last = each->second.versions.back();
      cache_.Set(each->first, last->tombstone ? nullptr : last, last->mod);
    }
  }
}

void Mvcc::Publish(const Batch& batch, const Batch::WrittenKeys& written) {
  // `data` receives the old view. It is declared before the lock so that it is destroyed after the
  // unlock, because its destructor locks a database mutex.
  std::shared_ptr<const DatabaseView> data = database_->View();
  const MutexLock lock(state_mutex_);
  data_.swap(data);
  state_ = batch.state_;
  quotas_ = batch.quotas_;
  for (const PendingKeys::value_type* each : written) {
    const auto& [key, pending] = *each;
    const int64_t delta =
        (pending.versions.back()->tombstone ? 0 : 1) - (pending.base != nullptr ? 1 : 0);
    if (delta != 0) KV_CHECK(counts_.Add(key, delta), "a bucket has a negative number of keys");
  }
  KV_CHECK(counts_.keys() == state_.keys, "the key counts do not match the applied state");
  for (const auto& [id, lease] : batch.leases_) {
    if (lease) {
      leases_.insert_or_assign(id, *lease);
    } else {
      leases_.erase(id);
    }
  }
  for (const auto& [owner, difference] : batch.lease_owners_) {
    int64_t& count = lease_owners_[owner];
    count += difference;
    if (count == 0) lease_owners_.erase(owner);
  }
  lease_bytes_ = kLeaseBytes * leases_.size();
  revision_.store(state_.revision, std::memory_order_release);
}

// Splits each oversized bucket of the key counts (counts.h) in half. Holding write_mutex_ keeps the
// counts consistent with the scanned rows.
absl::Status Mvcc::SplitOversized() {
  while (can_split_) {
    std::optional<KeyCounts::Oversized> bucket;
    std::shared_ptr<const DatabaseView> data;
    {
      const MutexLock lock(state_mutex_);
      bucket = counts_.FindOversized();
      data = data_;
    }
    if (!bucket) return absl::OkStatus();
    int64_t left_keys = bucket->keys / 2;
    const auto keys = data->Scan(CurrentLower(bucket->range), CurrentUpper(bucket->range));
    for (int64_t passed = 0; passed < left_keys && keys->Valid(); ++passed) keys->Next();
    std::string middle(keys->Valid() ? KeyOfCurrent(keys->key()) : "");
    // If the middle key is long, split at the next short key instead, because every change to a
    // bucket compares or copies its first key.
    for (int64_t position = left_keys; middle.size() >= kLongKeyBytes && keys->Valid();
         keys->Next(), ++position) {
      if (keys->key().size() > kLongKeyBytes) continue;
      middle = KeyOfCurrent(keys->key());
      left_keys = position;
    }
    // On corruption, stop splitting rather than fail the write. Large buckets only slow counting.
    can_split_ = !absl::IsDataLoss(keys->status());
    if (!can_split_) break;
    RETURN_IF_ERROR(keys->status());
    KV_CHECK(!middle.empty(), "a bucket has fewer keys than its count");
    const MutexLock lock(state_mutex_);
    counts_.Split(bucket->range.first, std::move(middle), bucket->keys - left_keys);
  }
  return absl::OkStatus();
}

// Writes the key counts and the quota usage.
absl::Status Mvcc::PersistCounts() {
  changes_since_persisted_ = 0;
  WriteSet writes;
  if (const auto table = quotas()) {
    writes.Put(MetadataKey(kQuotasRow), table->Encode(revision_));
  }
  {
    const MutexLock lock(state_mutex_);
    counts_.Persist(writes);
    writes.Put(MetadataKey(kCountsRow), EncodeU64(static_cast<uint64_t>(state_.revision)));
  }
  return database_->Write(writes, Sync::kNo);
}

uint64_t Mvcc::data_bytes() const { return row_bytes_ + lease_bytes_; }

DatabaseMemory Mvcc::Memory() const {
  DatabaseMemory memory = database_->Memory();
  memory.caches += cache_.bytes();
  return memory;
}

void Mvcc::SetCacheSize(CacheSize size) {
  cache_.SetLimit(CacheBytes(cache_bytes_, size), database_->SetCacheSize(size));
}

absl::Status Mvcc::SetLocalMetadata(std::string_view name, std::string_view value) {
  WriteSet writes;
  writes.Put(MetadataKey(name), value);
  const MutexLock lock(write_mutex_);
  return WriteAndRenewView(writes);
}

absl::Status Mvcc::WriteAndRenewView(const WriteSet& writes) {
  RETURN_IF_ERROR(database_->Write(writes, Sync::kNo));
  std::shared_ptr<const DatabaseView> after = database_->View();
  const MutexLock state_lock(state_mutex_);
  data_.swap(after);
  return absl::OkStatus();
}

absl::Status Mvcc::Flush() {
  {
    const MutexLock lock(write_mutex_);
    if (changes_since_persisted_ > 0) RETURN_IF_ERROR(PersistCounts());
  }
  return database_->Flush();
}

absl::StatusOr<View> Mvcc::Checkpoint(const std::string& path) {
  RETURN_IF_ERROR(Flush());
  ASSIGN_OR_RETURN(std::shared_ptr<const DatabaseView> copy, database_->Checkpoint(path));
  // RocksDB may have flushed newer writes in the meantime, so read the position from the copy.
  ASSIGN_OR_RETURN(const AppliedState state, ReadAppliedState(*copy));
  return View(shared_from_this(), std::move(copy), state, state.revision);
}

}  // namespace kv
