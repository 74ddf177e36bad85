// Frees the disk space of deleted data.
//
// Two kinds of files hold deleted data. Tables free it once a compaction has brought a deletion
// together with what it deletes. The database does that by itself as it grows, but a store that is
// full, or idle, does not grow. Files of large values are never compacted. Such a file is removed
// when nothing refers to it any more. So one live value can keep a file with thousands of deleted
// ones, and the live values have to be written again.
#include <algorithm>
#include <utility>

#include "base/status.h"
#include "storage/mvcc/mvcc.h"

namespace kv {
namespace {

// Reclaim starts when the files exceed 1.5 times the data (1.25 if space is short) by this much.
// Less overhead is normal for the database, and disappears with further writes.
constexpr uint64_t kReclaimMin = uint64_t{32} << 20;
// One call of Reclaim writes this much, in steps that block other writes for about a millisecond.
// More would fill the write buffers of a small member, and other writes would wait for a flush.
constexpr uint64_t kMovedAtOnce = uint64_t{16} << 20;
constexpr uint64_t kMovedStep = uint64_t{1} << 20;
// After rewriting this many bytes, Reclaim merges the tables, so that the old files become free.
constexpr uint64_t kMovedBetweenMerges = uint64_t{512} << 20;

}  // namespace

absl::Status Mvcc::Reclaim(Space space) {
  const MutexLock cleaning(cleaning_mutex_);
  const uint64_t data = data_bytes();
  const uint64_t files = SizeOnDisk();
  // A member refuses writes when its files take half of the disk. Its data may take two fifths of
  // the disk, so the files may be only a quarter larger than the data.
  if (files <= data + data / (space == Space::kShort ? 4 : 2) + kReclaimMin) {
    moving_ = false;
    return absl::OkStatus();
  }
  // A merge has the same cost however little it frees, so wait for enough deleted data.
  const uint64_t worth_it = std::max(kReclaimMin, data / (space == Space::kShort ? 16 : 4));
  // Moving the values may rewrite all live data. So wait until there is as much to free as there is
  // live data, unless space is short.
  const bool worth_moving = may_move_ && (space == Space::kShort || files > 2 * data + kReclaimMin);
  if (std::exchange(merged_, false) && worth_moving) moving_ = true;
  // Merges and moves alternate. Otherwise steady deletions would keep values from ever moving.
  if (reclaims_left_ == 0 && !moving_) {
    const MutexLock lock(write_mutex_);
    if (deleted_bytes_ >= worth_it) {
      deleted_bytes_ = 0;
      reclaims_left_ = kReclaimLevels;
      may_move_ = true;
    }
  }
  if (reclaims_left_ > 0) {
    ASSIGN_OR_RETURN(const bool begun, database_->Reclaim());
    if (begun) merged_ = --reclaims_left_ == 0;
    return absl::OkStatus();
  }
  if (worth_moving) moving_ = true;
  for (uint64_t moved = 0; moving_ && moved < kMovedAtOnce;) {
    ASSIGN_OR_RETURN(const uint64_t bytes, MoveValues());
    moved += bytes;
    moved_bytes_ += bytes;
  }
  if (moved_bytes_ < kMovedBetweenMerges && (moving_ || moved_bytes_ == 0)) return absl::OkStatus();
  moved_bytes_ = 0;
  reclaims_left_ = kReclaimLevels;
  return absl::OkStatus();
}

// Starts with the oldest values, because most of their neighbours are deleted. Nobody else writes
// their rows, because compactions hold cleaning_mutex_ too. Clears moving_ after the last value.
absl::StatusOr<uint64_t> Mvcc::MoveValues() {
  const std::shared_ptr<const DatabaseView> data = database_->View();
  const auto values = data->Scan(ValueKey(next_moved_.revision, next_moved_.sub), ValueUpper());
  WriteSet writes;
  for (; values->Valid() && writes.bytes() < kMovedStep; values->Next()) {
    const std::optional<ChangeId> at = ParseValueKey(values->key());
    if (!at) return DamagedStateError("has a malformed key in the value table");
    writes.Put(values->key(), values->value());
    next_moved_ = {.revision = at->revision, .sub = at->sub + 1};
  }
  RETURN_IF_ERROR(values->status());
  if (!values->Valid()) {
    next_moved_ = {};
    moving_ = may_move_ = false;
  }
  if (writes.empty()) return 0;
  const MutexLock lock(write_mutex_);
  RETURN_IF_ERROR(database_->Write(writes, Sync::kNo));
  // The old view would keep the old rows on disk.
  std::shared_ptr<const DatabaseView> after = database_->View();
  const MutexLock state_lock(state_mutex_);
  data_.swap(after);
  return writes.bytes();
}

}  // namespace kv
