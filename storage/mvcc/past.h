// Reads old versions of a key.
//
// Each change of a key has a row in the history. The row contains the version that the change
// replaced, and that version names the change before it. A reader follows this chain back, with one
// Get for each step. Milestones shorten the way: even if the key has changed a million times since,
// a read costs one search and a few dozen steps.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "absl/functional/function_ref.h"
#include "absl/status/statusor.h"
#include "storage/db/database.h"
#include "storage/mvcc/key_record.h"
#include "storage/mvcc/keys.h"

namespace kv {

// Reads keys at the revision `at`, which must not be compacted. `data` must outlive the reader.
// Not thread-safe.
class PastReader {
 public:
  PastReader(const DatabaseView& data, Revision at) : data_(&data), at_(at) {}

  // Returns the record of `key`, if the key existed then. It is valid until the next call. `later`
  // is a change of the key after `at`. It may be empty only if the key is missing now, or was
  // created after `at`.
  absl::StatusOr<std::optional<RecordView>> Read(std::string_view key,
                                                 std::optional<ChangeId> later);
  uint64_t reads() const { return reads_; }  // The database reads of the last call.

 private:
  absl::StatusOr<std::string_view> GetRow(ChangeId change);  // Empty if there is none.
  absl::StatusOr<std::string_view> GetFirstRow(ChangeId change);

  const DatabaseView* data_;
  Revision at_;
  uint64_t reads_ = 0;
  std::string row_;
  // The deletion of a range or an import changes keys in their order. A cursor then reads the rows.
  ChangeId last_;
  int64_t run_ = 0;  // So many calls in a row began with the change that follows `last_`.
  std::unique_ptr<Cursor> history_;
};

// Calls `visit` for the changes of the revisions `first` to `last`, in order.
absl::Status VisitHistory(const DatabaseView& data, Revision first, Revision last,
                          absl::FunctionRef<void(ChangeId, const HistoryRow&)> visit);

}  // namespace kv
