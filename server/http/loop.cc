#include "server/http/loop.h"

#include <fmt/format.h>
#include <fmt/ranges.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <spdlog/spdlog.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <cerrno>
#include <cstring>
#include <unordered_map>

#include "server/http/connection.h"

namespace kv::api {
namespace {

constexpr size_t kInBytes = 16 << 10;
constexpr size_t kOutBytes = 256 << 10;
constexpr absl::Duration kStoppingTick = absl::Milliseconds(20);
constexpr absl::Duration kBusyShare = absl::Milliseconds(5);     // Of a turn, for busy connections.
constexpr absl::Duration kForOthersMax = absl::Milliseconds(2);  // See RunForOthers.
constexpr absl::Duration kReportEvery = absl::Minutes(1);

// Of all loops of the process.
std::atomic<int> open_connections = 0;
std::atomic<uint64_t> shortages = 0;

// Time limits are checked once per tick, so a client may overrun the shortest by a sixteenth.
absl::Duration TickOf(const HttpOptions& options) {
  const absl::Duration shortest =
      std::min({options.handshake_timeout, options.idle_call_timeout, options.handler_timeout,
                options.keepalive_interval, options.keepalive_timeout});
  return std::clamp(shortest / 16, absl::Milliseconds(10), absl::Seconds(1));
}

}  // namespace

uint64_t DescriptorShortages() { return shortages.load(std::memory_order_relaxed); }

size_t HandshakesMax(const HttpOptions& options) {
  if (options.tls == nullptr) return 0;
  return std::min({options.connections_max, static_cast<size_t>(ShareDescriptors().clients) / 4,
                   options.memory_bytes_max / 4 / tls::Handshaker::kBytesMax});
}

template <typename Add>
void LoopQueue::PostAndWake(Add add) {
  {
    MutexLock lock(mutex_);
    if (closed_) return;
    add(items_);
    if (!asleep_) return;
  }
  if (!Turn::Owe(shared_from_this())) Wake();
}

void LoopQueue::Wake() {
  {
    MutexLock lock(mutex_);
    if (!std::exchange(asleep_, false)) return;
  }
  const uint64_t one = 1;
  // The write fails only if the counter is at its maximum, which takes 2^64 posts. epoll reports
  // each write (EPOLLET), so the loop never reads the counter.
  [[maybe_unused]] const ssize_t written = write(wake_.get(), &one, sizeof one);
}

void LoopQueue::Enter() {
  running_.Lock();
  MutexLock lock(mutex_);
  asleep_ = false;
}

void LoopQueue::Leave() { running_.Unlock(); }

void LoopQueue::RunOrWake() {
  if (!running_.TryLock()) return Wake();
  const bool more = loop_ != nullptr && loop_->RunForOthers();
  running_.Unlock();
  if (more) Wake();
}

void LoopQueue::Post(Task task) {
  PostAndWake([&](Items& items) { items.tasks.push_back(std::move(task)); });
}

void LoopQueue::Post(std::shared_ptr<HttpCall> call, Outgoing outgoing) {
  PostAndWake([&](Items& items) {
    if (outgoing.message) items.response_bytes += outgoing.message->size();
    items.outgoing.emplace_back(std::move(call), std::move(outgoing));
  });
}

size_t LoopQueue::response_bytes() {
  MutexLock lock(mutex_);
  return items_.response_bytes;
}

bool LoopQueue::PrepareToSleep() {
  MutexLock lock(mutex_);
  asleep_ = items_.empty();
  return asleep_;
}

void LoopQueue::Take(Items* items) {
  MutexLock lock(mutex_);
  std::swap(*items, items_);
  items_.response_bytes = 0;
}

void LoopQueue::Close() {
  Items dropped;  // Destroyed after the lock is released.
  MutexLock lock(mutex_);
  closed_ = true;
  std::swap(dropped, items_);
}

HttpLoop::HttpLoop(Runtime* runtime, const HttpOptions& options, const RpcMethods* methods,
                   const HttpRoutes* routes, std::shared_ptr<MemoryBudget> budget)
    : runtime_(runtime),
      options_(options),
      methods_(methods),
      routes_(routes),
      budget_(std::move(budget)),
      tick_(TickOf(options)),
      open_max_(ShareDescriptors().clients - static_cast<int>(HandshakesMax(options))),
      epoll_(epoll_create1(EPOLL_CLOEXEC)),
      busy_poll_(runtime->busy_poll()),
      in_buffer_(kInBytes) {
  out_buffer_.reserve(kOutBytes);
}

HttpLoop::~HttpLoop() = default;

void HttpLoop::Start(std::vector<Listener> listeners) {
  listeners_ = std::move(listeners);
  epoll_event event{.events = EPOLLIN | EPOLLET, .data = {.ptr = nullptr}};
  epoll_ctl(epoll_.get(), EPOLL_CTL_ADD, queue_->wake_fd(), &event);
  SetAccepting(true);
  thread_ = runtime_->NewLoop(options_.thread_name);
  thread_->Post([this] { Run(); });
}

void HttpLoop::Adopt(tls::Established connection, Serves serves) {
  queue_->Post([this, serves, connection = std::move(connection)]() mutable {
    if (stopping_) return;
    MakeRoom();
    const int on = 1;
    const int fd = connection.socket.get();
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    connections_.push_back(std::make_unique<HttpConnection>(this, std::move(connection), serves));
    ++open_connections;
    epoll_event event{.events = EPOLLIN, .data = {.ptr = connections_.back().get()}};
    epoll_ctl(epoll_.get(), EPOLL_CTL_ADD, fd, &event);
  });
}

void HttpLoop::MakeRoom() {
  // A server with a limit of its own, such as that of the admin port, is not there to make room for
  // clients.
  const auto is_full = [this] {
    return options_.connections_max != SIZE_MAX ? connections_.size() >= options_.connections_max
                                                : open_connections >= open_max_;
  };
  if (is_full()) RemoveClosed();
  if (!is_full() || connections_.empty()) return;
  // Close one of those that no client needs now. Of these, the larger group loses. So silent
  // connections do not push out clients that pause, and clients that pause do not push out a new
  // one that is about to send its first request. Within the group, the address with the most
  // connections loses its oldest.
  using Use = HttpConnection::Use;
  const auto use = [](const auto& connection) { return connection->use(); };
  const auto silent = std::ranges::count(connections_, Use::kSilent, use);
  const auto idle = std::ranges::count(connections_, Use::kIdle, use);
  const Use loses = silent > idle ? Use::kSilent : idle > 0 ? Use::kIdle : Use::kBusy;
  std::unordered_map<uint64_t, int> counts;
  HttpConnection* closed = nullptr;
  for (const auto& connection : connections_) {
    if (connection->use() == loses) ++counts[connection->peer().number];
  }
  for (const auto& connection : connections_) {
    if (connection->use() != loses) continue;
    const int count = counts[connection->peer().number];
    if (closed == nullptr || count > counts[closed->peer().number]) closed = connection.get();
  }
  closed->Close();
}

void HttpLoop::BeginStop(absl::Duration grace) {
  queue_->Post([this, grace] { Stop(grace); });
}

void HttpLoop::Stop(absl::Duration grace) {
  stopping_ = true;
  stop_at_ = now_ + grace;
  next_tick_ = now_;
  listeners_.clear();
  for (const auto& connection : connections_) connection->Drain();
}

void HttpLoop::Run() {
  queue_->Enter();
  queue_->Open(this);
  next_tick_ = runtime_->Uptime();
  while (!stopping_ || !connections_.empty() || running_calls_ > 0) {
    Turn turn;
    Wait();
    turn.Finish();  // Other loops need not wait until this one has sent everything.
    ContinueBusy();
    RunQueued();
    if (now_ >= next_tick_) Tick();
    RunDeferredAndSend();
    turn.Finish();
    RunDeferredAndSend();  // Requests that waited for nothing have their responses now.
    if (stopping_ && now_ >= stop_at_) {
      for (const auto& connection : connections_) connection->Close();
      RunDeferredAndSend();
    }
    if (has_closed_) RemoveClosed();
    removed_.clear();
  }
  RunDeferredAndSend();
  queue_->Open(nullptr);
  queue_->Close();
  queue_->Leave();
}

bool HttpLoop::RunForOthers() {
  const bool was_empty = connections_.empty();
  now_ = runtime_->Uptime();
  const absl::Duration until = now_ + kForOthersMax;
  RunQueued(until);
  RunDeferredAndSend(until);
  return Passed(until) || !busy_.empty() || has_closed_ || !removed_.empty() || stopping_ ||
         (was_empty && !connections_.empty());
}

void HttpLoop::Wait() {
  std::array<epoll_event, 256> events;
  int timeout = -1;
  if (!connections_.empty() || stopping_ || now_ < accept_again_at_) {
    const absl::Duration left =
        (stopping_ ? std::min(next_tick_, stop_at_) : next_tick_) - runtime_->Uptime();
    timeout = static_cast<int>(absl::ToInt64Milliseconds(std::max(left, absl::ZeroDuration()))) + 1;
  }
  // Loops that ran at the end of the turn may have answered requests.
  const bool has_work = !busy_.empty() || !deferred_.empty() || !sending_.empty();
  if (has_work || !queue_->PrepareToSleep()) timeout = 0;
  // Poll only after a response, because its client may send the next request at once.
  const bool may_poll = responded_;
  queue_->Leave();
  const int ready =
      may_poll ? busy_poll_.Wait(epoll_.get(), events, timeout)
               : epoll_wait(epoll_.get(), events.data(), static_cast<int>(events.size()), timeout);
  queue_->Enter();
  responded_ = false;
  now_ = runtime_->Uptime();
  for (int i = 0; i < ready; ++i) {
    const epoll_event& event = events[static_cast<size_t>(i)];
    if (event.data.ptr == this) {
      for (const Listener& listener : listeners_) Accept(listener);
    } else if (event.data.ptr != nullptr) {
      static_cast<HttpConnection*>(event.data.ptr)->OnEvent(event.events);
    }
  }
}

void HttpLoop::Accept(const Listener& listener) {
  while (true) {
    Descriptor socket(
        accept4(listener.socket.get(), nullptr, nullptr, SOCK_NONBLOCK | SOCK_CLOEXEC));
    if (socket.get() < 0) {
      if (errno == ECONNABORTED || errno == EINTR) continue;
      if (errno == EAGAIN) return;
      ReportShortage(std::strerror(errno));
      return PauseAccepting();
    }
    if (open_connections >= open_max_) {
      ReportShortage(fmt::format("{} are open", open_connections.load()));
    }
    listener.on_accept(std::move(socket));
  }
}

// The process is out of file descriptors or memory. Clients wait in the kernel's queue. An
// immediate retry would spin.
void HttpLoop::PauseAccepting() {
  if (now_ < accept_again_at_) return;
  accept_again_at_ = now_ + absl::Milliseconds(100);
  next_tick_ = std::min(next_tick_, accept_again_at_);
  SetAccepting(false);
}

void HttpLoop::ReportShortage(std::string_view what) {
  shortages.fetch_add(1, std::memory_order_relaxed);
  if (now_ - shortage_reported_ < kReportEvery) return;
  shortage_reported_ = now_;
  spdlog::warn(
      "too many connections on {}: {}; connections without requests are closed for new ones; raise "
      "the limit of open files (ulimit -n, or LimitNOFILE in a systemd unit)",
      fmt::join(options_.listen_urls, ","), what);
}

void HttpLoop::SetAccepting(bool on) {
  for (const Listener& listener : listeners_) {
    epoll_event event{.events = EPOLLIN, .data = {.ptr = this}};
    epoll_ctl(epoll_.get(), on ? EPOLL_CTL_ADD : EPOLL_CTL_DEL, listener.socket.get(), &event);
  }
}

void HttpLoop::ContinueBusy() {
  const absl::Duration began = Clock();
  for (size_t left = busy_.size(); left > 0 && Clock() - began < kBusyShare; --left) {
    HttpConnection* const connection = busy_.front();
    busy_.pop_front();
    connection->Continue();
  }
}

bool HttpLoop::Passed(absl::Duration until) const {
  return until != absl::InfiniteDuration() && Clock() >= until;
}

// Runs and removes the first items. Those that `run` appends stay.
template <typename Item, typename Function>
void HttpLoop::RunUntil(absl::Duration until, std::vector<Item>& items, Function run) {
  size_t done = 0;
  for (const size_t count = items.size(); done < count && !Passed(until); ++done) {
    run(std::move(items[done]));
  }
  items.erase(items.begin(), items.begin() + static_cast<std::ptrdiff_t>(done));
}

void HttpLoop::RunQueued(absl::Duration until) {
  // What an earlier call has left comes first, so that the parts of a response stay in order.
  for (bool taken = false; !taken && !Passed(until);) {
    taken = queued_.empty();
    if (taken) queue_->Take(&queued_);
    RunUntil(until, queued_.tasks, [](LoopQueue::Task task) { std::move(task)(); });
    RunUntil(until, queued_.outgoing,
             [](auto next) { next.first->Deliver(std::move(next.second)); });
  }
}

// Runs until nothing is deferred and each connection has sent what it can in this turn.
void HttpLoop::RunDeferredAndSend(absl::Duration until) {
  while ((!deferred_.empty() || !sending_.empty()) && !Passed(until)) {
    RunUntil(until, deferred_, [](LoopQueue::Task task) { std::move(task)(); });
    if (!deferred_.empty()) continue;
    RunUntil(until, sending_, [](HttpConnection* connection) { connection->Send(); });
  }
}

void HttpLoop::Tick() {
  if (accept_again_at_ != absl::ZeroDuration() && now_ >= accept_again_at_) {
    accept_again_at_ = absl::ZeroDuration();
    SetAccepting(true);
  }
  // Connections with many open streams take long. The rest gets its tick in the next turns.
  const absl::Duration began = Clock();
  while (ticked_ < connections_.size()) {
    connections_[ticked_++]->Tick();
    if (ShareIsUsed(began)) return;
  }
  ticked_ = 0;
  next_tick_ = now_ + (stopping_ ? kStoppingTick : tick_);
}

void HttpLoop::SetEvents(HttpConnection* connection, uint32_t events) const {
  epoll_event event{.events = events, .data = {.ptr = connection}};
  epoll_ctl(epoll_.get(), EPOLL_CTL_MOD, connection->fd(), &event);
}

void HttpLoop::RemoveClosed() {
  has_closed_ = false;
  const auto closed = [](const auto& connection) { return connection->closed(); };
  std::erase_if(busy_, closed);
  std::erase_if(sending_, closed);
  for (auto& connection : connections_) {
    if (connection->closed()) removed_.push_back(std::move(connection));
  }
  open_connections -= static_cast<int>(std::erase(connections_, nullptr));
}

}  // namespace kv::api
