// Prepares a method's errors for its clients, by completing their details (kvd.v1.ErrorDetails).
//
// The transport applies this to every error as it sends it (RpcMethod::translate).
#pragma once

#include "absl/status/status.h"
#include "server/api/services/middleware/access.h"
#include "server/api/services/services.h"

namespace kv {
class KvStore;
}  // namespace kv

namespace kv::api {

struct ClientErrors {
  absl::Status operator()(const absl::Status& error) const;

  Effect effect = Effect::kAtomic;
  // These supply the facts that etcd's errors lack.
  const Options* options = nullptr;
  const KvStore* store = nullptr;
};

}  // namespace kv::api
