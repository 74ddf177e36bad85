// One client connection: its socket, TLS state, buffers and deadline. The protocol is handled by a
// CallSession, which is created when the first bytes arrive. Both run on a single loop.
//
//   kOpen ──session finished, all sent──▶ kClosing ──client closed, or 1 s later──▶ kClosed
//
// The kClosing stage lets the client close first. Closing a socket that still has unread input
// would reset the connection, and the client might lose the last response.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "absl/time/time.h"
#include "base/runtime/poller.h"
#include "base/socket_address.h"
#include "server/net/http/client_memory.h"
#include "server/net/http/server.h"
#include "server/net/http/socket.h"

namespace kv::api {

class CallSession;
class HttpLoop;

class HttpConnection {
 public:
  HttpConnection(HttpLoop* loop, tls::Established connection, Serves serves);

  // Sends until there is no more output, the socket is full, or the time slice is used up.
  void Send();
  void Continue();  // Resumes the I/O that did not fit into the previous time slice.
  void Tick();
  void AskToReconnect();
  void Drain(absl::Duration grace);  // Closes after the last response; see CallSession::Drain.
  void Close();  // Closes immediately, but the kernel still sends its buffered output.
  void Abort();  // Closes at once, and drops the output that the client has not received.
  void ReportRejection(std::string_view limit) const {
    Report(RecentRejections::Kind::kRejected, limit);
  }

  // Makes the loop call Send at the end of this batch.
  void SendSoon();
  // Sets the uptime at which the connection is closed. This replaces the previous deadline, which
  // is initially the handshake timeout.
  void CloseAt(absl::Duration uptime) { close_at_ = uptime; }

  bool idle() const;  // No request is in progress.
  int fd() const { return socket_.fd(); }
  const tls::Stream* tls() const { return socket_.tls(); }  // Null without TLS.
  const RemoteAddress& peer() const { return peer_; }
  Serves serves() const { return serves_; }
  const std::shared_ptr<ConnectionMemory>& memory() const { return memory_; }
  bool closed() const { return stage_ == Stage::kClosed; }

 private:
  enum class Stage { kOpen, kClosing, kClosed };

  void OnEvent(uint32_t events);
  void Receive();
  bool Consume(std::string_view received, absl::Duration began);
  bool Process(std::string_view plain, absl::Duration began);
  std::optional<size_t> SendNext();
  void ContinueLater();
  bool WantsInput() const;
  void CheckSocket();  // Asks the kernel how much its buffers hold.
  void Recount();      // Updates the memory that is counted for the connection itself.
  void Report(RecentRejections::Kind kind, std::string_view limit) const;
  void Shed();

  HttpLoop* const loop_;
  Socket socket_;
  const RemoteAddress peer_;
  const Serves serves_;
  const std::shared_ptr<ConnectionMemory> memory_;
  Stage stage_ = Stage::kOpen;
  std::shared_ptr<CallSession> session_;  // Created at the first input, to save memory.
  std::string first_bytes_;               // Buffered until the protocol can be detected.
  std::string unprocessed_;               // Decrypted input left over for the next batch.
  // The next two fields are the sizes of the kernel's socket buffers at the last CheckSocket.
  size_t unread_bytes_ = 0;        // Output that the client has not received.
  size_t queued_input_bytes_ = 0;  // Input queued while the session isn't reading.
  size_t sent_bytes_ = 0;          // Output that was sent since the last CheckSocket.
  absl::Duration ticked_at_;
  absl::Duration slow_for_;         // How long the client has read below the minimum rate.
  int64_t progress_bytes_ = 0;      // The bytes that the client received during `slow_for_`.
  absl::Duration starved_for_;      // How long responses have been waiting for memory.
  int64_t large_output_bytes_ = 0;  // The buffered output, as reported to ResizeResponse.
  size_t held_bytes_ = 0;           // The memory that the loop counts for this connection.
  uint32_t events_;                 // The events that epoll watches for.
  bool sending_soon_ = false;
  // These are set when the time slice runs out. The loop then calls Continue to finish the I/O.
  bool continues_later_ = false;
  bool has_more_input_ = false;
  bool has_more_output_ = false;
  absl::Duration close_at_;
  const std::unique_ptr<SocketWatch> watch_;
};

}  // namespace kv::api
