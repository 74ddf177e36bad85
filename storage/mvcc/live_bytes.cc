#include "storage/mvcc/live_bytes.h"

#include "base/status.h"
#include "storage/mvcc/key_record.h"
#include "storage/mvcc/keys.h"

namespace kv {

absl::StatusOr<uint64_t> LiveBytes(const View& view, size_t leases) {
  uint64_t bytes = kLeaseBytes * leases;
  Walk walk = view.NewWalk(KeyRange::Everything(), Direction::kAscending);
  while (walk.Next()) {
    const RecordView& record = walk.record();
    bytes += CurrentKey(walk.key()).size() + EncodedBytes(record);
    if (record.apart) bytes += ValueKey(record.mod, record.sub).size() + record.apart.bytes;
    if (record.lease != 0) bytes += AttachedKey(record.lease, walk.key()).size();
  }
  RETURN_IF_ERROR(walk.status());
  return bytes;
}

}  // namespace kv
