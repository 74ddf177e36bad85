#include "server/api/rpc/errors.h"

#include "base/check.h"

namespace kv::api {

absl::Status ToStatus(ReplicaError error) {
  switch (error) {
    case ReplicaError::kNone:
      return absl::OkStatus();
    case ReplicaError::kNoLeader:
      return ToStatus(Error::kNoLeader);
    case ReplicaError::kOverloaded:
      return ToStatus(Error::kTooManyRequests);
    case ReplicaError::kNotAccepted:
      return ToStatus(Error::kLeaderChanged);
    case ReplicaError::kStopped:
      return ToStatus(Error::kStopped);
    case ReplicaError::kUnknown:
      return ToStatus(Error::kTimeout);
  }
  KV_CHECK(false, "unknown replica error");
}

absl::Status CanceledError() { return absl::CancelledError("the client canceled the request"); }

}  // namespace kv::api
