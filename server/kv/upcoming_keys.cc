#include "server/kv/upcoming_keys.h"

#include <optional>
#include <string_view>
#include <vector>

#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"
#include "server/kv/command.h"

namespace kv {
namespace {

std::optional<CommandView> CommandIn(const Committed& committed) {
  if (committed.entry->kind != EntryKind::kCommand) return std::nullopt;
  return ReadCommand(committed.entry->data);
}

void AddKeysOf(const etcdserverpb::DeleteRangeRequest& request, bool replies, ReadAhead& ahead) {
  if (request.range_end().empty()) ahead.AddKey(request.key(), replies && request.prev_kv());
}

// Which branch will run isn't known yet, so this adds the keys of both. It assumes that only the
// success branch needs values, because a failure branch typically just reports a conflict.
void AddKeysOf(const etcdserverpb::TxnRequest& request, bool replies, ReadAhead& ahead) {
  for (const etcdserverpb::Compare& compare : request.compare()) {
    if (!compare.range_end().empty()) continue;
    ahead.AddKey(compare.key(), compare.target() == etcdserverpb::Compare::VALUE);
  }
  for (const bool success : {true, false}) {
    for (const etcdserverpb::RequestOp& op : success ? request.success() : request.failure()) {
      const etcdserverpb::PutRequest& put = op.request_put();
      if (op.has_request_put()) {
        ahead.AddKey(put.key(), (replies && put.prev_kv()) || put.ignore_value());
      }
      if (op.has_request_delete_range()) AddKeysOf(op.request_delete_range(), replies, ahead);
      if (op.has_request_txn()) AddKeysOf(op.request_txn(), replies, ahead);
      if (replies && op.has_request_range() && op.request_range().range_end().empty()) {
        ahead.AddKey(op.request_range().key(), /*with_value=*/success);
      }
    }
  }
}

template <typename Request>
void AddKeysOfBody(const CommandView& command, bool replies, ReadAhead& ahead) {
  const auto request = BodyOf<Request>(command);
  if (request.ok()) AddKeysOf(*request, replies, ahead);
}

}  // namespace

void PrefetchCachedKeys(const Batch& batch, std::span<const Committed> run) {
  std::vector<std::string_view> keys;
  keys.reserve(run.size());
  for (const Committed& committed : run) {
    const std::optional<CommandView> command = CommandIn(committed);
    if (!command || command->kind != kvd::internal::PUT) continue;
    if (const std::optional<PutView> put = ReadPut(command->body)) keys.push_back(put->key);
  }
  batch.Prefetch(keys);
}

void AddUpcomingKeys(std::span<const Committed> run, ReadAhead& ahead) {
  // The batch may end early, so don't parse too far.
  constexpr size_t kParsedBytesMax = size_t{4} << 20;
  size_t parsed_bytes = 0;
  for (const Committed& committed : run) {
    if (ahead.full() || parsed_bytes >= kParsedBytesMax) break;
    const std::optional<CommandView> command = CommandIn(committed);
    if (!command) continue;
    parsed_bytes += command->body.size();
    // Only the member that replies reads the values that go into the response.
    const bool replies = committed.wants_reply;
    if (command->kind == kvd::internal::PUT) {
      const std::optional<PutView> put = ReadPut(command->body);
      if (put) ahead.AddKey(put->key, (replies && put->prev_kv) || put->ignore_value);
    } else if (command->kind == kvd::internal::DELETE_RANGE) {
      AddKeysOfBody<etcdserverpb::DeleteRangeRequest>(*command, replies, ahead);
    } else if (command->kind == kvd::internal::TXN) {
      AddKeysOfBody<etcdserverpb::TxnRequest>(*command, replies, ahead);
    }
  }
}

}  // namespace kv
