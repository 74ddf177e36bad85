#include "server/limits/deletions.h"

#include <algorithm>

#include "base/status.h"
#include "server/kv/txn.h"
#include "server/rpc/errors.h"

namespace kv::api {
namespace {

// Deleting a key takes about kDeletedKeyBytes + kDeletedCopies * (key + value) bytes of memory.
// Large values stored outside their records (storage/mvcc/values.h) are not copied or counted.
constexpr uint64_t kDeletedKeyBytes = 1300;
constexpr uint64_t kDeletedCopies = 5;

uint64_t MemoryToDelete(const KeyIterator& at) {
  return kDeletedKeyBytes + kDeletedCopies * (at.key().size() + at.record().value.size());
}

// Returns `left` minus the memory for the deletions. `bytes_max` is only for the error text.
absl::StatusOr<uint64_t> MemoryAfter(const View& view,
                                     const etcdserverpb::DeleteRangeRequest& request, uint64_t left,
                                     uint64_t bytes_max) {
  KeyIterator iterator = view.NewIterator(KeyRange::FromRequest(request.key(), request.range_end()),
                                          Direction::kAscending);
  // Stop at kCommandKeysMax, because the state machine refuses a larger deletion anyway.
  for (int64_t keys = 0; keys < kCommandKeysMax && iterator.Next(); ++keys) {
    const uint64_t bytes = MemoryToDelete(iterator);
    if (bytes > left) {
      return MakeStatus(absl::StatusCode::kResourceExhausted,
                        "to delete these keys takes more than {} bytes of memory, the limit of "
                        "this member: delete "
                        "them in parts, for example with \"kvctl del --in-parts\"",
                        bytes_max);
    }
    left -= bytes;
  }
  if (!iterator.status().ok()) return iterator.status();
  return left;
}

absl::StatusOr<uint64_t> MemoryAfter(const View& view, const etcdserverpb::TxnRequest& request,
                                     uint64_t left, uint64_t bytes_max) {
  uint64_t least = left;
  for (const auto* ops : {&request.success(), &request.failure()}) {
    uint64_t rest = left;
    for (const etcdserverpb::RequestOp& op : *ops) {
      if (op.has_request_delete_range()) {
        ASSIGN_OR_RETURN(rest, MemoryAfter(view, op.request_delete_range(), rest, bytes_max));
      } else if (op.has_request_txn()) {
        ASSIGN_OR_RETURN(rest, MemoryAfter(view, op.request_txn(), rest, bytes_max));
      }
    }
    least = std::min(least, rest);
  }
  return least;
}

}  // namespace

absl::Status CheckDeletions(const View& view, const etcdserverpb::DeleteRangeRequest& request,
                            uint64_t bytes_max) {
  return MemoryAfter(view, request, bytes_max, bytes_max).status();
}

absl::Status CheckDeletions(const View& view, const etcdserverpb::TxnRequest& request,
                            uint64_t bytes_max) {
  return MemoryAfter(view, request, bytes_max, bytes_max).status();
}

absl::StatusOr<uint64_t> MeasureLargeDeletion(const View& view,
                                              const etcdserverpb::DeleteRangeRequest& request,
                                              uint64_t bytes_max) {
  KeyIterator iterator = view.NewIterator(KeyRange::FromRequest(request.key(), request.range_end()),
                                          Direction::kAscending);
  int64_t keys = kRangeKeys;
  uint64_t bytes = 0;
  for (; keys < kLargeDeletionKeysMax && iterator.Next(); ++keys) bytes += MemoryToDelete(iterator);
  RETURN_IF_ERROR(iterator.status());
  if (keys > kCommandKeysMax) return bytes;
  if (bytes > bytes_max) RETURN_IF_ERROR(CheckDeletions(view, request, bytes_max));
  return uint64_t{0};
}

absl::Status CheckSpareMemory(const kvd::v1::ClusterStatusResponse& cluster, uint64_t bytes) {
  for (const kvd::v1::MemberStatus& member : cluster.members()) {
    const uint64_t spare = member.spare_memory_bytes();
    if (spare >= bytes) continue;
    return MakeStatus(
        absl::StatusCode::kResourceExhausted,
        "to delete these keys takes {} MiB of memory on every member, but member {} {}; nothing "
        "was changed; delete them in parts, for example with \"kvctl del --in-parts\"",
        bytes >> 20, member.name(),
        spare == 0 ? "has not reported its memory"
                   : fmt::format("can spare only {} MiB", spare >> 20));
  }
  return absl::OkStatus();
}

}  // namespace kv::api
