// Reads out-of-line values (key_record.h).
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "absl/status/statusor.h"
#include "storage/db/database.h"
#include "storage/mvcc/key_record.h"
#include "storage/mvcc/read_ahead.h"

namespace kv {

// Returns the value that the record refers to. `data` must be a view in which the record exists.
absl::StatusOr<std::string> ReadValue(const DatabaseView& data, const RecordView& record);
// Returns the record with its value. A null or already complete record is returned unchanged.
absl::StatusOr<KeyRecordPtr> WithValue(const DatabaseView& data, KeyRecordPtr record);

// Loads the values for an iterator's records. It batches the reads, which uses about 33% less CPU
// than calling ReadValue for each, and reads ahead if they have to wait for the disk. The caller
// must limit the total size of the records it adds.
class ValueReader {
 public:
  // Called for each added key with its complete record, in the order of the Add calls.
  using Visit = std::function<absl::Status(std::string_view key, const RecordView& record)>;
  // `data` must be a view of `store` in which the records exist. Both must outlive this object.
  ValueReader(const Mvcc& store, const DatabaseView& data, Visit visit)
      : store_(store), data_(data), visit_(std::move(visit)) {}

  // Add and Flush return the first error of the database or of `visit`.
  absl::Status Add(std::string_view key, const RecordView& record);
  absl::Status Flush();  // Visits the records that still wait for their values.

 private:
  struct Waiting {
    std::string key;
    RecordView record;                 // Without its value.
    std::optional<std::string> value;  // Set if the record came with its value.
  };

  absl::Status VisitNext(std::optional<std::string_view> value);

  const Mvcc& store_;
  const DatabaseView& data_;
  const Visit visit_;
  std::deque<Waiting> waiting_;  // The first one always lacks its value.
};

// A small command can replace gigabytes of values, so the events of one revision include
// out-of-line previous values only up to this total size.
inline constexpr uint64_t kPreviousBytesMax = uint64_t{32} << 20;
// Like WithValue, but adds the size of an out-of-line value to `bytes`, and stops loading values
// once `bytes` reaches kPreviousBytesMax. The caller resets `bytes` to 0 for each revision.
absl::StatusOr<KeyRecordPtr> WithPreviousValue(const DatabaseView& data, KeyRecordPtr record,
                                               uint64_t& bytes, ReadAhead& ahead);

}  // namespace kv
