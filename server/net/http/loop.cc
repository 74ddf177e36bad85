#include "server/net/http/loop.h"

#include <fmt/format.h>
#include <fmt/ranges.h>
#include <spdlog/spdlog.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <unordered_map>
#include <utility>

#include "base/descriptors.h"
#include "base/status.h"
#include "server/net/http/connection.h"

namespace kv::api {
namespace {

constexpr size_t kInBytes = 16 << 10;
constexpr size_t kOutBytes = 256 << 10;
constexpr absl::Duration kStoppingTickInterval = absl::Milliseconds(20);
// The tick interval while unread responses take much memory. It is short because only a tick
// notices that a client has drained its socket, and releases that memory from the budget.
constexpr absl::Duration kFastTickInterval = absl::Milliseconds(50);
// How long one batch may spend on busy connections, and likewise on deferred tasks.
constexpr absl::Duration kBusyTimePerBatch = absl::Milliseconds(5);
// When the connection limit is reached, a loop closes 1/256 of its connections.
constexpr size_t kEvictionDivisor = 256;
// Anonymous connections are evicted first only while they exceed 1/16 of all connections.
constexpr size_t kAnonymousConnectionsDivisor = 16;

// The totals of all loops of the process.
std::atomic<int> open_connections = 0;
std::atomic<uint64_t> shortages = 0;

// Returns the interval for checking timeouts: 1/16 of the shortest timeout, from 10 ms to 1 s.
absl::Duration TickIntervalFor(const HttpOptions& options) {
  const absl::Duration shortest =
      std::min({options.handshake_timeout, options.idle_call_timeout, options.handler_timeout,
                options.keepalive_interval, options.keepalive_timeout});
  return std::clamp(shortest / 16, absl::Milliseconds(10), absl::Seconds(1));
}

}  // namespace

uint64_t DescriptorShortages() { return shortages.load(std::memory_order_relaxed); }

size_t HandshakesMax(const HttpOptions& options) {
  if (options.tls == nullptr) return 0;
  return std::min({options.connections_max,
                   static_cast<size_t>(ComputeDescriptorBudget().clients) / 4,
                   options.memory_bytes_max / 4 / tls::Handshaker::kWaitingBytesMax});
}

HttpLoop::HttpLoop(Runtime* runtime, const HttpOptions& options, const RpcMethods* methods,
                   const HttpRoutes* routes, std::shared_ptr<MemoryBudget> budget)
    : runtime_(runtime),
      options_(options),
      methods_(methods),
      routes_(routes),
      budget_(std::move(budget)),
      tick_interval_(TickIntervalFor(options)),
      open_max_(ComputeDescriptorBudget().clients - static_cast<int>(HandshakesMax(options))),
      in_buffer_(kInBytes) {
  out_buffer_.reserve(kOutBytes);
  // Enable busy-polling and inline execution (event_loop.h) only on a port that serves RPCs,
  // because the admin port's handlers may be slow.
  const bool fast = !methods->empty();
  std::shared_ptr<Loop> loop = runtime->NewLoop(
      options.thread_name,
      {.after_batch = [this] { FinishBatch(); }, .polls = fast, .runs_inline = fast});
  event_loop_ = {loop, &AsEventLoop(*loop)};
}

HttpLoop::~HttpLoop() = default;

void HttpLoop::Listen(Descriptor listener, std::function<void(Descriptor)> on_accept) {
  auto accept = [this, on_accept = std::move(on_accept)](absl::StatusOr<Descriptor> socket) {
    if (!socket.ok()) return ReportShortage(Message(socket.status()));
    const int open = open_connections;
    if (open >= open_max_) ReportShortage(fmt::format("{} connections are open", open));
    on_accept(*std::move(socket));
  };
  event_loop_->Post([this, listener = std::move(listener), accept = std::move(accept)]() mutable {
    listeners_.push_back(AcceptOn(*event_loop_, std::move(listener), std::move(accept)));
  });
}

void HttpLoop::AddConnection(tls::Established connection, Serves serves) {
  event_loop_->Post([this, serves, connection = std::move(connection)]() mutable {
    if (stage_ != Stage::kServing) return;
    MakeRoom();
    connections_.push_back(std::make_unique<HttpConnection>(this, std::move(connection), serves));
    ++open_connections;
    TickAfter(tick_interval_);
  });
}

void HttpLoop::ConnectionClosed() {
  ++closed_count_;
  --open_connections;
}

// Closes some connections if the limit has been reached, to make room for a new one.
void HttpLoop::MakeRoom() {
  // A server with `connections_max`, such as the admin port, ignores the process-wide limit.
  const size_t open = connections_.size() - closed_count_;
  const bool is_full = options_.connections_max != SIZE_MAX ? open >= options_.connections_max
                                                            : open_connections >= open_max_;
  if (!is_full || open == 0) return;
  // Close several connections at once, to amortize the scan over all connections below.
  const auto count = static_cast<ptrdiff_t>(std::max<size_t>(open / kEvictionDivisor, 1));
  // Choose which kind of connection to evict: unauthenticated ones if there are many, otherwise
  // idle ones. If the chosen kind has too few, any connection may be evicted.
  const auto count_open = [this](auto matches) {
    return std::ranges::count_if(connections_,
                                 [&](const auto& c) { return !c->closed() && matches(*c); });
  };
  std::function<bool(const HttpConnection&)> is_evictable = [](const HttpConnection& connection) {
    return connection.memory()->anonymous();
  };
  if (std::cmp_less_equal(count_open(is_evictable), open / kAnonymousConnectionsDivisor)) {
    is_evictable = &HttpConnection::idle;
  }
  if (count_open(is_evictable) < count) is_evictable = [](const HttpConnection&) { return true; };
  // Close the oldest connections of the clients with the most connections. A client's idle and
  // active connections are ranked separately, so that a flood of one kind can't evict the other.
  struct Candidate {
    size_t newer;  // The number of newer connections of the same client and kind.
    size_t index;
  };
  std::vector<Candidate> candidates;
  std::unordered_map<uint64_t, std::array<size_t, 2>> seen;
  for (size_t i = connections_.size(); i-- > 0;) {
    const HttpConnection& connection = *connections_[i];
    if (connection.closed() || !is_evictable(connection)) continue;
    size_t& newer = seen[connection.memory()->client()][connection.idle() ? 0 : 1];
    candidates.push_back({newer, i});
    ++newer;
  }
  const auto last = candidates.begin() + count;
  std::ranges::nth_element(candidates, last, [](const Candidate& a, const Candidate& b) {
    return a.newer != b.newer ? a.newer > b.newer : a.index < b.index;
  });
  for (auto victim = candidates.begin(); victim != last; ++victim) {
    connections_[victim->index]->ReportRejection("open files");
    connections_[victim->index]->Close();
  }
}

void HttpLoop::AskClientsToReconnect() {
  event_loop_->Post([this] {
    for (const auto& connection : connections_) connection->AskToReconnect();
  });
}

void HttpLoop::BeginStop(absl::Duration grace) {
  event_loop_->Post([this, grace] {
    stage_ = Stage::kStopping;
    listeners_.clear();
    for (const auto& connection : connections_) connection->Drain(grace);
    TickAfter(absl::ZeroDuration());
    event_loop_->PostAfter(grace, [this] {
      for (const auto& connection : connections_) connection->Close();
    });
  });
}

void HttpLoop::Join() {
  stopped_.get_future().wait();
  event_loop_->Stop();
}

void HttpLoop::ReportShortage(std::string_view what) {
  shortages.fetch_add(1, std::memory_order_relaxed);
  if (!shortage_log_.Allow(now())) return;
  spdlog::warn(
      "too many connections on {}: {}; closing unauthenticated and idle connections to make room; "
      "raise the open file limit (ulimit -n, or LimitNOFILE in a systemd unit)",
      fmt::join(options_.listen_urls, ","), what);
}

void HttpLoop::FinishBatch() {
  // If this batch runs inline on another loop's thread, only send responses and leave the rest to
  // this loop's own thread.
  const bool own_thread = !event_loop_->IsInline();
  if (own_thread) ContinueBusy();
  RunDeferredAndSend();
  if (own_thread && closed_count_ > 0) RemoveClosed();
  if (!connections_.empty() && budget_->has_many_responses()) TickAfter(kFastTickInterval);
  if (!busy_.empty() || !deferred_.empty() || !sending_.empty() || closed_count_ > 0) {
    event_loop_->PostAfter(absl::ZeroDuration(), [] {});  // Wakes the loop for another batch.
  } else if (stage_ == Stage::kStopping && connections_.empty() && running_calls_ == 0) {
    stage_ = Stage::kStopped;
    stopped_.set_value();
  }
  // Busy-poll only after a response, because that client may send its next request at once.
  if (!responded_ && own_thread) event_loop_->SkipPoll();
  responded_ = false;
  now_.reset();
}

void HttpLoop::ContinueBusy() {
  const absl::Duration began = Clock();
  for (size_t left = busy_.size(); left > 0 && Clock() - began < kBusyTimePerBatch; --left) {
    HttpConnection* const connection = busy_.front();
    busy_.pop_front();
    connection->Continue();
  }
}

void HttpLoop::RunDeferred(absl::Duration until) {
  while (!deferred_.empty() && Clock() < until && !event_loop_->MustYield()) {
    std::move(deferred_.front())();
    deferred_.pop_front();
  }
}

// Runs the deferred tasks and lets each queued connection send. A stream can defer a new task with
// every message that it sends, so the deferred tasks have a time limit.
void HttpLoop::RunDeferredAndSend() {
  const absl::Duration until = Clock() + kBusyTimePerBatch;
  RunDeferred(until);
  while (!sending_.empty() && !event_loop_->MustYield()) {
    sending_.front()->Send();
    sending_.pop_front();
    RunDeferred(until);
  }
}

void HttpLoop::RemoveClosed() {
  const auto closed = [](const auto& connection) { return connection->closed(); };
  std::erase_if(busy_, closed);
  std::erase_if(sending_, closed);
  std::erase_if(connections_, closed);
  closed_count_ = 0;
}

// Makes sure that the next tick comes within `delay`.
void HttpLoop::TickAfter(absl::Duration delay) {
  if (now() + delay >= tick_at_) return;
  tick_at_ = now() + delay;
  event_loop_->PostAfter(delay, [this, at = tick_at_] {
    // Do nothing if an earlier tick has replaced this one.
    if (at == tick_at_) Tick();
  });
}

void HttpLoop::Tick() {
  // Yield when the time slice is used up, and resume at `next_to_tick_` in the next batch.
  const absl::Duration began = Clock();
  tick_at_ = absl::InfiniteDuration();
  while (next_to_tick_ < connections_.size()) {
    connections_[next_to_tick_++]->Tick();
    if (TimeSliceUsedUp(began)) return TickAfter(absl::ZeroDuration());
  }
  next_to_tick_ = 0;
  budget_->Review();
  if (!connections_.empty()) {
    TickAfter(stage_ == Stage::kServing ? tick_interval_ : kStoppingTickInterval);
  }
}

}  // namespace kv::api
