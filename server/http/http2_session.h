// HTTP/2 on one connection, with a call on each stream. libnghttp2 does the framing.
#pragma once

#include <nghttp2/nghttp2.h>

#include <cstdint>
#include <string_view>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "server/http/call.h"
#include "server/http/call_session.h"
#include "server/http/flood_guard.h"

namespace kv::api {

class Http2Session final : public CallSession {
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

 private:
  friend struct Http2Callbacks;

  void OnSettings();
  void OnPing();
  // Sends GOAWAY with ENHANCE_YOUR_CALM and the reason. The connection closes soon after.
  void RejectFlood(std::string_view reason);
  bool HasRoomFor(size_t bytes);  // In the output. Counts a frame.

  void OnBeginHeaders(int32_t stream);
  void OnHeaders(HttpCall& call);
  // Resets the stream of a request that is not `valid`. Returns whether the request is still valid.
  bool Require(HttpCall& call, bool valid);
  void SubmitOutput(HttpCall& call) override;
  void SubmitOnlyStatus(HttpCall& call, const absl::Status& status);
  void SubmitHttpError(HttpCall& call, std::string_view code);
  void SubmitReset(HttpCall& call) override;
  bool IsWindowClosed(const HttpCall& call) const override;
  void OpenWindow(HttpCall& call) override;

  nghttp2_session* session_ = nullptr;
  bool flooded_ = false;     // Further input is dropped.
  int frames_left_ = 0;      // Of this turn's output.
  bool in_headers_ = false;  // A header block is incomplete.

  absl::Duration last_input_;
  absl::Duration pinged_at_;  // When the server last sent a ping.
  bool awaits_pong_ = false;
  FloodGuard flood_guard_;
};

}  // namespace kv::api
