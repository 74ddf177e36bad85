// Translates request failures into etcd API errors.
#pragma once

#include "absl/status/status.h"
#include "proto/etcd/errors.h"
#include "server/replica/replica.h"

namespace kv::api {

// Converts a ReplicaError to the matching etcd error. kUnknown is the only error after which a
// write may have been applied, so it maps to etcd's timeout, which no client retries automatically.
absl::Status ToStatus(ReplicaError error);

// The error for a request whose client has disconnected, has canceled it, or has timed out.
absl::Status CanceledError();

}  // namespace kv::api
