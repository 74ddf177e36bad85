#include "storage/db/rocks_view.h"

#include <rocksdb/perf_context.h>

#include <algorithm>

#include "base/status.h"

namespace kv {
namespace {

// A RocksDB snapshot. Compactions keep its data until the last reader has released it.
struct PinnedSnapshot {
  explicit PinnedSnapshot(std::shared_ptr<OpenDatabase> open)
      : database(std::move(open)), snapshot(database->db->GetSnapshot()) {}
  ~PinnedSnapshot() { database->db->ReleaseSnapshot(snapshot); }
  PinnedSnapshot(const PinnedSnapshot&) = delete;
  PinnedSnapshot& operator=(const PinnedSnapshot&) = delete;

  rocksdb::ReadOptions ReadOptions() const {
    rocksdb::ReadOptions options = VerifiedRead();
    options.snapshot = snapshot;
    return options;
  }

  const std::shared_ptr<OpenDatabase> database;
  const rocksdb::Snapshot* const snapshot;
};

// A RocksDB iterator over a range. An empty bound is no bound.
class BoundedIterator {
 public:
  BoundedIterator(const OpenDatabase& database, rocksdb::ReadOptions options,
                  EmptyRanges::Range range)
      : range_(std::move(range)), lower_(range_.lower), upper_(range_.upper) {
    if (!lower_.empty()) options.iterate_lower_bound = &lower_;
    if (!upper_.empty()) options.iterate_upper_bound = &upper_;
    // Turn off range deletion support in the state database, which doesn't use it. With that
    // support, a RocksDB 7.8 iterator silently skips the rest of a level after a corrupt file. The
    // Raft log does need range deletions, but LogStore detects missing entries itself.
    options.ignore_range_deletions = !database.configured.write_ahead_log;
    iterator_.reset(database.db->NewIterator(options, database.FamilyOf(range_.lower)));
  }
  const EmptyRanges::Range& range() const { return range_; }
  rocksdb::Iterator* get() const { return iterator_.get(); }

 private:
  const EmptyRanges::Range range_;
  const rocksdb::Slice lower_;
  const rocksdb::Slice upper_;
  std::unique_ptr<rocksdb::Iterator> iterator_;  // Declared last, so that it is destroyed first.
};

// A cursor that avoids long runs of tombstones. Its main iterator gives up after kDeadRowsMax dead
// rows. The cursor then jumps over the ranges that are known to be empty (empty_ranges.h), searches
// the remainder with a second iterator, and records the range that it skipped as empty.
class RocksCursor final : public Cursor {
 public:
  RocksCursor(std::shared_ptr<const PinnedSnapshot> snapshot, std::string_view lower,
              std::string_view upper)
      : pinned_(std::move(snapshot)), database_(*pinned_->database) {
    Open({std::string(lower), std::string(upper)});
  }
  ~RocksCursor() override {
    if (main_->range().lower.starts_with(kHistoryTable)) return;
    pinned_->database->seeks += seeks_;
    if (reseeks_ > 0) pinned_->database->reseeks += reseeks_;
  }

  void Seek(std::string_view key) override {
    edge_ = key;
    Move(/*forwards=*/true, /*can_step=*/false);
  }
  void SeekForPrev(std::string_view key) override {
    edge_ = KeyAfter(key);
    Move(/*forwards=*/false, /*can_step=*/false);
  }
  void Next() override {
    edge_.assign(key()).push_back('\0');
    Move(/*forwards=*/true, CanStep());
  }
  void Prev() override {
    edge_ = key();
    Move(/*forwards=*/false, CanStep());
  }
  bool Valid() const override { return valid_; }
  std::string_view key() const override { return key_; }
  std::string_view value() const override { return row_->value().ToStringView(); }
  absl::Status status() const override { return database_.ConvertStatus(row_->status(), "scan"); }

 private:
  // After this many steps, a cursor stops filling the block cache, so that it doesn't evict what
  // clients need. Such a long scan comes from hashing, compacting or exporting the data, and nobody
  // reads its blocks again soon.
  static constexpr size_t kCachedStepsMax = 10'000;
  // Stepping over this many tombstones and old versions takes about as long as a jump.
  static constexpr uint64_t kDeadRowsMax = 64;
  // Puts can fragment an empty range. After this many jumps, the search steps through the rest.
  static constexpr int kJumpsMax = 64;

  rocksdb::ReadOptions Options() const {
    rocksdb::ReadOptions options = pinned_->ReadOptions();
    options.fill_cache = steps_ < kCachedStepsMax;
    return options;
  }
  void Open(EmptyRanges::Range range) {
    rocksdb::ReadOptions options = Options();
    if (database_.HasEmptyRanges(range.lower) && !range.upper.empty()) {
      options.max_skippable_internal_keys = kDeadRowsMax;
    }
    row_ = main_.emplace(database_, options, std::move(range)).get();
  }
  // Counts a step, and returns whether the main iterator is at the current row, so that no seek is
  // needed. At kCachedStepsMax steps, it reopens the iterator to turn off fill_cache.
  bool CanStep() {
    ++steps_;
    if (steps_ != kCachedStepsMax) return row_ == main_->get();
    Open(main_->range());
    return false;
  }

  void Move(bool forwards, bool can_step) {
    // Use RocksDB's seek counter, because even Next and Prev seek if a key has many old versions.
    const uint64_t& seeks_of_thread = rocksdb::get_perf_context()->seek_child_seek_count;
    const uint64_t seeks_before = seeks_of_thread;
    row_ = main_->get();
    if (!can_step) {
      SeekPast(edge_, forwards);
    } else if (forwards) {
      row_->Next();
    } else {
      row_->Prev();
    }
    valid_ = row_->Valid();
    if (!valid_ && GaveUp()) {
      Jump(forwards);
      valid_ = row_->Valid();
    }
    if (valid_) key_ = row_->key().ToStringView();
    seeks_ += seeks_of_thread - seeks_before;
    if (can_step && seeks_of_thread != seeks_before) ++reseeks_;
  }
  // Moves to the first row at or after `edge` or, going backwards, to the last row before it.
  void SeekPast(const std::string& edge, bool forwards) {
    if (forwards) return row_->Seek(edge);
    row_->SeekForPrev(edge);
    if (row_->Valid() && row_->key() == edge) row_->Prev();
  }
  bool GaveUp() const { return !row_->Valid() && row_->status().IsIncomplete(); }

  // Finds the next row after the main iterator gave up, and records the skipped range as empty.
  void Jump(bool forwards) {
    EmptyRanges& empty = pinned_->database->empty_ranges;
    const EmptyRanges::Sequence at = pinned_->snapshot->GetSequenceNumber();
    EmptyRanges::Range skipped = main_->range();
    std::string& start = forwards ? skipped.lower : skipped.upper;
    start = std::clamp(edge_, skipped.lower, skipped.upper);
    EmptyRanges::Range rest = skipped;
    const auto next_part = [&] {
      return forwards ? empty.FirstPart(rest, at) : empty.LastPart(rest, at);
    };
    const auto start_of = [forwards](const EmptyRanges::Range& range) -> const std::string& {
      return forwards ? range.lower : range.upper;
    };
    // If a known empty range comes first, seek past it and give the main iterator another try.
    if (const EmptyRanges::Range part = next_part(); start_of(part) != start_of(rest)) {
      SeekPast(start_of(part), forwards);
      if (!GaveUp()) return;
    }
    // Search the remaining parts one by one, with an iterator that never gives up.
    int jumps = 0;
    do {
      ++jumps;
      row_ = search_.emplace(database_, Options(), jumps < kJumpsMax ? next_part() : rest).get();
      const EmptyRanges::Range& part = search_->range();
      SeekPast(start_of(part), forwards);
      if (forwards) {
        rest.lower = part.upper;
      } else {
        rest.upper = part.lower;
      }
    } while (!row_->Valid() && row_->status().ok() && rest.lower < rest.upper);
    if (!row_->status().ok()) return;
    if (row_->Valid()) {
      const std::string_view found = row_->key().ToStringView();
      if (forwards) {
        skipped.upper = found;
      } else {
        skipped.lower = KeyAfter(found);
      }
    }
    uint64_t oldest = 0;
    database_.db->GetIntProperty(rocksdb::DB::Properties::kOldestSnapshotSequence, &oldest);
    empty.Add(skipped, at, oldest);
  }

  const std::shared_ptr<const PinnedSnapshot> pinned_;
  const OpenDatabase& database_;
  size_t steps_ = 0;
  // The number of seeks. One seek counts once for each memtable, level-0 file and deeper level.
  uint64_t seeks_ = 0;
  uint64_t reseeks_ = 0;  // See OpenDatabase::reseeks.
  // Where the next move starts. Forwards, it finds the first row at or after this key; backwards,
  // the last row before it.
  std::string edge_;
  std::optional<BoundedIterator> main_;
  std::optional<BoundedIterator> search_;
  rocksdb::Iterator* row_ = nullptr;  // Whichever of the two iterators moved last.
  // The position of `row_`, cached because callers ask repeatedly and RocksDB's accessors are slow.
  bool valid_ = false;
  std::string_view key_;
};

class RocksView : public DatabaseView {
 public:
  explicit RocksView(std::shared_ptr<const PinnedSnapshot> snapshot)
      : pinned_(std::move(snapshot)) {}

  absl::StatusOr<std::optional<std::string>> Get(std::string_view key) const override {
    return pinned_->database->Get(pinned_->ReadOptions(), key);
  }
  absl::Status GetMany(std::span<const std::string> keys, VisitRow visit) const override {
    if (keys.empty()) return absl::OkStatus();
    const OpenDatabase& database = *pinned_->database;
    const std::vector<rocksdb::Slice> slices(keys.begin(), keys.end());
    std::vector<rocksdb::PinnableSlice> values(keys.size());
    std::vector<rocksdb::Status> statuses(keys.size());
    database.db->MultiGet(pinned_->ReadOptions(), database.FamilyOf(keys.front()), keys.size(),
                          slices.data(), values.data(), statuses.data());
    for (size_t i = 0; i < keys.size(); ++i) {
      const bool found = !statuses[i].IsNotFound();
      // On corruption, repeat the read with Get, because MultiGet does not reveal the corrupt file.
      if (statuses[i].IsCorruption()) RETURN_IF_ERROR(Get(keys[i]).status());
      if (found) RETURN_IF_ERROR(database.ConvertStatus(statuses[i], "read"));
      RETURN_IF_ERROR(visit(found ? std::optional(values[i].ToStringView()) : std::nullopt));
    }
    return absl::OkStatus();
  }
  absl::StatusOr<std::optional<std::string>> GetFromMemory(std::string_view key) const override {
    rocksdb::ReadOptions options = pinned_->ReadOptions();
    options.read_tier = rocksdb::kBlockCacheTier;
    absl::StatusOr<std::optional<std::string>> value = pinned_->database->Get(options, key);
    // Treat an empty value as a cache miss: RocksDB 7.8 returns one if the file is not open.
    if (value.ok() && *value && (*value)->empty()) return absl::UnavailableError("not in memory");
    return value;
  }
  std::unique_ptr<Cursor> NewCursor(std::string_view lower, std::string_view upper) const override {
    return std::make_unique<RocksCursor>(pinned_, lower, upper);
  }
  absl::Status WithRocks(const ReadRocks& read) const override {
    return read(*pinned_->database->db, pinned_->ReadOptions());
  }
  void ReportCorruption(const absl::Status& error) const override {
    pinned_->database->Report(error).IgnoreError();
  }

 private:
  const std::shared_ptr<const PinnedSnapshot> pinned_;
};

}  // namespace

std::shared_ptr<const DatabaseView> NewRocksView(std::shared_ptr<OpenDatabase> open) {
  return std::make_shared<RocksView>(std::make_shared<const PinnedSnapshot>(std::move(open)));
}

}  // namespace kv
