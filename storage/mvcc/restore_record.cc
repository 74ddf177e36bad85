#include "storage/mvcc/restore_record.h"

#include "base/timeline_id.h"
#include "storage/disk/files.h"
#include "storage/mvcc/mvcc.h"

namespace kv {
namespace {

std::optional<RestoreRecord> DecodeRestoreRecord(std::string_view bytes, uint64_t cluster_id) {
  ByteReader reader(bytes);
  RestoreRecord record{.cluster_id = reader.U64(),
                       .kind = static_cast<RestoreRecord::Kind>(reader.U8()),
                       .time_ms = static_cast<int64_t>(reader.U64()),
                       .last_write_ms = static_cast<int64_t>(reader.U64()),
                       .sources = ReadSourceClusters(reader)};
  if (!reader.ok() || record.sources.empty() || !IsSameCluster(record.cluster_id, cluster_id)) {
    return std::nullopt;
  }
  return record;
}

}  // namespace

void PutSourceClusters(std::string& bytes, const std::vector<SourceCluster>& sources) {
  PutU8(bytes, static_cast<uint8_t>(sources.size()));
  for (const SourceCluster& source : sources) {
    PutU64(bytes, source.cluster_id);
    PutU64(bytes, static_cast<uint64_t>(source.revision));
  }
}

std::vector<SourceCluster> ReadSourceClusters(ByteReader& reader) {
  std::vector<SourceCluster> sources(reader.U8());
  for (SourceCluster& source : sources) {
    source = {.cluster_id = reader.U64(), .revision = static_cast<Revision>(reader.U64())};
  }
  return sources;
}

void RestoreRecord::Inherit(std::string_view source_record) {
  const auto earlier = DecodeRestoreRecord(source_record, sources.back().cluster_id);
  if (!earlier) return;
  sources.insert(sources.begin(), earlier->sources.begin(), earlier->sources.end());
  while (sources.size() > kSourcesMax) sources.erase(sources.begin());
}

std::string RestoreRecord::Encode() const {
  std::string bytes;
  PutU64(bytes, cluster_id);
  PutU8(bytes, static_cast<uint8_t>(kind));
  PutU64(bytes, static_cast<uint64_t>(time_ms));
  PutU64(bytes, static_cast<uint64_t>(last_write_ms));
  PutSourceClusters(bytes, sources);
  return bytes;
}

std::optional<RestoreRecord> RestoreRecord::Read(const View& view, uint64_t cluster_id) {
  const absl::StatusOr<std::optional<std::string>> row = view.GetMetadata(kRestoreRecordRow);
  if (!row.ok() || !row->has_value()) return std::nullopt;
  return DecodeRestoreRecord(**row, cluster_id);
}

}  // namespace kv
