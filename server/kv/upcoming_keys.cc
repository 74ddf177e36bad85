#include "server/kv/upcoming_keys.h"

#include <algorithm>
#include <optional>
#include <string_view>
#include <vector>

#include "absl/container/inlined_vector.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"
#include "server/kv/command.h"

namespace kv {
namespace {

// A group is small enough for its records to fit into the CPU cache.
constexpr size_t kGroupEntries = 64;
constexpr size_t kSmallTxnBytes = 2048;
using Lookups = absl::InlinedVector<std::string_view, kGroupEntries>;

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

// Adds the key that a put writes, or the keys that a small transaction compares. Its puts mostly
// have the same keys.
void AddLookups(const CommandView& command, Lookups& keys) {
  if (command.kind == kvd::internal::PUT) {
    if (const auto put = PutBodyOf(command); put.ok()) keys.push_back((*put)->key);
  } else if (command.kind == kvd::internal::TXN && command.body.size() <= kSmallTxnBytes) {
    const auto txn = TxnBodyOf(command);
    if (!txn.ok()) return;
    for (const etcdserverpb::Compare& compare : (*txn)->compare()) keys.push_back(compare.key());
  }
}

}  // namespace

const CommandView* UpcomingCommands::Next() {
  if (next_ > 0) group_[next_ - 1].reset();  // A decoded transaction can be large.
  if (next_ == group_.size()) DecodeGroup();
  const std::optional<CommandView>& command = group_[next_++];
  return command ? &*command : nullptr;
}

void UpcomingCommands::DecodeGroup() {
  const std::span<const Committed> entries = rest_.first(std::min(kGroupEntries, rest_.size()));
  rest_ = rest_.subspan(entries.size());
  next_ = 0;
  group_.clear();
  group_.reserve(entries.size());
  // Another thread has written the entries. Their fields are at both ends, around the value.
  for (const Committed& committed : entries) {
    const std::string& data = committed.entry->data;
    __builtin_prefetch(data.data());
    __builtin_prefetch(data.data() + data.size());
  }
  for (const Committed& committed : entries) group_.push_back(CommandIn(committed));
  Lookups keys;
  for (const std::optional<CommandView>& command : group_) {
    if (command) AddLookups(*command, keys);
  }
  store_.Prefetch(keys);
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
