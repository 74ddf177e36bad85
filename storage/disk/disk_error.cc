#include "storage/disk/disk_error.h"

#include <rocksdb/status.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <cstring>

namespace kv {
namespace {

constexpr std::array kTransientErrors = {EIO, ESTALE, ENOTCONN, ETIMEDOUT, EHOSTDOWN};

// Searches `text` for strerror messages, because a RocksDB status does not keep the errno.
DiskErrorType TypeOfErrnoIn(std::string_view text) {
  for (const int error : kTransientErrors) {
    if (text.find(std::strerror(error)) != text.npos) return DiskErrorType::kTransient;
  }
  const bool is_full = text.find(std::strerror(ENOSPC)) != text.npos;
  return is_full ? DiskErrorType::kOutOfSpace : DiskErrorType::kOther;
}

}  // namespace

DiskErrorType TypeOfErrno(int error) {
  if (std::ranges::count(kTransientErrors, error) > 0) return DiskErrorType::kTransient;
  return error == ENOSPC ? DiskErrorType::kOutOfSpace : DiskErrorType::kOther;
}

DiskErrorType TypeOfRocksError(const rocksdb::Status& status) {
  return status.IsNoSpace() ? DiskErrorType::kOutOfSpace : TypeOfErrnoIn(status.ToString());
}

DiskErrorType TypeOfLegacyMessage(std::string_view text) {
  if (TypeOfErrnoIn(text) == DiskErrorType::kTransient) return DiskErrorType::kTransient;
  const bool is_bad_value = text.find("has no valid value") != text.npos;
  return is_bad_value ? DiskErrorType::kBadValue : DiskErrorType::kCorrupt;
}

bool IsLockedByOther(const rocksdb::Status& status) {
  const std::string text = status.ToString();
  return text.ends_with(std::strerror(EAGAIN)) || text.find("lock hold by") != text.npos;
}

absl::Status DiskError(absl::Status status, DiskErrorType type) {
  return kDiskErrorTag.AddTo(std::move(status), std::string(1, static_cast<char>(type)));
}

DiskErrorType TypeOfDiskError(const absl::Status& status) {
  const std::string stored = kDiskErrorTag.SubjectOf(status).value_or("");
  const auto type = stored.empty() ? DiskErrorType::kOther : static_cast<DiskErrorType>(stored[0]);
  if (type == DiskErrorType::kOther && absl::IsDataLoss(status)) return DiskErrorType::kCorrupt;
  return type;
}

bool DiskErrorReport::IsMoreSevereThan(const DiskErrorReport& previous) const {
  if (previous.empty()) return true;
  if (transient()) return false;
  return previous.transient() ||
         (previous.type == DiskErrorType::kBadValue && type != DiskErrorType::kBadValue);
}

}  // namespace kv
