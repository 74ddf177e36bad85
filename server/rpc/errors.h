// Translates the failure of a request into an error of etcd's API.
#pragma once

#include "absl/status/status.h"
#include "proto/etcd/errors.h"
#include "server/replica/replica.h"

namespace kv::api {

// The client's error for a failed request to the replica. Only after kUnknown may a write have
// happened; no client retries a write automatically on that text.
absl::Status ToStatus(ReplicaError error);

// The error for a request whose client has disconnected, has canceled it, or has timed out.
absl::Status CanceledError();
// The client's error for a failed read. CANCELLED becomes "too many requests", because a client
// that still waits has lost its read to the reads of other connections.
absl::Status OfRead(absl::Status status);

}  // namespace kv::api
