// Records where the data of a restored cluster came from.
//
// Whenever a cluster is started from existing data, this record is written to the new state, and it
// never changes afterwards. The monitor reports it as an event, and continuous backup uses it to
// tell which cluster succeeded which (storage/backup/succession.h). It is excluded from all hashes,
// because the initial members restore the same backup at different times.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "storage/mvcc/keys.h"

namespace kv {

class ByteReader;
class View;

inline constexpr std::string_view kRestoreRecordRow = "restored";

// A cluster whose data was restored, up to `revision`. The ID is 0 for data from etcd.
struct SourceCluster {
  uint64_t cluster_id = 0;
  Revision revision = 0;
  friend bool operator==(const SourceCluster&, const SourceCluster&) = default;
};
void PutSourceClusters(std::string& bytes, const std::vector<SourceCluster>& sources);
std::vector<SourceCluster> ReadSourceClusters(ByteReader& reader);

struct RestoreRecord {
  // An operator supplied a backup (kRequested), kvd fetched one after all members lost their data
  // (kAutomatic), or an operator forced a recovery from one member's disk (kForced).
  enum class Kind : uint8_t { kRequested, kAutomatic, kForced };
  static constexpr size_t kSourcesMax = 16;

  uint64_t cluster_id = 0;  // The cluster that the restore created.
  Kind kind = Kind::kRequested;
  int64_t time_ms = 0;        // When the restore happened, in milliseconds since 1970.
  int64_t last_write_ms = 0;  // The time of the last command in the restored data, or 0 if unknown.
  // The clusters that the data has passed through, oldest first. The list is never empty, and ends
  // with the cluster that this one was restored from.
  std::vector<SourceCluster> sources = {};

  // Extends `sources` with the earlier restores. `source_record` is the encoded RestoreRecord of
  // the cluster that this one was restored from.
  void Inherit(std::string_view source_record);

  std::string Encode() const;
  // Returns the record of `cluster_id`. Returns nullopt if the state is unreadable, the cluster was
  // never restored, or a release before 0.4.0 restored it. Those copy the source cluster's record
  // unchanged, so a record with another cluster's ID is ignored.
  static std::optional<RestoreRecord> Read(const View& view, uint64_t cluster_id);
};

}  // namespace kv
