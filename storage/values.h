// Reads values that are stored apart from their keys (key_record.h).
#pragma once

#include <cstdint>
#include <string>

#include "absl/status/statusor.h"
#include "storage/database.h"
#include "storage/key_record.h"

namespace kv {

// Returns the value that the record refers to. `data` must be a view in which the record exists.
absl::StatusOr<std::string> ReadValue(const DatabaseView& data, const RecordView& record);
// Returns the record with its value. A record that has it, and null, are returned as they are.
absl::StatusOr<KeyRecordPtr> WithValue(const DatabaseView& data, KeyRecordPtr record);

// A short command can replace gigabytes of values. So the events of one revision get the large
// values that it replaced only until they have this many bytes.
inline constexpr uint64_t kPreviousBytesMax = uint64_t{32} << 20;
// WithValue for KeyEvent::previous. Returns the record as it is if the limit is reached. `bytes`
// counts the values of one revision, and begins at 0.
absl::StatusOr<KeyRecordPtr> WithPreviousValue(const DatabaseView& data, KeyRecordPtr record,
                                               uint64_t& bytes);

}  // namespace kv
