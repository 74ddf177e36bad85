#include "client/kvctl/keys/bulk_writes.h"

#include <algorithm>

#include "proto/etcd/errors.h"

namespace kv::kvctl {

bool IsTransient(const absl::Status& status) {
  return absl::IsUnavailable(status) || absl::IsDeadlineExceeded(status) ||
         Message(status) == api::Error::kTooManyRequests.text || IsRateLimited(status);
}

client::CallResult<pb::TxnResponse> Rehearse(const Session& session, pb::TxnRequest txn) {
  // Every put counts against a quota's write rate and reaches the Raft log, even if it doesn't run.
  // So only the put with the longest key stays, and zeros in its value make up for the others.
  const size_t bytes = txn.ByteSizeLong();
  pb::RequestOp& longest = *std::ranges::max_element(
      *txn.mutable_success(), {}, [](const auto& op) { return op.request_put().key().size(); });
  for (pb::RequestOp& op : *txn.mutable_success()) {
    if (&op == &longest || !op.has_request_put()) continue;
    std::string key = op.request_put().key();
    op.mutable_request_range()->set_key(std::move(key));
  }
  if (longest.has_request_put()) {
    longest.mutable_request_put()->clear_value();
    const size_t missing = bytes - txn.ByteSizeLong();
    longest.mutable_request_put()->mutable_value()->resize(missing);
  }
  if (txn.compare().empty()) {
    txn.mutable_success()->Swap(txn.mutable_failure());
  } else {
    txn.mutable_compare(0)->set_mod_revision(INT64_MAX);
  }
  return session.Call(client::kReadOnlyTxn, txn);
}

bool ExceedsLimits(const absl::Status& rehearsal) {
  return absl::IsInvalidArgument(rehearsal) ||
         (absl::IsResourceExhausted(rehearsal) && !IsTransient(rehearsal));
}

}  // namespace kv::kvctl
