// One end of a gRPC call on a dedicated HTTP/2 connection: an Http2Endpoint with a single stream,
// and a message queue in each direction.
//
// Both ends may send messages until they close the call, and the connection ends with the call.
// Like the endpoint, it uses no socket, thread or clock.
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <optional>
#include <string>
#include <string_view>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "base/status_tag.h"
#include "server/net/http/grpc_wire.h"
#include "server/net/http/http2_endpoint.h"

namespace kv {

// Marks the error of a stream whose other end does not speak HTTP/2.
inline constexpr StatusTag kNotHttp2Tag{"kvd/not-http2"};

class GrpcStream final : private api::Http2Endpoint::Owner {
 public:
  // Pass this as the constructor's `method` to create the callee's end. The caller's end passes
  // "/package.Service/Method" instead.
  static constexpr std::string_view kCallee = "";
  // The default value of the :authority header. Members ignore the header, but a proxy routes by
  // it.
  static constexpr std::string_view kAnyMember = "member";
  GrpcStream(std::string_view method, size_t message_bytes_max,
             std::string_view authority = kAnyMember);

  // Parses bytes from the other end. After an error, close the connection. `now` is the uptime, for
  // FloodGuard's rate limit.
  absl::Status Receive(std::string_view bytes, absl::Duration now = absl::ZeroDuration());
  // Pops the oldest received message, if any. While messages are queued, the other end gets no new
  // flow-control credit.
  std::optional<std::string> Take();

  void Send(std::string message);
  // Ends the output after the queued messages. A callee sends `status` as the result of the RPC.
  void Close(const absl::Status& status);
  void Ping() { endpoint_.Ping(); }
  // Returns the next output, about `room` bytes at most; empty if there is none.
  std::string Output(size_t room);

  // Whether the callee has accepted the call. No message arrives before then.
  bool accepted() const { return accepted_; }
  // The method that the callee must serve. Empty until the call is accepted.
  std::string method() const { return accepted_ ? path_ : ""; }
  // Set once the other end has closed its side of the call. A caller gets the call's result here.
  const std::optional<absl::Status>& closed() const { return closed_; }

  bool within_message() const { return in_.within_message(); }  // A message has partly arrived.
  uint64_t received_bytes() const { return received_bytes_; }   // Message bytes received so far.
  size_t unsent_bytes() const { return unsent_bytes_; }
  size_t bytes() const { return unsent_bytes_ + in_.bytes() + endpoint_.bytes(); }

 private:
  void OnFlood(std::string_view reason) override;
  api::Http2Stream* OnRequest() override { return stream_.id == 0 ? &stream_ : nullptr; }
  void OnHeader(api::Http2Stream&, std::string_view name, std::string_view value) override;
  void OnHeaders(api::Http2Stream&, const absl::Status& error) override;
  void OnData(api::Http2Stream&, std::string_view bytes) override;
  void OnEndOfStream(api::Http2Stream&) override;
  void OnMalformed(api::Http2Stream&) override { endpoint_.Reset(stream_); }
  void OnStreamClose(api::Http2Stream&, std::string_view reason) override;
  api::Http2Endpoint::Body NextBody(api::Http2Stream&) override;
  void OnSent(api::Http2Stream&, size_t bytes, bool message_ends) override;

  const bool is_caller_;
  const size_t message_bytes_max_;
  api::Http2Stream stream_;
  api::Http2Endpoint endpoint_;

  // The values from the headers and trailers of the other end.
  std::string path_;
  std::string http_status_;
  // Stays UNKNOWN if the grpc-status header is missing or invalid.
  int grpc_status_ = static_cast<int>(absl::StatusCode::kUnknown);
  std::string grpc_message_;

  bool accepted_ = false;
  std::optional<absl::Status> closed_;
  absl::Status fault_;  // Why the connection must be closed.

  api::MessageDeframer in_;
  uint64_t received_bytes_ = 0;

  std::deque<std::string> out_;
  size_t unsent_bytes_ = 0;  // The bytes in `out_`, including the gRPC length prefixes.
  std::optional<absl::Status> close_status_to_send_;
};

}  // namespace kv
