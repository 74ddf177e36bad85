// Applies puts, deletions and transactions to a batch.
//
// Each command is checked completely before it changes anything, so a refused command has no
// effect. All comparisons and checks, including those of nested transactions, see the state before
// the command.
//
// A short command can ask for much work, and every member does that work while all later commands
// wait, again after each restart. So the work of a command has limits. They depend only on the
// command and the keys, because all members must refuse the same commands. README.md lists them.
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
// A DELETE_RANGE with this min_version has the higher limit. Only logs of version 2 contain one.
inline constexpr uint32_t kLargeDeletionVersion = 2;
// The limit for a large deletion by root (limits/admission.h).
inline constexpr int64_t kLargeDeletionKeysMax = 2'000'000;
// The most bytes of values that one transaction may write again with `ignore_value`.
inline constexpr uint64_t kKeptBytesMax = uint64_t{16} << 20;
// The most bytes of keys and values that the comparisons of one transaction may read.
inline constexpr uint64_t kComparedBytesMax = uint64_t{32} << 20;
// The most rows that the range reads of a writing transaction may scan. Above it, the writes still
// take effect, but the client gets an error instead of the response.
inline constexpr uint64_t kReadRowsMax = 200'000;
// The size limit of a write's response, which the leader holds in memory and may have to forward.
inline constexpr uint64_t kReplyBytesMax = uint64_t{32} << 20;

// From this machine version on, a command carries its WorkLimits, and the bytes of keys count.
inline constexpr uint32_t kWorkLimitsVersion = 3;
struct WorkLimits {
  int64_t keys = kCommandKeysMax;  // The most keys to compare and delete.
  // The most MemoryToDelete of all deleted keys. If it is not set, no bytes of keys are counted.
  std::optional<uint64_t> deletion_bytes = {};
};
WorkLimits LimitsOf(const CommandView& command);
// Returns the bytes to append to a command, so that it has the limits. Returns nothing while
// a 0.3.0 leader keeps the cluster at version 1, which would refuse such a command.
std::string EncodeLimits(const WorkLimits& limits, uint32_t cluster_version);

// These functions apply a command to the batch; call Batch::Finish afterwards. They build a
// response only if `wants_reply` is set. If it is too large, the command still takes effect, and
// the error is AppliedWithoutResponse. Calling TryWrite before proposing makes that rare.
Reply DoPut(Batch& batch, const PutView& put, bool wants_reply);
Reply DoDeleteRange(Batch& batch, const etcdserverpb::DeleteRangeRequest& request,
                    const WorkLimits& limits, bool wants_reply);
Reply DoTxn(Batch& batch, const etcdserverpb::TxnRequest& request, const WorkLimits& limits,
            bool over_rate, bool wants_reply);

// What a command would do with the keys of a view.
struct Trial {
  Writes writes;         // The writes of the branches that the comparisons choose.
  absl::Status refusal;  // The command's own error, such as a compacted revision.
  int64_t keys = 0;      // These two fields are the use of the WorkLimits.
  uint64_t deletion_bytes = 0;
};
// Tries a command before it is proposed. Fails with RESOURCE_EXHAUSTED if it passes a limit. With
// `reply_bytes_max`, that includes the size of its response and kReadRowsMax. May block on the
// disk. Request is PutRequest, DeleteRangeRequest or TxnRequest.
template <typename Request>
absl::StatusOr<Trial> TryWrite(const View& view, const Request& request, const WorkLimits& limits,
                               std::optional<uint64_t> reply_bytes_max);

// Whether the comparison applies < or > to values, and so reads them whatever their length.
bool OrdersValues(const etcdserverpb::Compare& compare);

// Returns all writes of a request, in both branches of each transaction.
Writes WritesOf(const etcdserverpb::PutRequest& request);
Writes WritesOf(const etcdserverpb::DeleteRangeRequest& request);
Writes WritesOf(const etcdserverpb::TxnRequest& request);

// Answers a transaction from a view of the newest revision. Its chosen branches must have no put,
// and their deletions must find no key. Thread-safe.
absl::Status AnswerTxn(const View& view, const etcdserverpb::TxnRequest& request,
                       uint64_t bytes_max, etcdserverpb::TxnResponse& response);

}  // namespace kv
