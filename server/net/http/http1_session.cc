#include "server/net/http/http1_session.h"

#include <fmt/format.h>

#include <algorithm>
#include <utility>

#include "base/status.h"
#include "base/text.h"
#include "server/net/http/loop.h"
#include "server/net/http/plain_http.h"

namespace kv::api {
namespace {

constexpr size_t kPipelinedBytesMax = 16 << 10;  // Limits buffered pipelined requests.
constexpr std::string_view kExtraMessage =
    "this method takes one request per WebSocket; the later messages were not executed";

// The close frame carries no reason, because the last message has already reported the error.
std::string CloseFrameFor(const absl::Status& status) {
  if (status.ok()) return websocket::CloseFrame(websocket::kNormalClosure, "");
  if (absl::IsUnavailable(status)) return websocket::CloseFrame(websocket::kGoingAway, "");
  return websocket::CloseFrame(websocket::kPolicyViolation, "");
}

}  // namespace

Http1Session::Http1Session(HttpLoop* loop, HttpConnection* connection)
    : CallSession(loop, connection), parser_(Http1Parser::Make(this)) {}

bool Http1Session::Receive(std::string_view bytes) {
  input_ += bytes;
  Parse();
  return true;
}

void Http1Session::Parse() {
  if (input_.empty() || (draining_ && call_ == nullptr)) return;
  if (websocket_ == nullptr) {
    const size_t used = parser_->Parse(input_);
    input_.substr(used).swap(input_);  // Unlike erase, frees the old buffer.
  }
  if (websocket_ != nullptr) websocket_->Parse(std::exchange(input_, {}));
}

// Keeps reading after the request is complete, for as long as its service runs, because only a read
// detects a disconnect. Pauses while a streaming service has an unread message.
bool Http1Session::wants_input() const {
  if (input_.size() >= kPipelinedBytesMax) return false;
  if (call_ == nullptr) return !draining_ && input_.empty();
  if (call_->in_closed_) return call_->running_;
  return !call_->running_ || call_->in_.count() == 0;
}

size_t Http1Session::bytes() const {
  // Assume the maximum size for incomplete headers, because HttpCall does not count them yet.
  return input_.size() + framing_.size() + parser_->bytes() +
         (in_headers_ ? Http1Parser::kHeadBytesMax : 0);
}

void Http1Session::OnRequestBegin() {
  call_ = &NewCall();
  call_->plain_ = std::make_unique<PlainHttp>();
  handshake_ = {};
  in_headers_ = true;
  connection_->CloseAt(loop_->now() + loop_->options().handshake_timeout);
}

void Http1Session::OnRequestLine(std::string_view method, std::string_view target) {
  OnHeader(*call_, ":method", method);
  OnTarget(*call_, target);
}

void Http1Session::OnRequestHeader(std::string_view name, std::string_view value) {
  const std::string_view token = handshake_.OnHeader(name, value);
  if (token.empty()) {
    OnHeader(*call_, name, value);
  } else {
    OnHeader(*call_, "token", token);
  }
}

void Http1Session::OnRequestHead(const Http1Parser::Head& head) {
  if (call_->ended_) return;  // The call was dropped while its headers arrived.
  in_headers_ = false;
  is_http11_ = head.is_http11;
  if (!loop_->options().reuse_connections || !head.keep_alive) draining_ = true;
  connection_->CloseAt(absl::InfiniteDuration());
  const bool wants_websocket =
      head.upgrades && handshake_.requested() && call_->verb_ == HttpCall::Verb::kGet;
  if (wants_websocket && call_->plain_->target.starts_with("/v3")) return Upgrade();
  OnPlainHeaders(*call_);
  if (head.expects_continue && !call_->headers_sent_) framing_ += "HTTP/1.1 100 Continue\r\n\r\n";
}

void Http1Session::OnRequestEnd() {
  if (websocket_ == nullptr) OnEndOfStream(*call_);
}

void Http1Session::OnRequestRejected(int code, std::string_view reason) {
  draining_ = true;  // Close afterwards, because the start of the next request is unknown.
  const std::string text = fmt::format("invalid HTTP/1 request: {}", reason);
  if (call_->running_) return Fail(*call_, absl::InvalidArgumentError(text));
  Respond(*call_, {code, text + '\n'});
}

void Http1Session::Upgrade() {
  draining_ = true;
  if (auto rejection = handshake_.Rejection()) return Respond(*call_, *std::move(rejection));
  // Treat the request as a POST, so that it goes through the same checks. This matters because any
  // web page may open a WebSocket.
  call_->verb_ = HttpCall::Verb::kPost;
  OnPlainHeaders(*call_);
  // Don't upgrade if the path has no JSON method, or if the request has already been rejected.
  if (call_->method_ == nullptr || call_->headers_sent_) return;
  call_->headers_sent_ = true;
  call_->plain_->code = 101;
  chunked_ = false;
  framing_ += handshake_.Response();
  websocket::Parser::Listener* const listener = this;
  websocket_ = std::make_unique<websocket::Parser>(listener, JsonBytesMax());
}

void Http1Session::OnMessageData(std::string_view bytes) {
  if (!call_->in_closed_) return OnData(*call_, bytes);
  if (call_->method_ == nullptr || !call_->method_->strict || Trim(bytes).empty()) return;
  has_extra_message_ = true;
  // A stream only reads, so it can fail. The first request of any other method may be a write,
  // which must get its own response, so only the close frame reports the error.
  if (call_->plain_->streams) Fail(*call_, InvalidArgument("{}", kExtraMessage));
}

void Http1Session::OnMessageEnd() {
  // A unary request ends with its first WebSocket message. A streaming request continues, unless
  // the message was an incomplete JSON object: ending it then makes the JSON parser report the
  // error.
  if (!call_->method_->takes_stream || call_->within_message()) OnEndOfStream(*call_);
}

void Http1Session::OnPing(std::string_view payload) {
  pong_frame_ = websocket::FrameHeader(websocket::Opcode::kPong, payload.size()).append(payload);
}

void Http1Session::OnCloseFrame(uint16_t code, std::string_view reason) {
  close_frame_ = websocket::CloseFrame(code, reason);
  // Set a deadline, in case the client never reads the close frame.
  connection_->CloseAt(loop_->now() + loop_->options().handshake_timeout);
}

void Http1Session::SubmitOutput(HttpCall& call) {
  if (call.headers_sent_) return;
  call.headers_sent_ = true;
  const PlainHttp& plain = *call.plain_;
  chunked_ = plain.streams && is_http11_;
  // HTTP/1.0 has no chunks, so only closing the connection can end a streamed response.
  if (plain.streams && !chunked_) draining_ = true;
  // Don't reuse the connection if the response ends before the request or the service has.
  if (call.ended_ && (!call.in_closed_ || call.running_)) draining_ = true;
  framing_ += fmt::format("HTTP/1.1 {} {}\r\n", plain.code, ReasonPhrase(plain.code));
  for (const auto& [name, value] : plain.headers)
    framing_ += fmt::format("{}: {}\r\n", name, value);
  if (chunked_) framing_ += "Transfer-Encoding: chunked\r\n";
  framing_ += draining_ ? "Connection: close\r\n\r\n" : "Connection: keep-alive\r\n\r\n";
}

void Http1Session::SubmitReset(HttpCall&) {
  reset_ = true;
  connection_->CloseAt(loop_->now());  // Closes even if a full socket blocks FillOutput.
}

// Writes pending headers and chunk or frame delimiters first, then the message. A WebSocket pong or
// close frame waits until the current frame is complete.
bool Http1Session::FillOutput() {
  if (reset_) return false;
  const std::string& out = loop_->out_buffer();
  while (out.size() < out.capacity()) {
    if (!framing_.empty()) {
      framing_.erase(0, Write(framing_));
    } else if (!pong_frame_.empty() && !in_chunk_) {
      framing_.swap(pong_frame_);
    } else if (call_ != nullptr && call_->out_.message && (close_frame_.empty() || in_chunk_)) {
      WriteMessage(*call_);
    } else if (call_ != nullptr && (call_->out_.status || !close_frame_.empty())) {
      EndResponse();
    } else {
      break;
    }
  }
  return true;
}

size_t Http1Session::Write(std::string_view bytes) {
  std::string& out = loop_->out_buffer();
  const size_t size = std::min(bytes.size(), out.capacity() - out.size());
  out += bytes.substr(0, size);
  return size;
}

// Sends each streamed message as exactly one HTTP chunk or WebSocket frame, because some clients
// don't reassemble a message that is split across several.
void Http1Session::WriteMessage(HttpCall& call) {
  std::string_view message = *call.out_.message;
  if (websocket_ != nullptr && message.ends_with('\n')) message.remove_suffix(1);
  if ((chunked_ || websocket_ != nullptr) && !in_chunk_) {
    in_chunk_ = true;
    framing_ += chunked_ ? fmt::format("{:x}\r\n", message.size())
                         : websocket::FrameHeader(websocket::Opcode::kText, message.size());
    return;
  }
  const size_t written = Write(message.substr(call.sent_bytes));
  call.Progress(written);
  call.sent_bytes += written;
  if (call.sent_bytes < message.size()) return;
  if (in_chunk_ && chunked_) framing_ += "\r\n";
  in_chunk_ = false;
  OnMessageSent(call);
}

void Http1Session::EndResponse() {
  if (chunked_) framing_ += "0\r\n\r\n";
  if (has_extra_message_ && close_frame_.empty()) {
    close_frame_ = websocket::CloseFrame(websocket::kPolicyViolation, kExtraMessage);
  }
  if (websocket_ != nullptr)
    framing_ += close_frame_.empty() ? CloseFrameFor(*call_->out_.status) : close_frame_;
  if (!call_->in_closed_ || call_->running_) draining_ = true;
  OnStreamClose(*std::exchange(call_, nullptr));
  if (draining_) return;
  parser_ = Http1Parser::Make(this);
  if (input_.empty()) return;
  // Parse the next pipelined request in a later batch, so that many requests in one packet don't
  // delay other connections.
  loop_->event_loop()->Post([weak = weak_from_this()] {
    const std::shared_ptr<Http1Session> self = weak.lock();
    if (self == nullptr || self->connection_->closed()) return;
    self->Parse();
    self->SendSoon();
  });
}

void Http1Session::Drain(absl::Duration) {
  draining_ = true;
  if (call_ != nullptr && in_headers_) OnStreamClose(*std::exchange(call_, nullptr));
}

void Http1Session::OnClose() {
  call_ = nullptr;
  CallSession::OnClose();
}

}  // namespace kv::api
