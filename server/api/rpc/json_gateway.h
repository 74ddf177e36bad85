// etcd's JSON API. Each JSON method converts its messages and calls a gRPC method, so the services
// and their checks are the same for both. The conversion runs on the gateway's own threads.
#pragma once

#include <array>
#include <cstddef>
#include <memory>

#include "base/runtime/runtime.h"
#include "server/net/http/call.h"
#include "server/net/http/server.h"

namespace kv::api {

// The gateway must live until the server has stopped.
class JsonGateway {
 public:
  JsonGateway(Runtime* runtime, const HttpOptions& options);
  ~JsonGateway();

  // Adds a JSON method (json_paths.h) for each gRPC method that is already in `methods`.
  void AddTo(RpcMethods& methods);

 private:
  class FairPool;
  class JsonCall;

  FairPool& PoolFor(size_t message_bytes) const;

  const size_t response_bytes_max_;  // The limit on a response, measured as protobuf, not JSON.
  // Small, medium and large messages have separate pools, so large ones don't delay small ones.
  const std::array<std::unique_ptr<FairPool>, 3> pools_;
};

}  // namespace kv::api
