// Defines RpcCall, a service's view of one RPC, and RpcMethod, an entry in the table of methods.
// The adapters (server/api/rpc/adapters.h) depend only on these two.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>

#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "absl/time/time.h"
#include "server/net/http/call_context.h"
#include "server/net/http/client_memory.h"
#include "server/net/http/grpc_wire.h"
#include "server/net/http/http2_endpoint.h"

namespace kv {
class EventLoop;
}  // namespace kv

namespace kv::api {

class CallSession;
class Http1Session;
class Http2Session;
class HttpLoop;
struct PlainHttp;
class RpcCall;

// The size limit for a request, a token or a URL from a client that has not authenticated.
inline constexpr size_t kAnonymousBytesMax = 8 << 10;

struct RpcMethod {
  // If true, the method starts when the request headers are complete, with an empty `message`, and
  // reads its messages from the call. Otherwise it starts when the client has sent one message and
  // closed its side of the stream.
  bool takes_stream = false;
  std::function<void(std::shared_ptr<RpcCall> call, std::string message)> start;
  // JSON methods exchange JSON text instead of protobuf. kJsonLines allows a stream of responses.
  enum class Format { kGrpc, kJson, kJsonLines };
  Format format = Format::kGrpc;
  // Checks the credentials early, as soon as a request on a connection that has not authenticated
  // grows beyond kAnonymousBytesMax. The request waits until `done` runs on the connection's loop,
  // and an error fails the call. This is null if the port has no authentication, in which case any
  // request makes its connection count as authenticated.
  using Checked = absl::AnyInvocable<void(absl::Status) &&>;
  std::function<void(std::shared_ptr<RpcCall> call, Checked done)> authenticate = nullptr;
  // How long a call may last if its client sets no earlier deadline.
  absl::Duration timeout = absl::InfiniteDuration();
  // Whether to fill in Call::metadata for this gRPC method. Only gRPC's interoperability tests need
  // it (tests/system/transport).
  bool has_metadata = false;
  // If set, rewrites each error just before it is sent, including those of the transport itself.
  std::function<absl::Status(const absl::Status& error)> translate = nullptr;
  // If true, the transport ignores no input of this JSON method: it passes the whole body as one
  // message, and refuses query parameters and further WebSocket messages.
  bool strict = false;
};

struct PathHash {
  using is_transparent = void;
  size_t operator()(std::string_view path) const { return std::hash<std::string_view>()(path); }
};
// Maps a path (/package.Service/Method) to its method. kAnyPath is the fallback for unknown paths,
// and a JSON method registered at a prefix such as /v3/ is the fallback below that prefix.
inline constexpr std::string_view kAnyPath = "*";
using RpcMethods = std::unordered_map<std::string, RpcMethod, PathHash, std::equal_to<>>;

// The next part of a call's response: a message, the final status, or both in this order.
struct ResponsePart {
  std::optional<std::string> message;
  // Called with true once `message` is sent, or with false if the client has disconnected.
  absl::AnyInvocable<void(bool) &&> ready;
  std::optional<absl::Status> status;
  std::unique_ptr<SharedTail> tail = nullptr;  // Shared bytes that follow `message` (gRPC only).
};

inline ResponsePart OnlyStatus(absl::Status status) {
  return {std::nullopt, nullptr, std::move(status)};
}

// The service's handle for one call.
//
// The functions may be called from any thread, also after the client, its connection or the
// whole server is gone. Callbacks run on the connection's loop, never from within the function that
// they were passed to. A service must send exactly one status for each call; until then the call
// counts as running and keeps the server from stopping.
class RpcCall {
 public:
  using Next = absl::AnyInvocable<void(std::optional<std::string>) &&>;
  using Task = absl::AnyInvocable<void() &&>;

  virtual ~RpcCall() = default;

  const Call& call() const { return call_; }
  // Modify the Call only on the connection's loop, and only before the service starts.
  Call& call() { return call_; }

  virtual void Send(ResponsePart outgoing) = 0;
  // Ends the call for the client. The service must still send its own status, which is dropped.
  virtual void Fail(absl::Status status) = 0;
  // Calls `next` with the next message, or with nullopt once the client has finished or is gone.
  virtual void Read(Next next) = 0;
  // Runs `task` if the call is cancelled or the client disconnects before the status is sent.
  virtual void OnCancel(Task task) = 0;
  // Runs `task` on the connection's loop. Once the service has sent its status, it may never run.
  virtual void Post(Task task) = 0;

 protected:
  Call call_;  // Constant once the service has started.
};

// One request and its response: an HTTP/2 stream, or one exchange on an HTTP/1 connection.
class HttpCall final : public RpcCall,
                       public std::enable_shared_from_this<HttpCall>,
                       private Http2Stream {
 public:
  HttpCall(HttpLoop* loop, CallSession* session, std::shared_ptr<ConnectionMemory> memory);
  ~HttpCall() override;

  void Send(ResponsePart outgoing) override;
  void Fail(absl::Status status) override;
  void Read(Next next) override;
  void OnCancel(Task task) override;
  void Post(Task task) override;

 private:
  friend class CallSession;
  friend class Http1Session;
  friend class Http2Session;

  enum class Verb { kPost, kGet, kHead, kOptions, kOther };

  static Verb ParseVerb(std::string_view method);

  void RunOnLoop(Task task);
  void Deliver(ResponsePart outgoing);
  void CountQueued(int64_t before, int64_t after);
  void DeliverQueued(ResponsePart outgoing);
  void Recount();  // Updates the memory that the loop counts for this call.
  // Records that the client has sent or received `bytes` more bytes.
  void Progress(size_t bytes);
  bool within_message() const;  // Whether a message is only partly received.
  // All memory of the call, including what its service holds.
  int64_t bytes() const { return static_cast<int64_t>(held_bytes_) + memory_.service_bytes; }

  HttpLoop* const loop_;  // Outlives all running calls. Use only on the loop's thread.
  const std::shared_ptr<EventLoop> event_loop_;

  const RpcMethod* method_ = nullptr;

  std::atomic<bool> cancelled_ = false;  // Set by the loop when it drops the response.
  CallMemory memory_;
  ResponsePart last_;  // The final part of the response, while it is posted to the loop.

  // Only the loop's thread uses the fields below.
  CallSession* session_;                       // Null once the session has dropped the call.
  size_t index_ = 0;                           // The position in CallSession::calls_.
  bool open_ = true;                           // Whether the stream is open.
  std::optional<absl::Duration> deadline_at_;  // The client's deadline, as an uptime.
  // When the call last made progress, that is, transferred a message or another 64 KiB.
  absl::Duration last_progress_;
  size_t progress_bytes_ = 0;         // The bytes transferred since `last_progress_`.
  size_t kept_header_bytes_ = 0;      // The size of the header values that the call has copied.
  std::unique_ptr<PlainHttp> plain_;  // Null for gRPC.
  Verb verb_ = Verb::kOther;
  bool host_listed_ = false;  // The request's host is in HttpOptions::allowed_hosts.
  bool is_grpc_ = false;
  // The request has the `client-api-version` header, which etcd's Go client sends.
  bool from_etcd_client_ = false;
  bool resumable_ = false;       // Whether a stream reset should tell the client to retry.
  absl::Status rejection_;       // The error to reject the call with, or OK.
  size_t held_bytes_ = 0;        // The memory that the loop counts for this call.
  int64_t large_out_bytes_ = 0;  // The size of `out_`, as reported to ResizeResponse.
  size_t request_bytes_ = 0;     // The size of the message that the service works on.
  size_t status_bytes_ = 0;      // The memory of the status text, until it is sent.
  bool authenticating_ = false;  // RpcMethod::authenticate has not answered yet.
  bool running_ = false;         // The service has started and has not sent its status.
  bool ended_ = false;           // The status for the client is already chosen.

  MessageDeframer in_;
  bool in_closed_ = false;  // The client has closed its side of the stream.
  Next next_;
  Task on_cancel_;

  bool headers_sent_ = false;  // The response headers are sent or queued.
  ResponsePart out_;
  absl::Duration out_since_;  // When the message in `out_` was queued.
};

}  // namespace kv::api
