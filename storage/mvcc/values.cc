#include "storage/mvcc/values.h"

#include "base/status.h"
#include "storage/disk/disk_error.h"
#include "storage/disk/files.h"
#include "storage/mvcc/mvcc.h"

namespace kv {
namespace {

constexpr size_t kValuesAtOnce = 32;  // RocksDB would split a larger MultiGet anyway.

absl::Status CheckValue(const DatabaseView& data, std::optional<std::string_view> value,
                        const RecordView& record) {
  if (value && value->size() == record.out_of_line.bytes &&
      Crc32c(*value) == record.out_of_line.checksum) {
    return absl::OkStatus();
  }
  absl::Status error =
      DiskError(CorruptStateError(fmt::format("has no valid value for change {} of revision {}",
                                              record.sub, record.mod)),
                DiskErrorType::kBadValue);
  data.ReportCorruption(error);
  return error;
}

}  // namespace

absl::StatusOr<std::string> ReadValue(const DatabaseView& data, const RecordView& record) {
  ASSIGN_OR_RETURN(std::optional<std::string> value, data.Get(ValueKey(record.mod, record.sub)));
  RETURN_IF_ERROR(CheckValue(data, value, record));
  return *std::move(value);
}

absl::Status ValueReader::Add(std::string_view key, const RecordView& record) {
  if (record.has_value()) {
    RETURN_IF_ERROR(Flush());  // Visit the earlier records first, to keep the order.
    return visit_(key, record);
  }
  waiting_.emplace_back(key, record);
  if (waiting_.size() < kValuesAtOnce) return absl::OkStatus();
  return Flush();
}

absl::Status ValueReader::Flush() {
  if (waiting_.empty()) return absl::OkStatus();
  std::vector<std::string> rows;
  rows.reserve(waiting_.size());
  for (const auto& [key, record] : waiting_) rows.push_back(ValueKey(record.mod, record.sub));
  auto next = waiting_.begin();
  absl::Status status = data_.GetMany(rows, [&](std::optional<std::string_view> value) {
    auto& [key, record] = *next++;
    RETURN_IF_ERROR(CheckValue(data_, value, record));
    record.value = *value;
    return visit_(key, record);
  });
  waiting_.clear();
  return status;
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
  bytes += record->out_of_line.bytes;
  return WithValue(data, std::move(record));
}

}  // namespace kv
