// One of an HTTP server's event loops, with the connections that it serves.
//
// In each iteration (a batch), the loop dispatches socket input, runs tasks posted by other
// threads, and then flushes each connection's output. A connection that uses up its time slice is
// "busy" and joins a queue. That queue gets only a few milliseconds per batch, so busy connections
// can't starve the others, however many there are.
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <future>
#include <memory>
#include <optional>
#include <string_view>
#include <utility>
#include <vector>

#include "absl/time/time.h"
#include "base/descriptor.h"
#include "base/log_limit.h"
#include "base/runtime/event_loop.h"
#include "server/net/http/call.h"
#include "server/net/http/client_memory.h"
#include "server/net/http/server.h"
#include "server/net/tls/handshaker.h"

namespace kv::api {

class HttpConnection;

// The limit on a server's concurrent TLS handshakes, which may use a quarter of the file
// descriptors and a quarter of the memory that are available for clients.
size_t HandshakesMax(const HttpOptions& options);

class HttpLoop {
 public:
  HttpLoop(Runtime* runtime, const HttpOptions& options, const RpcMethods* methods,
           const HttpRoutes* routes, std::shared_ptr<MemoryBudget> budget);
  ~HttpLoop();  // Call Join first.

  // Other threads may call the next five functions.
  // Listen calls `on_accept` on this loop with each new connection.
  void Listen(Descriptor listener, std::function<void(Descriptor)> on_accept);
  void AddConnection(tls::Established connection, Serves serves);
  void AskClientsToReconnect();
  void BeginStop(absl::Duration grace);
  void Join();  // Blocks until the last connection and call have ended. Call BeginStop first.

  // Connections, sessions and calls use the remaining functions, on the loop's thread.
  const HttpOptions& options() const { return options_; }
  const RpcMethods& methods() const { return *methods_; }
  const HttpRoutes& routes() const { return *routes_; }
  // This is shared because calls may outlive the HttpLoop. Tasks that they post after Join are
  // dropped.
  const std::shared_ptr<EventLoop>& event_loop() const { return event_loop_; }
  const std::shared_ptr<MemoryBudget>& budget() const { return budget_; }
  // now() returns the uptime as cached for this batch, while Clock() reads it afresh.
  absl::Duration now() { return now_ ? *now_ : now_.emplace(Clock()); }
  absl::Duration Clock() const { return runtime_->Uptime(); }
  // Whether work that started at `began` has used up a connection's time slice.
  bool TimeSliceUsedUp(absl::Duration began) const { return Clock() - began >= kTimeSlice; }
  std::vector<char>& in_buffer() { return in_buffer_; }
  std::string& out_buffer() { return out_buffer_; }

  // Queues `task`, or `callback(argument)`, to run soon, when no session or nghttp2 code is on the
  // stack.
  void Defer(Loop::Task task) { deferred_.push_back(std::move(task)); }
  template <typename Callback, typename Argument>
  void Defer(Callback callback, Argument argument) {
    Defer([callback = std::move(callback), argument = std::move(argument)]() mutable {
      std::move(callback)(std::move(argument));
    });
  }
  // Runs the deferred tasks now, as far as they fit into the time slice that started at `began`.
  void RunDeferredInTimeSlice(absl::Duration began) { RunDeferred(began + kTimeSlice); }
  void SendSoon(HttpConnection* connection) { sending_.push_back(connection); }
  // Queues a busy connection, and calls its Continue later. It must not be in the queue already.
  void ContinueLater(HttpConnection* connection) { busy_.push_back(connection); }
  void ConnectionClosed();

  // Adds `after - before` bytes to `memory`. The MemoryBudget is updated only in steps of
  // kReportedBytes, because all loops share it.
  void Recount(ConnectionMemory& memory, size_t before, size_t after) {
    const int64_t more = static_cast<int64_t>(after) - static_cast<int64_t>(before);
    memory.AddOnLoop(more);
    unreported_bytes_ += more;
    if (unreported_bytes_ >= kReportedBytes || unreported_bytes_ <= -kReportedBytes) {
      budget_->Add(std::exchange(unreported_bytes_, 0));
    }
  }
  void CallStarted() { ++running_calls_; }
  void CallEnded() { --running_calls_; }
  void Responded() { responded_ = true; }

 private:
  static constexpr absl::Duration kTimeSlice = absl::Milliseconds(1);
  static constexpr int64_t kReportedBytes = 128 << 10;

  enum class Stage { kServing, kStopping, kStopped };

  void ReportShortage(std::string_view what);
  void MakeRoom();
  void FinishBatch();
  void ContinueBusy();
  void RunDeferred(absl::Duration until);
  void RunDeferredAndSend();
  void RemoveClosed();
  void TickAfter(absl::Duration delay);
  void Tick();

  Runtime* const runtime_;
  const HttpOptions options_;
  const RpcMethods* const methods_;
  const HttpRoutes* const routes_;
  const std::shared_ptr<MemoryBudget> budget_;
  const absl::Duration tick_interval_;
  const int open_max_;  // The limit for the connections of all loops of the process.

  // Only the loop's thread uses the fields below.
  Stage stage_ = Stage::kServing;
  std::vector<std::shared_ptr<void>> listeners_;
  std::vector<std::unique_ptr<HttpConnection>> connections_;  // The oldest comes first.
  // How many of `connections_` are closed. The end of a batch removes them.
  size_t closed_count_ = 0;
  std::deque<HttpConnection*> sending_;
  std::deque<HttpConnection*> busy_;
  std::deque<Loop::Task> deferred_;
  std::vector<char> in_buffer_;
  std::string out_buffer_;
  std::optional<absl::Duration> now_;
  bool responded_ = false;                             // A call got a response in this batch.
  absl::Duration tick_at_ = absl::InfiniteDuration();  // The uptime of the next tick.
  size_t next_to_tick_ = 0;  // How many of `connections_` the current tick has visited.
  LogLimit shortage_log_{.interval = absl::Minutes(1)};
  int64_t unreported_bytes_ = 0;
  size_t running_calls_ = 0;  // Includes calls whose connection has already closed.
  std::promise<void> stopped_;

  std::shared_ptr<EventLoop> event_loop_;
};

}  // namespace kv::api
