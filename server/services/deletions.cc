#include "server/services/deletions.h"

#include <algorithm>

#include "server/kv/txn.h"
#include "server/services/errors.h"
#include "storage/status.h"

namespace kv::api {
namespace {

// Memory per deleted key during apply, besides copies of its bytes: a pending change, rows of two
// tables, and an event. A value that is stored apart is only in the event.
constexpr uint64_t kDeletedKeyBytes = 1300;
constexpr uint64_t kDeletedCopies = 5;

absl::StatusOr<uint64_t> MemoryToDelete(const View& view,
                                        const etcdserverpb::DeleteRangeRequest& request) {
  Walk walk = view.NewWalk(KeyRange::FromRequest(request.key(), request.range_end()),
                           Direction::kAscending);
  uint64_t bytes = 0;
  // The machine refuses more keys than this.
  for (int64_t keys = 0; keys < kCommandKeysMax && walk.Next(); ++keys) {
    bytes += kDeletedKeyBytes + walk.record().apart.bytes +
             kDeletedCopies * (walk.key().size() + walk.record().value.size());
  }
  RETURN_IF_ERROR(walk.status());
  return bytes;
}

absl::StatusOr<uint64_t> MemoryToDelete(const View& view, const etcdserverpb::TxnRequest& request) {
  uint64_t most = 0;
  for (const auto* ops : {&request.success(), &request.failure()}) {
    uint64_t bytes = 0;
    for (const etcdserverpb::RequestOp& op : *ops) {
      ASSIGN_OR_RETURN(const uint64_t more, op.has_request_delete_range()
                                                ? MemoryToDelete(view, op.request_delete_range())
                                                : MemoryToDelete(view, op.request_txn()));
      bytes += more;
    }
    most = std::max(most, bytes);
  }
  return most;
}

absl::Status CheckMemoryToDelete(const absl::StatusOr<uint64_t>& bytes, uint64_t bytes_max) {
  if (!bytes.ok()) return OfRead(bytes.status());
  if (*bytes <= bytes_max) return absl::OkStatus();
  return MakeStatus(
      absl::StatusCode::kResourceExhausted,
      "to delete these keys takes {} bytes of memory, but this member allows {} at a time: delete "
      "them in parts, for example with \"kvctl del --in-parts\"",
      *bytes, bytes_max);
}

}  // namespace

absl::Status CheckDeletions(const View& view, const etcdserverpb::DeleteRangeRequest& request,
                            uint64_t bytes_max) {
  return CheckMemoryToDelete(MemoryToDelete(view, request), bytes_max);
}

absl::Status CheckDeletions(const View& view, const etcdserverpb::TxnRequest& request,
                            uint64_t bytes_max) {
  return CheckMemoryToDelete(MemoryToDelete(view, request), bytes_max);
}

}  // namespace kv::api
