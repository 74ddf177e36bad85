// One end of an HTTP/2 connection that carries gRPC, used by both the client port (Http2Session)
// and the peer port (GrpcStream). This is the only class that drives libnghttp2.
//
// The endpoint handles framing, request validation, flow control and flood detection, while its
// owner decides what the streams mean. It works on byte buffers and uses no socket, thread or
// clock, so it also runs in the simulation. Not thread-safe.
// References: RFC 9113 and gRPC's PROTOCOL-HTTP2.md.
#pragma once

#include <nghttp2/nghttp2.h>

#include <cstddef>
#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <utility>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "server/net/http/flood_guard.h"
#include "server/net/http/http2_request_check.h"

namespace kv::api {

// Per-stream state, which must stay alive until OnStreamClose or Detach. HttpCall inherits from it
// to save an allocation per stream.
struct Http2Stream {
  int32_t id = 0;
  Http2RequestCheck check;
  bool malformed = false;       // The request has failed `check`.
  size_t header_bytes = 0;      // The size of the received headers.
  size_t unconsumed_bytes = 0;  // Received bytes for which OpenWindow has yet to grant credit.
  size_t sent_bytes = 0;        // Bytes of the current message sent, including its prefix.
  size_t framed_bytes = 0;      // Size of the DATA frame that nghttp2 sends next.
};

class Http2Endpoint {
 public:
  struct Options {
    bool is_client = false;
    FloodGuard::Calls calls = FloodGuard::Calls::kMany;
    uint32_t streams_max = 0;       // How many streams the other end may open.
    int32_t window_bytes = 0;       // The receive window of each stream, and of the connection.
    uint32_t header_bytes_max = 0;  // The limit for the headers of one stream.
    absl::Duration ping_interval_min = absl::ZeroDuration();
  };

  using Headers = std::span<const std::pair<std::string_view, std::string>>;

  // What a stream has to send next.
  struct Body {
    const std::string* message = nullptr;  // Null if no message is ready.
    const absl::Status* status = nullptr;  // If not null, the stream ends after `message`.
    bool is_grpc = true;                   // Only gRPC has length prefixes and trailers.
    std::string_view tail = {};            // More bytes to send as part of `message`.
    Headers trailers = {};                 // Custom metadata that is sent with `status`.

    size_t size() const { return message->size() + tail.size(); }
  };

  static constexpr std::string_view kTooManyPings = "too_many_pings";  // A reason for OnFlood.

  // Callbacks from Receive, FillOutput and RejectFlood. They may call the endpoint's other methods.
  class Owner {
   public:
    virtual ~Owner() = default;
    virtual void OnSettings() {}
    // The other end has seen AnnounceGoAway, so all the streams that it opened have arrived.
    virtual void OnGoAwayNoticed() {}
    virtual void OnFlood(std::string_view reason) = 0;  // Further input is dropped.

    // The input events of a stream, in order. OnHeader reports trailers only if `is_client` is set.
    virtual Http2Stream* OnRequest() = 0;  // Returns null to refuse the stream.
    virtual void OnHeader(Http2Stream& stream, std::string_view name, std::string_view value) = 0;
    // Called when the headers are complete. `error` is OK if they are valid, or says that they are
    // too large.
    virtual void OnHeaders(Http2Stream& stream, const absl::Status& error) = 0;
    // The owner must call OpenWindow once it is ready for more data.
    virtual void OnData(Http2Stream& stream, std::string_view bytes) = 0;
    virtual void OnEndOfStream(Http2Stream& stream) = 0;
    // The request is malformed and gets no more input. The owner must call Reset.
    virtual void OnMalformed(Http2Stream& stream) = 0;
    virtual void OnStreamClose(Http2Stream& stream, std::string_view reason) = 0;

    // NextBody returns what the stream has to send, and OnSent reports how much of it was sent. The
    // message is copied only once, into the output of FillOutput.
    virtual Body NextBody(Http2Stream& stream) = 0;
    virtual void OnSent(Http2Stream& stream, size_t bytes, bool message_ends) = 0;
    // Called when the response is complete. Returns true to reset the stream, which makes the
    // client stop sending.
    virtual bool OnResponseSent(Http2Stream&) { return false; }
  };

  Http2Endpoint(Owner* owner, const Options& options);
  ~Http2Endpoint() { nghttp2_session_del(session_); }
  Http2Endpoint(const Http2Endpoint&) = delete;
  Http2Endpoint& operator=(const Http2Endpoint&) = delete;

  // Receive and FillOutput return false if the connection must close at once. `now` is the uptime.
  bool Receive(std::string_view bytes, absl::Duration now);
  // Appends frames to `output`, up to `room` bytes. The first frame may exceed `room`.
  bool FillOutput(std::string& output, size_t room);

  // Each of the next four functions sends a stream's headers. The body comes from NextBody.
  void Request(Http2Stream& stream, std::string_view method, std::string_view authority);
  void Respond(const Http2Stream& stream, Headers metadata = {});
  void RespondWithStatus(const Http2Stream& stream, const absl::Status& status);
  void RespondPlain(const Http2Stream& stream, int code, Headers headers, bool has_body);

  // Tells the endpoint that NextBody has new output.
  void Resume(const Http2Stream& stream) { nghttp2_session_resume_data(session_, stream.id); }
  // Grants flow-control credit for the bytes passed to OnData, so the other end may send more.
  void OpenWindow(Http2Stream& stream);
  // Resets the stream. gRPC clients see CANCELLED, or INTERNAL if `resumable` is set. The
  // difference matters because etcd clients resume a watch after INTERNAL but not after CANCELLED.
  void Reset(const Http2Stream& stream, bool resumable = false);
  void Detach(const Http2Stream& stream);  // Stops all Owner callbacks for the stream.
  bool IsWindowClosed(const Http2Stream& stream) const;  // Whether flow control blocks the output.
  bool IsOwnWindowClosed(const Http2Stream& stream) const;  // Ignores the connection's window.
  bool HasSentAll(const Http2Stream& stream) const;

  void Ping() { nghttp2_submit_ping(session_, NGHTTP2_FLAG_NONE, nullptr); }
  // Tells the client to open no more streams, but still accepts those that arrive. Call it only
  // once, and call GoAway afterwards.
  void AnnounceGoAway();
  // Sends GOAWAY, and ignores all streams that arrive later.
  void GoAway(uint32_t code = NGHTTP2_NO_ERROR, std::string_view reason = {});
  // Calls OnFlood, and then sends GOAWAY. Some gRPC libraries fail the open calls with a status
  // that depends on `code`, so it must not be one that they report as "had no effect".
  void RejectFlood(uint32_t code, std::string_view reason);

  bool flooded() const { return flooded_; }
  bool expects_input() const { return nghttp2_session_want_read(session_) != 0; }
  bool has_output() const { return nghttp2_session_want_write(session_) != 0; }
  size_t queued_frames() const { return nghttp2_session_get_outbound_queue_size(session_); }
  size_t bytes() const;  // Estimated memory of queued frames and incomplete headers.

 private:
  struct Callbacks;

  Http2Stream* Find(int32_t id) const;  // Null if the stream was refused or is detached.
  void OnBeginRequest(int32_t id);
  void OnRequestFrame(Http2Stream& stream, const nghttp2_frame& frame);
  // Calls OnMalformed the first time that `valid` is false. Returns whether the request is valid.
  bool Require(Http2Stream& stream, bool valid);
  // Whether another frame fits into the output. If it does, this also decrements `frames_left_`.
  bool HasRoomFor(size_t bytes);

  Owner* const owner_;
  const Options options_;
  nghttp2_session* session_ = nullptr;
  FloodGuard flood_guard_;
  bool flooded_ = false;
  bool awaits_notice_ = false;  // AnnounceGoAway's ping has been queued and not answered.
  bool in_headers_ = false;     // The header block of a request is incomplete.
  size_t open_requests_ = 0;
  absl::Duration now_;  // The uptime of the last input.

  // These fields are valid only during FillOutput.
  std::string* output_ = nullptr;
  size_t room_ = 0;
  int frames_left_ = 0;
};

}  // namespace kv::api
