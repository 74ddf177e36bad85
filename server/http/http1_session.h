// HTTP/1 on one connection, for plain routes (routes.h): one GET or HEAD, one response.
//
//   kReading ──headers complete──▶ kHandling ──response──▶ kWriting ──sent──▶ finished
//
// Request bodies and keep-alive are not supported. To add keep-alive, make sure that a late
// response is not sent as the answer to the next request.
#pragma once

#include <cstddef>
#include <memory>
#include <string>
#include <string_view>

#include "absl/time/time.h"
#include "server/http/connection.h"
#include "server/http/routes.h"

namespace kv::api {

class Http1Session final : public HttpSession, public std::enable_shared_from_this<Http1Session> {
 public:
  Http1Session(HttpLoop* loop, HttpConnection* connection) : loop_(loop), connection_(connection) {}

  bool Receive(std::string_view bytes) override;
  bool FillOutput() override;
  bool wants_input() const override { return stage_ == Stage::kReading; }
  bool finished() const override { return stage_ == Stage::kWriting && output_.size() == sent_; }
  bool idle() const override { return stage_ == Stage::kReading; }
  size_t bytes() const override { return input_.size() + output_.size(); }
  bool Tick() override;
  bool Shed() override { return false; }
  void Drain() override;
  void OnClose() override {}

 private:
  enum class Stage { kReading, kHandling, kWriting };

  void Handle(std::string_view head);
  void Respond(const HttpResponse& response);

  HttpLoop* const loop_;
  HttpConnection* const connection_;
  Stage stage_ = Stage::kReading;
  std::string input_;
  bool wants_body_ = true;     // Of the response; not for HEAD.
  absl::Duration respond_by_;  // Uptime, in kHandling.
  std::string output_;
  size_t sent_ = 0;  // Of `output_`.
};

}  // namespace kv::api
