// One streaming RPC between two members: a Pipe, the GrpcStream on it, and a Handler for its input.
// The trace exporter also uses it to call a collector.
//
// One loop reads the connection and runs the handler. Any thread may send, in which case that
// thread writes to the socket directly to avoid a context switch.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "base/mutex.h"
#include "base/runtime/loop_handle.h"
#include "base/runtime/runtime.h"
#include "server/net/http/client_memory.h"
#include "server/replica/peers/grpc_stream.h"
#include "server/replica/peers/transport.h"

namespace kv {

class Connection final : public std::enable_shared_from_this<Connection> {
 public:
  // Callbacks that run on the connection's loop. They may call the methods of the Connection.
  class Handler {
   public:
    virtual ~Handler() = default;
    virtual void OnAccepted() {}  // Tells the caller that the callee has accepted the call.
    virtual void OnMessage(std::string message) = 0;
    virtual void OnRoom() {}  // has_room() has become true.
    // The last callback. An OK status means that the other end closed its side normally; at the
    // caller, this also means that the call succeeded. An error means that the connection was lost
    // or the callee rejected the call.
    virtual void OnEnd(const absl::Status& why) = 0;
  };
  // Returns the callee's handler for a method, or null if there is no such method.
  using HandlerFactory =
      std::function<std::shared_ptr<Handler>(Connection& connection, const std::string& method)>;

  struct Limits {
    size_t message_bytes = 0;
    // has_room() is true while fewer bytes than this are queued for the socket. Senders should hold
    // back bulk data while it is false, so that heartbeats don't queue behind that data.
    size_t send_buffer_bytes = size_t{128} << 10;
  };

  // Creates the caller's end of a call.
  Connection(Runtime* runtime, std::unique_ptr<Pipe> pipe, std::string_view method,
             const Limits& limits, std::shared_ptr<Handler> handler,
             std::string_view authority = GrpcStream::kAnyMember);
  // Creates the callee's end. Its memory counts against `budget`, which may close the connection to
  // free memory.
  Connection(Runtime* runtime, std::unique_ptr<Pipe> pipe, const Limits& limits,
             HandlerFactory handler_factory, std::shared_ptr<api::MemoryBudget> budget);
  ~Connection();

  // Starts reading on `loop`, which keeps the connection alive until it ends. The handler may call
  // this again to move to another loop. Returns false and does nothing if the loop has stopped.
  bool ReadOn(std::shared_ptr<LoopHandle> loop);

  // The remaining public functions are thread-safe.
  void Send(std::string message);          // Drops the message if the connection is lost.
  void Close(const absl::Status& status);  // Half-closes. A callee also sends `status`.
  void Abort();                            // Closes immediately. OnEnd follows.
  bool has_room() const;
  // Pause stops the delivery of messages until Resume. Flow control then blocks the sender.
  void Pause();
  void Resume();
  // Sends keepalive pings and enforces timeouts. Call it about once a second.
  void Tick();
  // Whether the connection should be reopened because its pre-shared TLS key is being rotated out.
  // Always false in the first two seconds, which limits the rate of reconnects.
  bool outdated() const;

  bool is_caller() const { return handler_factory_ == nullptr; }
  const RemoteAddress& origin() const { return origin_; }

 private:
  struct Event {
    enum class Kind : uint8_t { kMethod, kAccepted, kMessage, kRoom, kEnd };
    Kind kind = Kind::kEnd;
    std::string message{};
    absl::Status why{};
  };

  void OnReady(uint64_t generation);
  void Continue(uint64_t generation);  // Yields to the loop's other tasks, then calls OnReady.
  bool Receive(uint64_t generation);
  std::optional<Event> NextEvent(uint64_t generation);
  void Handle(Event event);
  void UpdateMemoryUsage(uint64_t generation);
  size_t UnsentBytes() const ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void Flush() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void Fail(absl::Status why) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);

  Runtime* const runtime_;
  const HandlerFactory handler_factory_;  // Null at the caller.
  const size_t send_buffer_bytes_;
  const absl::Duration opened_at_;

  mutable Mutex mutex_;
  const std::unique_ptr<Pipe> pipe_ ABSL_PT_GUARDED_BY(mutex_);
  const RemoteAddress origin_;
  GrpcStream stream_ ABSL_GUARDED_BY(mutex_);
  std::string output_ ABSL_GUARDED_BY(mutex_);
  size_t written_ ABSL_GUARDED_BY(mutex_) = 0;  // Bytes of `output_` written to the pipe.
  std::optional<absl::Status> error_ ABSL_GUARDED_BY(mutex_);
  bool wants_room_ ABSL_GUARDED_BY(mutex_) = false;  // OnRoom is due as soon as there is room.
  bool paused_ ABSL_GUARDED_BY(mutex_) = false;
  std::shared_ptr<LoopHandle> loop_ ABSL_GUARDED_BY(mutex_);
  // ReadOn increments this, so that callbacks still queued on the previous loop do nothing.
  uint64_t generation_ ABSL_GUARDED_BY(mutex_) = 0;
  absl::Duration last_input_ ABSL_GUARDED_BY(mutex_);
  bool pinged_ ABSL_GUARDED_BY(mutex_) = false;  // A ping was sent since the last input.
  // The time and the received byte count at which the kMessageTimeout timer last restarted.
  absl::Duration last_progress_ ABSL_GUARDED_BY(mutex_) = opened_at_;
  uint64_t progress_bytes_ ABSL_GUARDED_BY(mutex_) = 0;

  // Only the reading loop uses the fields below.
  std::shared_ptr<Handler> handler_;
  std::shared_ptr<api::MemoryBudget> budget_;      // Null at the caller.
  std::shared_ptr<api::ConnectionMemory> memory_;  // A callee creates it in the first ReadOn.
  int64_t counted_bytes_ = 0;                      // The bytes that were added to `memory_`.
  bool accepted_ = false;                          // The event kAccepted or kMethod was delivered.
  bool ended_ = false;                             // The handler gets no more events.
};

}  // namespace kv
