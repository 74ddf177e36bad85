// Turns the state of one cluster into the initial state of another one.
#include <utility>

#include "base/status.h"
#include "storage/files.h"
#include "storage/mvcc.h"

namespace kv {
namespace {

constexpr size_t kWriteBytes = size_t{1} << 20;

// A lease is distinguished from an older one with the same id by the index of the entry that
// granted it. The new log starts with new indexes, so all leases get its first one, which never
// grants a lease.
absl::Status RegrantLeases(Database& database, const DatabaseView& data, Index index) {
  WriteSet writes;
  const std::unique_ptr<Cursor> rows = data.NewCursor(LeaseLower(), LeaseUpper());
  for (rows->Seek(LeaseLower()); rows->Valid(); rows->Next()) {
    const std::optional<int64_t> id = ParseLeaseKey(rows->key());
    std::optional<Lease> lease;
    if (id) lease = DecodeLease(*id, rows->value());
    if (!lease) {
      return DamagedStateError("has a malformed lease");
    }
    lease->granted = index;
    writes.Put(rows->key(), EncodeLease(*lease));
    if (writes.bytes() < kWriteBytes) continue;
    RETURN_IF_ERROR(database.Write(writes, Sync::kNo));
    writes = {};
  }
  RETURN_IF_ERROR(rows->status());
  return writes.empty() ? absl::OkStatus() : database.Write(writes, Sync::kNo);
}

}  // namespace

absl::Status Mvcc::ConvertForNewCluster(Database& database, const NewCluster& cluster) {
  const std::shared_ptr<const DatabaseView> data = database.View();
  ASSIGN_OR_RETURN(Head head, ReadHead(*data));
  const Revision before = head.revision;
  head.applied = cluster.applied;
  head.digest = 0;
  head.revision += static_cast<Revision>(cluster.bump);
  if (cluster.mark_compacted) head.compacted = head.revision;

  WriteSet writes;
  writes.Put(MetadataKey(kHeadRow), EncodeHead(head));
  for (const auto& [name, value] : cluster.metadata) writes.Put(MetadataKey(name), value);
  // The key counts belong to the last revision, whose number has changed. If they were older,
  // opening the state would rebuild them.
  ASSIGN_OR_RETURN(const std::optional<std::string> counts, data->Get(MetadataKey(kCountsRow)));
  std::string last;
  PutU64(last, static_cast<uint64_t>(before));
  if (counts == last) {
    std::string now;
    PutU64(now, static_cast<uint64_t>(head.revision));
    writes.Put(MetadataKey(kCountsRow), now);
  }
  RETURN_IF_ERROR(database.Write(writes, Sync::kNo));
  RETURN_IF_ERROR(RegrantLeases(database, *data, cluster.applied.index));
  return database.Flush();
}

}  // namespace kv
