#include "server/peers/grpc_stream.h"

#include <algorithm>
#include <array>
#include <charconv>
#include <utility>
#include <vector>

#include "base/check.h"
#include "base/status.h"

namespace kv {
namespace {

constexpr uint32_t kWindowBytes = 8 << 20;
// The headers of members are far smaller. Without a limit, nghttp2 could spend much time on a small
// number of bytes, because HPACK repeats headers.
constexpr size_t kHeaderBytesMax = 16 << 10;
constexpr size_t kHeaderOverhead = 32;  // Per header, as HTTP/2 counts.

nghttp2_nv Header(std::string_view name, std::string_view value) {
  return {reinterpret_cast<uint8_t*>(const_cast<char*>(name.data())),
          reinterpret_cast<uint8_t*>(const_cast<char*>(value.data())), name.size(), value.size(),
          NGHTTP2_NV_FLAG_NONE};
}

std::string_view Text(const uint8_t* bytes, size_t size) {
  return {reinterpret_cast<const char*>(bytes), size};
}

}  // namespace

// The callbacks of nghttp2. `self` is the GrpcStream.
struct GrpcStreamCallbacks {
  static GrpcStream& Self(void* self) { return *static_cast<GrpcStream*>(self); }

  static int OnBeginHeaders(nghttp2_session*, const nghttp2_frame* frame, void* self) {
    GrpcStream& stream = Self(self);
    if (stream.calls_ || frame->headers.cat != NGHTTP2_HCAT_REQUEST) return 0;
    if (stream.stream_ != 0) return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;  // A second call.
    stream.stream_ = frame->hd.stream_id;
    return 0;
  }
  // NOLINTNEXTLINE(readability-function-size): as nghttp2 calls it.
  static int OnHeader(nghttp2_session*, const nghttp2_frame* frame, const uint8_t* name,
                      size_t name_size, const uint8_t* value, size_t value_size, uint8_t,
                      void* self) {
    GrpcStream& stream = Self(self);
    stream.header_bytes_ += name_size + value_size + kHeaderOverhead;
    if (stream.header_bytes_ > kHeaderBytesMax) {
      stream.fault_ = absl::ResourceExhaustedError("the headers are too long");
      return NGHTTP2_ERR_CALLBACK_FAILURE;
    }
    if (frame->hd.stream_id == stream.stream_) {
      stream.OnHeader(Text(name, name_size), Text(value, value_size));
    }
    return 0;
  }
  static int OnFrame(nghttp2_session*, const nghttp2_frame* frame, void* self) {
    GrpcStream& stream = Self(self);
    if (frame->hd.stream_id != stream.stream_ || stream.stream_ == 0) return 0;
    const bool last = (frame->hd.flags & NGHTTP2_FLAG_END_STREAM) != 0;
    if (frame->hd.type == NGHTTP2_HEADERS) stream.OnHeaders(last);
    if (frame->hd.type == NGHTTP2_DATA && last && !stream.closed_) stream.closed_.emplace();
    return 0;
  }
  static int OnData(nghttp2_session*, uint8_t, int32_t id, const uint8_t* bytes, size_t size,
                    void* self) {
    GrpcStream& stream = Self(self);
    if (id != stream.stream_) return 0;
    stream.unconsumed_bytes_ += size;
    stream.received_bytes_ += size;
    stream.fault_ = stream.in_.Add(Text(bytes, size), stream.message_bytes_max_);
    if (!stream.fault_.ok()) return NGHTTP2_ERR_CALLBACK_FAILURE;
    stream.OpenWindow();
    return 0;
  }
  static int OnStreamClose(nghttp2_session*, int32_t id, uint32_t code, void* self) {
    GrpcStream& stream = Self(self);
    if (id != stream.stream_) return 0;
    if (stream.closed_) return 0;
    stream.closed_ = MakeStatus(absl::StatusCode::kUnavailable, "it has ended the call ({})",
                                nghttp2_http2_strerror(code));
    return 0;
  }

  // NOLINTNEXTLINE(readability-function-size): as nghttp2 calls it.
  static ssize_t NextData(nghttp2_session* session, int32_t id, uint8_t* to, size_t room,
                          uint32_t* flags, nghttp2_data_source*, void* self) {
    GrpcStream& stream = Self(self);
    size_t taken = 0;
    while (taken < room && !stream.out_.empty()) {
      const std::string& next = stream.out_.front();
      const size_t part = std::min(room - taken, next.size() - stream.sent_);
      next.copy(reinterpret_cast<char*>(to) + taken, part, stream.sent_);
      taken += part;
      stream.sent_ += part;
      stream.unsent_bytes_ -= part;
      if (stream.sent_ < next.size()) break;
      stream.out_.pop_front();
      stream.sent_ = 0;
    }
    if (stream.closing_ && stream.out_.empty()) {
      *flags |= NGHTTP2_DATA_FLAG_EOF;
      if (stream.calls_) return static_cast<ssize_t>(taken);
      *flags |= NGHTTP2_DATA_FLAG_NO_END_STREAM;
      const std::string code = std::to_string(static_cast<int>(stream.closing_->code()));
      const std::string text = api::PercentEncode(Message(*stream.closing_));
      const std::array<nghttp2_nv, 2> trailers = {Header("grpc-status", code),
                                                  Header("grpc-message", text)};
      nghttp2_submit_trailer(session, id, trailers.data(), trailers.size());
      return static_cast<ssize_t>(taken);
    }
    if (taken == 0) return NGHTTP2_ERR_DEFERRED;
    return static_cast<ssize_t>(taken);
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
      return made;
    }();
    return table;
  }
  static nghttp2_option* Options() {
    static nghttp2_option* const options = [] {
      nghttp2_option* made = nullptr;
      nghttp2_option_new(&made);
      nghttp2_option_set_no_auto_window_update(made, 1);  // OpenWindow does it.
      return made;
    }();
    return options;
  }
};

GrpcStream::GrpcStream(std::string_view method, size_t message_bytes_max)
    : calls_(!method.empty()), message_bytes_max_(message_bytes_max) {
  const auto create = calls_ ? nghttp2_session_client_new2 : nghttp2_session_server_new2;
  KV_CHECK(
      create(&session_, GrpcStreamCallbacks::Table(), this, GrpcStreamCallbacks::Options()) == 0,
      "out of memory: cannot create an HTTP/2 session");
  const std::array<nghttp2_settings_entry, 2> settings = {
      {{NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, kWindowBytes},
       {NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS, calls_ ? 0U : 1U}}};
  nghttp2_submit_settings(session_, NGHTTP2_FLAG_NONE, settings.data(), settings.size());
  nghttp2_session_set_local_window_size(session_, NGHTTP2_FLAG_NONE, 0, kWindowBytes);
  if (!calls_) return;
  const std::array<nghttp2_nv, 6> headers = {
      Header(":method", "POST"), Header(":scheme", "http"),
      Header(":path", method),   Header(":authority", "member"),
      Header("te", "trailers"),  Header("content-type", "application/grpc")};
  nghttp2_data_provider body{};
  body.read_callback = GrpcStreamCallbacks::NextData;
  stream_ = nghttp2_submit_request(session_, nullptr, headers.data(), headers.size(), &body, this);
}

GrpcStream::~GrpcStream() { nghttp2_session_del(session_); }

absl::Status GrpcStream::Receive(std::string_view bytes) {
  const ssize_t result = nghttp2_session_mem_recv(
      session_, reinterpret_cast<const uint8_t*>(bytes.data()), bytes.size());
  if (!fault_.ok()) return fault_;
  // After some faults nghttp2 only reads nothing more.
  if (result >= 0 && (closed_ || nghttp2_session_want_read(session_) != 0)) return absl::OkStatus();
  return absl::InternalError("invalid HTTP/2 data: is this the peer port of a kvd member?");
}

void GrpcStream::OnHeader(std::string_view name, std::string_view value) {
  if (name == ":path") {
    path_ = value;
  } else if (name == ":status") {
    http_status_ = value;
  } else if (name == "grpc-status") {
    int code = static_cast<int>(absl::StatusCode::kUnknown);
    std::from_chars(value.data(), value.data() + value.size(), code);
    code_ = code;
  } else if (name == "grpc-message") {
    text_ = value;
  }
}

void GrpcStream::OnHeaders(bool last) {
  if (!calls_) {
    if (!accepted_) {
      accepted_ = true;
      method_ = std::move(path_);  // Only now has nghttp2 checked all headers.
      const std::array<nghttp2_nv, 2> headers = {Header(":status", "200"),
                                                 Header("content-type", "application/grpc")};
      nghttp2_data_provider body{};
      body.read_callback = GrpcStreamCallbacks::NextData;
      // At once, because the caller of `Ask` waits for them.
      nghttp2_submit_response(session_, stream_, headers.data(), headers.size(), &body);
    }
    if (last) closed_.emplace();
    return;
  }
  if (http_status_ != "200") {
    closed_ =
        MakeStatus(absl::StatusCode::kUnavailable, "it answers with HTTP status {}", http_status_);
  } else if (last) {
    const auto code = static_cast<absl::StatusCode>(code_.value_or(0));
    closed_ = code == absl::StatusCode::kOk ? absl::OkStatus() : absl::Status(code, text_);
  } else {
    accepted_ = true;
  }
}

std::optional<std::string> GrpcStream::Take() {
  if (in_.count() == 0) return std::nullopt;
  std::string message = in_.Take();
  OpenWindow();
  return message;
}

// The other end may send more, unless a whole message waits.
void GrpcStream::OpenWindow() {
  if (in_.count() > 0 || unconsumed_bytes_ == 0) return;
  nghttp2_session_consume(session_, stream_, std::exchange(unconsumed_bytes_, 0));
}

void GrpcStream::Send(std::string message) {
  const api::MessagePrefix prefix = api::PrefixOf(message.size());
  unsent_bytes_ += prefix.size() + message.size();
  out_.emplace_back(prefix.begin(), prefix.end());
  if (!message.empty()) out_.push_back(std::move(message));
  nghttp2_session_resume_data(session_, stream_);
}

void GrpcStream::Close(const absl::Status& status) {
  if (closing_) return;
  closing_ = status;
  nghttp2_session_resume_data(session_, stream_);
  // gRPC's library would use the connection again.
  if (!calls_) {
    nghttp2_submit_goaway(session_, NGHTTP2_FLAG_NONE, stream_, NGHTTP2_NO_ERROR, nullptr, 0);
  }
}

void GrpcStream::Ping() { nghttp2_submit_ping(session_, NGHTTP2_FLAG_NONE, nullptr); }

std::string GrpcStream::Output(size_t room) {
  std::string output;
  while (output.size() < room) {
    const uint8_t* bytes = nullptr;
    const ssize_t size = nghttp2_session_mem_send(session_, &bytes);
    if (size <= 0) break;  // Fails only without memory; then the other end gives up.
    output.append(Text(bytes, static_cast<size_t>(size)));
  }
  return output;
}

}  // namespace kv
