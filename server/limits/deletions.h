// Refuses a request that deletes more than the members have memory for. The command is small, but
// all members hold the deleted keys while they apply it, again after a restart.
#pragma once

#include <cstdint>

#include "absl/status/status.h"
#include "proto/etcd/rpc.pb.h"
#include "storage/mvcc/mvcc.h"

namespace kv::api {

// Both functions iterate over the ranges, so they may block on the disk. They read no large value.
// For a transaction, the branch that needs more memory counts. Keys that are written after the view
// was made do not count.
absl::Status CheckDeletions(const View& view, const etcdserverpb::DeleteRangeRequest& request,
                            uint64_t bytes_max);
absl::Status CheckDeletions(const View& view, const etcdserverpb::TxnRequest& request,
                            uint64_t bytes_max);

}  // namespace kv::api
