#include "server/net/http/http2_endpoint.h"

#include <algorithm>
#include <array>
#include <vector>

#include "absl/container/inlined_vector.h"
#include "absl/strings/escaping.h"
#include "base/check.h"
#include "base/status.h"
#include "proto/error_details.h"
#include "server/net/http/grpc_wire.h"

namespace kv::api {
namespace {

constexpr size_t kHeaderOverhead = 32;  // HTTP/2 adds this to the size of each header.
constexpr size_t kFrameHeadBytes = 9;
constexpr size_t kQueuedFrameBytes = 256;        // Memory of a queued frame, without its payload.
constexpr size_t kOneHeaderBytesMax = 64 << 10;  // nghttp2's buffer for an incomplete header.
constexpr int kFramesPerOutput = 1000;

constexpr std::string_view kContentType = "application/grpc";
// The payload of the ping that follows AnnounceGoAway. That of a keepalive ping is all zeros.
constexpr std::array<uint8_t, 8> kGoAwayPing = {'d', 'r', 'a', 'i', 'n', 'i', 'n', 'g'};

std::string_view Text(const uint8_t* bytes, size_t size) {
  return {reinterpret_cast<const char*>(bytes), size};
}

// `name` must be a string literal. nghttp2 copies `value` unless `flags` has NO_COPY_VALUE.
nghttp2_nv Header(std::string_view name, std::string_view value, uint8_t flags = 0) {
  return {reinterpret_cast<uint8_t*>(const_cast<char*>(name.data())),
          reinterpret_cast<uint8_t*>(const_cast<char*>(value.data())), name.size(), value.size(),
          static_cast<uint8_t>(flags | NGHTTP2_NV_FLAG_NO_COPY_NAME)};
}
nghttp2_nv Literal(std::string_view name, std::string_view value) {
  return Header(name, value, NGHTTP2_NV_FLAG_NO_COPY_VALUE);
}

// Returns `fixed`, followed by `metadata`. It allocates memory only if there is metadata.
absl::InlinedVector<nghttp2_nv, 2> WithMetadata(std::span<const nghttp2_nv> fixed,
                                                Http2Endpoint::Headers metadata) {
  absl::InlinedVector<nghttp2_nv, 2> all(fixed.begin(), fixed.end());
  for (const auto& [name, value] : metadata) all.push_back(Header(name, value));
  return all;
}

std::string_view CodeText(absl::StatusCode code) {
  constexpr std::array<std::string_view, 17> kCodes = {
      "0", "1", "2", "3", "4", "5", "6", "7", "8", "9", "10", "11", "12", "13", "14", "15", "16"};
  const auto number = static_cast<size_t>(code);
  return number < kCodes.size() ? kCodes[number] : "2";
}

// Builds the grpc-status header and, for an error, those with its message and details. Error
// messages rarely repeat, so they are kept out of HPACK's dynamic table.
class StatusHeaders {
 public:
  explicit StatusHeaders(const absl::Status& status)
      : message_(PercentEncode(TextForClients(status))),
        headers_{Literal("grpc-status", CodeText(status.code()))} {
    if (status.ok()) return;
    if (!message_.empty())
      headers_[size_++] = Header("grpc-message", message_, NGHTTP2_NV_FLAG_NO_INDEX);
    if (const auto details = kErrorDetailsTag.SubjectOf(status)) {
      details_ = absl::Base64Escape(*details);
      headers_[size_++] = Header(kErrorTrailer, details_, NGHTTP2_NV_FLAG_NO_INDEX);
    }
  }
  StatusHeaders(const StatusHeaders&) = delete;
  StatusHeaders& operator=(const StatusHeaders&) = delete;
  const nghttp2_nv* data() const { return headers_.data(); }
  size_t size() const { return size_; }

 private:
  const std::string message_;
  std::string details_;
  std::array<nghttp2_nv, 3> headers_;
  size_t size_ = 1;
};

bool EndsStream(const nghttp2_frame& frame) {
  return (frame.hd.flags & NGHTTP2_FLAG_END_STREAM) != 0;
}

}  // namespace

// The nghttp2 callbacks. A session's user data is the endpoint, and a stream's is its Http2Stream.
struct Http2Endpoint::Callbacks {
  static Http2Endpoint& Self(void* data) { return *static_cast<Http2Endpoint*>(data); }

  static int OnBeginHeaders(nghttp2_session*, const nghttp2_frame* frame, void* data) {
    if (frame->hd.type == NGHTTP2_HEADERS && frame->headers.cat == NGHTTP2_HCAT_REQUEST) {
      Self(data).OnBeginRequest(frame->hd.stream_id);
    }
    return 0;
  }
  // NOLINTNEXTLINE(readability-function-size): nghttp2 defines the parameters.
  static int OnHeader(nghttp2_session*, const nghttp2_frame* frame, const uint8_t* name,
                      size_t name_size, const uint8_t* value, size_t value_size, uint8_t,
                      void* data) {
    Http2Endpoint& self = Self(data);
    Http2Stream* stream = self.Find(frame->hd.stream_id);
    if (stream == nullptr) return 0;
    stream->header_bytes += name_size + value_size + kHeaderOverhead;
    if (stream->header_bytes > self.options_.header_bytes_max) {
      // The headers are too large. As a server, skip the rest; OnRequestFrame then rejects the
      // request. As a client, fail the connection at once, because nghttp2 would otherwise keep
      // validating every header of an HPACK bomb.
      return self.options_.is_client ? NGHTTP2_ERR_CALLBACK_FAILURE : 0;
    }
    const std::string_view key = Text(name, name_size);
    const std::string_view text = Text(value, value_size);
    if (!self.options_.is_client) {
      if (!self.Require(*stream, stream->check.AddHeader(key, text))) return 0;
      if (frame->headers.cat != NGHTTP2_HCAT_REQUEST) return 0;      // Trailers are ignored.
      if (key == "host" && stream->check.has_authority()) return 0;  // :authority overrides Host.
    }
    self.owner_->OnHeader(*stream, key, text);
    return 0;
  }
  static int OnFrame(nghttp2_session*, const nghttp2_frame* frame, void* data) {
    Http2Endpoint& self = Self(data);
    if (frame->hd.type == NGHTTP2_SETTINGS && !self.flooded_) self.owner_->OnSettings();
    if (frame->hd.type == NGHTTP2_PING && (frame->hd.flags & NGHTTP2_FLAG_ACK) == 0 &&
        !self.flood_guard_.AllowPing(self.options_.ping_interval_min, self.now_)) {
      // Clients ping less often only after this code and text. OnFlood resets their calls first.
      self.RejectFlood(NGHTTP2_ENHANCE_YOUR_CALM, kTooManyPings);
    }
    if (frame->hd.type == NGHTTP2_PING && (frame->hd.flags & NGHTTP2_FLAG_ACK) != 0 &&
        std::ranges::equal(frame->ping.opaque_data, kGoAwayPing) &&
        std::exchange(self.awaits_notice_, false)) {
      self.owner_->OnGoAwayNoticed();
    }
    if (frame->hd.type != NGHTTP2_HEADERS && frame->hd.type != NGHTTP2_DATA) return 0;
    self.in_headers_ = false;
    Http2Stream* stream = self.Find(frame->hd.stream_id);
    if (stream == nullptr) return 0;
    if (!self.options_.is_client) {
      self.OnRequestFrame(*stream, *frame);
    } else if (EndsStream(*frame)) {
      self.owner_->OnEndOfStream(*stream);
    } else if (frame->hd.type == NGHTTP2_HEADERS) {
      self.owner_->OnHeaders(*stream, absl::OkStatus());
    }
    return 0;
  }
  static int OnData(nghttp2_session* session, uint8_t, int32_t id, const uint8_t* bytes,
                    size_t size, void* data) {
    // Return the connection's flow-control credit at once. The stream's waits for OpenWindow.
    nghttp2_session_consume_connection(session, size);
    Http2Stream* stream = Self(data).Find(id);
    if (stream == nullptr || !Self(data).Require(*stream, stream->check.AddData(size))) return 0;
    stream->unconsumed_bytes += size;
    Self(data).owner_->OnData(*stream, Text(bytes, size));
    return 0;
  }
  static int OnStreamClose(nghttp2_session*, int32_t id, uint32_t code, void* data) {
    if (Http2Stream* stream = Self(data).Find(id)) {
      Self(data).Detach(*stream);
      Self(data).owner_->OnStreamClose(*stream, nghttp2_http2_strerror(code));
    }
    return 0;
  }
  static int OnFrameSent(nghttp2_session* session, const nghttp2_frame* frame, void* data) {
    if (frame->hd.type == NGHTTP2_GOAWAY && !Self(data).flooded_ &&
        frame->goaway.error_code == NGHTTP2_ENHANCE_YOUR_CALM) {
      // One of nghttp2's own limits was hit, and calls may be open (see RejectFlood). nghttp2 has
      // no option for the code, so replace its last byte in the frame that Put has just appended.
      std::string& output = *Self(data).output_;
      output[output.size() - frame->goaway.opaque_data_len - 1] = NGHTTP2_PROTOCOL_ERROR;
    }
    if (frame->hd.type == NGHTTP2_GOAWAY && frame->goaway.last_stream_id == INT32_MAX) {
      // Queue the ping only now, because nghttp2 would have sent it ahead of the GOAWAY.
      Self(data).awaits_notice_ = true;
      nghttp2_submit_ping(session, NGHTTP2_FLAG_NONE, kGoAwayPing.data());
    }
    if (frame->hd.type != NGHTTP2_HEADERS && frame->hd.type != NGHTTP2_DATA) return 0;
    Self(data).flood_guard_.OnResponse();
    Http2Stream* stream = EndsStream(*frame) ? Self(data).Find(frame->hd.stream_id) : nullptr;
    if (stream != nullptr && Self(data).owner_->OnResponseSent(*stream)) {
      nghttp2_submit_rst_stream(session, NGHTTP2_FLAG_NONE, stream->id, NGHTTP2_NO_ERROR);
    }
    return 0;
  }

  static ssize_t Put(nghttp2_session*, const uint8_t* bytes, size_t size, int, void* data) {
    if (!Self(data).HasRoomFor(size)) return NGHTTP2_ERR_WOULDBLOCK;
    Self(data).output_->append(Text(bytes, size));
    return static_cast<ssize_t>(size);
  }
  // Returns how much of the message goes into the next DATA frame. PutData copies the bytes.
  // NOLINTNEXTLINE(readability-function-size): nghttp2 defines the parameters.
  static ssize_t NextData(nghttp2_session* session, int32_t id, uint8_t*, size_t room,
                          uint32_t* flags, nghttp2_data_source*, void* data) {
    Http2Stream* stream = Self(data).Find(id);
    if (stream == nullptr) return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
    const Body body = Self(data).owner_->NextBody(*stream);
    if (body.message == nullptr && body.status == nullptr) return NGHTTP2_ERR_DEFERRED;
    size_t remaining = 0;
    if (body.message != nullptr) {
      remaining = (body.is_grpc ? kPrefixBytes : 0) + body.size() - stream->sent_bytes;
      *flags |= NGHTTP2_DATA_FLAG_NO_COPY;
    }
    // This is the last DATA frame. A gRPC server ends the stream with trailers instead of this
    // frame.
    if (remaining <= room && body.status != nullptr) {
      *flags |= NGHTTP2_DATA_FLAG_EOF;
      if (body.is_grpc && !Self(data).options_.is_client) {
        *flags |= NGHTTP2_DATA_FLAG_NO_END_STREAM;
        const StatusHeaders status(*body.status);
        const auto trailers = WithMetadata({status.data(), status.size()}, body.trailers);
        nghttp2_submit_trailer(session, id, trailers.data(), trailers.size());
      }
    }
    stream->framed_bytes = std::min(remaining, room);
    return static_cast<ssize_t>(stream->framed_bytes);
  }
  static constexpr nghttp2_data_provider kBody = {.source = {}, .read_callback = NextData};

  static int PutData(nghttp2_session*, nghttp2_frame* frame, const uint8_t* head, size_t size,
                     nghttp2_data_source*, void* data) {
    Http2Endpoint& self = Self(data);
    Http2Stream* stream = self.Find(frame->hd.stream_id);
    const Body body = stream == nullptr ? Body() : self.owner_->NextBody(*stream);
    if (body.message == nullptr) return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
    if (!self.HasRoomFor(kFrameHeadBytes + size)) return NGHTTP2_ERR_WOULDBLOCK;
    const MessagePrefix prefix = PrefixOf(body.size());
    const size_t prefix_size = body.is_grpc ? kPrefixBytes : 0;
    self.output_->append(Text(head, kFrameHeadBytes));
    // Copy the next `size` bytes of prefix + message + tail, skipping what has already been sent.
    size_t skip = stream->sent_bytes;
    size_t remaining = size;
    for (const std::string_view part :
         {Text(prefix.data(), prefix_size), std::string_view(*body.message), body.tail}) {
      const size_t skipped = std::min(skip, part.size());
      const std::string_view piece = part.substr(skipped, remaining);
      self.output_->append(piece);
      skip -= skipped;
      remaining -= piece.size();
    }
    const bool message_ends = stream->sent_bytes + size == prefix_size + body.size();
    stream->sent_bytes = message_ends ? 0 : stream->sent_bytes + size;
    stream->framed_bytes = 0;
    self.owner_->OnSent(*stream, size, message_ends);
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
};

Http2Endpoint::Http2Endpoint(Owner* owner, const Options& options)
    : owner_(owner), options_(options), flood_guard_(options.calls) {
  constexpr char kNoMemory[] = "out of memory: cannot create an HTTP/2 session";
  nghttp2_option* option = nullptr;
  KV_CHECK(nghttp2_option_new(&option) == 0, kNoMemory);
  nghttp2_option_set_no_auto_window_update(option, 1);  // OpenWindow sends the updates.
  if (!options.is_client) {
    nghttp2_option_set_no_closed_streams(option, 1);
    nghttp2_option_set_no_http_messaging(option, 1);  // Http2RequestCheck replaces these checks.
    // Set nghttp2's limits high, so that FloodGuard triggers first and tells the client the reason.
    nghttp2_option_set_max_outbound_ack(option, size_t{2} * FloodGuard::kFrameBudget);
    nghttp2_option_set_max_settings(option, 32);
    nghttp2_option_set_stream_reset_rate_limit(option, uint64_t{1} << 32, uint64_t{1} << 32);
  }
  const auto create = options.is_client ? nghttp2_session_client_new2 : nghttp2_session_server_new2;
  KV_CHECK(create(&session_, Callbacks::Table(), this, option) == 0, kNoMemory);
  nghttp2_option_del(option);
  const std::array<nghttp2_settings_entry, 3> settings = {
      {{NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS, options.streams_max},
       {NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, static_cast<uint32_t>(options.window_bytes)},
       {NGHTTP2_SETTINGS_MAX_HEADER_LIST_SIZE, options.header_bytes_max}}};
  nghttp2_submit_settings(session_, NGHTTP2_FLAG_NONE, settings.data(), settings.size());
  nghttp2_session_set_local_window_size(session_, NGHTTP2_FLAG_NONE, 0, options.window_bytes);
}

bool Http2Endpoint::Receive(std::string_view bytes, absl::Duration now) {
  now_ = now;
  if (!options_.is_client && !flood_guard_.AllowFrames(bytes, open_requests_, now)) {
    RejectFlood(NGHTTP2_PROTOCOL_ERROR, "too many resets or control frames");
  }
  if (flooded_) return true;
  // Fails if the bytes are not HTTP/2, or if nghttp2 itself detects a flood.
  const auto* data = reinterpret_cast<const uint8_t*>(bytes.data());
  if (nghttp2_session_mem_recv(session_, data, bytes.size()) < 0) return false;
  if (const auto code = flood_guard_.connection_error()) {
    nghttp2_session_terminate_session(session_, *code);
  }
  return true;
}

Http2Stream* Http2Endpoint::Find(int32_t id) const {
  return static_cast<Http2Stream*>(nghttp2_session_get_stream_user_data(session_, id));
}

void Http2Endpoint::OnBeginRequest(int32_t id) {
  in_headers_ = true;
  Http2Stream* stream = owner_->OnRequest();
  if (stream == nullptr) {
    nghttp2_submit_rst_stream(session_, NGHTTP2_FLAG_NONE, id, NGHTTP2_REFUSED_STREAM);
    return;
  }
  stream->id = id;
  nghttp2_session_set_stream_user_data(session_, id, stream);
  ++open_requests_;
}

void Http2Endpoint::Detach(const Http2Stream& stream) {
  nghttp2_session_set_stream_user_data(session_, stream.id, nullptr);
  if (!options_.is_client) --open_requests_;
}

// Validates a complete HEADERS or DATA frame of a request, and notifies the owner.
void Http2Endpoint::OnRequestFrame(Http2Stream& stream, const nghttp2_frame& frame) {
  const bool last = EndsStream(frame);
  if (!Require(stream, !last || stream.check.EndStream())) return;
  if (frame.hd.type == NGHTTP2_HEADERS) {
    const bool fits = stream.header_bytes <= options_.header_bytes_max;
    if (frame.headers.cat != NGHTTP2_HCAT_REQUEST) {  // These are trailers.
      Require(stream, last && fits);
    } else if (!fits) {
      owner_->OnHeaders(
          stream,
          WithReason(ErrorDetails::REASON_REQUEST_TOO_LARGE,
                     ResourceExhausted("the headers of the request are larger than {} bytes",
                                       options_.header_bytes_max),
                     options_.header_bytes_max));
    } else if (Require(stream, stream.check.EndHeaders())) {
      owner_->OnHeaders(stream, absl::OkStatus());
    }
  }
  if (last && !stream.malformed) owner_->OnEndOfStream(stream);
}

bool Http2Endpoint::Require(Http2Stream& stream, bool valid) {
  if (!valid && !stream.malformed) {
    stream.malformed = true;
    owner_->OnMalformed(stream);
  }
  return !stream.malformed;
}

bool Http2Endpoint::FillOutput(std::string& output, size_t room) {
  output_ = &output;
  room_ = room;
  frames_left_ = kFramesPerOutput;
  return nghttp2_session_send(session_) == 0;
}

bool Http2Endpoint::HasRoomFor(size_t bytes) {
  const bool fits = output_->empty() || output_->size() + bytes <= room_;
  if (!fits || frames_left_ <= 0) return false;
  --frames_left_;
  return true;
}

void Http2Endpoint::Request(Http2Stream& stream, std::string_view method,
                            std::string_view authority) {
  const std::array headers = {Literal(":method", "POST"), Literal(":scheme", "http"),
                              Header(":path", method),    Header(":authority", authority),
                              Literal("te", "trailers"),  Literal("content-type", kContentType)};
  stream.id = nghttp2_submit_request(session_, nullptr, headers.data(), headers.size(),
                                     &Callbacks::kBody, &stream);
}

void Http2Endpoint::Respond(const Http2Stream& stream, Headers metadata) {
  const std::array fixed = {Literal(":status", "200"), Literal("content-type", kContentType)};
  const auto headers = WithMetadata(fixed, metadata);
  nghttp2_submit_response(session_, stream.id, headers.data(), headers.size(), &Callbacks::kBody);
}

void Http2Endpoint::RespondWithStatus(const Http2Stream& stream, const absl::Status& status) {
  const StatusHeaders end(status);
  std::vector headers = {Literal(":status", "200"), Literal("content-type", kContentType)};
  if (absl::IsUnimplemented(status)) {
    headers.push_back(Literal("grpc-accept-encoding", kGrpcEncodings));
  }
  headers.insert(headers.end(), end.data(), end.data() + end.size());
  nghttp2_submit_response(session_, stream.id, headers.data(), headers.size(), nullptr);
}

void Http2Endpoint::RespondPlain(const Http2Stream& stream, int code, Headers headers,
                                 bool has_body) {
  const std::string code_text = std::to_string(code);
  std::vector<nghttp2_nv> all = {Header(":status", code_text)};
  for (const auto& [name, value] : headers) {
    all.push_back(Header(name, value));
    // Clear NO_COPY_NAME, because nghttp2 lowercases the name only if it copies it.
    all.back().flags = NGHTTP2_NV_FLAG_NONE;
  }
  nghttp2_submit_response(session_, stream.id, all.data(), all.size(),
                          has_body ? &Callbacks::kBody : nullptr);
}

void Http2Endpoint::OpenWindow(Http2Stream& stream) {
  if (stream.unconsumed_bytes == 0) return;
  nghttp2_session_consume_stream(session_, stream.id, std::exchange(stream.unconsumed_bytes, 0));
}

void Http2Endpoint::Reset(const Http2Stream& stream, bool resumable) {
  const uint32_t code = resumable ? NGHTTP2_INTERNAL_ERROR : NGHTTP2_CANCEL;
  nghttp2_submit_rst_stream(session_, NGHTTP2_FLAG_NONE, stream.id,
                            stream.malformed ? uint32_t{NGHTTP2_PROTOCOL_ERROR} : code);
}

bool Http2Endpoint::IsWindowClosed(const Http2Stream& stream) const {
  return nghttp2_session_get_remote_window_size(session_) <= 0 || IsOwnWindowClosed(stream);
}

bool Http2Endpoint::IsOwnWindowClosed(const Http2Stream& stream) const {
  return nghttp2_session_get_stream_remote_window_size(session_, stream.id) <= 0;
}

bool Http2Endpoint::HasSentAll(const Http2Stream& stream) const {
  return nghttp2_session_get_stream_local_close(session_, stream.id) == 1;
}

void Http2Endpoint::AnnounceGoAway() { nghttp2_submit_shutdown_notice(session_); }

void Http2Endpoint::GoAway(uint32_t code, std::string_view reason) {
  nghttp2_submit_goaway(session_, NGHTTP2_FLAG_NONE,
                        nghttp2_session_get_last_proc_stream_id(session_), code,
                        reinterpret_cast<const uint8_t*>(reason.data()), reason.size());
}

void Http2Endpoint::RejectFlood(uint32_t code, std::string_view reason) {
  if (flooded_) return;
  flooded_ = true;
  owner_->OnFlood(reason);
  GoAway(code, reason);
}

size_t Http2Endpoint::bytes() const {
  return queued_frames() * kQueuedFrameBytes + (in_headers_ ? kOneHeaderBytesMax : 0);
}

}  // namespace kv::api
