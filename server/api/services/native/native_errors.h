// Rewrites errors for kvd.v1.KV, which follows gRPC's conventions instead of etcd's.
//
// The transport applies this to every error of the service as it sends it (RpcMethod::translate).
// All other code, including metrics and logs, sees the same errors for both APIs.
#pragma once

#include "absl/status/status.h"

namespace kv::api {

// `error` must have complete details (client_errors.h), which the result keeps.
absl::Status ToNativeError(const absl::Status& error);

}  // namespace kv::api
