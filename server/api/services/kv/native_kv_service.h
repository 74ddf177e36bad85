// Implements kvd.v1.KV, a smaller API for programs without an etcd client. Each request is
// translated into an etcd request, so both APIs have the same semantics.
#pragma once

#include "proto/kvd/v1/kv.pb.h"
#include "server/api/rpc/call.h"
#include "server/api/services/common/context.h"
#include "server/api/services/kv/kv_service.h"

namespace kv::api {

class NativeKvService {
 public:
  NativeKvService(ServiceContext* context, KvService* kv) : context_(context), kv_(kv) {}

  void Put(const Call& call, kvd::v1::PutRequest request, Done<kvd::v1::PutResponse> done);
  void Get(const Call& call, kvd::v1::GetRequest request, Done<kvd::v1::GetResponse> done);
  void Delete(const Call& call, kvd::v1::DeleteRequest request, Done<kvd::v1::DeleteResponse> done);
  void Scan(const Call& call, kvd::v1::ScanRequest request, Writer<kvd::v1::ScanResponse>* writer);

 private:
  ServiceContext* const context_;
  KvService* const kv_;
};

}  // namespace kv::api
