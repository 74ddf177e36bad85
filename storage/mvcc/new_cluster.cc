// Turns the state of one cluster into the initial state of another one.
#include "base/status.h"
#include "storage/disk/files.h"
#include "storage/mvcc/mvcc.h"

namespace kv {

absl::Status Mvcc::ConvertForNewCluster(Database& database, const NewCluster& cluster) {
  const std::shared_ptr<const DatabaseView> data = database.View();
  ASSIGN_OR_RETURN(AppliedState state, ReadAppliedState(*data));
  const Revision before = state.revision;
  state.applied = cluster.applied;
  state.digest = 0;
  // Forget the time of the old cluster's last command. Otherwise, backups of the new cluster would
  // claim to cover a time before it existed.
  state.time_ms = 0;
  state.revision += static_cast<Revision>(cluster.bump);
  if (cluster.mark_compacted) state.compacted = state.revision;

  constexpr size_t kWriteBytes = size_t{1} << 20;
  WriteSet writes;
  writes.Put(MetadataKey(kAppliedStateRow), EncodeAppliedState(state));
  for (const auto& [name, value] : cluster.metadata) writes.Put(MetadataKey(name), value);
  // kCountsRow holds the revision at which the key counts were saved. If they are up to date, mark
  // them as valid for the new revision too. Otherwise, Open will update them.
  ASSIGN_OR_RETURN(const std::optional<std::string> counts, data->Get(MetadataKey(kCountsRow)));
  if (counts == EncodeU64(static_cast<uint64_t>(before))) {
    writes.Put(MetadataKey(kCountsRow), EncodeU64(static_cast<uint64_t>(state.revision)));
  }
  // Lease::granted tells apart leases that reuse an ID. It is an index in the old log, so replace
  // it with the index at which the new log begins, where no later lease can be granted.
  ASSIGN_OR_RETURN(auto leases, ReadLeases(*data));
  for (auto& [id, lease] : leases) {
    lease.granted = cluster.applied.index;
    writes.Put(LeaseKey(id), EncodeLease(lease));
    if (writes.bytes() < kWriteBytes) continue;
    RETURN_IF_ERROR(database.Write(writes, Sync::kNo));
    writes.Clear();
  }
  if (!writes.empty()) RETURN_IF_ERROR(database.Write(writes, Sync::kNo));
  return database.Flush();
}

}  // namespace kv
