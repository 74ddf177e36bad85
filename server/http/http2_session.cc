#include "server/http/http2_session.h"

#include <algorithm>
#include <array>
#include <utility>

#include "server/http/error_text.h"
#include "server/http/listen_url.h"
#include "server/http/loop.h"
#include "storage/check.h"
#include "storage/status.h"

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
// Longer error texts, such as those that repeat a part of the request, are cut. Clients refuse long
// headers.
constexpr size_t kStatusBytesMax = 2 << 10;
// A call that holds at least this fraction (1/64) of its connection's memory is dropped alone. So a
// client with large requests and many watches keeps its watches.
constexpr int64_t kHeavyCall = 64;
constexpr absl::Duration kReadingPause = absl::Seconds(1);  // A longer one counts as not reading.
constexpr uint32_t kAbandonedCallsMax = 1000;               // Per connection.
constexpr absl::Duration kFloodClosingTime = absl::Seconds(1);

// Between two pings of a client that has no open calls. The value is that of etcd's server.
constexpr absl::Duration kIdlePingTime = absl::Hours(2);

constexpr std::string_view kContentType = "application/grpc";
constexpr std::string_view kEncodings = "identity,gzip";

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

absl::Status Shortened(const absl::Status& status) {
  const std::string_view text = Message(status);
  if (text.size() <= kStatusBytesMax) return status;
  size_t size = kStatusBytesMax;
  while (size > 0 && (text[size] & 0xC0) == 0x80) --size;  // Keeps characters of UTF-8 whole.
  return MakeStatus(status.code(), "{}...", text.substr(0, size));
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

// The callbacks of nghttp2. `self` is the Http2Session. The user data of a stream is its Http2Call,
// or null if the stream was refused or is closed.
struct Http2Callbacks {
  static Http2Session& Self(void* self) { return *static_cast<Http2Session*>(self); }
  static Http2Call* CallOf(nghttp2_session* session, int32_t stream) {
    return static_cast<Http2Call*>(nghttp2_session_get_stream_user_data(session, stream));
  }

  static int OnBeginHeaders(nghttp2_session*, const nghttp2_frame* frame, void* self) {
    if (frame->headers.cat == NGHTTP2_HCAT_REQUEST) Self(self).OnBeginHeaders(frame->hd.stream_id);
    return 0;
  }
  // NOLINTNEXTLINE(readability-function-size): as nghttp2 calls it.
  static int OnHeader(nghttp2_session* session, const nghttp2_frame* frame, const uint8_t* name,
                      size_t name_size, const uint8_t* value, size_t value_size, uint8_t, void*) {
    if (frame->headers.cat != NGHTTP2_HCAT_REQUEST) return 0;
    if (Http2Call* call = CallOf(session, frame->hd.stream_id)) {
      Http2Session::OnHeader(*call, Text(name, name_size), Text(value, value_size));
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
    Http2Call* call = CallOf(session, frame->hd.stream_id);
    if (call == nullptr) return 0;
    if (frame->hd.type == NGHTTP2_HEADERS && frame->headers.cat == NGHTTP2_HCAT_REQUEST) {
      Self(self).OnHeaders(*call);
    }
    if ((frame->hd.flags & NGHTTP2_FLAG_END_STREAM) != 0) Self(self).OnEndOfStream(*call);
    return 0;
  }
  static int OnData(nghttp2_session* session, uint8_t, int32_t stream, const uint8_t* bytes,
                    size_t size, void* self) {
    nghttp2_session_consume_connection(session, size);
    if (Http2Call* call = CallOf(session, stream)) {
      call->unconsumed_bytes_ += size;
      Self(self).OnData(*call, Text(bytes, size));
      Self(self).OpenWindow(*call);
    }
    return 0;
  }
  static int OnStreamClose(nghttp2_session* session, int32_t stream, uint32_t, void* self) {
    if (Http2Call* call = CallOf(session, stream)) {
      nghttp2_session_set_stream_user_data(session, stream, nullptr);
      Self(self).OnStreamClose(*call);
    }
    return 0;
  }
  static int OnFrameSent(nghttp2_session* session, const nghttp2_frame* frame, void* self) {
    if (frame->hd.type == NGHTTP2_HEADERS || frame->hd.type == NGHTTP2_DATA) {
      Self(self).flood_guard_.ResetPingStrikes();
    }
    // The call is over: RST_STREAM tells a client that is still sending to stop.
    if (frame->hd.type == NGHTTP2_HEADERS && (frame->hd.flags & NGHTTP2_FLAG_END_STREAM) != 0) {
      const Http2Call* call = CallOf(session, frame->hd.stream_id);
      if (call != nullptr && !call->in_closed_) {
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
    Http2Call* found = CallOf(session, stream);
    if (found == nullptr) return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
    Http2Call& call = *found;
    size_t part = 0;
    size_t left = 0;
    if (call.out_.message) {
      left = kPrefixBytes + call.out_.message->size() - call.sent_bytes_;
      part = std::min(left, room);
      call.framed_bytes_ = part;
      *flags |= NGHTTP2_DATA_FLAG_NO_COPY;
    } else if (!call.out_.status) {
      return NGHTTP2_ERR_DEFERRED;
    }
    if (part == left && call.out_.status) {
      *flags |= NGHTTP2_DATA_FLAG_EOF | NGHTTP2_DATA_FLAG_NO_END_STREAM;
      const StatusHeaders status(*call.out_.status);
      nghttp2_submit_trailer(session, stream, status.data(), status.size());
    }
    return static_cast<ssize_t>(part);
  }
  static int PutData(nghttp2_session* session, nghttp2_frame* frame, const uint8_t* head,
                     size_t size, nghttp2_data_source*, void* self) {
    constexpr size_t kFrameHeadBytes = 9;
    Http2Call* found = CallOf(session, frame->hd.stream_id);
    if (found == nullptr || !found->out_.message) return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
    Http2Call& call = *found;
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
      // nghttp2 would refuse values of :authority that real clients send: Go's etcd client 3.5.0
      // sends "#initially=[...]". The session checks the headers that it uses.
      nghttp2_option_set_no_http_messaging(made, 1);
      nghttp2_option_set_stream_reset_rate_limit(made, uint64_t{1} << 32, uint64_t{1} << 32);
      return made;
    }();
    return options;
  }
};

Http2Session::Http2Session(HttpLoop* loop, HttpConnection* connection)
    : loop_(loop), connection_(connection), last_input_(loop->now()), flood_guard_(loop->now()) {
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
  return nghttp2_session_mem_recv(session_, reinterpret_cast<const uint8_t*>(bytes.data()),
                                  bytes.size()) >= 0;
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
  bool reads = true;
  // From the back, because a call that ends may be removed.
  for (size_t i = calls_.size(); i-- > 0;) {
    Http2Call& call = *calls_[i];
    if (call.out_.message && now >= call.last_progress_ + kReadingPause) reads = false;
    const absl::Status status = CheckTime(call);
    if (!status.ok()) Drop(call, status);
  }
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

absl::Status Http2Session::CheckTime(const Http2Call& call) const {
  if (!call.open_) return absl::OkStatus();
  const HttpOptions& options = loop_->options();
  const absl::Duration now = loop_->now();
  if (call.deadline_at_ && now >= *call.deadline_at_) {
    return MakeStatus(StatusCode::kDeadlineExceeded, "the deadline of the call has passed");
  }
  const bool sends = !call.ended_ && (!call.running_ || call.in_.within_message());
  if (sends && now >= call.last_progress_ + options.idle_call_timeout) {
    return MakeStatus(StatusCode::kDeadlineExceeded,
                      "the server received only a part of the request within {}",
                      absl::FormatDuration(options.idle_call_timeout));
  }
  const bool reads = call.ended_ || call.out_.message;
  const absl::Duration timeout =
      call.ended_ ? options.idle_call_timeout : options.unread_stream_timeout;
  if (reads && now >= call.last_progress_ + timeout) {
    return MakeStatus(StatusCode::kDeadlineExceeded, "the client did not read the response for {}",
                      absl::FormatDuration(timeout));
  }
  return absl::OkStatus();
}

void Http2Session::Drop(Http2Call& call, const absl::Status& status) {
  if (call.ended_) {
    ResetStream(call);
  } else {
    Fail(call, status);
  }
}

bool Http2Session::Shed() {
  if (flooded_) return false;
  Http2Call* heaviest = nullptr;
  int64_t dropped_bytes = 0;  // Their services are about to free them.
  for (const auto& call : calls_) {
    if (call->cancelled_) {
      dropped_bytes += call->bytes();
    } else if (heaviest == nullptr || call->bytes() > heaviest->bytes()) {
      heaviest = call.get();
    }
  }
  const int64_t bytes = connection_->memory()->bytes();
  if (heaviest != nullptr && heaviest->bytes() >= bytes / kHeavyCall) {
    // A running write may have been done, as after a deadline. Not UNAVAILABLE: etcd's clients
    // would repeat a read at once.
    Drop(*heaviest,
         MakeStatus(
             heaviest->running_ ? StatusCode::kDeadlineExceeded : StatusCode::kResourceExhausted,
             "the server has no memory left for clients, and this request holds the most, "
             "{} bytes; ask for less at a time",
             heaviest->bytes()));
  } else if (dropped_bytes < bytes / 2) {
    RejectFlood("the server has no memory left for clients, and this connection holds the most");
  }
  return true;
}

void Http2Session::OnPing() {
  const absl::Duration interval =
      calls_.empty() ? kIdlePingTime : loop_->options().keepalive_min_time;
  if (!flood_guard_.AllowPing(interval, loop_->now())) RejectFlood("too_many_pings");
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
  auto call = std::make_shared<Http2Call>(loop_, this, stream, connection_->memory());
  call->index_ = calls_.size();
  call->call_.local = connection_->peer().local;
  call->call_.connection = {.address = connection_->peer().number, .session = this};
  call->last_progress_ = loop_->now();
  nghttp2_session_set_stream_user_data(session_, stream, call.get());
  call->Recount();
  calls_.push_back(std::move(call));
}

void Http2Session::OnHeader(Http2Call& call, std::string_view name, std::string_view value) {
  call.header_bytes_ += name.size() + value.size() + kHeaderOverhead;
  if (call.header_bytes_ > kHeaderListBytesMax) return;  // Refused in OnHeaders.
  if (name == ":path") {
    auto found = call.loop_->methods().find(value);
    if (found == call.loop_->methods().end()) found = call.loop_->methods().find(kAnyPath);
    if (found != call.loop_->methods().end()) {
      call.method_ = &found->second;
    } else {
      call.refusal_ = MakeStatus(StatusCode::kUnimplemented, "unknown method {}", value);
    }
  } else if (name == ":method") {
    call.is_post_ = value == "POST";
  } else if (name == "content-type") {
    call.is_grpc_ = IsGrpc(value);
  } else if (name == "grpc-timeout") {
    if (const auto timeout = ParseTimeout(value)) {
      call.call_.deadline = *timeout;
      call.deadline_at_ = call.loop_->now() + *timeout;
    } else {
      call.refusal_ = MakeStatus(StatusCode::kInternal, "malformed grpc-timeout: {}", value);
    }
  } else if (name == "grpc-encoding") {
    if (value == "gzip") {
      call.in_.AcceptGzip();
    } else if (value != "identity") {
      call.refusal_ = MakeStatus(StatusCode::kUnimplemented,
                                 "this server cannot decompress messages with grpc-encoding {}; "
                                 "it accepts {}",
                                 value, kEncodings);
    }
  } else if (name == "hasleader") {
    call.call_.require_leader = value == "true";
  } else if (name == "token") {
    call.call_.token = value;
  } else if (name == "client-api-version") {
    call.call_.api_version_ok = IsUtf8(value);
  }
}

void Http2Session::OnHeaders(Http2Call& call) {
  if (call.header_bytes_ > kHeaderListBytesMax) {
    return Fail(call, MakeStatus(StatusCode::kResourceExhausted,
                                 "the headers of the request are larger than {} bytes",
                                 kHeaderListBytesMax));
  }
  if (!call.is_post_) return SubmitHttpError(call, "405");
  if (!call.is_grpc_) return SubmitHttpError(call, "415");
  if (!call.refusal_.ok()) return Fail(call, std::exchange(call.refusal_, absl::OkStatus()));
  if (call.method_ == nullptr) {
    return Fail(call, MakeStatus(StatusCode::kUnimplemented, "the request has no :path"));
  }
  if (call.method_->takes_stream) Start(call, {});
}

void Http2Session::OnData(Http2Call& call, std::string_view bytes) {
  if (call.ended_) return;
  // The first bytes of a message on an idle stream.
  if (call.running_ && !call.in_.within_message() && !call.out_.message) {
    call.last_progress_ = loop_->now();
  }
  call.Progress(bytes.size());
  absl::Status status = call.in_.Add(bytes, loop_->options().message_bytes_max);
  if (status.ok() && !call.method_->takes_stream &&
      call.in_.count() + (call.in_.within_message() ? 1 : 0) > 1) {
    status = MakeStatus(StatusCode::kUnimplemented, "this method takes one message, not several");
  }
  if (!status.ok()) return Fail(call, status);
  if (call.next_ && call.in_.count() > 0) PassMessage(call, std::exchange(call.next_, nullptr));
  call.Recount();
}

void Http2Session::OnEndOfStream(Http2Call& call) {
  call.in_closed_ = true;
  if (call.ended_) return;
  if (call.in_.within_message()) {
    Fail(call, MakeStatus(StatusCode::kInternal, "the request ends within a message"));
  } else if (call.method_->takes_stream) {
    if (call.next_) loop_->Defer(std::exchange(call.next_, nullptr), std::nullopt);
  } else if (call.in_.count() == 0) {
    Fail(call, MakeStatus(StatusCode::kUnimplemented, "this method takes one message, not none"));
  } else {
    std::string message = call.in_.Take();
    call.request_bytes_ = message.size();
    Start(call, std::move(message));
  }
}

void Http2Session::PassMessage(Http2Call& call, Http2Call::Next next) {
  std::string message = call.in_.Take();
  call.request_bytes_ = message.size();
  loop_->Defer(std::move(next), std::move(message));
}

void Http2Session::Start(Http2Call& call, std::string message) {
  call.running_ = true;
  ++running_calls_;
  loop_->CallStarted();
  call.Recount();
  const std::shared_ptr<Http2Call> self = call.shared_from_this();
  call.call_.client_waits =
      ClientWaits(std::shared_ptr<const std::atomic<bool>>(self, &call.cancelled_));
  call.call_.memory = std::shared_ptr<CallMemory>(self, &call.memory_);
  call.method_->start(self, std::move(message));
}

void Http2Session::Deliver(Http2Call& call, Outgoing outgoing) {
  const bool ends = outgoing.status.has_value();
  if (ends) {
    --running_calls_;
    if (!call.open_) --abandoned_calls_;
  }
  if (!call.open_ || call.ended_) {
    if (outgoing.ready) loop_->Defer(std::move(outgoing.ready), false);
    call.Recount();
    if (ends && !call.open_) Remove(call);
    return;
  }
  call.ended_ = ends;
  if (ends) outgoing.status = Shortened(*outgoing.status);
  call.last_progress_ = loop_->now();
  if (outgoing.message) {
    KV_CHECK(!call.out_.message, "a service wrote a message before the previous one was sent");
    call.out_ = std::move(outgoing);
    call.sent_bytes_ = 0;
    SubmitHeaders(call);
  } else if (ends) {
    SubmitStatus(call, *outgoing.status);
  }
  call.Recount();
  SendSoon();
}

void Http2Session::SubmitHeaders(Http2Call& call) {
  if (std::exchange(call.headers_sent_, true)) {
    nghttp2_session_resume_data(session_, call.stream_);
    return;
  }
  const std::array<nghttp2_nv, 2> headers = {Literal(":status", "200"),
                                             Literal("content-type", kContentType)};
  nghttp2_data_provider body{};
  body.read_callback = Http2Callbacks::NextData;
  nghttp2_submit_response(session_, call.stream_, headers.data(), headers.size(), &body);
}

void Http2Session::SubmitStatus(Http2Call& call, const absl::Status& status) {
  call.out_.status = status;
  call.status_bytes_ = 2 * Message(status).size();  // It is copied into the headers.
  if (call.headers_sent_) {
    nghttp2_session_resume_data(session_, call.stream_);
    return;
  }
  call.headers_sent_ = true;
  const StatusHeaders end(status);
  std::vector<nghttp2_nv> headers = {Literal(":status", "200"),
                                     Literal("content-type", kContentType)};
  if (status.code() == StatusCode::kUnimplemented) {
    headers.push_back(Literal("grpc-accept-encoding", kEncodings));
  }
  headers.insert(headers.end(), end.data(), end.data() + end.size());
  nghttp2_submit_response(session_, call.stream_, headers.data(), headers.size(), nullptr);
}

// For clients that do not speak gRPC and could not read a gRPC status.
void Http2Session::SubmitHttpError(Http2Call& call, std::string_view code) {
  call.ended_ = true;
  const nghttp2_nv header = Literal(":status", code);
  nghttp2_submit_response(session_, call.stream_, &header, 1, nullptr);
}

void Http2Session::Fail(Http2Call& call, const absl::Status& status) {
  if (std::exchange(call.ended_, true)) return;
  call.last_progress_ = loop_->now();
  // No status can follow a part of a message, or pass a window that the client keeps closed.
  const bool blocked = call.headers_sent_ &&
                       (nghttp2_session_get_remote_window_size(session_) <= 0 ||
                        nghttp2_session_get_stream_remote_window_size(session_, call.stream_) <= 0);
  if (call.sent_bytes_ > 0 || call.framed_bytes_ > 0 || blocked) return ResetStream(call);
  Cancel(call);
  SubmitStatus(call, Shortened(status));
  call.Recount();
  SendSoon();
}

void Http2Session::ResetStream(Http2Call& call) {
  Cancel(call);
  // The stream stays open until the socket takes the frame. CheckTime must not add one at each
  // tick.
  call.deadline_at_.reset();
  call.last_progress_ = loop_->now();
  nghttp2_submit_rst_stream(session_, NGHTTP2_FLAG_NONE, call.stream_, NGHTTP2_CANCEL);
  call.Recount();
  SendSoon();
}

void Http2Session::Cancel(Http2Call& call) {
  call.cancelled_.store(true, std::memory_order_relaxed);
  if (call.out_.ready) loop_->Defer(std::move(call.out_.ready), false);
  call.out_ = {};
  call.in_ = {};
  if (call.next_) loop_->Defer(std::exchange(call.next_, nullptr), std::nullopt);
  if (call.on_gone_) loop_->Defer(std::exchange(call.on_gone_, nullptr));
}

void Http2Session::OnStreamClose(Http2Call& call) {
  call.open_ = false;
  Cancel(call);
  call.Recount();
  if (call.running_) {
    ++abandoned_calls_;
  } else {
    Remove(call);
  }
}

void Http2Session::Remove(Http2Call& call) {
  const std::shared_ptr<Http2Call> removed = std::move(calls_[call.index_]);
  removed->session_ = nullptr;
  if (removed->index_ + 1 < calls_.size()) {
    calls_.back()->index_ = removed->index_;
    calls_[removed->index_] = std::move(calls_.back());
  }
  calls_.pop_back();
  if (draining_) SendSoon();  // The session may be finished.
}

void Http2Session::OnClose() {
  for (const auto& call : std::exchange(calls_, {})) {
    if (call->open_) nghttp2_session_set_stream_user_data(session_, call->stream_, nullptr);
    call->open_ = false;
    call->session_ = nullptr;
    Cancel(*call);
    call->Recount();
  }
}

void Http2Session::OnMessageSent(Http2Call& call) {
  call.out_.message.reset();
  call.sent_bytes_ = 0;
  if (call.out_.ready) loop_->Defer(std::exchange(call.out_.ready, nullptr), true);
  call.Recount();
}

void Http2Session::Read(Http2Call& call, Http2Call::Next next) {
  KV_CHECK(!call.next_, "a service began a read before its previous one was answered");
  if (call.in_.count() > 0) {
    PassMessage(call, std::move(next));
    call.Recount();
    OpenWindow(call);
    SendSoon();
  } else if (!call.open_ || call.in_closed_ || call.ended_) {
    loop_->Defer(std::move(next), std::nullopt);
  } else {
    call.next_ = std::move(next);
  }
}

// Opens the stream's window for received bytes, unless a message waits to be read: a client that
// sends faster than the service reads is held back, on this stream only.
void Http2Session::OpenWindow(Http2Call& call) {
  const bool waits = call.method_ != nullptr && call.method_->takes_stream && call.in_.count() > 0;
  if (waits || call.unconsumed_bytes_ == 0) return;
  nghttp2_session_consume_stream(session_, call.stream_, std::exchange(call.unconsumed_bytes_, 0));
}

}  // namespace kv::api
