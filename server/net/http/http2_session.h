// Serves HTTP/2 on one client connection, with one call for each stream of an Http2Endpoint.
#pragma once

#include <string_view>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "server/net/http/call.h"
#include "server/net/http/call_session.h"
#include "server/net/http/http2_endpoint.h"

namespace kv::api {

class Http2Session final : public CallSession, private Http2Endpoint::Owner {
 public:
  Http2Session(HttpLoop* loop, HttpConnection* connection);

  bool Receive(std::string_view bytes) override;
  bool FillOutput() override;
  bool wants_input() const override;
  size_t bytes() const override { return endpoint_.bytes(); }
  bool finished() const override;
  bool idle() const override { return calls_.empty(); }
  Unsent Tick() override;
  bool Shed() override;
  void Drain(absl::Duration grace) override;
  void AskToReconnect() override { Drain(absl::InfiniteDuration()); }
  void OnClose() override;

 private:
  static HttpCall& CallOf(Http2Stream& stream) { return static_cast<HttpCall&>(stream); }

  // The client's SETTINGS frame completes the handshake, so cancel the handshake timeout.
  void OnSettings() override { connection_->CloseAt(absl::InfiniteDuration()); }
  void OnGoAwayNoticed() override { StopAccepting(); }
  void OnFlood(std::string_view reason) override;
  Http2Stream* OnRequest() override;
  void OnHeader(Http2Stream& stream, std::string_view name, std::string_view value) override {
    CallSession::OnHeader(CallOf(stream), name, value);
  }
  void OnHeaders(Http2Stream& stream, const absl::Status& error) override;
  void OnData(Http2Stream& stream, std::string_view bytes) override;
  void OnEndOfStream(Http2Stream& stream) override { CallSession::OnEndOfStream(CallOf(stream)); }
  void OnMalformed(Http2Stream& stream) override;
  void OnStreamClose(Http2Stream& stream, std::string_view) override {
    CallSession::OnStreamClose(CallOf(stream));
  }
  Http2Endpoint::Body NextBody(Http2Stream& stream) override;
  void OnSent(Http2Stream& stream, size_t bytes, bool message_ends) override;
  bool OnResponseSent(Http2Stream& stream) override;

  void SubmitOutput(HttpCall& call) override;
  void SubmitReset(HttpCall& call) override { endpoint_.Reset(call, call.resumable_); }
  bool IsWindowClosed(const HttpCall& call) const override {
    return endpoint_.IsWindowClosed(call);
  }
  bool IsOwnWindowClosed(const HttpCall& call) const override {
    return endpoint_.IsOwnWindowClosed(call);
  }
  void OpenWindow(HttpCall& call) override;

  void StopAccepting();  // Sends the final GOAWAY.

  Http2Endpoint endpoint_;
  absl::Duration last_input_;
  absl::Duration pinged_at_ = -absl::InfiniteDuration();  // When the server last sent a ping.
  // When to send the final GOAWAY if the client hasn't confirmed the first one by then.
  absl::Duration accepts_until_ = absl::InfiniteDuration();
};

}  // namespace kv::api
