// Rewrites errors for kvd.v1.KV, which follows gRPC's conventions instead of etcd's.
//
// The transport applies this to every error of the service as it sends it (RpcMethod::translate).
// All other code, including metrics and logs, sees the same errors for both APIs.
#pragma once

#include <cstddef>

#include "absl/status/status.h"

namespace kv::api {

struct NativeErrors {
  absl::Status operator()(const absl::Status& error) const;

  bool writes = false;  // Whether the method changes keys.
  // The limits that "too large" errors report.
  size_t request_bytes_max = 0;
  size_t txn_ops_max = 0;
};

}  // namespace kv::api
