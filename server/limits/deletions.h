// Refuses a request that deletes more than the members have memory for. The command is small, but
// all members hold the deleted keys while they apply it, again after a restart.
//
// A large deletion is a DeleteRange above kCommandKeysMax. It delays all writes for seconds, so
// only root may send one, and every member must first report that it has the memory.
#pragma once

#include <cstdint>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/kvd/v1/admin.pb.h"
#include "storage/mvcc/mvcc.h"

namespace kv::api {

// Returns ResourceExhausted if deleting the request's keys in `view` needs more than `bytes_max` of
// memory. A transaction counts its larger branch. May block on disk, but reads no large value.
absl::Status CheckDeletions(const View& view, const etcdserverpb::DeleteRangeRequest& request,
                            uint64_t bytes_max);
absl::Status CheckDeletions(const View& view, const etcdserverpb::TxnRequest& request,
                            uint64_t bytes_max);

// Returns the bytes of memory that a large deletion needs. For a smaller one, it returns 0 or the
// error of CheckDeletions.
absl::StatusOr<uint64_t> MeasureLargeDeletion(const View& view,
                                              const etcdserverpb::DeleteRangeRequest& request,
                                              uint64_t bytes_max);
// Returns ResourceExhausted unless every member reports `bytes` of spare memory.
absl::Status CheckSpareMemory(const kvd::v1::ClusterStatusResponse& cluster, uint64_t bytes);

}  // namespace kv::api
