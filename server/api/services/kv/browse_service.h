// Implements kvd.v1.Browse, the console's read-only views of keys, leases and locks. The guarantees
// are in proto/kvd/v1/browse.proto. All methods run as long reads on the ReadScheduler.
// Thread-safe.
#pragma once

#include "base/runtime/task.h"
#include "proto/kvd/v1/browse.pb.h"
#include "server/api/limits/read_scheduler.h"
#include "server/api/services/common/context.h"

namespace kv::api {

class RpcService;

class BrowseService {
 public:
  struct Parts : CommonParts {
    LeaseManager& leases;
    ReadScheduler& reads;
  };
  explicit BrowseService(const Parts& parts) : parts_(parts) {}

  void AddTo(RpcService& rpcs);  // Registers the methods. The service must outlive them.

 private:
  template <typename Request, typename Response>
  Task<Response> Read(const Call& call, Request request);
  template <typename Request, typename Response>
  Task<Response> ReadWithTtls(const Call& call, Request request);

  const Parts parts_;
};

}  // namespace kv::api
