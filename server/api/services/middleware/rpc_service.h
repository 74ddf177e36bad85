// Registers a service's gRPC methods by name in the client port's dispatch table. This takes the
// place of the service classes that gRPC would generate.
#pragma once

#include <google/protobuf/descriptor.h>
#include <google/protobuf/message.h>

#include <functional>
#include <type_traits>
#include <utility>

#include "base/runtime/runtime.h"
#include "base/runtime/task.h"
#include "server/api/admin/metrics.h"
#include "server/api/rpc/adapters.h"
#include "server/api/services/middleware/access.h"
#include "server/api/services/middleware/request_tracer.h"
#include "server/net/http/call.h"

namespace kv::api {

// Wraps a method, so that it starts only for clients with the required permissions.
using AccessGuard = std::function<RpcMethod(const Method&, RpcMetrics*, RpcMethod)>;
// Ends a call that an AccessGuard has rejected, and counts it in `metrics`.
void RejectCall(RpcCall& call, RpcMetrics* metrics, absl::Status status);

// Registers the methods of one protobuf service in the dispatch table `methods`.
class RpcService {
 public:
  // `tracer` must outlive the methods.
  RpcService(const google::protobuf::ServiceDescriptor* descriptor, Runtime* runtime,
             Metrics* metrics, RpcMethods* methods, AccessGuard guard, RequestTracer* tracer);

  // The Add functions register a member function of `service` as the handler of `method`. Use the
  // one that matches the method's streaming type in the .proto file. `service` must outlive the
  // registered methods.
  template <typename Service, typename Request, typename Response>
  void AddUnary(const Method& method, Service* service,
                void (Service::*function)(const Call&, Request, Done<Response>)) {
    using Value = std::remove_cvref_t<Request>;
    Add(method, RpcType::kUnary,
        Unary<Value, Response>(runtime_, MetricsOf(method), std::bind_front(function, service),
                               TraceOf<Value>(method)));
  }
  // Registers a coroutine, which must take the request by value. The Call stays valid until the
  // coroutine ends.
  template <typename Service, typename Request, typename Response>
  void AddUnary(const Method& method, Service* service,
                Task<Response> (Service::*coroutine)(const Call&, Request)) {
    const auto start = [=](const Call& call, Request request, Done<Response> done) {
      (service->*coroutine)(call, std::move(request)).Start(std::move(done));
    };
    Add(method, RpcType::kUnary,
        Unary<Request, Response>(runtime_, MetricsOf(method), start, TraceOf<Request>(method)));
  }
  // Adds a unary method that may wait indefinitely. The handler responds through a Writer, because
  // Writer::OnCancel tells it when the client disconnects.
  template <typename Service, typename Request, typename Response>
  void AddWaiting(const Method& method, Service* service,
                  void (Service::*function)(const Call&, Request, Writer<Response>*)) {
    AddServerStream(method, service, function, RpcType::kUnary);
  }
  template <typename Service, typename Request, typename Response>
  void AddServerStream(const Method& method, Service* service,
                       void (Service::*function)(const Call&, Request, Writer<Response>*),
                       RpcType type = RpcType::kServerStream) {
    using Value = std::remove_cvref_t<Request>;
    Add(method, type,
        ServerStream<Value, Response>(runtime_, MetricsOf(method),
                                      std::bind_front(function, service), TraceOf<Value>(method)));
  }
  template <typename Service, typename Request, typename Response>
  void AddBidiStream(const Method& method, Service* service,
                     void (Service::*function)(const Call&, Reader<Request>*, Writer<Response>*)) {
    Add(method, RpcType::kBidiStream,
        BidiStream<Request, Response>(runtime_, MetricsOf(method),
                                      std::bind_front(function, service)));
  }

 private:
  template <typename Request>
  BeginTrace<Request> TraceOf(const Method& method) const {
    return [tracer = tracer_, traced = &Describe(method)](const Call& call, const Request& request,
                                                          size_t bytes) {
      if constexpr (std::is_base_of_v<google::protobuf::Message, Request>) {
        return tracer->Begin(*traced, call, request, bytes);
      } else {
        // The request is a Received<Message>, which holds the parsed message and its encoding.
        return tracer->Begin(*traced, call, request.message, bytes);
      }
    };
  }

  const TracedMethod& Describe(const Method& method) const;
  const google::protobuf::MethodDescriptor& Find(const Method& method) const;
  RpcMetrics* MetricsOf(const Method& method) const;
  void Add(const Method& method, RpcType type, RpcMethod rpc);

  const google::protobuf::ServiceDescriptor* const descriptor_;
  Runtime* const runtime_;
  Metrics* const metrics_;
  RpcMethods* const methods_;
  const AccessGuard guard_;
  RequestTracer* const tracer_;
};

}  // namespace kv::api
