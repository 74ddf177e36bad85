// Reads old versions of a key.
//
// Every change to a key has a history row with the version that it replaced, and that version's
// revision identifies the previous change. The reader follows this chain backward, one Get per
// step. Milestones (key_record.h) let it skip ahead, so a read costs one seek and a few dozen steps
// even if the key has changed a million times since.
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
class HistoryReader {
 public:
  HistoryReader(const DatabaseView& data, Revision at) : data_(&data), at_(at) {}

  // Returns the record that `key` had at revision `at`, if it existed. The result is valid until
  // the next call. The walk starts at `later`, which can be any change to the key after `at`.
  // `later` is required if the key's current record was created at or before `at`, and is otherwise
  // optional.
  absl::StatusOr<std::optional<RecordView>> Read(std::string_view key,
                                                 std::optional<ChangeId> later);
  uint64_t reads() const { return reads_; }  // How many database lookups the last Read made.

 private:
  absl::StatusOr<std::string_view> GetRow(ChangeId change);  // Empty if the row is missing.
  absl::StatusOr<std::string_view> GetFirstRow(ChangeId change);

  const DatabaseView* data_;
  Revision at_;
  uint64_t reads_ = 0;
  std::string row_;
  // These fields let GetFirstRow read adjacent history rows with a cursor. That pays off after a
  // range deletion or an import, which change keys in the same order in which a scan reads them.
  ChangeId last_;
  int64_t run_length_ = 0;  // How many reads in a row have started at adjacent history rows.
  std::unique_ptr<Cursor> history_;
};

// Calls `visit` for the changes of the revisions `first` to `last`, in order.
absl::Status VisitHistory(const DatabaseView& data, Revision first, Revision last,
                          absl::FunctionRef<void(ChangeId, const HistoryRow&)> visit);

}  // namespace kv
