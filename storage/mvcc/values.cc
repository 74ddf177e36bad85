#include "storage/mvcc/values.h"

#include "base/status.h"
#include "storage/disk/disk_error.h"
#include "storage/mvcc/mvcc.h"

namespace kv {
namespace {

constexpr size_t kValuesAtOnce = 32;       // RocksDB would split a larger MultiGet anyway.
constexpr size_t kValuesWaitingMax = 512;  // How far ValueReader can read ahead.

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
  if (record.has_value() && waiting_.empty()) return visit_(key, record);
  waiting_.push_back({.key = std::string(key), .record = record, .value = {}});
  if (record.has_value()) waiting_.back().value = record.value;
  waiting_.back().record.value = {};
  if (waiting_.size() < kValuesWaitingMax) return absl::OkStatus();
  return Flush();
}

absl::Status ValueReader::Flush() {
  if (waiting_.empty()) return absl::OkStatus();
  ReadAhead ahead(store_, [this](ReadAhead& upcoming) {
    for (const Waiting& each : waiting_) upcoming.AddValue(each.record);
  });
  std::vector<std::string> rows;
  // Start with small groups, to notice early if the values are on disk.
  for (size_t group = 2; !waiting_.empty(); group = std::min(3 * group, kValuesAtOnce)) {
    rows.clear();
    for (auto each = waiting_.begin(); each != waiting_.end() && rows.size() < group; ++each) {
      if (!each->value) rows.push_back(ValueKey(each->record.mod, each->record.sub));
    }
    ahead.BeforeRead(rows.size());
    RETURN_IF_ERROR(data_.GetMany(rows, std::bind_front(&ValueReader::VisitNext, this)));
  }
  return absl::OkStatus();
}

// Visits the first waiting record with `value`, and then the complete records behind it.
absl::Status ValueReader::VisitNext(std::optional<std::string_view> value) {
  RETURN_IF_ERROR(CheckValue(data_, value, waiting_.front().record));
  while (value) {
    Waiting& next = waiting_.front();
    next.record.value = *value;
    RETURN_IF_ERROR(visit_(next.key, next.record));
    waiting_.pop_front();
    value =
        waiting_.empty() ? std::nullopt : std::optional<std::string_view>(waiting_.front().value);
  }
  return absl::OkStatus();
}

absl::StatusOr<KeyRecordPtr> WithValue(const DatabaseView& data, KeyRecordPtr record) {
  if (record == nullptr || record->has_value()) return record;
  auto complete = std::make_shared<KeyRecord>(*record);
  ASSIGN_OR_RETURN(complete->value, ReadValue(data, ViewOf(*record)));
  return complete;
}

absl::StatusOr<KeyRecordPtr> WithPreviousValue(const DatabaseView& data, KeyRecordPtr record,
                                               uint64_t& bytes, ReadAhead& ahead) {
  if (record == nullptr || bytes >= kPreviousBytesMax) return record;
  bytes += record->out_of_line.bytes;
  if (!record->has_value()) ahead.BeforeRead();
  return WithValue(data, std::move(record));
}

}  // namespace kv
