// HTTP/1 on one connection, with one plain call (plain_http.h) at a time. libhttp-parser reads the
// requests. A request that arrives early waits until the previous response is sent. The response of
// a stream may begin while its request still arrives.
#pragma once

#include <http_parser.h>

#include <cstddef>
#include <memory>
#include <string>
#include <string_view>

#include "server/http/call_session.h"

namespace kv::api {

class Http1Session final : public CallSession, public std::enable_shared_from_this<Http1Session> {
 public:
  Http1Session(HttpLoop* loop, HttpConnection* connection);

  bool Receive(std::string_view bytes) override;
  bool FillOutput() override;
  bool wants_input() const override;
  bool finished() const override { return draining_ && call_ == nullptr && framing_.empty(); }
  bool idle() const override { return call_ == nullptr || in_headers_; }
  size_t bytes() const override;
  bool Shed() override { return DropHeaviestCall(); }
  void Drain() override;
  void OnClose() override;

 private:
  static const http_parser_settings& Callbacks();
  void Parse();
  void Refuse();

  // The steps of a request, in order. They return 0 to let the parser continue.
  int OnBegin();
  int OnText(std::string& text, std::string_view more);
  void EndHeader();
  int OnHeaders();

  void SubmitOutput(HttpCall& call) override;
  void SubmitReset(HttpCall& call) override;
  size_t Write(std::string_view bytes);  // Returns how many bytes the output buffer has taken.
  void WriteMessage(HttpCall& call);
  void EndResponse();

  http_parser parser_{};
  std::string input_;         // Not parsed yet.
  HttpCall* call_ = nullptr;  // From the first byte of its request to the last of its response.
  bool in_headers_ = false;
  bool in_value_ = false;
  bool expects_continue_ = false;
  std::string name_;  // Of the header that is arriving.
  std::string value_;

  std::string framing_;  // Headers and chunk sizes, to be sent before the next byte of a message.
  bool chunked_ = false;
  bool in_chunk_ = false;
  bool reset_ = false;  // The response cannot be completed.
};

}  // namespace kv::api
