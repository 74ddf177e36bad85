// One end of a gRPC call that has an HTTP/2 connection of its own.
//
// A value, like raft::Core: bytes of the connection come in, and bytes go out. It uses no socket,
// thread or clock, so that the simulation runs it, too. Both ends may send messages until they
// close the call. gRPC's own library, which members of older releases use, understands it; but a
// connection carries one call and ends with it. Source: PROTOCOL-HTTP2.md of the gRPC project, RFC
// 9113.
#pragma once

#include <nghttp2/nghttp2.h>

#include <cstddef>
#include <cstdint>
#include <deque>
#include <optional>
#include <string>
#include <string_view>

#include "absl/status/status.h"
#include "server/http/grpc_wire.h"

namespace kv {

class GrpcStream {
 public:
  // The caller's end. `method` is /package.Service/Method.
  static constexpr std::string_view kAnswers = "";  // As `method`: the callee's end.
  GrpcStream(std::string_view method, size_t message_bytes_max);
  ~GrpcStream();
  GrpcStream(const GrpcStream&) = delete;
  GrpcStream& operator=(const GrpcStream&) = delete;

  // Takes bytes from the other end. An error means that they are invalid: close the connection.
  absl::Status Receive(std::string_view bytes);
  // Returns the oldest message that has arrived and was not taken. While one waits, the other end
  // can send no more than a window of further bytes.
  std::optional<std::string> Take();

  void Send(std::string message);
  // Nothing follows the messages sent so far. At the callee, `status` is the result of the call.
  void Close(const absl::Status& status);
  void Ping();  // The other end answers.
  // Returns the next output, about `room` bytes at most; empty if there is none.
  std::string Output(size_t room);

  // At the callee: the caller's method; empty until its headers have arrived.
  const std::string& method() const { return method_; }
  // At the caller: the callee has accepted the call. It may have received messages only since then.
  bool accepted() const { return accepted_; }
  // The other end has closed its side of the call. At the caller, with this result.
  const std::optional<absl::Status>& closed() const { return closed_; }

  bool within_message() const { return in_.within_message(); }  // Of the other end.
  uint64_t received_bytes() const { return received_bytes_; }   // Of all its messages.
  size_t unsent_bytes() const { return unsent_bytes_; }
  size_t bytes() const { return unsent_bytes_ + in_.bytes(); }  // Memory in use.

 private:
  friend struct GrpcStreamCallbacks;

  void OnHeader(std::string_view name, std::string_view value);
  void OnHeaders(bool last);
  void OpenWindow();

  const bool calls_;  // The caller's end.
  const size_t message_bytes_max_;
  nghttp2_session* session_ = nullptr;
  int32_t stream_ = 0;

  std::string path_;  // While the headers arrive.
  std::string method_;
  size_t header_bytes_ = 0;
  std::string http_status_;
  std::optional<int> code_;  // Of the call's result, as far as it has arrived.
  std::string text_;
  bool accepted_ = false;
  std::optional<absl::Status> closed_;
  absl::Status fault_;  // Why the connection must be closed.

  api::MessageDeframer in_;
  uint64_t received_bytes_ = 0;
  size_t unconsumed_bytes_ = 0;  // Received, but the window is not yet opened for them.

  std::deque<std::string> out_;  // Prefixes and messages.
  size_t sent_ = 0;              // Of the first of them.
  size_t unsent_bytes_ = 0;
  std::optional<absl::Status> closing_;
};

}  // namespace kv
