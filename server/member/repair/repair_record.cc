#include "server/member/repair/repair_record.h"

#include "storage/disk/files.h"

namespace kv::repair {
namespace {

constexpr char kRepairRecordKind[] = "kvd repairs";
// Format 2 appends each finding's DiskErrorType, which kvd 0.3.0 and earlier did not store.
constexpr uint32_t kTypedRepairFormat = 2;

// Returns the path of a marker file whose existence duplicates RepairRecord::diverged, in case the
// repair record is deleted or corrupt. An intact repair record takes precedence, because the marker
// may be left over from a finished repair.
std::string DivergedFileBeside(const std::string& path) {
  return ParentDirectory(path) + "/diverged";
}
constexpr char kDivergedText[] = "its data differs from that of a majority of the voters";

}  // namespace

void RepairRecord::CountRepair(absl::Time now) {
  previous_repair = last_repair;
  last_repair = now;
}

void RepairRecord::UpdateSuspect(absl::Time now) {
  // Use the absolute difference, because the clock may have gone back.
  const bool is_third = previous_repair != absl::UnixEpoch() &&
                        absl::AbsDuration(now - previous_repair) < absl::Hours(24);
  suspect = corrupt() && (suspect || is_third);
}

absl::StatusOr<RepairRecord> RepairRecord::Read(rocksdb::Env* env, const std::string& path) {
  const absl::StatusOr<std::optional<Record>> record = ReadRecord(env, path, kRepairRecordKind);
  if (IsTransientDiskError(record.status())) {
    return Annotate(record.status(), "{}; if only this file remains unreadable, move it away",
                    Message(record.status()));
  }
  if (!record.ok() || !*record) {
    ASSIGN_OR_RETURN(const bool was_outvoted, FileExists(env, DivergedFileBeside(path)));
    if (!was_outvoted) return RepairRecord();
    return RepairRecord{.state_corruption = {kDivergedText, DiskErrorType::kCorrupt},
                        .diverged = true};
  }
  ByteReader reader((*record)->body);
  RepairRecord repair_record{
      .state_corruption = {std::string(reader.Bytes())},
      .log_corruption = {std::string(reader.Bytes())},
      .diverged = reader.U8() != 0,
      .suspect = reader.U8() != 0,
      .last_repair = absl::FromUnixSeconds(static_cast<int64_t>(reader.U64())),
      .previous_repair = absl::FromUnixSeconds(static_cast<int64_t>(reader.U64()))};
  for (DiskErrorReport* finding :
       {&repair_record.state_corruption, &repair_record.log_corruption}) {
    if ((*record)->format >= kTypedRepairFormat) {
      finding->type = static_cast<DiskErrorType>(reader.U8());
    } else if (!finding->empty()) {
      finding->type = TypeOfLegacyMessage(finding->text);
    }
  }
  return repair_record;
}

absl::Status RepairRecord::Write(rocksdb::Env* env, const std::string& path) const {
  Record record{.kind = kRepairRecordKind, .format = kTypedRepairFormat};
  PutBytes(record.body, state_corruption.text);
  PutBytes(record.body, log_corruption.text);
  for (const bool flag : {diverged, suspect}) PutU8(record.body, flag ? 1 : 0);
  for (const absl::Time time : {last_repair, previous_repair}) {
    PutU64(record.body, static_cast<uint64_t>(absl::ToUnixSeconds(time)));
  }
  for (const DiskErrorType type : {state_corruption.type, log_corruption.type})
    PutU8(record.body, static_cast<uint8_t>(type));
  RETURN_IF_ERROR(WriteRecord(env, path, record));
  const std::string marker = DivergedFileBeside(path);
  return diverged ? WriteFileAtomically(env, marker, kDivergedText) : RemoveFile(env, marker);
}

}  // namespace kv::repair
