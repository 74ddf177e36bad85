#include "storage/mvcc/past.h"

#include "base/mark.h"
#include "base/status.h"
#include "storage/mvcc/mvcc.h"

namespace kv {
namespace {

// ReadPast follows this many history rows before it seeks a milestone, which costs about as much.
constexpr int kStepsUnguided = 4;

absl::Status Malformed(Revision revision) {
  return DamagedStateError(fmt::format("has no valid history row for revision {}", revision));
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

absl::StatusOr<KeyRecordPtr> ReadPast(const DatabaseView& data, std::string_view key,
                                      std::optional<ChangeId> latest, Revision at,
                                      uint64_t* reads) {
  bool has_change = latest.has_value();
  ChangeId change = latest.value_or(ChangeId{});
  bool guided = false;
  for (int steps = 0;; ++steps) {
    if (reads != nullptr) ++*reads;
    if (!guided && (!has_change || steps == kStepsUnguided)) {
      guided = true;
      ASSIGN_OR_RETURN(const std::optional<ChangeId> milestone, FindMilestone(data, key, at));
      if (!milestone && !has_change) return nullptr;
      if (milestone) change = *milestone;
    }
    ASSIGN_OR_RETURN(const std::optional<std::string> bytes,
                     data.Get(HistoryKey(change.revision, change.sub)));
    const std::optional<HistoryRow> row = bytes ? DecodeHistoryRow(*bytes) : std::nullopt;
    if (!row || row->key != key) return Malformed(change.revision);
    if (!row->was_live) {
      // This change created the key. If not yet `guided`, seek an earlier deletion's milestone.
      if (guided) return nullptr;
      has_change = false;
      continue;
    }
    bool found = row->previous.mod <= at;
    if (MUTANT("mvcc.past_ends_early")) found = true;
    if (found) return CopyKeyRecord(row->previous);
    change = {.revision = row->previous.mod, .sub = row->previous.sub};
  }
}

absl::Status VisitHistory(const DatabaseView& data, Revision first, Revision last,
                          absl::FunctionRef<void(ChangeId, const HistoryRow&)> visit) {
  const auto history = data.Scan(HistoryLower(first), HistoryUpper(last));
  for (; history->Valid(); history->Next()) {
    const std::optional<ChangeId> at = ParseHistoryKey(history->key());
    const std::optional<HistoryRow> row = DecodeHistoryRow(history->value());
    if (!at || !row) return DamagedStateError("has a malformed row in the history table");
    visit(*at, *row);
  }
  return history->status();
}

}  // namespace kv
