// The service kvd.v1.Browse: views of keys, leases and locks for the console. browse.proto has its
// promises. Thread-safe. All its methods are long reads (limits/read_scheduler.h).
#pragma once

#include "proto/kvd/v1/browse.pb.h"
#include "server/rpc/call.h"
#include "server/services/common/context.h"

namespace kv::api {

class RpcService;

class BrowseService {
 public:
  explicit BrowseService(ServiceContext* context) : context_(context) {}

  void AddTo(RpcService& rpcs);  // Registers the methods. The service must outlive them.

 private:
  template <typename Request, typename Response>
  Task<Response> Read(const Call& call, Request request);
  template <typename Request, typename Response>
  Task<Response> ReadWithTtls(const Call& call, Request request);

  ServiceContext* const context_;
};

}  // namespace kv::api
