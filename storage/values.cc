#include "storage/values.h"

#include <utility>

#include "base/status.h"
#include "storage/files.h"
#include "storage/mvcc.h"

namespace kv {

absl::StatusOr<std::string> ReadValue(const DatabaseView& data, const RecordView& record) {
  ASSIGN_OR_RETURN(std::optional<std::string> value, data.Get(ValueKey(record.mod, record.sub)));
  if (!value || value->size() != record.apart.bytes || Crc32c(*value) != record.apart.checksum) {
    return DamagedStateError(
        fmt::format("has no valid value for change {} of revision {}", record.sub, record.mod));
  }
  return *std::move(value);
}

absl::StatusOr<KeyRecordPtr> WithValue(const DatabaseView& data, KeyRecordPtr record) {
  if (record == nullptr || record->has_value()) return record;
  auto complete = std::make_shared<KeyRecord>(*record);
  ASSIGN_OR_RETURN(complete->value, ReadValue(data, ViewOf(*record)));
  return complete;
}

absl::StatusOr<KeyRecordPtr> WithPreviousValue(const DatabaseView& data, KeyRecordPtr record,
                                               uint64_t& bytes) {
  if (record == nullptr || bytes >= kPreviousBytesMax) return record;
  bytes += record->apart.bytes;
  return WithValue(data, std::move(record));
}

}  // namespace kv
