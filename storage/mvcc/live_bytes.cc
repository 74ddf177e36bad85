#include "storage/mvcc/live_bytes.h"

#include "base/status.h"
#include "storage/mvcc/key_record.h"
#include "storage/mvcc/keys.h"

namespace kv {

absl::StatusOr<uint64_t> LiveBytes(const View& view, size_t leases) {
  uint64_t bytes = kLeaseBytes * leases;
  KeyIterator iterator = view.NewIterator(KeyRange::Everything(), Direction::kAscending);
  while (iterator.Next()) {
    const RecordView& record = iterator.record();
    bytes += CurrentKey(iterator.key()).size() + EncodedBytes(record);
    if (record.out_of_line)
      bytes += ValueKey(record.mod, record.sub).size() + record.out_of_line.bytes;
    if (record.lease != 0) bytes += AttachedKey(record.lease, iterator.key()).size();
  }
  RETURN_IF_ERROR(iterator.status());
  return bytes;
}

}  // namespace kv
