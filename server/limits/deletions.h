// Refuses a request that deletes more than the members have memory for. The command is small, but
// all members hold the deleted keys while they apply it, again after a restart.
#pragma once

#include <cstdint>

#include "absl/status/status.h"
#include "proto/etcd/rpc.pb.h"
#include "storage/mvcc/mvcc.h"

namespace kv::api {

// Returns ResourceExhausted if deleting the request's keys in `view` needs more than `bytes_max` of
// memory. A transaction counts its larger branch. May block on disk, but reads no large value.
absl::Status CheckDeletions(const View& view, const etcdserverpb::DeleteRangeRequest& request,
                            uint64_t bytes_max);
absl::Status CheckDeletions(const View& view, const etcdserverpb::TxnRequest& request,
                            uint64_t bytes_max);

}  // namespace kv::api
