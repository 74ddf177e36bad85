#include "tests/sim/sim_transport.h"

#include <algorithm>
#include <deque>
#include <utility>

#include "base/status.h"

namespace kv::sim {
namespace {

// Sent, and not read at the other end.
constexpr size_t kBufferBytes = 64 << 10;
constexpr size_t kNarrowBufferBytes = 4 << 10;
constexpr Time kSendAgain = 200 * kMillisecond;

}  // namespace

// One side of a connection. It exists as long as its End, or bytes to it are on their way.
struct SimTransport::Side : std::enable_shared_from_this<Side> {
  struct Piece {
    Time arrival = 0;
    std::string bytes;  // Empty: the connection ends.
  };

  // Calls `ready` on the loop, once for all changes until then.
  void Notify() {
    if (ready == nullptr || std::exchange(notified, true)) return;
    loop->Post([self = weak_from_this(), number = watches] {
      const std::shared_ptr<Side> side = self.lock();
      if (side == nullptr || side->watches != number) return;
      side->notified = false;
      if (const auto call = side->ready) call();
    });
  }

  void Send(std::string bytes) {
    const Time size = static_cast<Time>(bytes.size());
    Scheduler& scheduler = *wire->scheduler_;
    Time arrival = wire->Arrival(url, other_url);
    if (const Time rate = wire->options().bytes_per_second; rate > 0) {
      free_at = std::max(free_at, scheduler.now()) + size * kSecond / rate;
      arrival += free_at - scheduler.now();
    }
    on_way_bytes += bytes.size();
    last_arrival = std::max(last_arrival + 1, arrival);
    on_way.push_back({.arrival = last_arrival, .bytes = std::move(bytes)});
    if (on_way.size() == 1) DeliverAt(last_arrival);
  }

  void DeliverAt(Time when) {
    wire->scheduler_->At(when, [self = shared_from_this()] { self->Deliver(); });
  }

  // The next piece on its way to the other side.
  void Deliver() {
    const Time now = wire->scheduler_->now();
    if (wire->IsCut(url, other_url)) return DeliverAt(now + kSendAgain);
    Piece piece = std::move(on_way.front());
    on_way.pop_front();
    if (const std::shared_ptr<Side> receiver = other.lock()) {
      receiver->ended = receiver->ended || piece.bytes.empty();
      receiver->in += piece.bytes;
      receiver->Notify();
    } else {
      ended = true;  // Nobody is there.
      Notify();
    }
    if (!on_way.empty()) DeliverAt(std::max(now, on_way.front().arrival));
  }

  Wire* wire = nullptr;
  std::string url;
  std::string other_url;
  std::weak_ptr<Side> other;

  std::shared_ptr<LoopHandle> loop;
  std::function<void()> ready;
  int watches = 0;  // Calls of Watch.
  bool notified = false;

  std::string in;      // Arrived, and not read.
  bool ended = false;  // Nothing more will arrive.
  std::deque<Piece> on_way;
  size_t on_way_bytes = 0;  // Including those that the other side has not read.
  bool full = false;        // A write took fewer bytes than offered.
  Time last_arrival = 0;
  Time free_at = 0;  // When the narrow link has carried everything.
};

class SimTransport::End final : public Pipe {
 public:
  explicit End(std::shared_ptr<Side> side) : side_(std::move(side)) {}
  ~End() override { Shut(); }

  bool Watch(const std::shared_ptr<LoopHandle>& loop, std::function<void()> ready) override {
    if (!loop->With([](Loop&) {})) return false;
    side_->loop = loop;
    side_->ready = std::move(ready);
    ++side_->watches;
    side_->notified = false;
    side_->Notify();
    return true;
  }
  void Unwatch() override { side_->ready = nullptr; }

  std::optional<size_t> Read(char* to, size_t room) override {
    if (side_->in.empty()) return side_->ended ? std::nullopt : std::optional<size_t>(0);
    const size_t size = std::min(room, side_->in.size());
    side_->in.copy(to, size);
    side_->in.erase(0, size);
    const std::shared_ptr<Side> sender = side_->other.lock();
    if (sender == nullptr) return size;
    sender->on_way_bytes -= size;
    if (std::exchange(sender->full, false)) sender->Notify();
    return size;
  }
  std::optional<size_t> Write(std::string_view bytes) override {
    if (side_->ended) return std::nullopt;
    const bool narrow = side_->wire->options().bytes_per_second > 0;
    const size_t buffer = narrow ? kNarrowBufferBytes : kBufferBytes;
    const size_t size = std::min(bytes.size(), buffer - side_->on_way_bytes);
    side_->full = size < bytes.size();
    if (size > 0) side_->Send(std::string(bytes.substr(0, size)));
    return size;
  }
  void Shut() override {
    if (!std::exchange(side_->ended, true)) side_->Send({});
    side_->Notify();
  }
  RemoteAddress origin() const override { return {.number = 1, .text = side_->other_url}; }

 private:
  const std::shared_ptr<Side> side_;
};

SimTransport::SimTransport(Wire* wire, std::string url)
    : wire_(wire), url_(std::move(url)), alive_(std::make_shared<SimTransport*>(this)) {
  wire_->transports_[url_] = alive_;
}

void SimTransport::Close() {
  if (alive_ == nullptr) return;
  alive_ = nullptr;
  accept_ = nullptr;
  for (const std::weak_ptr<Side>& each : std::exchange(sides_, {})) {
    const std::shared_ptr<Side> side = each.lock();
    if (side == nullptr) continue;
    if (!std::exchange(side->ended, true)) side->Send({});
    // Destroys the connection, perhaps.
    const std::function<void()> dropped = std::exchange(side->ready, nullptr);
  }
}

void SimTransport::Reset(const std::string& other_url) {
  for (const std::weak_ptr<Side>& each : std::vector(sides_)) {
    const std::shared_ptr<Side> side = each.lock();
    if (side == nullptr || side->other_url != other_url) continue;
    side->ended = true;
    side->Notify();
  }
}

std::shared_ptr<SimTransport::Side> SimTransport::NewSide() {
  std::erase_if(sides_, [](const auto& side) { return side.expired(); });
  auto side = std::make_shared<Side>();
  side->wire = wire_;
  side->url = url_;
  sides_.push_back(side);
  return side;
}

absl::StatusOr<int> SimTransport::Listen(const std::string&, Loop& loop, Accept accept) {
  accepting_ = &loop;
  accept_ = std::move(accept);
  return 1;
}

void SimTransport::StopListening() { accept_ = nullptr; }

void SimTransport::Dial(const std::string& target, absl::Duration timeout, Loop& loop,
                        Dialed dialed) {
  if (alive_ == nullptr) return;
  Scheduler& scheduler = *wire_->scheduler_;
  const std::string url = "http://" + target;
  const auto answer = [&loop, alive = std::weak_ptr(alive_),
                       dialed = std::make_shared<Dialed>(std::move(dialed))](
                          absl::StatusOr<std::unique_ptr<Pipe>> pipe) {
    if (alive.expired()) return;
    loop.Post([dialed, pipe = std::move(pipe)]() mutable { std::move (*dialed)(std::move(pipe)); });
  };
  if (wire_->Rejects(url_, url)) return answer(ConnectionRefused());
  if (wire_->IsCut(url_, url) || wire_->IsCut(url, url_)) {
    return scheduler.After(absl::ToInt64Nanoseconds(timeout),
                           [answer] { answer(absl::UnavailableError("connection timed out")); });
  }
  scheduler.At(wire_->Arrival(url_, url), [wire = wire_, from = std::weak_ptr(alive_), url,
                                           answer] {
    const std::shared_ptr<SimTransport*> caller = from.lock();
    if (caller == nullptr) return;
    const auto found = wire->transports_.find(url);
    const std::shared_ptr<SimTransport*> callee =
        found == wire->transports_.end() ? nullptr : found->second.lock();
    const Time back = wire->Arrival(url, (*caller)->url_);
    if (callee == nullptr || (*callee)->accept_ == nullptr) {
      return wire->scheduler_->At(back, [answer] { answer(ConnectionRefused()); });
    }
    std::shared_ptr<Side> there = (*callee)->NewSide();
    std::shared_ptr<Side> here = (*caller)->NewSide();
    there->other_url = here->url;
    here->other_url = there->url;
    there->other = here;
    here->other = there;
    (*callee)->accepting_->Post(
        [callee = std::weak_ptr(callee), pipe = std::make_unique<End>(std::move(there))]() mutable {
          const std::shared_ptr<SimTransport*> open = callee.lock();
          if (open != nullptr && (*open)->accept_ != nullptr) (*open)->accept_(std::move(pipe));
        });
    wire->scheduler_->At(back, [answer, pipe = std::make_unique<End>(std::move(here))]() mutable {
      answer(std::move(pipe));
    });
  });
}

}  // namespace kv::sim
