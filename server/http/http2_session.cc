#include "server/http/http2_session.h"

#include <algorithm>
#include <array>
#include <utility>

#include "base/check.h"
#include "base/status.h"
#include "server/http/error_text.h"
#include "server/http/listen_url.h"
#include "server/http/loop.h"
#include "server/http/plain_http.h"

namespace kv::api {

using absl::StatusCode;

namespace {

constexpr int32_t kWindowBytes = 1 << 20;  // Of each stream, and of the connection.
constexpr size_t kHeaderListBytesMax = 64 << 10;
constexpr size_t kHeaderOverhead = 32;  // Per header, as HTTP/2 counts the size of a header list.
constexpr size_t kQueuedFramesMax = 10'000;
constexpr size_t kQueuedFrameBytes = 256;        // Memory of such a frame, without its payload.
constexpr size_t kOneHeaderBytesMax = 64 << 10;  // That nghttp2 keeps of an incomplete header.
constexpr int kFramesPerTurn = 1000;
constexpr uint32_t kAbandonedCallsMax = 1000;  // Per connection.
constexpr absl::Duration kFloodClosingTime = absl::Seconds(1);

constexpr std::string_view kContentType = "application/grpc";

std::string_view Text(const uint8_t* bytes, size_t size) {
  return {reinterpret_cast<const char*>(bytes), size};
}

// nghttp2 copies the value, unless `flags` say that it is a literal. Names are literals.
nghttp2_nv Header(std::string_view name, std::string_view value, uint8_t flags) {
  return {reinterpret_cast<uint8_t*>(const_cast<char*>(name.data())),
          reinterpret_cast<uint8_t*>(const_cast<char*>(value.data())), name.size(), value.size(),
          static_cast<uint8_t>(flags | NGHTTP2_NV_FLAG_NO_COPY_NAME)};
}
nghttp2_nv Literal(std::string_view name, std::string_view value) {
  return Header(name, value, NGHTTP2_NV_FLAG_NO_COPY_VALUE);
}

std::string_view CodeText(StatusCode code) {
  constexpr std::array<std::string_view, 17> kCodes = {
      "0", "1", "2", "3", "4", "5", "6", "7", "8", "9", "10", "11", "12", "13", "14", "15", "16"};
  const auto number = static_cast<size_t>(code);
  return number < kCodes.size() ? kCodes[number] : "2";
}

// The headers grpc-status and, unless it is empty, grpc-message. Messages rarely repeat, so they
// are kept out of HPACK's table of recent headers.
class StatusHeaders {
 public:
  explicit StatusHeaders(const absl::Status& status)
      : message_(PercentEncode(TextForClients(status))),
        headers_{Literal("grpc-status", CodeText(status.code())),
                 Header("grpc-message", message_, NGHTTP2_NV_FLAG_NO_INDEX)},
        count_(message_.empty() ? 1 : 2) {}
  StatusHeaders(const StatusHeaders&) = delete;
  StatusHeaders& operator=(const StatusHeaders&) = delete;
  const nghttp2_nv* data() const { return headers_.data(); }
  size_t size() const { return count_; }

 private:
  const std::string message_;
  const std::array<nghttp2_nv, 2> headers_;
  const size_t count_;
};

}  // namespace

// The callbacks of nghttp2. `self` is the Http2Session. The user data of a stream is its HttpCall,
// or null if the stream was refused or is closed.
struct Http2Callbacks {
  static Http2Session& Self(void* self) { return *static_cast<Http2Session*>(self); }
  static HttpCall* CallOf(nghttp2_session* session, int32_t stream) {
    return static_cast<HttpCall*>(nghttp2_session_get_stream_user_data(session, stream));
  }

  static int OnBeginHeaders(nghttp2_session*, const nghttp2_frame* frame, void* self) {
    if (frame->headers.cat == NGHTTP2_HCAT_REQUEST) Self(self).OnBeginHeaders(frame->hd.stream_id);
    return 0;
  }
  // NOLINTNEXTLINE(readability-function-size): as nghttp2 calls it.
  static int OnHeader(nghttp2_session* session, const nghttp2_frame* frame, const uint8_t* name,
                      size_t name_size, const uint8_t* value, size_t value_size, uint8_t,
                      void* self) {
    HttpCall* call = CallOf(session, frame->hd.stream_id);
    if (call == nullptr) return 0;
    call->header_bytes_ += name_size + value_size + kHeaderOverhead;
    if (call->header_bytes_ > kHeaderListBytesMax) return 0;  // Refused at the end of the block.
    const std::string_view key = Text(name, name_size);
    const std::string_view text = Text(value, value_size);
    if (!Self(self).Require(*call, call->check_.AddHeader(key, text))) return 0;
    // Trailers are ignored, and :authority replaces host.
    if (frame->headers.cat == NGHTTP2_HCAT_REQUEST &&
        !(key == "host" && call->check_.has_authority())) {
      Self(self).OnHeader(*call, key, text);
    }
    return 0;
  }
  static int OnFrame(nghttp2_session* session, const nghttp2_frame* frame, void* self) {
    if (frame->hd.type == NGHTTP2_SETTINGS) Self(self).OnSettings();
    if (frame->hd.type == NGHTTP2_PING) {
      if ((frame->hd.flags & NGHTTP2_FLAG_ACK) == 0) Self(self).OnPing();
    }
    if (frame->hd.type != NGHTTP2_HEADERS && frame->hd.type != NGHTTP2_DATA) return 0;
    Self(self).in_headers_ = false;
    HttpCall* call = CallOf(session, frame->hd.stream_id);
    if (call == nullptr || call->malformed_) return 0;
    const bool last = (frame->hd.flags & NGHTTP2_FLAG_END_STREAM) != 0;
    if (last && !Self(self).Require(*call, call->check_.EndStream())) return 0;
    if (frame->hd.type == NGHTTP2_HEADERS && frame->headers.cat == NGHTTP2_HCAT_REQUEST) {
      Self(self).OnHeaders(*call);
    } else if (frame->hd.type == NGHTTP2_HEADERS) {  // Trailers.
      Self(self).Require(*call, last && call->header_bytes_ <= kHeaderListBytesMax);
    }
    if (last) Self(self).OnEndOfStream(*call);
    return 0;
  }
  static int OnData(nghttp2_session* session, uint8_t, int32_t stream, const uint8_t* bytes,
                    size_t size, void* self) {
    nghttp2_session_consume_connection(session, size);
    if (HttpCall* call = CallOf(session, stream)) {
      if (!Self(self).Require(*call, call->check_.AddData(size))) return 0;
      call->unconsumed_bytes_ += size;
      Self(self).OnData(*call, Text(bytes, size));
      Self(self).OpenWindow(*call);
    }
    return 0;
  }
  static int OnStreamClose(nghttp2_session* session, int32_t stream, uint32_t, void* self) {
    if (HttpCall* call = CallOf(session, stream)) {
      nghttp2_session_set_stream_user_data(session, stream, nullptr);
      Self(self).OnStreamClose(*call);
    }
    return 0;
  }
  static int OnFrameSent(nghttp2_session* session, const nghttp2_frame* frame, void* self) {
    if (frame->hd.type != NGHTTP2_HEADERS && frame->hd.type != NGHTTP2_DATA) return 0;
    Self(self).flood_guard_.ResetPingStrikes();
    // The call is over: RST_STREAM tells a gRPC client that is still sending to stop. curl would
    // report an error instead of the response. So a plain request is discarded until it ends, or
    // until CheckTime resets it.
    if ((frame->hd.flags & NGHTTP2_FLAG_END_STREAM) != 0) {
      const HttpCall* call = CallOf(session, frame->hd.stream_id);
      if (call != nullptr && !call->in_closed_ &&
          (call->plain_ == nullptr || Self(self).draining_)) {
        nghttp2_submit_rst_stream(session, NGHTTP2_FLAG_NONE, frame->hd.stream_id,
                                  NGHTTP2_NO_ERROR);
      }
    }
    return 0;
  }

  static ssize_t Put(nghttp2_session*, const uint8_t* bytes, size_t size, int, void* self) {
    if (!Self(self).HasRoomFor(size)) return NGHTTP2_ERR_WOULDBLOCK;
    std::vector<uint8_t>& out = Self(self).loop_->out_buffer();
    out.insert(out.end(), bytes, bytes + size);
    return static_cast<ssize_t>(size);
  }
  // Returns how much of the message goes into the next DATA frame. PutData copies the bytes.
  // NOLINTNEXTLINE(readability-function-size): as nghttp2 calls it.
  static ssize_t NextData(nghttp2_session* session, int32_t stream, uint8_t*, size_t room,
                          uint32_t* flags, nghttp2_data_source*, void*) {
    HttpCall* found = CallOf(session, stream);
    if (found == nullptr) return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
    HttpCall& call = *found;
    size_t part = 0;
    size_t left = 0;
    if (call.out_.message) {
      // Only gRPC has a prefix.
      if (call.plain_ != nullptr && call.sent_bytes_ == 0) call.sent_bytes_ = kPrefixBytes;
      left = kPrefixBytes + call.out_.message->size() - call.sent_bytes_;
      part = std::min(left, room);
      call.framed_bytes_ = part;
      *flags |= NGHTTP2_DATA_FLAG_NO_COPY;
    } else if (!call.out_.status) {
      return NGHTTP2_ERR_DEFERRED;
    }
    const bool last = part == left && call.out_.status;
    if (last && call.plain_ != nullptr) {
      if (call.plain_->last_line.empty()) *flags |= NGHTTP2_DATA_FLAG_EOF;
    } else if (last) {
      *flags |= NGHTTP2_DATA_FLAG_EOF | NGHTTP2_DATA_FLAG_NO_END_STREAM;
      const StatusHeaders status(*call.out_.status);
      nghttp2_submit_trailer(session, stream, status.data(), status.size());
    }
    return static_cast<ssize_t>(part);
  }
  static int PutData(nghttp2_session* session, nghttp2_frame* frame, const uint8_t* head,
                     size_t size, nghttp2_data_source*, void* self) {
    constexpr size_t kFrameHeadBytes = 9;
    HttpCall* found = CallOf(session, frame->hd.stream_id);
    if (found == nullptr || !found->out_.message) return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
    HttpCall& call = *found;
    if (!Self(self).HasRoomFor(kFrameHeadBytes + size)) return NGHTTP2_ERR_WOULDBLOCK;
    std::vector<uint8_t>& out = Self(self).loop_->out_buffer();
    call.Progress(size);
    out.insert(out.end(), head, head + kFrameHeadBytes);
    call.framed_bytes_ = 0;
    const std::string& message = *call.out_.message;
    if (call.sent_bytes_ < kPrefixBytes) {
      const MessagePrefix prefix = PrefixOf(message.size());
      const size_t part = std::min(size, kPrefixBytes - call.sent_bytes_);
      const auto from = prefix.begin() + static_cast<std::ptrdiff_t>(call.sent_bytes_);
      out.insert(out.end(), from, from + static_cast<std::ptrdiff_t>(part));
      call.sent_bytes_ += part;
      size -= part;
    }
    const auto* from =
        reinterpret_cast<const uint8_t*>(message.data()) + (call.sent_bytes_ - kPrefixBytes);
    if (size > 0) out.insert(out.end(), from, from + size);
    call.sent_bytes_ += size;
    if (call.sent_bytes_ == kPrefixBytes + message.size()) Self(self).OnMessageSent(call);
    return 0;
  }

  static nghttp2_session_callbacks* Table() {
    static nghttp2_session_callbacks* const table = [] {
      nghttp2_session_callbacks* made = nullptr;
      nghttp2_session_callbacks_new(&made);
      nghttp2_session_callbacks_set_on_begin_headers_callback(made, OnBeginHeaders);
      nghttp2_session_callbacks_set_on_header_callback(made, OnHeader);
      nghttp2_session_callbacks_set_on_frame_recv_callback(made, OnFrame);
      nghttp2_session_callbacks_set_on_data_chunk_recv_callback(made, OnData);
      nghttp2_session_callbacks_set_on_stream_close_callback(made, OnStreamClose);
      nghttp2_session_callbacks_set_on_frame_send_callback(made, OnFrameSent);
      nghttp2_session_callbacks_set_send_callback(made, Put);
      nghttp2_session_callbacks_set_send_data_callback(made, PutData);
      return made;
    }();
    return table;
  }
  static nghttp2_option* Options() {
    static nghttp2_option* const options = [] {
      nghttp2_option* made = nullptr;
      nghttp2_option_new(&made);
      // OpenWindow does it, when the service has taken the message.
      nghttp2_option_set_no_auto_window_update(made, 1);
      nghttp2_option_set_no_closed_streams(made, 1);
      // nghttp2's own limits are above those of FloodGuard, which tells the client the reason.
      nghttp2_option_set_max_outbound_ack(made, size_t{2} * FloodGuard::kFrameBudget);
      nghttp2_option_set_max_settings(made, 32);
      nghttp2_option_set_no_http_messaging(made, 1);  // Http2RequestCheck replaces these checks.
      nghttp2_option_set_stream_reset_rate_limit(made, uint64_t{1} << 32, uint64_t{1} << 32);
      return made;
    }();
    return options;
  }
};

Http2Session::Http2Session(HttpLoop* loop, HttpConnection* connection)
    : CallSession(loop, connection), last_input_(loop->now()), flood_guard_(loop->now()) {
  KV_CHECK(nghttp2_session_server_new2(&session_, Http2Callbacks::Table(), this,
                                       Http2Callbacks::Options()) == 0,
           "out of memory: cannot create an HTTP/2 session");
  const std::array<nghttp2_settings_entry, 3> settings = {
      {{NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS, loop_->options().concurrent_streams_max},
       {NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, static_cast<uint32_t>(kWindowBytes)},
       {NGHTTP2_SETTINGS_MAX_HEADER_LIST_SIZE, static_cast<uint32_t>(kHeaderListBytesMax)}}};
  nghttp2_submit_settings(session_, NGHTTP2_FLAG_NONE, settings.data(), settings.size());
  nghttp2_session_set_local_window_size(session_, NGHTTP2_FLAG_NONE, 0, kWindowBytes);
}

Http2Session::~Http2Session() { nghttp2_session_del(session_); }

bool Http2Session::Receive(std::string_view bytes) {
  last_input_ = loop_->now();
  if (!flood_guard_.AllowFrames(bytes, calls_.size(), last_input_)) {
    RejectFlood("too many resets or control frames");
  }
  if (flooded_) return true;
  // Fails if the bytes are not HTTP/2, or if nghttp2 itself detects a flood.
  const auto* data = reinterpret_cast<const uint8_t*>(bytes.data());
  if (nghttp2_session_mem_recv(session_, data, bytes.size()) < 0) return false;
  if (flood_guard_.continued_ended_stream()) {
    nghttp2_session_terminate_session(session_, NGHTTP2_STREAM_CLOSED);
  }
  return true;
}

// A client that does not read what it asked for may not ask for more.
bool Http2Session::wants_input() const {
  return nghttp2_session_get_outbound_queue_size(session_) <= kQueuedFramesMax;
}

size_t Http2Session::bytes() const {
  return nghttp2_session_get_outbound_queue_size(session_) * kQueuedFrameBytes +
         (in_headers_ ? kOneHeaderBytesMax : 0);
}

bool Http2Session::FillOutput() {
  frames_left_ = kFramesPerTurn;
  return nghttp2_session_send(session_) == 0;
}

bool Http2Session::HasRoomFor(size_t bytes) {
  const std::vector<uint8_t>& out = loop_->out_buffer();
  return out.size() + bytes <= out.capacity() && frames_left_-- > 0;
}

bool Http2Session::finished() const {
  const bool done = (draining_ && calls_.empty()) || nghttp2_session_want_read(session_) == 0;
  return done && nghttp2_session_want_write(session_) == 0;
}

void Http2Session::Drain() {
  if (std::exchange(draining_, true)) return;
  // Do not wait for the rest of a request that has its response.
  for (const auto& call : calls_) {
    if (nghttp2_session_get_stream_local_close(session_, call->stream_) == 1) SubmitReset(*call);
  }
  nghttp2_submit_goaway(session_, NGHTTP2_FLAG_NONE,
                        nghttp2_session_get_last_proc_stream_id(session_), NGHTTP2_NO_ERROR,
                        nullptr, 0);
}

void Http2Session::RejectFlood(std::string_view reason) {
  if (std::exchange(flooded_, true)) return;
  draining_ = true;
  connection_->CloseAt(loop_->now() + kFloodClosingTime);
  nghttp2_submit_goaway(
      session_, NGHTTP2_FLAG_NONE, nghttp2_session_get_last_proc_stream_id(session_),
      NGHTTP2_ENHANCE_YOUR_CALM, reinterpret_cast<const uint8_t*>(reason.data()), reason.size());
  OnClose();
  SendSoon();
}

void Http2Session::OnSettings() {  // The handshake is complete.
  if (!flooded_) connection_->CloseAt(absl::InfiniteDuration());
}

bool Http2Session::Tick() {
  const absl::Duration now = loop_->now();
  const HttpOptions& options = loop_->options();
  const bool reads = CallSession::Tick();
  if (last_input_ > pinged_at_) awaits_pong_ = false;
  if (awaits_pong_) {
    if (now >= pinged_at_ + options.keepalive_timeout) connection_->Close();
  } else if (now >= last_input_ + options.keepalive_interval) {
    nghttp2_submit_ping(session_, NGHTTP2_FLAG_NONE, nullptr);
    pinged_at_ = now;
    awaits_pong_ = true;
    SendSoon();
  }
  return reads;
}

bool Http2Session::Shed() {
  if (flooded_) return false;
  if (!DropHeaviestCall()) {
    RejectFlood("the server has no memory left for clients, and this connection holds the most");
  }
  return true;
}

void Http2Session::OnPing() {
  if (!flood_guard_.AllowPing(loop_->options().keepalive_min_time, loop_->now()))
    RejectFlood("too_many_pings");
}

void Http2Session::OnBeginHeaders(int32_t stream) {
  in_headers_ = true;
  if (draining_) return;
  // Calls count until their service has ended, so that a client cannot pass the limit by resetting
  // streams.
  if (running_calls_ >= loop_->options().concurrent_streams_max ||
      abandoned_calls_ >= kAbandonedCallsMax) {
    nghttp2_submit_rst_stream(session_, NGHTTP2_FLAG_NONE, stream, NGHTTP2_REFUSED_STREAM);
    return;
  }
  nghttp2_session_set_stream_user_data(session_, stream, &NewCall(stream));
}

void Http2Session::OnHeaders(HttpCall& call) {
  if (call.header_bytes_ > kHeaderListBytesMax) {
    if (call.is_grpc_) call.plain_.reset();
    return Fail(call, MakeStatus(StatusCode::kResourceExhausted,
                                 "the headers of the request are larger than {} bytes",
                                 kHeaderListBytesMax));
  }
  if (!Require(call, call.check_.EndHeaders())) return;
  if (call.plain_ != nullptr) {  // The path is not that of a gRPC method.
    if (!call.is_grpc_) return OnPlainHeaders(call);
    if (const auto any = loop_->methods().find(kAnyPath); any != loop_->methods().end()) {
      call.method_ = &any->second;
    } else {
      call.refusal_ =
          MakeStatus(StatusCode::kUnimplemented, "unknown method {}", call.plain_->target);
    }
    call.plain_.reset();
  }
  if (call.verb_ != HttpCall::Verb::kPost) return SubmitHttpError(call, "405");
  if (!call.is_grpc_) return SubmitHttpError(call, "415");
  if (connection_->serves() == Serves::kOnlyHttp) {
    return Fail(call, MakeStatus(StatusCode::kUnimplemented,
                                 "this URL does not serve gRPC; use --listen-client-urls"));
  }
  if (!call.refusal_.ok()) return Fail(call, std::exchange(call.refusal_, absl::OkStatus()));
  if (call.kept_header_bytes_ > 0) call.Recount();
  if (call.method_->takes_stream) Start(call, {});
}

bool Http2Session::Require(HttpCall& call, bool valid) {
  if (!valid && !std::exchange(call.malformed_, true)) {
    call.ended_ = true;
    ResetStream(call);
  }
  return !call.malformed_;
}

void Http2Session::SubmitOutput(HttpCall& call) {
  if (std::exchange(call.headers_sent_, true)) {
    nghttp2_session_resume_data(session_, call.stream_);
    return;
  }
  nghttp2_data_provider body{};
  body.read_callback = Http2Callbacks::NextData;
  if (call.plain_ != nullptr) {
    const std::string code = std::to_string(call.plain_->code);
    std::vector<nghttp2_nv> headers = {Header(":status", code, NGHTTP2_NV_FLAG_NONE)};
    for (const auto& [name, value] : call.plain_->headers) {
      headers.push_back(Header(name, value, NGHTTP2_NV_FLAG_NONE));
      headers.back().flags = NGHTTP2_NV_FLAG_NONE;  // nghttp2 copies the name in lower case.
    }
    nghttp2_submit_response(session_, call.stream_, headers.data(), headers.size(),
                            call.out_.message ? &body : nullptr);
    return;
  }
  if (!call.out_.message) return SubmitOnlyStatus(call, *call.out_.status);
  const std::array<nghttp2_nv, 2> headers = {Literal(":status", "200"),
                                             Literal("content-type", kContentType)};
  nghttp2_submit_response(session_, call.stream_, headers.data(), headers.size(), &body);
}

// The response of a gRPC call that ends without a message.
void Http2Session::SubmitOnlyStatus(HttpCall& call, const absl::Status& status) {
  const StatusHeaders end(status);
  std::vector<nghttp2_nv> headers = {Literal(":status", "200"),
                                     Literal("content-type", kContentType)};
  if (status.code() == StatusCode::kUnimplemented) {
    headers.push_back(Literal("grpc-accept-encoding", kGrpcEncodings));
  }
  headers.insert(headers.end(), end.data(), end.data() + end.size());
  nghttp2_submit_response(session_, call.stream_, headers.data(), headers.size(), nullptr);
}

// For clients that do not speak gRPC and could not read a gRPC status.
void Http2Session::SubmitHttpError(HttpCall& call, std::string_view code) {
  call.ended_ = true;
  const nghttp2_nv header = Literal(":status", code);
  nghttp2_submit_response(session_, call.stream_, &header, 1, nullptr);
}

void Http2Session::SubmitReset(HttpCall& call) {
  nghttp2_submit_rst_stream(session_, NGHTTP2_FLAG_NONE, call.stream_,
                            call.malformed_ ? NGHTTP2_PROTOCOL_ERROR : NGHTTP2_CANCEL);
}

void Http2Session::OnClose() {
  for (const auto& call : calls_) {
    if (call->open_) nghttp2_session_set_stream_user_data(session_, call->stream_, nullptr);
  }
  CallSession::OnClose();
}

bool Http2Session::IsWindowClosed(const HttpCall& call) const {
  return nghttp2_session_get_remote_window_size(session_) <= 0 ||
         nghttp2_session_get_stream_remote_window_size(session_, call.stream_) <= 0;
}

// Opens the stream's window for received bytes, unless a message waits to be read: a client that
// sends faster than the service reads is held back, on this stream only.
void Http2Session::OpenWindow(HttpCall& call) {
  const bool waits = call.method_ != nullptr && call.method_->takes_stream && call.in_.count() > 0;
  if (waits || call.unconsumed_bytes_ == 0) return;
  nghttp2_session_consume_stream(session_, call.stream_, std::exchange(call.unconsumed_bytes_, 0));
}

}  // namespace kv::api
