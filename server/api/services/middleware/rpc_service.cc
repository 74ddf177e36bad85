#include "server/api/services/middleware/rpc_service.h"

#include <fmt/format.h>

#include "base/check.h"

namespace kv::api {

using google::protobuf::MethodDescriptor;

namespace {

constexpr absl::Duration kQueueTimeout = absl::Minutes(5);

RpcType TypeOf(const MethodDescriptor& method) {
  if (method.client_streaming()) {
    return method.server_streaming() ? RpcType::kBidiStream : RpcType::kClientStream;
  }
  return method.server_streaming() ? RpcType::kServerStream : RpcType::kUnary;
}

}  // namespace

void RejectCall(RpcCall& call, RpcMetrics* metrics, absl::Status status) {
  metrics->Started();
  metrics->Handled(status, absl::ZeroDuration());
  call.Send(OnlyStatus(std::move(status)));
}

RpcService::RpcService(const google::protobuf::ServiceDescriptor* descriptor, Runtime* runtime,
                       Metrics* metrics, RpcMethods* methods, AccessGuard guard,
                       RequestTracer* tracer)
    : descriptor_(descriptor),
      runtime_(runtime),
      metrics_(metrics),
      methods_(methods),
      guard_(std::move(guard)),
      tracer_(tracer) {
  KV_CHECK(descriptor != nullptr, "the .proto files do not define this service");
}

const MethodDescriptor& RpcService::Find(const Method& method) const {
  const MethodDescriptor* found = descriptor_->FindMethodByName(std::string(method.name()));
  KV_CHECK(found != nullptr && descriptor_->name() == method.service(), method.name());
  return *found;
}

const TracedMethod& RpcService::Describe(const Method& method) const {
  const MethodDescriptor& found = Find(method);
  return tracer_->Add({method, OperationsOf(found.input_type()), found.output_type(),
                       found.server_streaming(),
                       fmt::format("{}/{}", descriptor_->full_name(), method.name())});
}

RpcMetrics* RpcService::MetricsOf(const Method& method) const {
  const RpcType type = TypeOf(Find(method));
  return metrics_->ForRpc(descriptor_->full_name(), method.name(), type,
                          /*timed=*/type == RpcType::kUnary && method.timed());
}

void RpcService::Add(const Method& method, RpcType type, RpcMethod rpc) {
  KV_CHECK(TypeOf(Find(method)) == type, method.name());
  // Limit the time that a call can spend in queues. Root-only maintenance calls are exempt, because
  // they can take longer.
  if (type == RpcType::kUnary && method.timed() && method.need() != Need::kRoot)
    rpc.timeout = kQueueTimeout;
  rpc = guard_(method, MetricsOf(method), std::move(rpc));
  const std::string path = fmt::format("/{}/{}", descriptor_->full_name(), method.name());
  KV_CHECK(methods_->emplace(path, std::move(rpc)).second, "the method was added twice");
}

}  // namespace kv::api
