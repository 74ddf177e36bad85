#include "server/services/waiting_port.h"

#include <fmt/format.h>

#include <utility>

#include "server/services/rpc_service.h"
#include "storage/status.h"

namespace kv::api {

WaitingPort::WaitingPort(Runtime* runtime, Metrics* metrics, AdminHandlers handlers,
                         std::function<std::string()> reason)
    : runtime_(runtime),
      metrics_(metrics),
      admin_(std::move(handlers)),
      reason_(std::move(reason)) {}

WaitingPort::~WaitingPort() { Stop(); }

absl::Status WaitingPort::Start(const std::vector<std::string>& listen_urls,
                                const tls::Credentials* tls) {
  RpcMethods methods;
  RpcService rpcs(
      kvd::v1::NodeStatusRequest::descriptor()->file()->FindServiceByName("Admin"), runtime_,
      metrics_, &methods, [](const Method&, RpcMetrics*, RpcMethod method) { return method; },
      &audit_);
  admin_.AddTo(rpcs);
  methods.emplace(std::string(kAnyPath),
                  RpcMethod{.takes_stream = true, .start = [this](const auto& call, const auto&) {
                              Outgoing refusal;
                              refusal.status = MakeStatus(absl::StatusCode::kUnavailable, "{}{}",
                                                          kNoMemberHere, reason_());
                              call->Send(std::move(refusal));
                            }});
  HttpOptions options;
  options.listen_urls = listen_urls;
  options.tls = tls;
  return server_.Start(runtime_, options, std::move(methods));
}

void WaitingPort::Stop() { server_.Stop(absl::ZeroDuration()); }

}  // namespace kv::api
