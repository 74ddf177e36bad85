#include "server/replica/peers/grpc_stream.h"

#include <charconv>
#include <utility>

#include "base/status.h"

namespace kv {

GrpcStream::GrpcStream(std::string_view method, size_t message_bytes_max,
                       std::string_view authority)
    : is_caller_(!method.empty()),
      message_bytes_max_(message_bytes_max),
      endpoint_(this, {.is_client = is_caller_,
                       .calls = api::FloodGuard::Calls::kOne,
                       .streams_max = is_caller_ ? 0U : 1U,
                       .window_bytes = 8 << 20,
                       .header_bytes_max = 16 << 10}) {
  if (is_caller_) endpoint_.Request(stream_, method, authority);
}

absl::Status GrpcStream::Receive(std::string_view bytes, absl::Duration now) {
  const bool valid = endpoint_.Receive(bytes, now);
  if (!fault_.ok()) return fault_;
  // After some protocol errors, nghttp2 reports success but stops expecting input. Treat that as an
  // error too, unless the call has ended.
  if (valid && (closed_ || endpoint_.expects_input())) return absl::OkStatus();
  return kNotHttp2Tag.AddTo(
      absl::InternalError("invalid HTTP/2 data: is this the peer port of a kvd member?"));
}

void GrpcStream::OnFlood(std::string_view reason) {
  fault_ = ResourceExhausted("the peer sent {}", reason);
}

void GrpcStream::OnHeader(api::Http2Stream&, std::string_view name, std::string_view value) {
  if (name == ":path") {
    path_ = value;
  } else if (name == ":status") {
    http_status_ = value;
  } else if (name == "grpc-status") {
    std::from_chars(value.data(), value.data() + value.size(), grpc_status_);
  } else if (name == "grpc-message") {
    grpc_message_ = value;
  }
}

void GrpcStream::OnHeaders(api::Http2Stream&, const absl::Status& error) {
  if (!error.ok()) return fault_.Update(error);
  if (is_caller_ && http_status_ != "200") return OnEndOfStream(stream_);
  accepted_ = true;
  // The callee sends its response headers at once, because CallLink sends nothing until they
  // arrive.
  if (!is_caller_) endpoint_.Respond(stream_);
}

void GrpcStream::OnData(api::Http2Stream&, std::string_view bytes) {
  if (!fault_.ok()) return;
  received_bytes_ += bytes.size();
  fault_ = in_.Add(bytes, message_bytes_max_);
  // Grant more flow-control credit only while no complete message is waiting for Take.
  if (in_.count() == 0) endpoint_.OpenWindow(stream_);
}

void GrpcStream::OnEndOfStream(api::Http2Stream&) {
  if (!fault_.ok()) return;
  if (!is_caller_) {
    closed_ = absl::OkStatus();
  } else if (http_status_ == "200") {
    closed_ = absl::Status(static_cast<absl::StatusCode>(grpc_status_), grpc_message_);
  } else {
    closed_ = Unavailable("unexpected HTTP status {}", http_status_);
  }
}

void GrpcStream::OnStreamClose(api::Http2Stream&, std::string_view reason) {
  if (closed_ || !fault_.ok()) return;
  closed_ = Unavailable("the peer closed the stream ({})", reason);
}

std::optional<std::string> GrpcStream::Take() {
  if (in_.count() == 0) return std::nullopt;
  // Taking the last queued message lets the other end send more.
  if (in_.count() == 1) endpoint_.OpenWindow(stream_);
  return in_.Take();
}

void GrpcStream::Send(std::string message) {
  unsent_bytes_ += api::kPrefixBytes + message.size();
  out_.push_back(std::move(message));
  endpoint_.Resume(stream_);
}

void GrpcStream::Close(const absl::Status& status) {
  if (close_status_to_send_) return;
  close_status_to_send_ = status;
  endpoint_.Resume(stream_);
  if (!is_caller_) endpoint_.GoAway();  // Keeps a stray gRPC client from reusing the connection.
}

api::Http2Endpoint::Body GrpcStream::NextBody(api::Http2Stream&) {
  return {.message = out_.empty() ? nullptr : &out_.front(),
          .status = close_status_to_send_ && out_.size() <= 1 ? &*close_status_to_send_ : nullptr};
}

void GrpcStream::OnSent(api::Http2Stream&, size_t bytes, bool message_ends) {
  unsent_bytes_ -= bytes;
  if (message_ends) out_.pop_front();
}

std::string GrpcStream::Output(size_t room) {
  std::string output;
  endpoint_.FillOutput(output, room);  // Fails only if out of memory; the peer then times out.
  return output;
}

}  // namespace kv
