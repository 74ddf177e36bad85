// Adapters from transport calls to typed service functions, one for each kind of gRPC method. An
// adapter decodes requests, encodes responses, records metrics, and invokes the service function on
// the connection's loop.
//
// Streams get backpressure from flow control. A service can write a message only after the previous
// one was sent, so a client that stops reading holds just one message in memory. Requests that the
// service has not read fill the stream's window, which slows down only that client.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <utility>

#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "base/runtime/runtime.h"
#include "server/api/rpc/call.h"
#include "server/api/rpc/wire.h"
#include "server/net/http/call.h"

namespace kv::api {

// Adapts a unary method: function(const Call&, Request, Done<Response>).
template <typename Request, typename Response, typename Function>
RpcMethod Unary(Runtime* runtime, RpcMetrics* metrics, Function function,
                BeginTrace<Request> begin_trace = nullptr) {
  auto start = [=](const std::shared_ptr<RpcCall>& call, std::string bytes) {
    const absl::Duration began = runtime->Uptime();
    const size_t size = bytes.size();
    metrics->Started();
    metrics->Received(size);
    Request request;
    absl::Status decoded = DecodeRequest(call->call(), std::move(bytes), &request);
    std::unique_ptr<CallTrace> trace;
    if (decoded.ok() && begin_trace) {
      trace = begin_trace(call->call(), request, size);
      call->call().phases = &trace->phases;
    }
    auto finish = [runtime, metrics, call, began,
                   trace = std::move(trace)](absl::StatusOr<Response> response) {
      const absl::Duration took = runtime->Uptime() - began;
      metrics->Handled(response.status(), took);
      ResponsePart outgoing = OnlyStatus(response.status());
      std::string_view message;
      if (response.ok()) {
        message = outgoing.message.emplace(BytesOf(*std::move(response)));
        metrics->Sent(message.size());
      }
      if (trace) trace->OnResponse(*outgoing.status, message, took);
      call->Send(std::move(outgoing));
    };
    if (!decoded.ok()) return finish(std::move(decoded));
    function(call->call(), std::move(request), Done<Response>(std::move(finish)));
  };
  return {.takes_stream = false, .start = std::move(start)};
}

// Reader and writer of one call. Deletes itself in Finish.
template <typename Request, typename Response>
class MessageStream final : public Reader<Request>, public Writer<Response> {
 public:
  MessageStream(Runtime* runtime, RpcMetrics* metrics, std::shared_ptr<RpcCall> call)
      : runtime_(runtime), metrics_(metrics), call_(std::move(call)), began_(runtime->Uptime()) {
    metrics->Started();
  }

  void SetTrace(std::unique_ptr<CallTrace> trace) { trace_ = std::move(trace); }

  void Read(absl::AnyInvocable<void(std::optional<Request>) &&> next) override {
    // Capture `call_` and not `this`, which Finish may delete before the message arrives.
    call_->Read([metrics = metrics_, call = call_,
                 next = std::move(next)](std::optional<std::string> bytes) mutable {
      if (!bytes) return std::move(next)(std::nullopt);
      metrics->Received(bytes->size());
      Request request;
      absl::Status decoded = DecodeRequest(call->call(), *std::move(bytes), &request);
      if (decoded.ok()) return std::move(next)(std::move(request));
      call->Fail(std::move(decoded));
      std::move(next)(std::nullopt);
    });
  }

  void Write(Response response, absl::AnyInvocable<void(bool) &&> on_written) override {
    ResponsePart outgoing{
        .message = std::nullopt, .ready = std::move(on_written), .status = std::nullopt};
    if constexpr (requires { response.tail; }) {
      metrics_->Sent(response.size());
      outgoing.message = std::move(response.bytes);
      outgoing.tail = std::move(response.tail);
    } else {
      outgoing.message.emplace(BytesOf(std::move(response)));
      metrics_->Sent(outgoing.message->size());
    }
    if (trace_)
      trace_->OnResponse(absl::OkStatus(), *outgoing.message, runtime_->Uptime() - began_);
    call_->Send(std::move(outgoing));
  }

  void Finish(absl::Status status) override {
    const std::unique_ptr<MessageStream> self(this);
    const absl::Duration took = runtime_->Uptime() - began_;
    metrics_->Handled(status, took);
    if (trace_) trace_->OnResponse(status, {}, took);
    call_->Send(OnlyStatus(std::move(status)));
  }

  void OnCancel(absl::AnyInvocable<void() &&> gone) override { call_->OnCancel(std::move(gone)); }

 private:
  Runtime* const runtime_;
  RpcMetrics* const metrics_;
  const std::shared_ptr<RpcCall> call_;
  const absl::Duration began_;
  std::unique_ptr<CallTrace> trace_;  // May be null.
};

// Adapts a server-streaming method: function(const Call&, Request, Writer<Response>*).
template <typename Request, typename Response, typename Function>
RpcMethod ServerStream(Runtime* runtime, RpcMetrics* metrics, Function function,
                       BeginTrace<Request> begin_trace = nullptr) {
  auto start = [=](const std::shared_ptr<RpcCall>& call, std::string bytes) {
    auto* stream = new MessageStream<Request, Response>(runtime, metrics, call);
    Writer<Response>* writer = stream;
    const size_t size = bytes.size();
    metrics->Received(size);
    Request request;
    absl::Status decoded = DecodeRequest(call->call(), std::move(bytes), &request);
    if (!decoded.ok()) return writer->Finish(std::move(decoded));
    if (begin_trace) stream->SetTrace(begin_trace(call->call(), request, size));
    function(call->call(), std::move(request), writer);
  };
  return {.takes_stream = false, .start = std::move(start)};
}

// Adapts a bidirectional stream: function(const Call&, Reader<Request>*, Writer<Response>*).
template <typename Request, typename Response, typename Function>
RpcMethod BidiStream(Runtime* runtime, RpcMetrics* metrics, Function function) {
  auto start = [runtime, metrics, function](const std::shared_ptr<RpcCall>& call,
                                            const std::string&) {
    auto* stream = new MessageStream<Request, Response>(runtime, metrics, call);
    function(call->call(), static_cast<Reader<Request>*>(stream),
             static_cast<Writer<Response>*>(stream));
  };
  return {.takes_stream = true, .start = std::move(start)};
}

}  // namespace kv::api
