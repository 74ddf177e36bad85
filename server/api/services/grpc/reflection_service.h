// gRPC server reflection: lists the services of this server and their .proto files.
#pragma once

#include <set>
#include <string>

#include "proto/grpc/reflection.pb.h"
#include "server/api/rpc/call.h"

namespace kv::api {

// Thread-safe after the last AddService.
class ReflectionService {
 public:
  using Request = grpc::reflection::v1::ServerReflectionRequest;
  using Response = grpc::reflection::v1::ServerReflectionResponse;

  void AddService(std::string name) { names_.insert(std::move(name)); }

  // Answers requests until the client closes its side.
  void Info(const Call& call, Reader<Request>* reader, Writer<Response>* writer);

 private:
  Response Answer(const Request& request) const;

  std::set<std::string> names_;
};

}  // namespace kv::api
