#include "server/repair/history.h"

#include <algorithm>
#include <utility>

#include "storage/disk/disk_error.h"
#include "storage/disk/files.h"

namespace kv::repair {

constexpr char kHistoryKind[] = "kvd repairs";

absl::Duration TimeToConfirm(std::string_view finding) {
  return absl::Seconds(IsIoError(finding) ? 30 : 1);
}

absl::Duration PauseAfter(absl::Duration took) {
  return std::clamp(10 * took, absl::Seconds(1), absl::Seconds(20));
}

bool SaysMore(std::string_view finding, std::string_view known) {
  return known.empty() || (IsIoError(known) && !IsIoError(finding));
}

bool History::unreadable() const { return IsIoError(log_damage) || IsIoError(state_damage); }

void History::CountRepair(absl::Time now) { repair_before = std::exchange(last_repair, now); }

void History::UpdateSuspect(absl::Time now) {
  // Use the absolute difference, because the clock may have gone back.
  const bool is_third = repair_before != absl::UnixEpoch() &&
                        absl::AbsDuration(now - repair_before) < absl::Hours(24);
  suspect = damaged() && (suspect || is_third);
}

absl::StatusOr<History> History::Read(rocksdb::Env* env, const std::string& path) {
  const absl::StatusOr<std::optional<Record>> record = ReadRecord(env, path, kHistoryKind);
  if (IsIoError(Message(record.status()))) {
    return Annotate(record.status(), "{}; if only this file stays unreadable, move it away",
                    Message(record.status()));
  }
  if (!record.ok() || !*record) return History();
  ByteReader reader((*record)->body);
  return History{.state_damage = std::string(reader.Bytes()),
                 .log_damage = std::string(reader.Bytes()),
                 .diverged = reader.U8() != 0,
                 .suspect = reader.U8() != 0,
                 .last_repair = absl::FromUnixSeconds(static_cast<int64_t>(reader.U64())),
                 .repair_before = absl::FromUnixSeconds(static_cast<int64_t>(reader.U64()))};
}

absl::Status History::Write(rocksdb::Env* env, const std::string& path) const {
  Record record{.kind = kHistoryKind};
  PutBytes(record.body, state_damage);
  PutBytes(record.body, log_damage);
  for (const bool flag : {diverged, suspect}) PutU8(record.body, flag ? 1 : 0);
  for (const absl::Time time : {last_repair, repair_before}) {
    PutU64(record.body, static_cast<uint64_t>(absl::ToUnixSeconds(time)));
  }
  return WriteRecord(env, path, record);
}

}  // namespace kv::repair
