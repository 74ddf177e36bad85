// Applies puts, deletions and transactions to a batch.
//
// Each command is checked completely before it changes anything, so a refused command has no
// effect. All comparisons and checks, including those of nested transactions, see the state before
// the command.
//
// A short command can ask for much work, and every member does that work while all later commands
// wait, again after each restart. So the work of a command has limits. They depend only on the
// command and the keys, because all members must refuse the same commands.
#pragma once

#include <cstdint>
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
// A DELETE_RANGE command with this min_version has a higher limit (server/limits/deletions.h).
inline constexpr uint32_t kLargeDeletionVersion = 2;
inline constexpr int64_t kLargeDeletionKeysMax = 2'000'000;
// The most bytes of values that one transaction may write again with `ignore_value`.
inline constexpr uint64_t kKeptBytesMax = uint64_t{16} << 20;
// The most bytes of values that the comparisons of one transaction may read.
inline constexpr uint64_t kComparedBytesMax = uint64_t{32} << 20;
// The most rows that the range reads of a writing transaction may scan. Above it, the writes still
// take effect, but the client gets an error instead of the response.
inline constexpr uint64_t kReadRowsMax = 200'000;
// The size limit of a write's response, which the leader holds in memory and may have to forward.
inline constexpr uint64_t kReplyBytesMax = uint64_t{32} << 20;

// These functions apply a command to the batch; call Batch::Finish afterwards. They build a
// response only if `wants_reply` is set. If it is too large, the command still takes effect, and
// the error is AppliedWithoutResponse. Calling CheckReply before proposing makes that rare.
Reply DoPut(Batch& batch, const PutView& put, bool wants_reply);
Reply DoDeleteRange(Batch& batch, const etcdserverpb::DeleteRangeRequest& request,
                    uint32_t min_version, bool wants_reply);
Reply DoTxn(Batch& batch, const etcdserverpb::TxnRequest& request, bool over_rate,
            bool wants_reply);

// Fails with RESOURCE_EXHAUSTED if, with the keys of `view`, the response to the command would have
// more than `bytes_max` bytes or scan more than kReadRowsMax keys. Call it before the command is
// proposed. Thread-safe, but may block on the disk.
absl::Status CheckReply(const View& view, const etcdserverpb::DeleteRangeRequest& request,
                        uint64_t bytes_max);
absl::Status CheckReply(const View& view, const etcdserverpb::TxnRequest& request,
                        uint64_t bytes_max);

// Whether the comparison applies < or > to values, and so reads them whatever their length.
bool OrdersValues(const etcdserverpb::Compare& compare);

// Returns all writes of a request, in both branches of each transaction.
Writes WritesOf(const etcdserverpb::PutRequest& request);
Writes WritesOf(const etcdserverpb::DeleteRangeRequest& request);
Writes WritesOf(const etcdserverpb::TxnRequest& request);
// Returns the writes of the branches that the comparisons choose in `view`.
absl::StatusOr<Writes> ChosenWrites(const View& view, const etcdserverpb::TxnRequest& request);

// Answers a transaction from a view of the newest revision. Its chosen branches must have no put,
// and their deletions must find no key. Thread-safe.
absl::Status AnswerTxn(const View& view, const etcdserverpb::TxnRequest& request,
                       uint64_t bytes_max, etcdserverpb::TxnResponse& response);

}  // namespace kv
