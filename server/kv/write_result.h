// Applies an increment, and reduces a transaction's response to a WriteResult.
#pragma once

#include <cstdint>

#include "absl/status/statusor.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"
#include "storage/mvcc/mvcc.h"

namespace kv {

using Compares = google::protobuf::RepeatedPtrField<etcdserverpb::Compare>;

// Summarizes a transaction of kvd.v1. Each of its `compares` tests a key's mod_revision or
// create_revision for equality, and its failure branch reads those keys in the same order.
kvd::internal::WriteResult ResultOfTxn(const Compares& compares,
                                       const etcdserverpb::TxnResponse& response);

// Turns the transaction of an increment (Command.increment) into an ordinary one that puts the sum,
// and returns the sum. If its fence doesn't hold, the transaction stays as it is, and will fail.
absl::StatusOr<int64_t> ResolveIncrement(Batch& batch, etcdserverpb::TxnRequest& request);

}  // namespace kv
