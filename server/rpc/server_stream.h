// Connects a server-streaming call to a service function.
//
// The service may write the next message when the client's flow-control window has admitted the
// previous one. So a client that stops reading holds one message in memory.
#pragma once

#include <memory>
#include <string>
#include <utility>

#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "server/http/call.h"
#include "server/rpc/call.h"
#include "server/rpc/rpc_metrics.h"
#include "server/rpc/wire.h"
#include "server/runtime/runtime.h"

namespace kv::api {

// Deletes itself in Finish.
template <typename Response>
class StreamWriter : public Writer<Response> {
 public:
  StreamWriter(Runtime* runtime, RpcMetrics* metrics, std::shared_ptr<RpcCall> call)
      : runtime_(runtime), metrics_(metrics), call_(std::move(call)), began_(runtime->Uptime()) {}

  void Write(Response response, absl::AnyInvocable<void(bool) &&> ready) override {
    Outgoing outgoing = Encode(std::move(response));
    outgoing.ready = std::move(ready);
    metrics_->Sent(outgoing.message->size());
    call_->Send(std::move(outgoing));
  }

  void Finish(absl::Status status) override {
    const std::unique_ptr<StreamWriter> self(this);
    metrics_->Handled(status.code(), runtime_->Uptime() - began_);
    call_->Send(OnlyStatus(std::move(status)));
  }

  void OnGone(absl::AnyInvocable<void() &&> gone) override { call_->OnGone(std::move(gone)); }

 private:
  Runtime* const runtime_;
  RpcMetrics* const metrics_;
  const std::shared_ptr<RpcCall> call_;
  const absl::Duration began_;
};

// `function` is called as function(const Call&, Request, Writer<Response>*).
template <typename Request, typename Response, typename Function>
RpcMethod ServerStream(Runtime* runtime, RpcMetrics* metrics, Function function) {
  auto start = [runtime, metrics, function](const std::shared_ptr<RpcCall>& call,
                                            std::string bytes) {
    metrics->Started();
    metrics->Received(bytes.size());
    Writer<Response>* writer = new StreamWriter<Response>(runtime, metrics, call);
    Request request;
    absl::Status decoded = RequestShape<Request>::Fill(call->call(), std::move(bytes), &request);
    if (!decoded.ok()) {
      writer->Finish(std::move(decoded));
    } else {
      function(call->call(), std::move(request), writer);
    }
  };
  return {.takes_stream = false, .start = std::move(start)};
}

}  // namespace kv::api
