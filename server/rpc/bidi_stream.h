// Connects a bidirectional streaming call to a service function.
//
// Messages that the service has not read fill the stream's flow-control window. So a client that
// sends too fast is slowed down, and no other client is affected.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <utility>

#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "server/http/call.h"
#include "server/rpc/call.h"
#include "server/rpc/rpc_metrics.h"
#include "server/rpc/server_stream.h"
#include "server/rpc/wire.h"
#include "server/runtime/runtime.h"

namespace kv::api {

// Reader and writer of one call. Deletes itself in Finish.
template <typename Request, typename Response>
class BidiStreamer final : public StreamWriter<Response>, public Reader<Request> {
 public:
  BidiStreamer(Runtime* runtime, RpcMetrics* metrics, const std::shared_ptr<RpcCall>& call)
      : StreamWriter<Response>(runtime, metrics, call), metrics_(metrics), call_(call) {}

  void Read(absl::AnyInvocable<void(std::optional<Request>) &&> next) override {
    // Captures the call and not `this`, which Finish may delete before the message arrives.
    call_->Read([metrics = metrics_, call = call_,
                 next = std::move(next)](std::optional<std::string> bytes) mutable {
      if (!bytes) return std::move(next)(std::nullopt);
      metrics->Received(bytes->size());
      Request request;
      absl::Status decoded = RequestShape<Request>::Fill(call->call(), *std::move(bytes), &request);
      if (decoded.ok()) return std::move(next)(std::move(request));
      call->Fail(std::move(decoded));
      std::move(next)(std::nullopt);
    });
  }

 private:
  RpcMetrics* const metrics_;
  const std::shared_ptr<RpcCall> call_;
};

// `function` is called as function(const Call&, Reader<Request>*, Writer<Response>*).
template <typename Request, typename Response, typename Function>
RpcMethod BidiStream(Runtime* runtime, RpcMetrics* metrics, Function function) {
  auto start = [runtime, metrics, function](const std::shared_ptr<RpcCall>& call,
                                            const std::string&) {
    metrics->Started();
    auto* streamer = new BidiStreamer<Request, Response>(runtime, metrics, call);
    function(call->call(), static_cast<Reader<Request>*>(streamer),
             static_cast<Writer<Response>*>(streamer));
  };
  return {.takes_stream = true, .start = std::move(start)};
}

}  // namespace kv::api
