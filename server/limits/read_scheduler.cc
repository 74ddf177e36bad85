#include "server/limits/read_scheduler.h"

#include <utility>

namespace kv::api {
namespace {

constexpr absl::Duration kTurn = absl::Milliseconds(10);
constexpr int kBegunPerRunning = 4;
constexpr size_t kWaitingMax = 20'000;

}  // namespace

thread_local ReadScheduler::Read* ReadScheduler::current = nullptr;

ReadScheduler::ReadScheduler(Runtime* runtime, int running_max)
    : runtime_(runtime),
      running_max_(running_max),
      begun_max_(kBegunPerRunning * running_max),
      loop_(runtime->NewUnorderedLoop("read", begun_max_)) {}

bool ReadScheduler::Post(const ConnectionId& connection, Loop::Task read) {
  const MutexLock lock(mutex_);
  Connection& from = connections_[connection];
  if (from.open == running_max_) {
    if (waiting_ >= kWaitingMax && from.waiting.size() >= kWaitingMax / connections_.size()) {
      return false;
    }
    from.waiting.push_back(std::move(read));
    ++waiting_;
    return true;
  }
  ++from.open;
  turns_.push_back({.connection = connection, .read = std::move(read)});
  GiveTurns();
  return true;
}

void ReadScheduler::GiveTurns() {
  while (running_ < running_max_ && !turns_.empty()) {
    Turn next = std::move(turns_.front());
    turns_.pop_front();
    ++running_;
    if (next.paused != nullptr) {
      next.paused->paused = false;
      next.paused->wake.notify_one();
      continue;
    }
    if (begun_ == begun_max_) EndOldest();
    ++begun_;
    loop_->Post([this, next = std::move(next)]() mutable { Run(std::move(next)); });
  }
}

// There is a paused read, because fewer reads run than have begun.
void ReadScheduler::EndOldest() {
  std::map<uint64_t, int> paused;  // By address.
  for (const Turn& turn : turns_) {
    if (turn.paused != nullptr) ++paused[turn.paused->address];
  }
  const auto rank = [&paused](const Turn& turn) {
    return std::pair(-paused[turn.paused->address], turn.paused->number);
  };
  auto oldest = turns_.end();
  for (auto turn = turns_.begin(); turn != turns_.end(); ++turn) {
    if (turn->paused == nullptr) continue;
    if (oldest == turns_.end() || rank(*turn) < rank(*oldest)) oldest = turn;
  }
  Read& read = *oldest->paused;
  turns_.erase(oldest);
  --begun_;
  read.ended = true;
  read.paused = false;
  read.wake.notify_one();
}

void ReadScheduler::Run(Turn turn) {
  Read self;
  self.turns = this;
  self.address = turn.connection.address;
  self.turn_begins = runtime_->Uptime();
  {
    const MutexLock lock(mutex_);
    self.number = ++last_number_;
  }
  current = &self;
  std::move(turn.read)();
  turn.read = nullptr;  // Destroy its captures now.
  current = nullptr;

  const MutexLock lock(mutex_);
  if (!self.ended) {
    --running_;
    --begun_;
  }
  const auto from = connections_.find(turn.connection);
  if (!from->second.waiting.empty()) {
    turns_.push_back(
        {.connection = turn.connection, .read = std::move(from->second.waiting.front())});
    from->second.waiting.pop_front();
    --waiting_;
  } else if (--from->second.open == 0) {
    connections_.erase(from);
  }
  GiveTurns();
}

bool ReadScheduler::Continue() { return current == nullptr || current->turns->Pause(*current); }

bool ReadScheduler::Pause(Read& read) {
  if (read.ended) return false;
  if (runtime_->Uptime() < read.turn_begins + kTurn) return true;
  {
    const MutexLock lock(mutex_);
    if (!turns_.empty()) {
      read.paused = true;
      turns_.push_back({.connection = {}, .read = nullptr, .paused = &read});
      --running_;
      GiveTurns();
      while (read.paused) mutex_.Await(read.wake);
    }
  }
  read.turn_begins = runtime_->Uptime();
  return !read.ended;
}

}  // namespace kv::api
