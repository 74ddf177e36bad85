#include "server/net/http/http2_session.h"

#include <algorithm>
#include <string>
#include <utility>

#include "base/status.h"
#include "server/net/http/loop.h"
#include "server/net/http/plain_http.h"

namespace kv::api {
namespace {

constexpr size_t kQueuedFramesMax = 10'000;
constexpr size_t kTightOutputBytes = 66 << 10;  // Room for four 16 KiB frames with their headers.
constexpr absl::Duration kFloodCloseTimeout = absl::Seconds(1);
constexpr absl::Duration kGoAwayNoticeTimeout = absl::Seconds(1);
constexpr std::string_view kOutOfMemoryReason =
    "the server's client memory limit was reached, and this connection uses the most memory";

}  // namespace

Http2Session::Http2Session(HttpLoop* loop, HttpConnection* connection)
    : CallSession(loop, connection),
      endpoint_(this, {.streams_max = loop->options().concurrent_streams_max,
                       .window_bytes = 1 << 20,
                       .header_bytes_max = 64 << 10,
                       .ping_interval_min = loop->options().keepalive_min_time}),
      last_input_(loop->now()) {}

bool Http2Session::Receive(std::string_view bytes) {
  last_input_ = loop_->now();
  return endpoint_.Receive(bytes, last_input_);
}

// Stops reading requests while too many frames wait for the client to read them.
bool Http2Session::wants_input() const { return endpoint_.queued_frames() <= kQueuedFramesMax; }

bool Http2Session::FillOutput() {
  std::string& output = loop_->out_buffer();
  // The Socket class keeps a copy of whatever the kernel doesn't accept, so write less at a time if
  // memory is short.
  const bool memory_is_tight = loop_->budget()->has_many_responses();
  return endpoint_.FillOutput(output, memory_is_tight ? kTightOutputBytes : output.capacity());
}

bool Http2Session::finished() const {
  return ((draining_ && calls_.empty()) || !endpoint_.expects_input()) && !endpoint_.has_output();
}

// Requests may already be on their way, so keep accepting them for one round trip after a first
// GOAWAY (RFC 9113 §6.8). At least half of `grace` remains for answering them.
void Http2Session::Drain(absl::Duration grace) {
  if (draining_) return;
  if (grace <= absl::ZeroDuration()) return StopAccepting();
  if (accepts_until_ == absl::InfiniteDuration()) endpoint_.AnnounceGoAway();
  accepts_until_ =
      std::min(accepts_until_, loop_->now() + std::min(grace / 2, kGoAwayNoticeTimeout));
}

void Http2Session::StopAccepting() {
  if (draining_) return;
  draining_ = true;
  // Reset streams whose response is complete, instead of waiting for the rest of their request.
  for (const auto& call : calls_) {
    if (endpoint_.HasSentAll(*call)) endpoint_.Reset(*call);
  }
  endpoint_.GoAway();
  SendSoon();
}

void Http2Session::OnFlood(std::string_view reason) {
  // Shed also calls RejectFlood, when memory runs out. HttpConnection has already reported that
  // case, so report only real floods.
  if (reason != kOutOfMemoryReason) {
    connection_->ReportRejection("pings, resets and similar frames");
  }
  if (reason == Http2Endpoint::kTooManyPings) {
    // Libraries report ENHANCE_YOUR_CALM as RESOURCE_EXHAUSTED, which would mean "not applied". So
    // first end every call that could be a write, which is any but an established stream.
    for (const auto& call : calls_) {
      const bool is_stream = call->headers_sent_ && !call->ended_;
      if (call->open_ && !is_stream) endpoint_.Reset(*call, /*resumable=*/true);
    }
  }
  draining_ = true;
  connection_->CloseAt(loop_->now() + kFloodCloseTimeout);
  OnClose();
  SendSoon();
}

void Http2Session::OnClose() {
  for (const auto& call : calls_) {
    if (call->open_) endpoint_.Detach(*call);
  }
  CallSession::OnClose();
}

CallSession::Unsent Http2Session::Tick() {
  const absl::Duration now = loop_->now();
  const HttpOptions& options = loop_->options();
  const Unsent unsent = CallSession::Tick();
  if (now >= accepts_until_) StopAccepting();
  if (last_input_ <= pinged_at_) {  // Nothing has arrived since the last ping.
    if (now >= pinged_at_ + options.keepalive_timeout) connection_->Close();
  } else if (now >= last_input_ + options.keepalive_interval) {
    endpoint_.Ping();
    pinged_at_ = now;
    SendSoon();
  }
  return unsent;
}

bool Http2Session::Shed() {
  if (endpoint_.flooded()) return false;
  if (!CallSession::Shed()) endpoint_.RejectFlood(NGHTTP2_NO_ERROR, kOutOfMemoryReason);
  return true;
}

Http2Stream* Http2Session::OnRequest() {
  // A call counts until its service ends, so a client cannot evade the limit by resetting streams.
  const bool full = running_calls_ >= loop_->options().concurrent_streams_max;
  return draining_ || full ? nullptr : &NewCall();
}

void Http2Session::OnHeaders(Http2Stream& stream, const absl::Status& error) {
  HttpCall& call = CallOf(stream);
  if (!error.ok()) {
    if (call.is_grpc_) call.plain_.reset();
    return Fail(call, error);
  }
  if (call.plain_ != nullptr) {  // The path is not that of a gRPC method.
    if (!call.is_grpc_) return OnPlainHeaders(call);
    if (const auto any = loop_->methods().find(kAnyPath); any != loop_->methods().end()) {
      call.method_ = &any->second;
    } else {
      call.rejection_ = Unimplemented("unknown method {}", call.plain_->target);
    }
    call.plain_.reset();
  }
  if (call.verb_ != HttpCall::Verb::kPost || !call.is_grpc_) {
    call.ended_ = true;  // Not a gRPC client, so reply with an HTTP status.
    const int code = call.verb_ == HttpCall::Verb::kPost ? 415 : 405;
    return endpoint_.RespondPlain(call, code, {}, /*has_body=*/false);
  }
  if (connection_->serves() == Serves::kOnlyHttp) {
    return Fail(call, Unimplemented("this URL does not serve gRPC; use --listen-client-urls"));
  }
  if (!call.rejection_.ok()) return Fail(call, std::exchange(call.rejection_, absl::OkStatus()));
  if (call.kept_header_bytes_ > 0) call.Recount();
  if (call.method_->takes_stream) Start(call, {});
}

void Http2Session::OnData(Http2Stream& stream, std::string_view bytes) {
  CallSession::OnData(CallOf(stream), bytes);
  OpenWindow(CallOf(stream));
}

// Grants flow-control credit, unless the service has yet to read a message (backpressure).
void Http2Session::OpenWindow(HttpCall& call) {
  const bool has_unread_message =
      call.method_ != nullptr && call.method_->takes_stream && call.in_.count() > 0;
  if (!has_unread_message && !call.authenticating_) endpoint_.OpenWindow(call);
}

void Http2Session::OnMalformed(Http2Stream& stream) {
  CallOf(stream).ended_ = true;
  ResetStream(CallOf(stream));
}

void Http2Session::SubmitOutput(HttpCall& call) {
  const bool has_body = call.out_.message.has_value();
  const CustomMetadata* metadata = call.call_.metadata.get();
  if (call.headers_sent_) return endpoint_.Resume(call);
  call.headers_sent_ = true;
  if (call.plain_ != nullptr) {
    endpoint_.RespondPlain(call, call.plain_->code, call.plain_->headers, has_body);
  } else if (metadata != nullptr && !(metadata->headers.empty() && metadata->trailers.empty())) {
    endpoint_.Respond(call, metadata->headers);
  } else if (has_body) {
    endpoint_.Respond(call);
  } else {
    endpoint_.RespondWithStatus(call, *call.out_.status);
  }
}

Http2Endpoint::Body Http2Session::NextBody(Http2Stream& stream) {
  const HttpCall& call = CallOf(stream);
  const bool is_grpc = call.plain_ == nullptr;
  // A non-gRPC response doesn't end yet if an error line still has to follow the current message.
  const bool ends = call.out_.status && (is_grpc || call.plain_->last_line.empty());
  const CustomMetadata* metadata = call.call_.metadata.get();
  return {.message = call.out_.message ? &*call.out_.message : nullptr,
          .status = ends ? &*call.out_.status : nullptr,
          .is_grpc = is_grpc,
          .tail = call.out_.tail ? call.out_.tail->bytes() : std::string_view(),
          .trailers = metadata != nullptr ? metadata->trailers : Http2Endpoint::Headers()};
}

void Http2Session::OnSent(Http2Stream& stream, size_t bytes, bool message_ends) {
  CallOf(stream).Progress(bytes);
  if (SharedTail* tail = CallOf(stream).out_.tail.get()) tail->OnSending();
  if (message_ends) OnMessageSent(CallOf(stream));
}

// Returns true to reset the stream if a gRPC client is still sending after the response. curl
// reports a reset as an error, so the rest of a non-gRPC request is read and discarded instead,
// unless the connection is draining.
bool Http2Session::OnResponseSent(Http2Stream& stream) {
  const HttpCall& call = CallOf(stream);
  return !call.in_closed_ && (call.plain_ == nullptr || draining_);
}

}  // namespace kv::api
