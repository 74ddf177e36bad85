// Connects a unary call to a service function. The function is called on the connection's loop; its
// `Done` may be called from any thread.
#pragma once

#include <memory>
#include <string>
#include <utility>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "server/http/call.h"
#include "server/rpc/call.h"
#include "server/rpc/rpc_metrics.h"
#include "server/rpc/wire.h"
#include "server/runtime/runtime.h"

namespace kv::api {

// `function` is called as function(const Call&, Request, Done<Response>).
template <typename Request, typename Response, typename Function>
RpcMethod Unary(Runtime* runtime, RpcMetrics* metrics, Function function) {
  auto start = [runtime, metrics, function](const std::shared_ptr<RpcCall>& call,
                                            std::string bytes) {
    const absl::Duration began = runtime->Uptime();
    metrics->Started();
    metrics->Received(bytes.size());
    auto finish = [runtime, metrics, call, began](absl::StatusOr<Response> response) {
      metrics->Handled(response.status().code(), runtime->Uptime() - began);
      Outgoing outgoing;
      absl::Status status = response.status();
      if (response.ok()) {
        outgoing = Encode(*std::move(response));
        metrics->Sent(outgoing.message->size());
      }
      outgoing.status = std::move(status);
      call->Send(std::move(outgoing));
    };
    Request request;
    absl::Status decoded = RequestShape<Request>::Fill(call->call(), std::move(bytes), &request);
    if (!decoded.ok()) {
      finish(std::move(decoded));
    } else {
      function(call->call(), std::move(request), Done<Response>(std::move(finish)));
    }
  };
  return {.takes_stream = false, .start = std::move(start)};
}

}  // namespace kv::api
