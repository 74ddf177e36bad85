// Frees the disk space of deleted data, in two ways:
//
// Forced RocksDB compactions drop deleted rows from SST files. They are needed because RocksDB
// compacts on its own only as it grows, and a full or idle store does not grow.
//
// MoveValues rewrites live out-of-line values (key_record.h) into new blob files. A blob file is
// deleted only when none of its values is in use, so one live value can pin thousands of dead ones.
#include <algorithm>
#include <utility>

#include "base/status.h"
#include "storage/mvcc/mvcc.h"

namespace kv {
namespace {

// The files may always exceed the data by this much, on top of the percentage that Reclaim allows.
// Some overhead is normal for RocksDB, and disappears with further writes.
constexpr uint64_t kReclaimBytesMin = uint64_t{32} << 20;
// One Reclaim call rewrites about this many bytes, in steps that block other writes for about 1 ms.
// More would fill the write buffers of a member with little memory, and stall other writes.
constexpr uint64_t kMovedBytesPerCall = uint64_t{16} << 20;
constexpr uint64_t kMovedBytesPerStep = uint64_t{1} << 20;
// After rewriting this many bytes, Reclaim compacts the SST files to release the old blob files.
constexpr uint64_t kMovedBytesBetweenRounds = uint64_t{512} << 20;
// The free space that moving values leaves, so that those compactions can still run.
constexpr uint64_t kMoveReserveBytes = uint64_t{10} << 20;
constexpr int64_t kIdleCalls = 20;  // See Mvcc::Reclaim.
// With less free space than kNearlyFullBytes, Reclaim flushes as soon as kEarlyFlushBytes are
// buffered, while they still fit. The flush also shows how little compressible data really needs.
constexpr uint64_t kNearlyFullBytes = uint64_t{128} << 20;
constexpr uint64_t kEarlyFlushBytes = uint64_t{4} << 20;

}  // namespace

absl::Status Mvcc::Reclaim(Space space) {
  const MutexLock cleaning(cleanup_mutex_);
  const Revision revision = revision_;
  idle_calls_ = std::exchange(idle_revision_, revision) == revision ? idle_calls_ + 1 : 0;
  if (idle_calls_ == kIdleCalls) cache_.DropUnread();
  RETURN_IF_ERROR(database_->RetryCompactions());
  if (database_->UnflushedBytes() >= kEarlyFlushBytes &&
      !database_->HasRoomToFlush(kNearlyFullBytes) && database_->HasRoomToFlush()) {
    RETURN_IF_ERROR(database_->ReleaseBuffers());
  }
  if (space == Space::kEnough) RETURN_IF_ERROR(database_->CompactForReads());
  const uint64_t data = data_bytes();
  const uint64_t files = SizeOnDisk();
  // Do nothing if the files exceed the data by at most 50%. When space is short, allow only 25%:
  // the data may fill 40% of the disk, and writes are rejected once the files fill 50% of it.
  if (files <= data + data / (space == Space::kShort ? 4 : 2) + kReclaimBytesMin) {
    moving_ = false;
    return absl::OkStatus();
  }
  // Compact only after this many bytes were deleted, because a compaction costs the same no matter
  // how little it frees.
  const uint64_t deleted_min = std::max(kReclaimBytesMin, data / (space == Space::kShort ? 16 : 4));
  // Moving values is expensive, because it may rewrite all live data. Do it only if space is short
  // or the files are more than twice as large as the data.
  const bool worth_moving =
      may_move_ && (space == Space::kShort || files > 2 * data + kReclaimBytesMin);
  // If a round of compactions has just finished without freeing enough, start moving values.
  if (round_finished_ && worth_moving) moving_ = true;
  round_finished_ = false;
  // Start a new round if enough was deleted. Don't do so while values are being moved, or steady
  // deletions would starve MoveValues.
  if (reclaims_left_ == 0 && !moving_) {
    const MutexLock lock(write_mutex_);
    if (deleted_bytes_ >= deleted_min) {
      deleted_bytes_ = 0;
      reclaims_left_ = kReclaimLevels;
      may_move_ = true;
    }
  }
  if (reclaims_left_ > 0) {
    ASSIGN_OR_RETURN(const bool begun, database_->Reclaim());
    if (begun) {
      --reclaims_left_;
      round_finished_ = reclaims_left_ == 0;
    }
    return absl::OkStatus();
  }
  if (worth_moving) moving_ = true;
  for (uint64_t moved = 0; moving_ && moved < kMovedBytesPerCall;) {
    // A moved value is on disk twice until the next round, so start that before the disk fills up.
    moving_ = database_->HasRoomToFlush(kMoveReserveBytes);
    if (!moving_) break;
    ASSIGN_OR_RETURN(const uint64_t bytes, MoveValues());
    moved += bytes;
    moved_bytes_ += bytes;
  }
  // Once all or enough values have been moved, start a round to release their old blob files.
  const bool finished_moving = !moving_ && moved_bytes_ > 0;
  if (moved_bytes_ < kMovedBytesBetweenRounds && !finished_moving) return absl::OkStatus();
  moved_bytes_ = 0;
  reclaims_left_ = kReclaimLevels;
  return absl::OkStatus();
}

absl::StatusOr<std::unique_ptr<PurgePass>> Mvcc::Purge() {
  const MutexLock cleaning(cleanup_mutex_);  // Reclaim may be merging files.
  const MutexLock lock(write_mutex_);
  // Write nothing, just to replace the store's view. The pass can't finish while an old one exists.
  RETURN_IF_ERROR(WriteAndRenewView({}));
  return database_->Purge();
}

// Rewrites the oldest values first, because their blob files are mostly garbage. cleanup_mutex_
// keeps CompactStep from deleting them meanwhile. Clears moving_ after the last value.
absl::StatusOr<uint64_t> Mvcc::MoveValues() {
  const std::shared_ptr<const DatabaseView> data = database_->View();
  const auto values = data->Scan(ValueKey(next_moved_.revision, next_moved_.sub), ValueUpper());
  WriteSet writes;
  for (; values->Valid() && writes.bytes() < kMovedBytesPerStep; values->Next()) {
    const std::optional<ChangeId> at = ParseValueKey(values->key());
    if (!at) return CorruptStateError("has a malformed key in the value table");
    writes.Put(values->key(), values->value());
    next_moved_ = {.revision = at->revision, .sub = at->sub + 1};
  }
  RETURN_IF_ERROR(values->status());
  if (!values->Valid()) {
    next_moved_ = {};
    moving_ = false;
    may_move_ = false;
  }
  if (writes.empty()) return 0;
  const MutexLock lock(write_mutex_);
  // Also renew the store's view, because the old one would keep the old blob files on disk.
  RETURN_IF_ERROR(WriteAndRenewView(writes));
  return writes.bytes();
}

}  // namespace kv
