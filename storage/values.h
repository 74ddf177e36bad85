// Reads values that are stored apart from their keys (key_record.h).
#pragma once

#include <string>

#include "absl/status/statusor.h"
#include "storage/database.h"
#include "storage/key_record.h"

namespace kv {

// Returns the value that the record refers to. `data` must be a view in which the record exists.
absl::StatusOr<std::string> ReadValue(const DatabaseView& data, const RecordView& record);
// Returns the record with its value. A record that has it, and null, are returned as they are.
absl::StatusOr<KeyRecordPtr> WithValue(const DatabaseView& data, KeyRecordPtr record);

}  // namespace kv
