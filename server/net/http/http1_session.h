// Serves HTTP/1 on one connection, one non-gRPC call (plain_http.h) at a time. A pipelined request
// waits until the previous response has been sent, but a streaming response can begin while its own
// request is still arriving.
//
// A JSON call can upgrade to WebSocket. Its messages are then sent as frames instead of chunks, and
// the connection closes when the call ends.
#pragma once

#include <cstddef>
#include <memory>
#include <string>
#include <string_view>

#include "server/net/http/call_session.h"
#include "server/net/http/http1_parser.h"
#include "server/net/http/websocket.h"

namespace kv::api {

class Http1Session final : public CallSession,
                           private Http1Parser::Listener,
                           private websocket::Parser::Listener,
                           public std::enable_shared_from_this<Http1Session> {
 public:
  Http1Session(HttpLoop* loop, HttpConnection* connection);

  bool Receive(std::string_view bytes) override;
  bool FillOutput() override;
  bool wants_input() const override;
  bool finished() const override { return draining_ && call_ == nullptr && framing_.empty(); }
  bool idle() const override { return call_ == nullptr || in_headers_; }
  size_t bytes() const override;
  void Drain(absl::Duration grace) override;
  void OnClose() override;

 private:
  void Parse();

  void OnRequestBegin() override;
  void OnRequestLine(std::string_view method, std::string_view target) override;
  void OnRequestHeader(std::string_view name, std::string_view value) override;
  void OnRequestHead(const Http1Parser::Head& head) override;
  void OnRequestData(std::string_view bytes) override { OnData(*call_, bytes); }
  void OnRequestEnd() override;
  void OnRequestRejected(int code, std::string_view reason) override;

  void Upgrade();
  void OnMessageData(std::string_view bytes) override;
  void OnMessageEnd() override;
  void OnPing(std::string_view payload) override;
  void OnCloseFrame(uint16_t code, std::string_view reason) override;

  void SubmitOutput(HttpCall& call) override;
  void SubmitReset(HttpCall& call) override;
  size_t Write(std::string_view bytes);  // Returns how many bytes the output buffer has taken.
  void WriteMessage(HttpCall& call);
  void EndResponse();

  std::unique_ptr<Http1Parser> parser_;  // Each request gets a new parser.
  std::string input_;                    // The input that is not parsed yet.
  HttpCall* call_ = nullptr;  // The current call. Null between a response and the next request.
  bool in_headers_ = false;
  bool is_http11_ = false;

  std::string framing_;  // Headers and chunk sizes, to be sent before the next byte of a message.
  bool chunked_ = false;
  bool in_chunk_ = false;  // An HTTP chunk or a WebSocket frame is partly written.
  bool reset_ = false;     // The response was aborted, so the connection must close.

  websocket::Handshake handshake_;
  std::unique_ptr<websocket::Parser> websocket_;  // Set after an upgrade to WebSocket.
  // Control frames to send once the current frame is complete. Only the latest ping gets a pong.
  std::string pong_frame_;
  std::string close_frame_;
  bool has_extra_message_ = false;  // A strict method has received more than its one request.
};

}  // namespace kv::api
