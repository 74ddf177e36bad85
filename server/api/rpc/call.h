// The transport-independent types that services use to receive requests and send responses.
//
// A service function must not block the calling thread. It responds exactly once, from any thread.
#pragma once

#include <cstddef>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "server/net/http/call_context.h"
#include "server/net/http/client_memory.h"

namespace kv::api {

// A parsed request together with its serialized bytes, which a write can propose to Raft without
// serializing it again. Padding, such as unknown fields, has been removed (see wire.h).
template <typename Message>
struct Received {
  Message message;
  std::string bytes;
};

// A response that is already encoded.
template <typename Message>
struct Encoded {
  std::string bytes;
};

// An encoded response: `bytes`, followed by an optional `tail` that other responses may share.
template <typename Message>
struct PartlyShared {
  std::string bytes;
  std::unique_ptr<SharedTail> tail = nullptr;

  size_t size() const { return bytes.size() + (tail ? tail->bytes().size() : 0); }
};

template <typename Response>
using Done = absl::AnyInvocable<void(absl::StatusOr<Response>) &&>;

// Sends a stream's responses one at a time. `on_written` is called once for each Write: with true
// when the next message may be written, or with false if the client is gone and writing must stop.
// The service must call Finish exactly once, even if the client is gone. Finish deletes the writer.
template <typename Response>
class Writer {
 public:
  virtual ~Writer() = default;
  virtual void Write(Response response, absl::AnyInvocable<void(bool) &&> on_written) = 0;
  virtual void Finish(absl::Status status) = 0;
  // Calls `gone` if the client leaves before Finish. Without this, a stream would notice only at
  // its next Write.
  virtual void OnCancel(absl::AnyInvocable<void() &&> gone) = 0;
};

// Receives a stream's requests one at a time. `next` gets the next message, or nullopt if the
// client has closed its side or is gone. A read that is still pending at Finish is dropped.
template <typename Request>
class Reader {
 public:
  virtual ~Reader() = default;
  virtual void Read(absl::AnyInvocable<void(std::optional<Request>) &&> next) = 0;
};

// Counts the calls of one method; server/api/admin/metrics.h implements it. Thread-safe.
class RpcMetrics {
 public:
  virtual ~RpcMetrics() = default;
  virtual void Started() = 0;
  virtual void Handled(const absl::Status& status, absl::Duration took) = 0;
  virtual void Received(size_t bytes) = 0;  // Counts one message.
  virtual void Sent(size_t bytes) = 0;
};

// Follows one call from its request to its response. The request tracer implements it.
class CallTrace {
 public:
  virtual ~CallTrace() = default;
  // Called before the response or the error is sent. For a stream, it is called before each
  // message and before the status. `took` is the time since the request.
  virtual void OnResponse(const absl::Status& status, std::string_view message,
                          absl::Duration took) = 0;

  Phases phases;
};
// Begins the trace for a request of size `bytes`. The Call is valid until the last OnResponse.
template <typename Request>
using BeginTrace =
    std::function<std::unique_ptr<CallTrace>(const Call&, const Request&, size_t bytes)>;

enum class RpcType { kUnary, kClientStream, kServerStream, kBidiStream };

}  // namespace kv::api
