// Registers the gRPC methods of a service in the table of the client port, by name. It replaces the
// service classes that gRPC would generate.
#pragma once

#include <google/protobuf/descriptor.h>
#include <google/protobuf/message.h>

#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <type_traits>
#include <utility>

#include "server/admin/metrics.h"
#include "server/http/call.h"
#include "server/rpc/bidi_stream.h"
#include "server/rpc/server_stream.h"
#include "server/rpc/unary.h"
#include "server/runtime/runtime.h"
#include "server/services/access.h"
#include "server/services/audit_log.h"

namespace kv::api {

// Returns a method that starts the given one only for callers with the rights that it needs.
using AccessGuard = std::function<RpcMethod(const Method&, RpcMetrics*, RpcMethod)>;
// For a guard: ends a call whose method has not started.
void RefuseCall(RpcCall& call, RpcMetrics* metrics, absl::Status status);

// One protobuf service. Adds its methods to `methods`.
class RpcService {
 public:
  // `audit` must outlive the methods.
  RpcService(const google::protobuf::ServiceDescriptor* descriptor, Runtime* runtime,
             Metrics* metrics, RpcMethods* methods, AccessGuard guard, AuditLog* audit);

  // `method` must exist in the service and have this type.
  template <typename Request, typename Response, typename Function>
  void AddUnary(const Method& method, Function function) {
    auto audited = [audit = audit_, method, function = std::move(function)](
                       const Call& call, Request&& request, Done<Response>&& done) {
      if (std::optional<std::string> description = Describe(call, method, request)) {
        done = [audit, text = *std::move(description),
                respond = std::move(done)](absl::StatusOr<Response> response) mutable {
          audit->Finished(text, response.status());
          std::move(respond)(std::move(response));
        };
      }
      function(call, std::move(request), std::move(done));
    };
    Add(method, RpcType::kUnary,
        Unary<Request, Response>(runtime_, MetricsOf(method), std::move(audited)));
  }
  template <typename Request, typename Response, typename Function>
  void AddServerStream(const Method& method, Function function) {
    auto audited = [method, function = std::move(function)](const Call& call, Request&& request,
                                                            Writer<Response>* writer) {
      if (const auto description = Describe(call, method, request)) AuditLog::Started(*description);
      function(call, std::move(request), writer);
    };
    Add(method, RpcType::kServerStream,
        ServerStream<Request, Response>(runtime_, MetricsOf(method), std::move(audited)));
  }
  template <typename Request, typename Response, typename Function>
  void AddBidiStream(const Method& method, Function function) {
    Add(method, RpcType::kBidiStream,
        BidiStream<Request, Response>(runtime_, MetricsOf(method), std::move(function)));
  }

  // The same for a member function of `service`, which must outlive the methods.
  template <typename Service, typename Request, typename Response>
  void AddUnary(const Method& method, Service* service,
                void (Service::*function)(const Call&, Request, Done<Response>)) {
    using Value = std::remove_cvref_t<Request>;
    AddUnary<Value, Response>(
        method, [service, function](const Call& call, Value request, Done<Response> done) {
          (service->*function)(call, std::move(request), std::move(done));
        });
  }
  // A unary method that may wait without a time limit. Its service writes one message to a stream,
  // so that it is notified when the client disconnects.
  template <typename Service, typename Request, typename Response>
  void AddWaiting(const Method& method, Service* service,
                  void (Service::*function)(const Call&, Request, Writer<Response>*)) {
    Add(method, RpcType::kUnary,
        ServerStream<Request, Response>(
            runtime_, MetricsOf(method),
            [service, function](const Call& call, Request request, Writer<Response>* writer) {
              (service->*function)(call, std::move(request), writer);
            }));
  }
  template <typename Service, typename Request, typename Response>
  void AddServerStream(const Method& method, Service* service,
                       void (Service::*function)(const Call&, Request, Writer<Response>*)) {
    AddServerStream<Request, Response>(
        method, [service, function](const Call& call, Request request, Writer<Response>* writer) {
          (service->*function)(call, std::move(request), writer);
        });
  }
  template <typename Service, typename Request, typename Response>
  void AddBidiStream(const Method& method, Service* service,
                     void (Service::*function)(const Call&, Reader<Request>*, Writer<Response>*)) {
    AddBidiStream<Request, Response>(
        method,
        [service, function](const Call& call, Reader<Request>* reader, Writer<Response>* writer) {
          (service->*function)(call, reader, writer);
        });
  }

 private:
  // For the audit log. Nothing: the call gets no line.
  template <typename Request>
  static std::optional<std::string> Describe(const Call& call, const Method& method,
                                             const Request& request) {
    if (method.purpose().empty()) return std::nullopt;
    if constexpr (std::is_base_of_v<google::protobuf::Message, Request>) {
      return AuditLog::Describe(call, method, request);
    } else {
      return AuditLog::Describe(call, method, request.message);
    }
  }

  const google::protobuf::MethodDescriptor& Find(const Method& method) const;
  RpcMetrics* MetricsOf(const Method& method) const;
  void Add(const Method& method, RpcType type, RpcMethod rpc);

  const google::protobuf::ServiceDescriptor* const descriptor_;
  Runtime* const runtime_;
  Metrics* const metrics_;
  RpcMethods* const methods_;
  const AccessGuard guard_;
  AuditLog* const audit_;
};

}  // namespace kv::api
