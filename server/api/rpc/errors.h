// Translates the failure of a request into an error of etcd's API.
#pragma once

#include "absl/status/status.h"
#include "proto/etcd/errors.h"
#include "server/replica/replica.h"

namespace kv::api {

// Converts a ReplicaError to etcd's error. Only after kUnknown may a write have happened, so it
// becomes etcd's timeout error, on which no client retries a write automatically.
absl::Status ToStatus(ReplicaError error);

// The error for a request whose client has disconnected, has canceled it, or has timed out.
absl::Status CanceledError();

}  // namespace kv::api
