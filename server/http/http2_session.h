// HTTP/2 on one connection, with a gRPC call on each stream. libnghttp2 does the framing.
#pragma once

#include <nghttp2/nghttp2.h>

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "server/http/call.h"
#include "server/http/connection.h"
#include "server/http/flood_guard.h"

namespace kv::api {

class Http2Session final : public HttpSession {
 public:
  Http2Session(HttpLoop* loop, HttpConnection* connection);
  ~Http2Session() override;
  Http2Session(const Http2Session&) = delete;
  Http2Session& operator=(const Http2Session&) = delete;

  bool Receive(std::string_view bytes) override;
  bool FillOutput() override;
  bool wants_input() const override;
  size_t bytes() const override;
  bool finished() const override;
  bool idle() const override { return calls_.empty(); }
  bool Tick() override;
  bool Shed() override;
  void Drain() override;
  void OnClose() override;

  // For calls.
  void Deliver(Http2Call& call, Outgoing outgoing);
  void Read(Http2Call& call, Http2Call::Next next);
  // Ends the call for the client with this status. A later status of its service is dropped.
  void Fail(Http2Call& call, const absl::Status& status);

 private:
  friend struct Http2Callbacks;

  void OnSettings();
  void OnPing();
  // Sends GOAWAY with ENHANCE_YOUR_CALM and the reason. The connection closes soon after.
  void RejectFlood(std::string_view reason);
  bool HasRoomFor(size_t bytes);  // In the output. Counts a frame.

  // The steps of a call, in order.
  void OnBeginHeaders(int32_t stream);
  static void OnHeader(Http2Call& call, std::string_view name, std::string_view value);
  void OnHeaders(Http2Call& call);
  void OnData(Http2Call& call, std::string_view bytes);
  void OnEndOfStream(Http2Call& call);
  void Start(Http2Call& call, std::string message);
  void PassMessage(Http2Call& call, Http2Call::Next next);
  void SubmitHeaders(Http2Call& call);
  void SubmitStatus(Http2Call& call, const absl::Status& status);
  void SubmitHttpError(Http2Call& call, std::string_view code);
  void OnMessageSent(Http2Call& call);
  void OnStreamClose(Http2Call& call);

  // Fails if the call has passed its deadline, or if it waits too long for its client.
  absl::Status CheckTime(const Http2Call& call) const;
  // Ends the call for the client, with this status if one can still be sent.
  void Drop(Http2Call& call, const absl::Status& status);
  void ResetStream(Http2Call& call);  // Ends a call in the middle of a message.
  void Cancel(Http2Call& call);       // Tells the service that the client is gone.
  void Remove(Http2Call& call);
  void OpenWindow(Http2Call& call);
  void SendSoon() { connection_->SendSoon(); }

  HttpLoop* const loop_;
  HttpConnection* const connection_;
  nghttp2_session* session_ = nullptr;
  // Calls whose stream is open or whose service is running.
  std::vector<std::shared_ptr<Http2Call>> calls_;
  uint32_t running_calls_ = 0;
  uint32_t abandoned_calls_ = 0;  // Running, but the client has reset the stream.
  bool draining_ = false;
  bool flooded_ = false;     // Further input is dropped.
  int frames_left_ = 0;      // Of this turn's output.
  bool in_headers_ = false;  // A header block is incomplete.

  absl::Duration last_input_;
  absl::Duration pinged_at_;  // When the server last sent a ping.
  bool awaits_pong_ = false;
  FloodGuard flood_guard_;
};

}  // namespace kv::api
