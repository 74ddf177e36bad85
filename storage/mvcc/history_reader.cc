#include "storage/mvcc/history_reader.h"

#include "base/status.h"
#include "storage/mvcc/mvcc.h"

namespace kv {
namespace {

// After following this many history rows, a reader skips ahead by seeking to a milestone. The seek
// costs about as much as these steps.
constexpr int kStepsBeforeMilestone = 4;
// GetFirstRow switches from Get to a cursor after this many consecutive changes. It doesn't switch
// sooner because opening a cursor costs as much as several Gets.
constexpr int64_t kRunLengthForCursor = 16;

absl::Status Malformed(Revision revision) {
  return CorruptStateError(fmt::format("has no valid history row for revision {}", revision));
}

// Returns the oldest milestone of `key` that is newer than `at`.
absl::StatusOr<std::optional<ChangeId>> FindMilestone(const DatabaseView& data,
                                                      std::string_view key, Revision at) {
  // Milestones sort newest first, so the wanted one is the last row before `upper`.
  const std::string upper = MilestoneKey(key, at);
  const std::unique_ptr<Cursor> cursor =
      data.NewCursor(MilestoneLower({.first = std::string(key), .end = {}}), upper);
  cursor->SeekForPrev(upper);
  if (!cursor->Valid()) {
    RETURN_IF_ERROR(cursor->status());
    return std::nullopt;
  }
  const std::optional<MilestoneId> found = ParseMilestoneKey(cursor->key());
  const std::optional<uint32_t> sub = DecodeMilestone(cursor->value());
  if (!found || !sub) return Malformed(at);
  return ChangeId{.revision = found->revision, .sub = *sub};
}

}  // namespace

absl::StatusOr<std::optional<RecordView>> HistoryReader::Read(std::string_view key,
                                                              std::optional<ChangeId> later) {
  bool tried_milestone = false;
  reads_ = 0;
  for (int steps = 0;; ++steps) {
    if (!tried_milestone && (!later || steps == kStepsBeforeMilestone)) {
      tried_milestone = true;
      ++reads_;
      ASSIGN_OR_RETURN(const std::optional<ChangeId> milestone, FindMilestone(*data_, key, at_));
      if (milestone) later = milestone;
    }
    if (!later) return std::nullopt;
    ++reads_;
    ASSIGN_OR_RETURN(const std::string_view bytes,
                     steps == 0 ? GetFirstRow(*later) : GetRow(*later));
    const std::optional<HistoryRow> row = DecodeHistoryRow(bytes);
    if (!row || row->key != key) return Malformed(later->revision);
    if (row->was_live && row->previous.mod <= at_) return row->previous;
    later = {.revision = row->previous.mod, .sub = row->previous.sub};
    // The chain ends if this incarnation of the key was created after at_. An earlier incarnation
    // can be found only through the milestone of its deletion.
    if (!row->was_live || row->previous.create > at_) later.reset();
  }
}

absl::StatusOr<std::string_view> HistoryReader::GetRow(ChangeId change) {
  ASSIGN_OR_RETURN(auto row, data_->Get(HistoryKey(change.revision, change.sub)));
  row_ = std::move(row).value_or("");
  return row_;
}

// Reads the first history row of a Read. If successive calls ask for adjacent rows, it switches
// from point lookups to a cursor.
absl::StatusOr<std::string_view> HistoryReader::GetFirstRow(ChangeId change) {
  const bool starts_next_revision = change.sub == 0 && change.revision == last_.revision + 1;
  const bool continues_revision =
      change.sub != 0 && change.revision == last_.revision && change.sub == last_.sub + 1;
  const bool follows = starts_next_revision || continues_revision;
  last_ = change;
  run_length_ = follows ? run_length_ + 1 : 0;
  if (run_length_ < kRunLengthForCursor) return GetRow(change);
  const std::string wanted = HistoryKey(change.revision, change.sub);
  if (run_length_ == kRunLengthForCursor) {
    history_ = data_->Scan(wanted, HistoryLower(INT64_MAX));
  } else {
    history_->Next();
  }
  if (history_->Valid() && history_->key() == wanted) return history_->value();
  // The cursor is at another row because the previous revision had more changes, or it has failed.
  // Fall back to a point lookup, which reports any error.
  run_length_ = 0;
  return GetRow(change);
}

absl::Status VisitHistory(const DatabaseView& data, Revision first, Revision last,
                          absl::FunctionRef<void(ChangeId, const HistoryRow&)> visit) {
  const auto history = data.Scan(HistoryLower(first), HistoryUpper(last));
  for (; history->Valid(); history->Next()) {
    const std::optional<ChangeId> at = ParseHistoryKey(history->key());
    const std::optional<HistoryRow> row = DecodeHistoryRow(history->value());
    if (!at || !row) return MalformedRowError("history");
    visit(*at, *row);
  }
  return history->status();
}

}  // namespace kv
