// Manages the calls on one connection: their headers, messages, memory accounting and timeouts.
// This is the logic shared by HTTP/1 and HTTP/2; Http1Session and Http2Session add the framing.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/status.h"
#include "server/net/http/call.h"
#include "server/net/http/connection.h"
#include "server/net/http/routes.h"

namespace kv::api {

class CallSession {
 public:
  CallSession(HttpLoop* loop, HttpConnection* connection) : loop_(loop), connection_(connection) {}
  CallSession(const CallSession&) = delete;
  CallSession& operator=(const CallSession&) = delete;
  virtual ~CallSession() = default;

  // HttpConnection calls the functions in this group. It must close the connection if Receive,
  // FillOutput or Shed returns false.
  virtual bool Receive(std::string_view bytes) = 0;
  // Writes the next output, if any, into the loop's out_buffer, up to its capacity.
  virtual bool FillOutput() = 0;
  // Drops the call that uses the most memory. Returns false if that would free too little.
  virtual bool Shed();
  // A response counts as stalled if the client has kept the stream's flow-control window closed for
  // this long, or if the response is still unread after a minute.
  static constexpr absl::Duration kStallTime = absl::Seconds(2);
  struct Unsent {
    bool any = false;  // Whether any response is still waiting to be sent.
    int64_t stalled_bytes = 0;
  };
  // Enforces the timeouts, and reports on unsent responses. Call it at an interval that is a
  // fraction of the shortest timeout.
  virtual Unsent Tick();
  // Stops accepting requests, and finishes after the last response. The connection will be closed
  // after `grace` in any case.
  virtual void Drain(absl::Duration grace) = 0;
  virtual void AskToReconnect() {}  // See HttpServer::AskClientsToReconnect.
  virtual void OnClose();           // Cancels all calls after the connection has closed.
  virtual bool wants_input() const = 0;
  virtual size_t bytes() const = 0;   // Memory in use, excluding the calls' own.
  virtual bool finished() const = 0;  // There will be no more input or output.
  virtual bool idle() const = 0;      // No request is in progress.
  std::string_view user() const;      // The user of any authenticated call, or empty.

  // The next three functions are called by HttpCall.
  void Deliver(HttpCall& call, ResponsePart outgoing);
  void Read(HttpCall& call, HttpCall::Next next);
  // Sends `status` to the client. The status that the service sends later is dropped.
  void Fail(HttpCall& call, const absl::Status& status);

 protected:
  // Subclasses call these functions, roughly in this order, as a call progresses. Header names must
  // be lowercase.
  HttpCall& NewCall();
  void OnHeader(HttpCall& call, std::string_view name, std::string_view value);
  // Records the URL of a non-gRPC call.
  static void OnTarget(HttpCall& call, std::string_view target);
  void OnPlainHeaders(HttpCall& call);
  void OnData(HttpCall& call, std::string_view bytes);
  void OnEndOfStream(HttpCall& call);
  void Start(HttpCall& call, std::string message);
  // Ends a non-gRPC call with a complete HTTP response that did not come from a service.
  void Respond(HttpCall& call, HttpResponse response);
  void OnMessageSent(HttpCall& call);
  void ResetStream(HttpCall& call);  // Ends a call without a status.
  void OnStreamClose(HttpCall& call);

  size_t JsonBytesMax() const;  // The size limit for one JSON request.
  void SendSoon() { connection_->SendSoon(); }

  // Sends the call's output. The first output is preceded by the response headers.
  virtual void SubmitOutput(HttpCall& call) = 0;
  virtual void SubmitReset(HttpCall& call) = 0;
  virtual bool IsWindowClosed(const HttpCall&) const { return false; }
  // Like IsWindowClosed, but ignores the connection's flow-control window.
  virtual bool IsOwnWindowClosed(const HttpCall&) const { return false; }
  // Lets the client send more, after the service has consumed a message.
  virtual void OpenWindow(HttpCall&) {}

  HttpLoop* const loop_;
  HttpConnection* const connection_;
  // Calls whose stream is open or whose service is running.
  std::vector<std::shared_ptr<HttpCall>> calls_;
  uint32_t running_calls_ = 0;
  bool draining_ = false;

 private:
  void OnPath(HttpCall& call, std::string_view path);
  static void OnMetadata(HttpCall& call, std::string_view name, std::string_view value);
  bool IsOriginAllowed(const HttpCall& call) const;
  void Route(HttpCall& call);
  void LimitAnonymous(HttpCall& call);
  void OnAuthenticated(HttpCall& call, const absl::Status& status);
  void PassInput(HttpCall& call);
  static void DropInput(HttpCall& call);
  void PassMessage(HttpCall& call, HttpCall::Next next);
  void Submit(HttpCall& call);
  void SubmitStatus(HttpCall& call, const absl::Status& status);

  // Returns an error if the call has passed its deadline or has waited too long for its client.
  absl::Status CheckTime(const HttpCall& call) const;
  // Ends the call for the client, with this status if one can still be sent.
  void Drop(HttpCall& call, const absl::Status& status);
  static void Cancel(HttpCall& call);  // Tells the service that the client is gone.
  // Cancels calls[first] and those after it, spreading a large number over several loop batches.
  static void CancelFrom(size_t first, std::vector<std::shared_ptr<HttpCall>> calls);
  void Remove(HttpCall& call);

  std::string authority_;  // The :authority or Host header of the latest request.
};

}  // namespace kv::api
