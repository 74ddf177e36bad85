// The multi-version key-value store: every key at every uncompacted revision, in one Database.
//
// Mvcc owns the database, the record cache and the key counts. The apply loop is the only thread
// that writes commands, using Batch and Commit. Any thread may read through a View. Compactions and
// flushes may also run on other threads, because Mvcc serializes all database writes. The tables
// are listed in keys.h, and storage/README.md describes their format.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/container/inlined_vector.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "base/entry.h"
#include "base/mutex.h"
#include "storage/db/database.h"
#include "storage/mvcc/counts.h"
#include "storage/mvcc/history_reader.h"
#include "storage/mvcc/key_record.h"
#include "storage/mvcc/keys.h"
#include "storage/mvcc/quotas.h"
#include "storage/mvcc/read_ahead.h"
#include "storage/mvcc/record_cache.h"
#include "storage/mvcc/values.h"

namespace kv {

class Mvcc;

// Errors for a read at a revision that has been compacted or does not exist yet.
absl::Status CompactedError();
absl::Status FutureRevisionError();

// Returns the error for a corrupt state database. `what` is a phrase like "has a malformed lease".
absl::Status CorruptStateError(std::string_view what);
absl::Status MalformedRowError(std::string_view table);

// A summary of the store after the last applied entry, written atomically with that entry.
struct AppliedState {
  Position applied;
  Revision revision = 1;    // The revision of the last command that changed a key.
  Revision compacted = -1;  // Reads below this revision fail. It is -1 before any compaction.
  int64_t keys = 0;         // Number of live keys at `revision`.
  uint64_t digest = 0;      // Checksum chain over all applied entries, computed by KvStateMachine.
  int64_t time_ms = 0;      // Command.time_ms of the last command, or 0 if it is unknown.

  friend bool operator==(const AppliedState&, const AppliedState&) = default;
};
// Names of the metadata rows (keys.h) that CompactStep updates.
inline constexpr std::string_view kCompactionRow = "compaction";
inline constexpr std::string_view kSizeRow = "size";
absl::StatusOr<AppliedState> ReadAppliedState(const DatabaseView& data);

enum class Direction { kAscending, kDescending };

// A key that the current batch has read or written. `versions` is empty if it was only read.
struct PendingKey {
  KeyRecordPtr base;  // The record in the database, or null if the key is not there.
  // The batch's versions and tombstones, oldest first.
  absl::InlinedVector<KeyRecordPtr, 1> versions;
};
using PendingKeys = std::map<std::string, PendingKey, std::less<>>;

// Measures and limits the cost of a batch's reads, in rows.
struct RowMeter {
  static constexpr uint64_t kBytesPerRow = 256;  // Long keys and large values count as more rows.
  static uint64_t RowsOf(std::string_view key) { return 1 + key.size() / kBytesPerRow; }
  bool Charge(uint64_t more);  // Adds to `rows`. Returns false once `*left` has run out.

  uint64_t rows = 0;
  uint64_t* left = nullptr;  // The remaining row budget, or null if unlimited (Batch::LimitRows).
};

// Iterates over the live keys of a range, in order.
class KeyIterator {
 public:
  // Moves to the first or next key. Returns false at the end and after an error. The key and the
  // record are valid until the next call, or until the iterator is moved.
  bool Next();
  std::string_view key() const { return key_; }
  const RecordView& record() const { return record_; }  // An out-of-line value is not loaded yet.
  bool ReadValue();  // Loads the value into record(). Returns false on error.
  const absl::Status& status() const { return status_; }

 private:
  friend class View;
  friend class Batch;
  // Iterates over the keys that were live at revision `at`, in a `view` whose newest revision is
  // `latest`. `pending`, if not null, is overlaid on the view and must outlive the iterator.
  KeyIterator(std::shared_ptr<const DatabaseView> view, KeyRange range, Direction direction,
              Revision at, Revision latest, const PendingKeys* pending);

  bool Precedes(std::string_view a, std::string_view b) const;  // In iteration order.
  void CheckError(const Cursor& cursor);
  void Advance(Cursor& cursor) const;
  void AdvancePending();
  bool FindKey();
  void SkipKey();
  const PendingKeys::value_type* NextPendingKey() const;
  void ReadMilestone();
  bool ChargeRows(uint64_t rows);
  bool Resolve();
  bool ResolvePast(std::optional<ChangeId> later);

  std::shared_ptr<const DatabaseView> view_;
  KeyRange range_;
  Direction direction_;
  Revision at_;

  std::unique_ptr<Cursor> current_;
  // Finds the keys that were deleted after at_. Null if at_ is the latest revision.
  std::unique_ptr<Cursor> milestones_;
  MilestoneId milestone_;      // The position of milestones_.
  RowMeter* meter_ = nullptr;  // Null unless a Batch created the iterator.
  // The remaining pending keys. A descending iterator takes them from the back.
  PendingKeys::const_iterator pending_begin_;
  PendingKeys::const_iterator pending_end_;

  bool started_ = false;
  std::string_view key_;
  // Which of the three merged sources are positioned at key_.
  bool in_current_ = false;
  bool in_milestones_ = false;
  const PendingKey* in_pending_ = nullptr;
  RecordView record_;
  HistoryReader past_;  // Backs record_ if it is an old version.
  std::string value_;   // Backs record_.value if ReadValue had to load it.
  absl::Status status_;
};

// One change of a key, as watchers see it.
struct KeyEvent {
  std::string key;
  KeyRecordPtr record;  // The new version; a tombstone for a deletion.
  // The version before this revision, or null if the key did not exist or that version is
  // compacted. Its value is omitted if it is stored out of line and the revision's previous values
  // already total kPreviousBytesMax (values.h).
  KeyRecordPtr previous;
};
size_t BytesOf(const KeyEvent& event);  // Size of keys and values.

// All changes of one revision, in order.
struct RevisionEvents {
  Revision revision = 0;
  std::vector<KeyEvent> events;
};

struct KeySearch;

// A consistent, read-only view of the store at one revision. It is cheap to copy and may be used by
// any thread. A view keeps obsolete files on disk, so don't hold one for long. "The snapshot" below
// means the database contents at the time when the view was created.
class View {
 public:
  Revision revision() const { return revision_; }  // The revision at which the view reads.
  // The snapshot's state, which may be newer than revision().
  const AppliedState& applied_state() const { return state_; }

  // Returns a view of the same snapshot at an earlier revision, which must not be compacted.
  View AtRevision(Revision revision) const;
  // Returns a copy with a scan cache (storage/db/scan_cache.h). The copy is not thread-safe.
  View WithCachedScans() const;
  // Returns a copy whose long reads can be canceled. They poll `wanted` every few thousand rows
  // and fail with Cancelled if it returns false. An empty function never cancels.
  View WithCancel(std::function<bool()> wanted) const;
  // Returns a copy that accounts for the memory of results. Code that builds a result from the view
  // calls Charge as the result grows, and Charge fails with Cancelled if `meter` returns false.
  using Meter = std::function<bool(uint64_t more_bytes)>;
  View WithMeter(Meter meter) const;
  absl::Status Charge(uint64_t more_bytes) const;

  absl::StatusOr<KeyRecordPtr> Get(std::string_view key) const;  // Null if the key does not exist.
  // The view must outlive the iterator and the value reader.
  KeyIterator NewIterator(const KeyRange& range, Direction direction) const;
  ValueReader NewValueReader(ValueReader::Visit visit) const;
  absl::StatusOr<int64_t> Count(const KeyRange& range) const;
  // Finds the names of the first keys in `range`, even if files are corrupt (key_search.h).
  absl::StatusOr<KeySearch> SearchKeys(const KeyRange& range) const;
  // For each key in `range`, in order, visits its newest milestone (key_record.h) at or before the
  // view's revision, if any. For a key that does not exist in the view, this milestone is its
  // deletion, which may already be compacted. Stops when `visit` returns false or an error.
  absl::Status VisitMilestones(
      const KeyRange& range,
      const std::function<absl::StatusOr<bool>(const MilestoneId&)>& visit) const;

  // Calls `visit`, in key order, for the keys that are attached to `lease` in the snapshot. Stops
  // at the first error and returns it.
  absl::Status VisitAttached(int64_t lease,
                             const std::function<absl::Status(std::string_view key)>& visit) const;
  // Returns the first key at or after `from` that is attached to the lease, if there is one.
  absl::StatusOr<std::optional<std::string>> FindAttached(int64_t lease,
                                                          std::string_view from) const;

  // The per-prefix quotas. Null if there are none, or if the view is not from Mvcc::Latest.
  const std::shared_ptr<const Quotas>& quotas() const { return quotas_; }
  // Returns a copy of quotas() with freshly measured usage. quotas() must not be null. Scans the
  // whole history, and also the keys of any quota that has never been measured.
  absl::StatusOr<Quotas> MeasureQuotas() const;

  // Returns the part of Mvcc::data_bytes that no compaction frees: the live keys and their values,
  // plus kLeaseBytes for each of the `leases`. Scans every key, but loads no out-of-line values.
  absl::StatusOr<uint64_t> LiveBytes(size_t leases) const;

  // Returns all leases in the snapshot.
  absl::StatusOr<std::map<int64_t, Lease>> Leases() const;
  // These read the rows of Batch::SetSession from the snapshot. VisitSessions stops at the first
  // error.
  absl::StatusOr<std::optional<std::string>> GetSession(uint64_t id) const;
  absl::Status VisitSessions(
      const std::function<absl::Status(uint64_t id, std::string_view row)>& visit) const;
  // Returns a metadata row (Batch::SetMetadata) from the snapshot.
  absl::StatusOr<std::optional<std::string>> GetMetadata(std::string_view name) const;
  // Visits the metadata rows whose names start with `prefix`, in order. `name` omits the prefix.
  absl::Status VisitMetadata(
      std::string_view prefix,
      const std::function<void(std::string_view name, std::string_view row)>& visit) const;

  // Returns the changes from revision `first` through the view's revision. Stops once the result
  // has `events_max` events or `bytes_max` bytes, but never splits a revision, so it may exceed
  // both. If `wanted` is set, events for the keys that it rejects are skipped without reading their
  // values, which can leave a revision without events. Every kSkippedPerEvent skipped events count
  // as one toward `events_max`.
  static constexpr size_t kSkippedPerEvent = 16;
  absl::StatusOr<std::vector<RevisionEvents>> History(
      Revision first, size_t events_max, size_t bytes_max = SIZE_MAX,
      const std::function<bool(std::string_view key)>& wanted = nullptr) const;

  // Hashes all keys at the view's revision. Compacting up to that revision doesn't affect the hash.
  absl::StatusOr<uint32_t> HashKeys() const;
  // Like HashKeys, but includes all versions between the compacted revision and the view's. All
  // members get the same result, no matter how far their background compaction has progressed.
  absl::StatusOr<uint32_t> Hash() const;
  // Like Hash, but includes the leases, sessions, users and roles. The view must be at the newest
  // revision. Backups store this hash, so its definition must not change.
  absl::StatusOr<uint32_t> HashState() const;
  // Extends `hash` with the leases, sessions, users and roles.
  absl::StatusOr<uint32_t> HashLeasesAndUsers(uint32_t hash) const;
  // Extends `hash` with the table that lists each lease's attached keys.
  absl::StatusOr<uint32_t> HashAttached(uint32_t hash) const;
  // Verifies the out-of-line values against their checksums. The hashes above cover only those
  // checksums, not the values. kNew skips values that have already been verified since Mvcc::Open.
  // The view must come from Mvcc::Latest.
  enum class Values { kNew, kAll };
  absl::Status CheckValues(Values which) const;

 private:
  friend class Mvcc;
  View(std::shared_ptr<const Mvcc> store, std::shared_ptr<const DatabaseView> data,
       AppliedState state, Revision revision)
      : store_(std::move(store)), data_(std::move(data)), state_(state), revision_(revision) {}

  absl::Status LoadPreviousValues(std::vector<RevisionEvents>& revisions) const;
  // Fills in KeyEvent::record, because history rows hold only the replaced versions. `revisions`
  // must include all events of its last revision.
  absl::Status FillNewRecords(std::vector<RevisionEvents>& revisions) const;
  absl::StatusOr<int64_t> CountByIteration(const KeyRange& range, int64_t most = INT64_MAX) const;
  absl::StatusOr<int64_t> CountUncached(const KeyRange& range) const;

  // The bucket sums for `range`, captured with the view, so that Count needs no full scan.
  struct PreparedCount {
    KeyRange range;
    KeyCounts::Sum sum;
  };

  std::shared_ptr<const Mvcc> store_;
  std::shared_ptr<const DatabaseView> data_;
  AppliedState state_;
  Revision revision_;
  std::optional<PreparedCount> prepared_;
  std::shared_ptr<const Quotas> quotas_;
  Meter meter_;
};

// A sequence of commands that Mvcc::Commit writes atomically. Each command sees the changes of the
// earlier ones. Read errors are sticky: after one, the batch's results are meaningless, status()
// returns the error, and Commit fails. Not thread-safe.
class Batch {
 public:
  // If `ahead` is set, it is told about the batch's point reads, and must outlive the batch.
  explicit Batch(Mvcc& store, ReadAhead* ahead = nullptr);

  const Mvcc& store() const { return store_; }
  const absl::Status& status() const { return status_; }
  // Returns read.ok(). An error is saved in status(), which fails the whole batch.
  bool Require(const absl::Status& read) const {
    status_.Update(read);
    return read.ok();
  }

  Revision revision() const { return state_.revision; }  // Excludes the current command.
  Revision compacted() const { return state_.compacted; }
  const AppliedState& applied_state() const { return state_; }
  size_t changes() const { return changes_.size(); }  // The number of key changes so far.
  bool changed() const { return sub_ > 0; }  // Whether the current command has changed a key.
  // The revision at which the current command reads.
  Revision read_revision() const { return state_.revision + (changed() ? 1 : 0); }
  // The cost of the commands so far, in bytes. A change costs 1 KiB plus the size of its key and
  // its old and new values, a scanned row costs kRowCost, and AddCost accounts for any other work.
  // Until it is committed, the batch uses a small multiple of this much memory.
  static constexpr uint64_t kRowCost = 64;
  uint64_t cost() const { return cost_ + kRowCost * meter_.rows; }
  void AddCost(uint64_t bytes) { cost_ += bytes; }

  // Returns the record at read_revision(), or null. Use WithValue to load an out-of-line value.
  KeyRecordPtr Get(std::string_view key);
  KeyRecordPtr WithValue(KeyRecordPtr record) const;  // Loads the value, if necessary.
  KeyIterator NewIterator(const KeyRange& range, Direction direction, Revision at) const;
  int64_t Count(const KeyRange& range, Revision at) const;
  // Makes later reads subtract the rows that they scan from `*left`, including rows of keys that
  // are not live. A large value counts as several rows. Once `*left` is 0, iterators fail with
  // ResourceExhausted and Count may undercount. A null pointer removes the limit.
  void LimitRows(uint64_t* left) { meter_.left = left; }

  // A command that changes a key twice makes two events, as in etcd.
  void Put(std::string_view key, std::string value, int64_t lease);
  struct Deleted {
    std::string key;
    KeyRecordPtr record;  // The deleted version. Its value may be missing if it is out of line.
  };
  // Returns the deleted keys in order. Their events have the same order.
  std::vector<Deleted> DeleteRange(const KeyRange& range);
  // Deletes keys that the caller has just read from an ascending iterator at read_revision().
  void DeleteAll(std::span<const Deleted> keys);
  // These functions only change the lease table. Keys are attached by Put and detached on deletion.
  std::optional<Lease> FindLease(int64_t id) const;
  bool HasLease(int64_t id) const;  // Whether the lease exists and is not being revoked.
  // Returns the ID of any lease in [first, end) that `matches`.
  std::optional<int64_t> FindLeaseIf(int64_t first, int64_t end,
                                     bool (*matches)(const Lease&)) const;
  size_t leases() const { return lease_count_; }
  int64_t CountLeasesOf(const std::string& owner) const;
  void SetLease(const Lease& lease);
  void EraseLease(int64_t id);
  // Returns up to `max` keys that are attached to the lease at read_revision(), in order, starting
  // at `from`. May stop early once the keys, not counting the last one, exceed `bytes_max`.
  std::vector<std::string> AttachedKeys(int64_t lease, size_t max, std::string_view from = {},
                                        size_t bytes_max = SIZE_MAX) const;

  // The quotas with all changes so far. Null if there are none.
  const Quotas* quotas() const { return quotas_.get(); }
  Quotas& ChangeQuotas();

  // Writes the row of a client session, or deletes it if `row` is nullopt.
  void SetSession(uint64_t id, std::optional<std::string> row);

  void SetCompacted(Revision revision) { state_.compacted = revision; }
  void SetTime(int64_t time_ms) { state_.time_ms = time_ms; }
  void SetMetadata(std::string_view name, std::optional<std::string> value);  // nullopt deletes.
  bool changes_metadata() const { return !metadata_.empty(); }
  // Ends the current command, and increments the revision if the command changed a key.
  void Finish();

  // Import writes a version from another store, keeping its revisions, `sub` and version number.
  // Versions must be imported in order, but may be split across batches anywhere. Versions below
  // compacted() leave no history. Set `is_new` to save a read if this store has never had the key.
  // RaiseRevision skips over revisions that have no changes.
  void Import(std::string_view key, KeyRecord record, bool is_new);
  void RaiseRevision(Revision revision);

  // The changes of the finished commands. View::History returns the same after the commit.
  absl::StatusOr<std::vector<RevisionEvents>> Events() const;

 private:
  friend class Mvcc;
  struct Change {
    const PendingKeys::value_type* key = nullptr;
    KeyRecordPtr record;    // The new version; may be a tombstone.
    KeyRecordPtr previous;  // The replaced version, or null if the key did not exist.
    bool in_history = true;
  };
  bool HasMilestone(const Change& change) const;

  struct Rows {
    WriteSet writes;
    int64_t grown = 0;      // How much Mvcc::data_bytes changes.
    uint64_t replaced = 0;  // Bytes of the rows that this batch overwrites or deletes.

    void Put(std::string_view key, std::string_view head, std::string_view rest = {});
    void Replace(size_t bytes);  // Accounts for an overwritten or deleted row.
  };

  KeyRecordPtr ReadBase(std::string_view key) const;
  PendingKeys::value_type& PendingFor(std::string_view key);
  void Delete(PendingKeys::value_type& key);
  void Write(PendingKeys::value_type& key, std::shared_ptr<KeyRecord> record);
  using WrittenKeys = std::vector<const PendingKeys::value_type*>;
  WrittenKeys Written() const;  // The pending keys that have changed, in order.
  Rows EncodeRows(const WrittenKeys& written, WriteSet empty) const;  // Reuses `empty`.
  void EncodeChanges(Rows& rows) const;

  Mvcc& store_;
  ReadAhead* const ahead_;
  mutable absl::Status status_;
  std::shared_ptr<const DatabaseView> base_;
  Revision base_revision_ = 0;
  AppliedState state_;
  uint32_t sub_ = 0;
  uint64_t cost_ = 0;
  mutable RowMeter meter_;
  PendingKeys pending_;
  std::vector<Change> changes_;
  std::shared_ptr<Quotas> quotas_;
  // Whether the quota definitions changed. Commit must then write kQuotasRow at once, because only
  // quota usage can be recovered from the history.
  bool changes_quotas_ = false;
  std::map<std::string, std::optional<std::string>, std::less<>> metadata_;
  std::map<int64_t, std::optional<Lease>> leases_;  // The changed leases. nullopt means erased.
  std::map<uint64_t, std::optional<std::string>> sessions_;
  size_t lease_count_ = 0;
  std::map<std::string, int64_t> lease_owners_;  // Deltas for Mvcc::lease_owners_.
  // Keys that this batch attached to a lease. Later commands may have detached them again.
  std::map<int64_t, std::vector<const PendingKeys::value_type*>> attached_;
};

// Returns the bytes of memory that a Batch and its Commit need to delete this key. Command results
// depend on this formula, so changing it requires a new cluster version.
uint64_t MemoryToDelete(std::string_view key, const RecordView& record);

// The size of a range of keys.
struct Footprint {
  int64_t keys = 0;        // The exact number of live keys.
  uint64_t bytes = 0;      // The size of the live keys and their current values.
  bool estimated = false;  // `bytes` comes from a sample.
};

struct MvccOptions {
  size_t cache_bytes = size_t{32} << 20;
  KeyedHash cache_hash = KeyedHash();  // Seed it randomly to prevent hash flooding by clients.
  ReadAhead::Threads read_ahead = {};  // They must outlive all reads.
};

class Mvcc : public std::enable_shared_from_this<Mvcc> {
 public:
  // Initializes an empty database as an empty store at log position `applied`. Durable on return.
  static absl::Status Create(Database& database, Position applied,
                             const std::map<std::string, std::string, std::less<>>& metadata);
  // Turns one cluster's state into the initial state of a new cluster whose log begins at
  // `applied`. Keys and leases are kept, sessions are deleted, `metadata` overwrites the rows with
  // the same names, and the revision increases by `bump`. `mark_compacted` compacts all older
  // revisions. The result is durable on return, but an error or a crash leaves the database
  // unusable.
  struct NewCluster {
    Position applied;
    uint64_t bump = 0;
    bool mark_compacted = false;
    std::map<std::string, std::string, std::less<>> metadata;
  };
  static absl::Status ConvertForNewCluster(Database& database, const NewCluster& cluster);
  // Opens the store in `database`. Fails if Create did not initialize it or its format is too new.
  static absl::StatusOr<std::shared_ptr<Mvcc>> Open(std::shared_ptr<Database> database,
                                                    const MvccOptions& options);

  // These functions may be called from any thread.
  AppliedState applied_state() const;
  // Returns a view of the newest state. If `counted` is set, View::Count can count that range
  // without a full scan.
  View Latest(const KeyRange* counted = nullptr) const;
  // A view at `revision`; 0 means the newest. Fails with CompactedError or FutureRevisionError.
  absl::StatusOr<View> At(Revision revision, const KeyRange* counted = nullptr) const;
  struct Current {
    KeyRecordPtr record;    // Null if the key does not exist.
    Revision revision = 0;  // The record is current at this revision.
  };
  absl::StatusOr<Current> GetCurrent(std::string_view key) const;
  // Like GetCurrent, but never waits for the disk. Returns nullopt if the answer is not in memory.
  std::optional<Current> FindCurrent(std::string_view key) const;
  // Loads the cached records of these keys into the CPU cache, just before they are used.
  void Prefetch(std::span<const std::string_view> keys) const { cache_.Prefetch(keys); }
  // Returns a lower bound on the number of live keys in `range`, without I/O. The bound leaves out
  // the partly covered buckets (counts.h) at the two ends of the range.
  int64_t CountAtLeast(const KeyRange& range) const;
  // Returns the key count and byte size of `range`. Samples a few thousand rows at most.
  absl::StatusOr<Footprint> Measure(const KeyRange& range) const;
  std::optional<Lease> FindLease(int64_t id) const;
  // Returns up to `most` leases in the order of their ids, starting at the id `from`.
  std::vector<Lease> Leases(int64_t from = INT64_MIN, size_t most = SIZE_MAX) const;
  size_t lease_count() const;
  std::shared_ptr<const Quotas> quotas() const;  // Null if there are none.
  int64_t CountLeasesOf(const std::string& owner) const;
  // Maps each Lease::owner to its number of leases. Leases without an owner are counted under "".
  std::map<std::string, int64_t> LeaseOwners() const;

  // Writes a metadata row that is not replicated. The next Flush makes it durable.
  absl::Status SetLocalMetadata(std::string_view name, std::string_view value);
  // Returns the applied state that would remain after a power loss now.
  absl::StatusOr<AppliedState> DurableState() const;
  absl::Status Flush();  // Makes all earlier Commit calls durable.
  // Copies the database to the new directory `path` and returns a view of the copy. The copy
  // includes all earlier Commit calls. Does not block Commit.
  absl::StatusOr<View> Checkpoint(const std::string& path);
  // Call this if reading a checkpoint fails, to check whether the original files are corrupt too.
  void CheckSourceFiles(const absl::Status& error) const { database_->CheckSourceFiles(error); }
  // The logical size of all keys, values, old versions and leases, without RocksDB's overhead. It
  // is equal on members with the same applied index and compaction progress.
  uint64_t data_bytes() const;
  // Use the database only to verify its files.
  const Database& database() const { return *database_; }
  uint64_t SizeOnDisk() const { return database_->SizeOnDisk(); }
  uint64_t CompactionDebt() const { return database_->CompactionDebt(); }
  DatabaseMemory Memory() const;  // The result includes the record cache.
  // Resizes the block cache and the record cache, which may use what the block cache leaves free.
  // Call it about once a second.
  void SetCacheSize(CacheSize size);

  // Deletes up to `rows_max` rows of compacted history, and fewer if their keys are long. Returns
  // whether there is more to delete.
  absl::StatusOr<bool> CompactStep(size_t rows_max);
  Revision compaction_finished() const;  // All history below this revision is deleted.
  // Reclaims disk space if deleted data takes up much of it. Call it about once a second. It may
  // block for a flush and for the compaction of one file per column family. Pass kShort if disk
  // space is low, to start earlier and spend more I/O per freed byte. With kEnough, it also runs
  // compactions that only speed up reads (Database::CompactForReads).
  // After 20 calls without a write, it frees the cached records that only writes have used.
  enum class Space { kEnough, kShort };
  absl::Status Reclaim(Space space);
  // Returns a job that erases the history below compaction_finished() from the files on disk.
  absl::StatusOr<std::unique_ptr<PurgePass>> Purge();

  // Writes the batch together with `applied` and `digest`. Only the apply loop may call it.
  absl::Status Commit(Batch batch, Position applied, uint64_t digest);

 private:
  friend class Batch;
  friend class ReadAhead;
  friend class View;
  // How far CompactStep has got with deleting the compacted history.
  struct Compaction {
    Revision finished = -1;
    Revision target = -1;  // The running compaction's revision, or `finished` if none is running.
    ChangeId next;         // The first row of the history that is not processed yet.
  };
  static std::string EncodeCompaction(const Compaction& compaction);
  static absl::StatusOr<Compaction> DecodeCompaction(std::string_view bytes);

  Mvcc(std::shared_ptr<Database> database, const MvccOptions& options);
  absl::Status Load();
  absl::StatusOr<bool> LoadCounts() ABSL_EXCLUSIVE_LOCKS_REQUIRED(state_mutex_);
  absl::Status RebuildCounts() ABSL_EXCLUSIVE_LOCKS_REQUIRED(state_mutex_);
  static absl::StatusOr<std::map<int64_t, Lease>> ReadLeases(const DatabaseView& data);
  // Rewrites the next batch of out-of-line values, so that their old blob files can be deleted.
  // Returns the bytes written, or 0 if no values were left.
  absl::StatusOr<uint64_t> MoveValues() ABSL_EXCLUSIVE_LOCKS_REQUIRED(cleanup_mutex_);
  std::optional<Current> FindCached(std::string_view key) const;  // Searches only the record cache.
  void UpdateCache(const Batch::WrittenKeys& written);
  void Publish(const Batch& batch, const Batch::WrittenKeys& written);
  absl::Status WriteAndRenewView(const WriteSet& writes)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(write_mutex_);
  absl::Status SplitOversized() ABSL_EXCLUSIVE_LOCKS_REQUIRED(write_mutex_);
  absl::Status PersistCounts() ABSL_EXCLUSIVE_LOCKS_REQUIRED(write_mutex_);

  const std::shared_ptr<Database> database_;
  const ReadAhead::Threads read_ahead_;
  const size_t cache_bytes_;
  mutable RecordCache cache_;
  mutable PastCounts past_counts_;
  mutable std::atomic<Revision> values_checked_{0};  // CheckValues has verified up to here.
  WriteSet spare_writes_;  // An empty set whose memory the next Commit reuses.

  // Held throughout CompactStep and Reclaim. Acquire it before write_mutex_.
  Mutex cleanup_mutex_;
  // Reclaim works in rounds of this many Database::Reclaim calls, each of which pushes tombstones
  // down one LSM level. A round is due at startup, because the previous process may have left one
  // unfinished.
  static constexpr int kReclaimLevels = 6;
  int reclaims_left_ ABSL_GUARDED_BY(cleanup_mutex_) = kReclaimLevels;
  // The revision at the previous Reclaim call, and how many calls in a row have seen it.
  Revision idle_revision_ ABSL_GUARDED_BY(cleanup_mutex_) = 0;
  int64_t idle_calls_ ABSL_GUARDED_BY(cleanup_mutex_) = 0;
  // Whether the previous Reclaim call finished a round of compactions.
  bool round_finished_ ABSL_GUARDED_BY(cleanup_mutex_) = false;
  // True while Reclaim rewrites out-of-line values, until enough space is free or all are done.
  bool moving_ ABSL_GUARDED_BY(cleanup_mutex_) = false;
  // Whether data was deleted since MoveValues last went through all values.
  bool may_move_ ABSL_GUARDED_BY(cleanup_mutex_) = true;
  ChangeId next_moved_ ABSL_GUARDED_BY(cleanup_mutex_);  // The next value to rewrite.
  // The bytes of large values rewritten since the last round of RocksDB compactions.
  uint64_t moved_bytes_ ABSL_GUARDED_BY(cleanup_mutex_) = 0;

  // Held while writing the database and the fields that must match it. Lock it before state_mutex_.
  Mutex write_mutex_;
  bool can_split_ ABSL_GUARDED_BY(write_mutex_) = true;  // False once a split hits corruption.
  size_t changes_since_persisted_ ABSL_GUARDED_BY(write_mutex_) = 0;
  // The bytes deleted or overwritten since deletions last triggered a round of Reclaim.
  uint64_t deleted_bytes_ ABSL_GUARDED_BY(write_mutex_) = 0;

  // Guards the state that readers copy. data_, state_, counts_, quotas_ and leases_ always reflect
  // the same log index.
  mutable Mutex state_mutex_;
  std::shared_ptr<const DatabaseView> data_ ABSL_GUARDED_BY(state_mutex_);
  AppliedState state_ ABSL_GUARDED_BY(state_mutex_);
  KeyCounts counts_ ABSL_GUARDED_BY(state_mutex_);
  std::shared_ptr<const Quotas> quotas_ ABSL_GUARDED_BY(state_mutex_);
  std::map<int64_t, Lease> leases_ ABSL_GUARDED_BY(state_mutex_);
  // The number of leases per owner.
  std::map<std::string, int64_t> lease_owners_ ABSL_GUARDED_BY(state_mutex_);
  Compaction compaction_ ABSL_GUARDED_BY(state_mutex_);
  std::atomic<Revision> revision_{0};  // A copy of state_.revision that needs no lock.
  // data_bytes() is the sum of these two counters. row_bytes_ is the size of the current, history,
  // milestone, value and attached-key tables (keys.h), and changes only under write_mutex_.
  std::atomic<uint64_t> row_bytes_{0};
  std::atomic<uint64_t> lease_bytes_{0};
};

}  // namespace kv
