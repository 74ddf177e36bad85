// The service kvd.v1.Browse: views of keys, leases and locks for the console. browse.proto has its
// promises. Thread-safe. All its methods are long reads (limits/read_scheduler.h).
#pragma once

#include "proto/kvd/v1/browse.pb.h"
#include "server/rpc/call.h"

namespace kv::api {

class RpcService;
class ServiceContext;

class BrowseService {
 public:
  explicit BrowseService(ServiceContext* context) : context_(context) {}

  void AddTo(RpcService& rpcs);  // Registers the methods. The service must outlive them.

 private:
  void Children(const Call& call, kvd::v1::ChildrenRequest request,
                Done<kvd::v1::ChildrenResponse> done);
  void Value(const Call& call, kvd::v1::ValueRequest request, Done<kvd::v1::ValueResponse> done);
  void Leases(const Call& call, kvd::v1::LeasesRequest request, Done<kvd::v1::LeasesResponse> done);
  void Locks(const Call& call, kvd::v1::LocksRequest request, Done<kvd::v1::LocksResponse> done);
  void Salvage(const Call& call, kvd::v1::SalvageRequest request,
               Done<kvd::v1::SalvageResponse> done);

  ServiceContext* const context_;
};

}  // namespace kv::api
