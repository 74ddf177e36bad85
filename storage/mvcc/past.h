// Reads old versions of a key.
//
// Each change of a key has a row in the history. The row contains the version that the change
// replaced, and that version names the change before it. A reader follows this chain back, with one
// Get for each step. Milestones shorten the way: even if the key has changed a million times since,
// a read costs one search and a few dozen steps.
#pragma once

#include <optional>
#include <string_view>

#include "absl/functional/function_ref.h"
#include "absl/status/statusor.h"
#include "storage/db/database.h"
#include "storage/mvcc/key_record.h"
#include "storage/mvcc/keys.h"

namespace kv {

// Returns the record of `key` at revision `at`; null if the key did not exist then. `at` must not
// be compacted. `latest` is the change that wrote the key's current record, which is newer than
// `at`. It is empty if the key has no current record. Adds its number of database reads to `reads`.
absl::StatusOr<KeyRecordPtr> ReadPast(const DatabaseView& data, std::string_view key,
                                      std::optional<ChangeId> latest, Revision at,
                                      uint64_t* reads = nullptr);

// Calls `visit` for the changes of the revisions `first` to `last`, in order.
absl::Status VisitHistory(const DatabaseView& data, Revision first, Revision last,
                          absl::FunctionRef<void(ChangeId, const HistoryRow&)> visit);

}  // namespace kv
