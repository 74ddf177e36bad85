// The methods of kvd.v1.KV that write keys. Each becomes a put, a deletion or a transaction of
// etcd's API, whose reply is read as a WriteResult.
#pragma once

#include <cstdint>

#include "proto/etcd/rpc.pb.h"
#include "proto/kvd/v1/kv.pb.h"
#include "server/api/services/kv/kv_service.h"
#include "server/api/services/middleware/rpc_service.h"
#include "server/api/services/native/native_context.h"

namespace kv::api {

class NativeWrites {
 public:
  NativeWrites(NativeContext& native, KvService& kv) : native_(native), kv_(kv) {}

  void AddTo(RpcService& rpcs);

 private:
  struct Write;

  void Put(const Call& call, Received<kvd::v1::PutRequest> request,
           Done<kvd::v1::PutResponse> done);
  void PutWithTtl(const Call& call, kvd::v1::PutWithTtlRequest request,
                  Done<kvd::v1::PutResponse> done);
  void Delete(const Call& call, kvd::v1::DeleteRequest request, Done<kvd::v1::DeleteResponse> done);
  void DeletePrefix(const Call& call, kvd::v1::DeletePrefixRequest request,
                    Done<kvd::v1::DeletePrefixResponse> done);
  Task<kvd::v1::BatchResponse> WriteBatch(const Call& call, kvd::v1::BatchRequest request);
  Task<kvd::v1::IncrementResponse> Increment(const Call& call, kvd::v1::IncrementRequest request);

  // Begins the write for a request, with its fence as the first comparison.
  template <typename Request>
  absl::StatusOr<Write> Begin(const Request& request) const;
  // Sends the write as the simplest command that expresses it. A failed comparison becomes an
  // error.
  void Commit(const Call& call, Write write, Done<WriteResult> done);
  template <typename Request, typename Response>
  void Submit(const Call& call, const Write& write, Received<Request> request,
              Done<WriteResult> done);
  // Returns a callback that makes the method's response from the result.
  template <typename Response>
  Done<WriteResult> Respond(Done<Response> done) const;
  template <typename Response>
  Response ResponseOf(const WriteResult& result) const;

  NativeContext& native_;
  KvService& kv_;
};

}  // namespace kv::api
