#include "server/http/http1_session.h"

#include <fmt/format.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

#include <algorithm>
#include <cstdint>
#include <utility>
#include <vector>

#include "server/http/loop.h"
#include "server/http/plain_http.h"

namespace kv::api {
namespace {

constexpr size_t kHeadBytesMax = 16 << 10;   // Target and headers.
constexpr size_t kEarlyBytesMax = 16 << 10;  // Of requests that wait for the previous response.

// HTTP/1 has no pings. TCP keepalive finds the clients that disappeared during a quiet watch.
void EnableTcpKeepalive(int socket, const HttpOptions& options) {
  constexpr int kProbes = 4;
  const auto set = [socket](int level, int option, int64_t wanted) {
    const auto value = static_cast<int>(std::clamp<int64_t>(wanted, 1, INT16_MAX));
    setsockopt(socket, level, option, &value, sizeof value);
  };
  set(IPPROTO_TCP, TCP_KEEPIDLE, absl::ToInt64Seconds(options.keepalive_interval));
  set(IPPROTO_TCP, TCP_KEEPINTVL, absl::ToInt64Seconds(options.keepalive_timeout / kProbes));
  set(IPPROTO_TCP, TCP_KEEPCNT, kProbes);
  set(SOL_SOCKET, SO_KEEPALIVE, 1);
}

Http1Session& SessionOf(http_parser* parser) { return *static_cast<Http1Session*>(parser->data); }

}  // namespace

Http1Session::Http1Session(HttpLoop* loop, HttpConnection* connection)
    : CallSession(loop, connection) {
  http_parser_init(&parser_, HTTP_REQUEST);
  parser_.data = this;
  EnableTcpKeepalive(connection->fd(), loop->options());
}

const http_parser_settings& Http1Session::Callbacks() {
  static const http_parser_settings table = [] {
    http_parser_settings made{};
    made.on_message_begin = [](http_parser* parser) { return SessionOf(parser).OnBegin(); };
    made.on_url = [](http_parser* parser, const char* bytes, size_t size) {
      Http1Session& self = SessionOf(parser);
      self.call_->kept_header_bytes_ += size;
      return self.OnText(self.call_->plain_->target, {bytes, size});
    };
    made.on_header_field = [](http_parser* parser, const char* bytes, size_t size) {
      Http1Session& self = SessionOf(parser);
      self.EndHeader();
      return self.OnText(self.name_, {bytes, size});
    };
    made.on_header_value = [](http_parser* parser, const char* bytes, size_t size) {
      Http1Session& self = SessionOf(parser);
      self.in_value_ = self.in_headers_;
      return self.OnText(self.value_, {bytes, size});
    };
    made.on_headers_complete = [](http_parser* parser) { return SessionOf(parser).OnHeaders(); };
    made.on_body = [](http_parser* parser, const char* bytes, size_t size) {
      Http1Session& self = SessionOf(parser);
      self.OnData(*self.call_, {bytes, size});
      return 0;
    };
    made.on_message_complete = [](http_parser* parser) {
      Http1Session& self = SessionOf(parser);
      http_parser_pause(parser, 1);
      self.OnEndOfStream(*self.call_);
      return 0;
    };
    return made;
  }();
  return table;
}

bool Http1Session::Receive(std::string_view bytes) {
  input_ += bytes;
  Parse();
  return true;
}

void Http1Session::Parse() {
  if (input_.empty() || parser_.http_errno != HPE_OK || (draining_ && call_ == nullptr)) return;
  const size_t used = http_parser_execute(&parser_, &Callbacks(), input_.data(), input_.size());
  input_.substr(used).swap(input_);
  if (parser_.http_errno != HPE_OK && parser_.http_errno != HPE_PAUSED) Refuse();
}

void Http1Session::Refuse() {
  if (call_ == nullptr) OnBegin();
  draining_ = true;
  if (call_->running_) {
    Fail(*call_, absl::InvalidArgumentError("the chunked encoding of the request is invalid"));
  } else if (call_->header_bytes_ > kHeadBytesMax) {
    Respond(*call_, {431, fmt::format("request line and headers are limited to {} bytes\n",
                                      kHeadBytesMax)});
  } else {
    Respond(*call_, {400, "not a valid HTTP/1 request\n"});
  }
}

// While a service works, the session continues to read, because only that shows a disconnect.
bool Http1Session::wants_input() const {
  if (input_.size() >= kEarlyBytesMax) return false;
  if (call_ == nullptr) return !draining_ && input_.empty();
  if (call_->in_closed_) return call_->running_;
  return !call_->running_ || call_->in_.count() == 0;
}

size_t Http1Session::bytes() const {
  return input_.size() + framing_.size() + (in_headers_ ? kHeadBytesMax : 0);
}

int Http1Session::OnBegin() {
  call_ = &NewCall(0);
  call_->plain_ = std::make_unique<PlainHttp>();
  in_headers_ = true;
  expects_continue_ = false;
  connection_->CloseAt(loop_->now() + loop_->options().handshake_timeout);
  return 0;
}

int Http1Session::OnText(std::string& text, std::string_view more) {
  call_->header_bytes_ += more.size();
  if (call_->header_bytes_ > kHeadBytesMax) return -1;
  if (in_headers_) text += more;  // Trailers are ignored.
  return 0;
}

void Http1Session::EndHeader() {
  if (!std::exchange(in_value_, false)) return;
  const std::string name = ToLowerAscii(std::exchange(name_, {}));
  std::string value = std::exchange(value_, {});
  value.erase(value.find_last_not_of(" \t") + 1);
  if (name == "expect") expects_continue_ = ToLowerAscii(value) == "100-continue";
  OnHeader(*call_, name, value);
}

int Http1Session::OnHeaders() {
  if (parser_.http_major != 1 || parser_.method == HTTP_CONNECT || call_->ended_) return -1;
  EndHeader();
  OnHeader(*call_, ":method", http_method_str(static_cast<http_method>(parser_.method)));
  in_headers_ = false;
  parser_.upgrade = 0;  // Offers of another protocol are ignored.
  if (!loop_->options().reuse_connections || http_should_keep_alive(&parser_) == 0)
    draining_ = true;
  connection_->CloseAt(absl::InfiniteDuration());
  OnPlainHeaders(*call_);
  if (expects_continue_ && parser_.http_minor > 0 && !call_->headers_sent_) {
    framing_ += "HTTP/1.1 100 Continue\r\n\r\n";
  }
  return 0;
}

void Http1Session::SubmitOutput(HttpCall& call) {
  if (std::exchange(call.headers_sent_, true)) return;
  const PlainHttp& plain = *call.plain_;
  chunked_ = plain.streams && parser_.http_minor > 0;
  if (plain.streams && !chunked_) draining_ = true;  // In HTTP/1.0, a stream ends with the socket.
  if (call.ended_ && (!call.in_closed_ || call.running_)) draining_ = true;
  framing_ += fmt::format("HTTP/1.1 {} {}\r\n", plain.code,
                          http_status_str(static_cast<http_status>(plain.code)));
  for (const auto& [name, value] : plain.headers)
    framing_ += fmt::format("{}: {}\r\n", name, value);
  if (chunked_) framing_ += "Transfer-Encoding: chunked\r\n";
  framing_ += draining_ ? "Connection: close\r\n\r\n" : "Connection: keep-alive\r\n\r\n";
}

void Http1Session::SubmitReset(HttpCall&) {
  reset_ = true;
  connection_->CloseAt(loop_->now());  // FillOutput is not called while the socket is full.
}

bool Http1Session::FillOutput() {
  if (reset_) return false;
  const std::vector<uint8_t>& out = loop_->out_buffer();
  while (out.size() < out.capacity()) {
    if (!framing_.empty()) {
      framing_.erase(0, Write(framing_));
    } else if (call_ != nullptr && call_->out_.message) {
      WriteMessage(*call_);
    } else if (call_ != nullptr && call_->out_.status) {
      EndResponse();
    } else {
      break;
    }
  }
  return true;
}

size_t Http1Session::Write(std::string_view bytes) {
  std::vector<uint8_t>& out = loop_->out_buffer();
  const size_t size = std::min(bytes.size(), out.capacity() - out.size());
  const auto* from = reinterpret_cast<const uint8_t*>(bytes.data());
  out.insert(out.end(), from, from + size);
  return size;
}

// Each message of a stream is exactly one chunk, because some clients parse chunk by chunk.
void Http1Session::WriteMessage(HttpCall& call) {
  const std::string_view message = *call.out_.message;
  if (chunked_ && !std::exchange(in_chunk_, true)) {
    framing_ += fmt::format("{:x}\r\n", message.size());
    return;
  }
  const size_t written = Write(message.substr(call.sent_bytes_));
  call.Progress(written);
  call.sent_bytes_ += written;
  if (call.sent_bytes_ < message.size()) return;
  if (std::exchange(in_chunk_, false)) framing_ += "\r\n";
  OnMessageSent(call);
}

void Http1Session::EndResponse() {
  if (chunked_) framing_ += "0\r\n\r\n";
  if (!call_->in_closed_ || call_->running_) draining_ = true;
  OnStreamClose(*std::exchange(call_, nullptr));
  if (draining_) return;
  http_parser_pause(&parser_, 0);
  if (input_.empty()) return;
  // In the next turn, so that many requests in one packet do not delay other connections.
  loop_->queue()->Post([weak = weak_from_this()] {
    const std::shared_ptr<Http1Session> self = weak.lock();
    if (self == nullptr || self->connection_->closed()) return;
    self->Parse();
    self->SendSoon();
  });
}

void Http1Session::Drain() {
  draining_ = true;
  if (call_ != nullptr && in_headers_) OnStreamClose(*std::exchange(call_, nullptr));
}

void Http1Session::OnClose() {
  call_ = nullptr;
  CallSession::OnClose();
}

}  // namespace kv::api
