// Deletes the history below the compacted revision, which clients can no longer read. The history
// rows of the compacted revision itself stay, because a watch may start there. The previous values
// in those rows are dropped, though, because after a large range deletion they are most of the
// store.
#include <algorithm>

#include "base/status.h"
#include "storage/disk/files.h"
#include "storage/mvcc/mvcc.h"

namespace kv {
namespace {

// A step stops after reading this many bytes, to bound the memory used by its copies of the keys.
constexpr size_t kStepBytesMax = size_t{1} << 20;

// The rows that a step deletes, and how many bytes that frees.
struct Deletions {
  WriteSet writes;
  uint64_t freed = 0;

  void Delete(std::string_view key, uint64_t value_bytes) {
    writes.Delete(key);
    freed += key.size() + value_bytes;
  }
  // Deletes the out-of-line value of `replaced`, if it has one. This is safe because only the
  // history row being compacted refers to the value.
  void DeleteValueOf(const RecordView& replaced) {
    if (!replaced.out_of_line) return;
    Delete(ValueKey(replaced.mod, replaced.sub), replaced.out_of_line.bytes);
  }
  // Rewrites the row at the cursor without the value of the replaced version.
  void StripValue(const Cursor& history, HistoryRow row) {
    DeleteValueOf(row.previous);
    row.previous.value = {};
    row.previous.out_of_line = {};
    std::string bytes;
    AppendHistoryHead(bytes, row);
    writes.Put(history.key(), bytes);
    freed += history.value().size() - bytes.size();
  }
};

}  // namespace

absl::StatusOr<bool> Mvcc::CompactStep(size_t rows_max) {
  const MutexLock cleaning(cleanup_mutex_);
  Compaction compaction;
  std::shared_ptr<const DatabaseView> data;
  Revision compacted = -1;
  {
    const MutexLock lock(state_mutex_);
    compaction = compaction_;
    data = data_;
    compacted = state_.compacted;
  }
  if (compaction.target <= compaction.finished) {
    if (compacted <= compaction.finished) return false;
    // Start at the previous compaction's target revision, because its history rows were kept.
    compaction.next = {.revision = std::max(compaction.finished, Revision{0}), .sub = 0};
    compaction.target = compacted;
  }

  Deletions step;
  size_t rows = 0;
  size_t bytes = 0;
  const auto history = data->Scan(HistoryKey(compaction.next.revision, compaction.next.sub),
                                  HistoryUpper(compaction.target));
  for (; history->Valid() && rows < rows_max && bytes < kStepBytesMax; history->Next(), ++rows) {
    bytes += history->value().size();
    const std::optional<ChangeId> at = ParseHistoryKey(history->key());
    const std::optional<HistoryRow> row = DecodeHistoryRow(history->value());
    if (!at || !row) return MalformedRowError("history");
    if (at->revision < compaction.target) {
      if (row->milestone) {
        step.Delete(MilestoneKey(row->key, at->revision), EncodeMilestone(at->sub).size());
      }
      step.Delete(history->key(), history->value().size());
      step.DeleteValueOf(row->previous);
    } else if (row->was_live && row->previous.mod < compaction.target &&
               row->previous.value_bytes() > 0) {
      step.StripValue(*history, *row);
    }
    compaction.next = {.revision = at->revision, .sub = at->sub + 1};
  }
  RETURN_IF_ERROR(history->status());
  if (!history->Valid()) compaction.finished = compaction.target;
  step.writes.Put(MetadataKey(kCompactionRow), EncodeCompaction(compaction));

  const MutexLock lock(write_mutex_);
  const uint64_t row_bytes = row_bytes_ - step.freed;
  step.writes.Put(MetadataKey(kSizeRow), EncodeU64(row_bytes));
  RETURN_IF_ERROR(database_->Write(step.writes, Sync::kNo));
  row_bytes_ = row_bytes;
  deleted_bytes_ += step.freed;
  // Replace data_, because its RocksDB snapshot would keep the deleted rows on disk.
  std::shared_ptr<const DatabaseView> after = database_->View();
  const MutexLock state_lock(state_mutex_);
  data_.swap(after);
  compaction_ = compaction;
  return compaction.finished < state_.compacted;
}

}  // namespace kv
