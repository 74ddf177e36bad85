// One thread of an HTTP server: an epoll loop over the connections that belong to it.
//
// Each turn of the loop reads and dispatches what the sockets received, runs what other threads
// have queued, and then sends all output of each connection at once. A connection with more work
// than fits into its share of a turn is busy. Busy connections wait in a queue, and all together
// get a few milliseconds of each turn. So they do not delay the others, however many they are.
#pragma once

#include <sys/eventfd.h>

#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <memory>
#include <string_view>
#include <utility>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/functional/any_invocable.h"
#include "absl/time/time.h"
#include "base/descriptor.h"
#include "base/descriptors.h"
#include "base/mutex.h"
#include "server/http/call.h"
#include "server/http/client_memory.h"
#include "server/http/server.h"
#include "server/runtime/busy_poll.h"
#include "server/runtime/runtime.h"
#include "server/runtime/turn.h"
#include "server/tls/handshaker.h"

namespace kv::api {

class HttpConnection;

// Tasks and responses from other threads for a loop. Thread-safe. Services that have yet to respond
// share it, so it may outlive the loop. A post wakes the loop only if it sleeps, and only once. A
// thread with a Turn runs the loop itself instead.
class LoopQueue final : public NimbleLoop, public std::enable_shared_from_this<LoopQueue> {
 public:
  using Task = absl::AnyInvocable<void() &&>;
  struct Items {
    std::vector<Task> tasks;
    std::vector<std::pair<std::shared_ptr<HttpCall>, Outgoing>> outgoing;
    size_t response_bytes = 0;  // Of all that were added since the last Take.
    bool empty() const { return tasks.empty() && outgoing.empty(); }
  };

  void Post(Task task);
  void Post(std::shared_ptr<HttpCall> call, Outgoing outgoing);
  // Whether the calling thread runs the loop.
  bool IsCurrent() const { return running_.is_mine(); }
  // The size of the queued responses. The clients' budget counts them once the loop has taken them.
  size_t response_bytes();
  void RunOrWake() override;
  void Wake() override;

  // For the loop only. Its thread runs it between Enter and Leave.
  void Enter();
  void Leave();
  void Open(HttpLoop* loop) { loop_ = loop; }
  bool PrepareToSleep();    // False if something is queued. Otherwise the next post wakes the loop.
  void Take(Items* items);  // Swaps with `items`, which are empty, to reuse their memory.
  void Close();             // Drops what is queued and all later posts.
  int wake_fd() const { return wake_.get(); }

 private:
  template <typename Add>
  void PostAndWake(Add add);

  const Descriptor wake_{eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC)};
  LoopMutex running_;
  HttpLoop* loop_ = nullptr;  // Null: it has ended. Only for that thread.
  Mutex mutex_;
  bool asleep_ ABSL_GUARDED_BY(mutex_) = false;
  bool closed_ ABSL_GUARDED_BY(mutex_) = false;
  Items items_ ABSL_GUARDED_BY(mutex_);
};

// How many TLS handshakes of a server may be open. They get a quarter of the clients' file
// descriptors, and a quarter as much memory as the clients have.
size_t HandshakesMax(const HttpOptions& options);

class HttpLoop {
 public:
  struct Listener {
    Descriptor socket;
    std::function<void(Descriptor)> on_accept;  // Called on this loop with each new connection.
  };

  HttpLoop(Runtime* runtime, const HttpOptions& options, const RpcMethods* methods,
           const HttpRoutes* routes, std::shared_ptr<MemoryBudget> budget);
  ~HttpLoop();  // After Join, if it was started.
  HttpLoop(const HttpLoop&) = delete;
  HttpLoop& operator=(const HttpLoop&) = delete;

  void Start(std::vector<Listener> listeners);
  // From any thread: serves the connection on this loop.
  void Adopt(tls::Established connection, Serves serves);
  void BeginStop(absl::Duration grace);
  // Blocks until everything is over; after BeginStop.
  void Join() { thread_.reset(); }

  // The rest is for connections, sessions and calls, on the loop's thread.
  const HttpOptions& options() const { return options_; }
  const RpcMethods& methods() const { return *methods_; }
  const HttpRoutes& routes() const { return *routes_; }
  const std::shared_ptr<LoopQueue>& queue() const { return queue_; }
  const std::shared_ptr<MemoryBudget>& budget() const { return budget_; }
  absl::Duration now() const { return now_; }  // Uptime at the beginning of this turn.
  absl::Duration Clock() const { return runtime_->Uptime(); }
  // Whether a connection that has worked since `began` has used up its share of this turn.
  bool ShareIsUsed(absl::Duration began) const { return Clock() - began >= kShare; }
  std::vector<uint8_t>& in_buffer() { return in_buffer_; }
  std::string& out_buffer() { return out_buffer_; }

  // Runs `task`, or `callback` with `argument`, later in this turn, when no function of a session
  // or of nghttp2 is on the stack.
  void Defer(LoopQueue::Task task) { deferred_.push_back(std::move(task)); }
  template <typename Callback, typename Argument>
  void Defer(Callback callback, Argument argument) {
    Defer([callback = std::move(callback), argument = std::move(argument)]() mutable {
      std::move(callback)(std::move(argument));
    });
  }
  void SendSoon(HttpConnection* connection) { sending_.push_back(connection); }
  // The connection is busy: calls its Continue when its turn comes. Once at a time.
  void ContinueLater(HttpConnection* connection) { busy_.push_back(connection); }
  void SetEvents(HttpConnection* connection, uint32_t events) const;
  void ConnectionClosed() { has_closed_ = true; }

  // The connection now holds `after` bytes for something that held `before`. The budget, which all
  // loops share, is told about larger changes only.
  void Recount(ConnectionMemory& memory, size_t before, size_t after) {
    const int64_t more = static_cast<int64_t>(after) - static_cast<int64_t>(before);
    memory.AddOnLoop(more);
    unreported_bytes_ += more;
    if (unreported_bytes_ >= kReportedBytes || unreported_bytes_ <= -kReportedBytes) {
      budget_->Add(std::exchange(unreported_bytes_, 0));
    }
  }
  // Does queued work for a few milliseconds at most, on a thread that has entered the loop in place
  // of its own. Returns whether something is left to do for that one.
  bool RunForOthers();
  void CallStarted() { ++running_calls_; }
  void CallEnded() { --running_calls_; }
  void Responded() { responded_ = true; }

 private:
  static constexpr absl::Duration kShare = absl::Milliseconds(1);
  static constexpr int64_t kReportedBytes = 128 << 10;

  void Run();
  void Wait();
  void Accept(const Listener& listener);
  void PauseAccepting();
  void ReportShortage(std::string_view what);
  void SetAccepting(bool on);
  void MakeRoom();
  void ContinueBusy();
  // Both stop at the uptime `until`, and keep the rest for their next call.
  void RunQueued(absl::Duration until = absl::InfiniteDuration());
  void RunDeferredAndSend(absl::Duration until = absl::InfiniteDuration());
  bool Passed(absl::Duration until) const;
  template <typename Item, typename Function>
  void RunUntil(absl::Duration until, std::vector<Item>& items, Function run);
  void Tick();
  void Stop(absl::Duration grace);
  void RemoveClosed();

  // Constant after Start.
  Runtime* const runtime_;
  const HttpOptions options_;
  const RpcMethods* const methods_;
  const HttpRoutes* const routes_;
  const std::shared_ptr<MemoryBudget> budget_;
  const absl::Duration tick_;
  const int open_max_;  // Connections of all loops of the process.
  const std::shared_ptr<LoopQueue> queue_ = std::make_shared<LoopQueue>();
  const Descriptor epoll_;

  // Of the loop's thread.
  BusyPoll busy_poll_;
  bool responded_ = false;  // To a call, since the last wait.
  std::vector<Listener> listeners_;
  std::vector<std::unique_ptr<HttpConnection>> connections_;  // Oldest first.
  std::vector<std::unique_ptr<HttpConnection>> removed_;      // Until no event refers to them.
  std::vector<HttpConnection*> sending_;
  std::deque<HttpConnection*> busy_;
  std::vector<LoopQueue::Task> deferred_;
  std::vector<uint8_t> in_buffer_;
  std::string out_buffer_;
  LoopQueue::Items queued_;
  absl::Duration now_;
  absl::Duration next_tick_;
  size_t ticked_ = 0;  // So many of `connections_` had their tick, if one is in progress.
  absl::Duration accept_again_at_ = absl::ZeroDuration();  // Set after accept failed.
  absl::Duration shortage_reported_ = -absl::InfiniteDuration();
  int64_t unreported_bytes_ = 0;
  size_t running_calls_ = 0;  // Including calls whose connection is gone.
  bool has_closed_ = false;   // Some of `connections_` are closed.
  bool stopping_ = false;
  absl::Duration stop_at_;

  std::unique_ptr<Loop> thread_;
};

}  // namespace kv::api
