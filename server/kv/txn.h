// Applies puts, deletions and transactions to a batch.
//
// A command is fully validated before it changes anything, so a rejected command has no effect. All
// comparisons and checks, including those in nested transactions, see the state before the command.
//
// A small command can cause a lot of work, which blocks the apply loop on every member and is
// repeated on log replay, so the work per command is limited. The limits depend only on the command
// and the live keys, because all members must reject the same commands. README.md lists them.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "server/kv/command.h"
#include "server/kv/quota_check.h"
#include "server/kv/range.h"
#include "server/replica/state_machine.h"
#include "storage/mvcc/mvcc.h"

namespace etcdserverpb {
class Compare;
class DeleteRangeRequest;
class PutRequest;
class TxnRequest;
class TxnResponse;
}  // namespace etcdserverpb

namespace kv {

// The most keys that one command may compare and delete. A key in two ranges counts twice.
inline constexpr int64_t kCommandKeysMax = 100'000;
// Each range counts as this many extra keys, for the cost of opening its iterator.
inline constexpr int64_t kRangeKeys = 16;
// A DELETE_RANGE command with exactly this min_version may delete up to kLargeDeletionKeysMax keys.
// Such commands occur only in old logs.
inline constexpr uint32_t kLargeDeletionVersion = 2;
// The key limit for a large deletion by root (server/api/limits/admission.h).
inline constexpr int64_t kLargeDeletionKeysMax = 2'000'000;
// The most bytes of values that one transaction may write again with `ignore_value`.
inline constexpr uint64_t kIgnoreValueBytesMax = uint64_t{16} << 20;
// The most bytes of keys and values that the comparisons of one transaction may read.
inline constexpr uint64_t kComparedBytesMax = uint64_t{32} << 20;
// The most rows that the range reads of a writing transaction may scan. If they scan more, the
// writes still take effect, but the client gets an error instead of the response.
inline constexpr uint64_t kReadRowsMax = 200'000;
// The size limit of a write's response, which the leader holds in memory and may have to forward.
inline constexpr uint64_t kReplyBytesMax = uint64_t{32} << 20;

// From this cluster version on, commands carry their own WorkLimits, which cover the size of keys
// as well as their number.
inline constexpr uint32_t kWorkLimitsVersion = 3;
struct WorkLimits {
  int64_t keys = kCommandKeysMax;  // The most keys to compare and delete.
  // The most memory that deleting the keys may take, as estimated by MemoryToDelete. If unset, key
  // sizes count against no limit.
  std::optional<uint64_t> deletion_bytes = {};
};
WorkLimits LimitsOf(const CommandView& command);
// Returns bytes to append to an encoded Command to set its `limits`.
std::string EncodeLimits(const WorkLimits& limits);

// These functions apply a command to the batch; call Batch::Finish afterwards. They build a
// response only if `wants_reply` is set. If the response is too large, the command still takes
// effect and returns AppliedWithoutResponse. PrecheckWrite catches most such commands in advance.
Reply DoPut(Batch& batch, const PutView& put, bool wants_reply);
Reply DoDeleteRange(Batch& batch, const etcdserverpb::DeleteRangeRequest& request,
                    const WorkLimits& limits, bool wants_reply);
Reply DoTxn(Batch& batch, const etcdserverpb::TxnRequest& request, const WorkLimits& limits,
            bool over_rate, bool wants_reply);

// What a command would do if it were applied to a given view.
struct WritePrecheck {
  Writes writes;         // The writes in the branches that would be taken.
  absl::Status refusal;  // The command's own error, such as a compacted revision.
  // `keys` and `deletion_bytes` are the amounts that count against the WorkLimits.
  int64_t keys = 0;
  uint64_t deletion_bytes = 0;
};
// Evaluates a PutRequest, DeleteRangeRequest or TxnRequest before it is proposed, and fails with
// RESOURCE_EXHAUSTED if it exceeds a limit. If `reply_bytes_max` is set, also checks the response
// size and kReadRowsMax. May block on disk I/O.
template <typename Request>
absl::StatusOr<WritePrecheck> PrecheckWrite(const View& view, const Request& request,
                                            const WorkLimits& limits,
                                            std::optional<uint64_t> reply_bytes_max);

// Whether the comparison applies < or > to values, which requires reading them even if their
// lengths differ.
bool OrdersValues(const etcdserverpb::Compare& compare);

// Returns all writes of a request, in both branches of each transaction.
Writes WritesOf(const etcdserverpb::PutRequest& request);
Writes WritesOf(const etcdserverpb::DeleteRangeRequest& request);
Writes WritesOf(const etcdserverpb::TxnRequest& request);

// Executes a read-only transaction on a view of the latest revision. The branches taken must
// contain no puts, and any deletions in them must match no keys. Thread-safe.
absl::Status AnswerTxn(const View& view, const etcdserverpb::TxnRequest& request,
                       uint64_t bytes_max, etcdserverpb::TxnResponse& response);

}  // namespace kv
