#include "server/net/tls/handshaker.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <spdlog/spdlog.h>
#include <sys/socket.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <optional>
#include <utility>
#include <vector>

#include "base/runtime/event_loop.h"
#include "base/socket_address.h"
#include "base/status.h"

namespace kv::tls {
namespace {

constexpr char kHandshakeRecord = 22;  // The first byte of every TLS connection (RFC 8446 §5.1).
constexpr size_t kReceivedBytesMax = 64 << 10;
// How long a running handshake may hold its slot before it counts as stalled.
constexpr absl::Duration kSlotStallTimeout = absl::Seconds(1);
constexpr absl::Duration kSlotWaitTimeout = absl::Minutes(1);  // The longest wait for a slot.
constexpr absl::Duration kHandshakeTickInterval = absl::Milliseconds(100);
// The pseudo-address of outgoing handshakes. It keeps incoming handshakes from evicting them.
constexpr uint64_t kOutgoingAddress = UINT64_MAX;

// Whether `bytes` begin with a complete TLS record: type, version, length (RFC 8446 §5.1) and data.
bool HasWholeRecord(std::string_view bytes) {
  constexpr size_t kHeaderBytes = 5;
  if (bytes.size() < kHeaderBytes) return false;
  const size_t length =
      static_cast<uint8_t>(bytes[3]) * size_t{256} + static_cast<uint8_t>(bytes[4]);
  return bytes.size() >= kHeaderBytes + length;
}

void Remove(std::map<uint64_t, std::set<uint64_t>>& by_address, uint64_t address, uint64_t number) {
  by_address[address].erase(number);
  if (by_address[address].empty()) by_address.erase(address);
}

// Returns an error if a handshake that is waiting for a slot should be dropped. Uses poll(),
// because recv() can't report a closed connection while the ClientHello is still unread.
absl::Status CheckWaiting(int socket, size_t unread) {
  pollfd closed{.fd = socket, .events = POLLRDHUP, .revents = 0};
  if (poll(&closed, 1, 0) > 0) return absl::UnavailableError("connection closed by the remote end");
  if (unread <= Handshaker::kWaitingBytesMax) return absl::OkStatus();
  return absl::ResourceExhaustedError(
      "its ClientHello is too large to queue behind other handshakes");
}

}  // namespace

struct Handshaker::Handshake {
  Established connection;  // The stream is created when the handshake starts to run.
  Stream::Options options;
  bool plaintext_ok = false;
  absl::Duration deadline;
  Done done;
  RemoteAddress from = {.number = kOutgoingAddress};
  uint64_t number = 0;
  bool ready = false;
  bool has_sent = false;  // False for a load balancer's probe, which sends nothing.
  bool requested_slot = false;
  std::optional<absl::Duration> slot_since = {};  // The uptime at which it got its slot.
  size_t received = 0;
  std::string unsent = {};
  std::shared_ptr<void> watch = nullptr;  // It must be destroyed before the socket.

  bool is_outgoing() const { return !options.host.empty(); }
};

Handshaker::Handshaker(Runtime* runtime, const Credentials* credentials, const Options& options)
    : runtime_(runtime),
      credentials_(credentials),
      options_(options),
      loop_(runtime->NewLoop("tls-" + credentials->options().port)) {}

Handshaker::~Handshaker() { loop_->Stop(); }

void Handshaker::Accept(Descriptor socket, bool plaintext_ok, Done done) {
  RemoteAddress from = RemoteAddressOf(socket.get());
  Begin(std::make_unique<Handshake>(
      Handshake{.connection = {std::move(socket)},
                .options = {.disk = credentials_->disk(), .http2 = options_.http2},
                .plaintext_ok = plaintext_ok,
                .deadline = runtime_->Uptime() + options_.timeout,
                .done = std::move(done),
                .from = std::move(from)}));
}

void Handshaker::Connect(Descriptor socket, std::string host, size_t key, absl::Duration timeout,
                         Done done) {
  Begin(std::make_unique<Handshake>(
      Handshake{.connection = {std::move(socket)},
                .options = {.host = std::move(host), .key = key, .disk = credentials_->disk()},
                .deadline = runtime_->Uptime() + timeout,
                .done = std::move(done)}));
}

void Handshaker::Begin(std::unique_ptr<Handshake> handshake) {
  loop_->Post([this, handshake = std::move(handshake)]() mutable {
    const uint64_t number = ++last_number_;
    handshake->number = number;
    const int socket = handshake->connection.socket.get();
    const int on = 1;
    setsockopt(socket, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    handshake->watch = AsEventLoop(*loop_).Watch(socket, [this, number] { OnReady(number); });
    by_address_[handshake->from.number].insert(number);
    open_[number] = std::move(handshake);
    if (!tick_posted_) {
      tick_posted_ = true;
      loop_->PostAfter(kHandshakeTickInterval, [this] { Tick(); });
    }
    if (open_.size() > options_.open_max) MakeRoom();
  });
}

// Finds the client address with the most open handshakes, and drops its oldest handshake that has
// no slot. If all of them have slots, drops the oldest.
void Handshaker::MakeRoom() {
  const auto by_count_then_age = [](const auto& entry) {
    const auto& [address, open] = entry;
    return std::pair(address == kOutgoingAddress ? 0 : open.size(), UINT64_MAX - *open.begin());
  };
  const std::set<uint64_t>& numbers =
      std::ranges::max_element(by_address_, {}, by_count_then_age)->second;
  const auto without_slot =
      std::ranges::find_if(numbers, [this](uint64_t each) { return !open_.at(each)->slot_since; });
  Evict(without_slot != numbers.end() ? *without_slot : *numbers.begin(),
        ResourceExhausted("too many pending handshakes (limit {}), and this address has the most",
                          options_.open_max));
}

void Handshaker::Evict(uint64_t number, const absl::Status& reason) {
  if (options_.on_evicted) options_.on_evicted(open_.at(number)->from);
  End(number, reason);
}

void Handshaker::OnReady(uint64_t number) {
  const auto found = open_.find(number);
  if (found == open_.end() || found->second->ready) return;
  found->second->ready = true;
  ready_.Push({.item = number, .from = {.client = found->second->from.number}});
  if (run_posted_) return;
  run_posted_ = true;
  loop_->Post([this] { RunNext(); });
}

// Runs one handshake step and reposts itself, so that the loop sees new connections in between.
void Handshaker::RunNext() {
  if (ready_.empty()) {
    run_posted_ = false;
    return;
  }
  loop_->Post([this] { RunNext(); });
  const auto found = open_.find(ready_.Pop());
  if (found == open_.end()) return;
  Handshake& handshake = *found->second;
  handshake.ready = false;
  const absl::StatusOr<bool> complete = Advance(handshake);
  if (!complete.ok() || *complete) End(handshake.number, complete.status());
}

// Exchanges the pending handshake bytes with the socket. Returns whether the handshake is complete.
absl::StatusOr<bool> Handshaker::Advance(Handshake& handshake) {
  auto& [socket, stream] = handshake.connection;
  // Only peek here, because any bytes that follow the handshake must stay in the socket.
  std::array<char, 16 << 10> buffer;
  const ssize_t got = recv(socket.get(), buffer.data(), buffer.size(), MSG_PEEK);
  if (got == 0 || (got < 0 && errno != EAGAIN)) {
    return absl::UnavailableError("connection closed by the remote end");
  }
  std::string_view received(buffer.data(), static_cast<size_t>(std::max<ssize_t>(got, 0)));
  if (stream == nullptr) {
    if (!handshake.is_outgoing() && received.empty()) return false;
    handshake.has_sent = true;
    std::shared_ptr<const Context> context = credentials_->context();
    if (context == nullptr) return absl::UnavailableError("TLS keys are not loaded yet");
    if (!handshake.is_outgoing() && received.front() != kHandshakeRecord) {
      // A permitted plaintext connection needs no handshake, so it is complete at once.
      if (handshake.plaintext_ok && !credentials_->tls_required()) return true;
      return absl::UnauthenticatedError("it does not use TLS");
    }
    if (!handshake.is_outgoing()) {
      // Ask for a slot once the ClientHello is complete, or too large to leave in the socket.
      if (HasWholeRecord(received) || received.size() > kWaitingBytesMax) AskForSlot(handshake);
      if (!handshake.slot_since) {
        RETURN_IF_ERROR(CheckWaiting(socket.get(), received.size()));
        return false;
      }
      // Restart the stall timer, so that the client isn't blamed for this thread's backlog.
      handshake.slot_since = runtime_->Uptime();
    }
    stream = std::make_unique<Stream>(std::move(context), handshake.options);
  }
  const size_t offered = received.size();
  const absl::Status status = stream->Handshake(received);
  // After a failure, consume all input. Otherwise close() would send RST and lose the TLS alert.
  const size_t used = status.ok() ? offered - received.size() : offered;
  if (used > 0) {
    recv(socket.get(), buffer.data(), used, 0);
    OnReady(handshake.number);  // Run again, because the socket may hold more input.
  }
  handshake.received += used;
  std::string& unsent = handshake.unsent;
  unsent += stream->TakeOutput();
  const ssize_t sent = send(socket.get(), unsent.data(), unsent.size(), MSG_NOSIGNAL);
  if (sent > 0) unsent.erase(0, static_cast<size_t>(sent));
  RETURN_IF_ERROR(status);
  if (handshake.received <= kReceivedBytesMax) return stream->established() && unsent.empty();
  return ResourceExhausted("the handshake exceeds {} bytes", kReceivedBytesMax);
}

void Handshaker::AskForSlot(Handshake& handshake) {
  if (handshake.requested_slot) return;
  handshake.requested_slot = true;
  handshake.deadline = runtime_->Uptime() + kSlotWaitTimeout;
  waiting_[handshake.from.number].insert(handshake.number);
  FillSlots();
}

// Gives free slots to the waiting addresses in round-robin order, newest handshake first.
void Handshaker::FillSlots() {
  while (!waiting_.empty() && running_ < options_.running_max) {
    auto next = waiting_.upper_bound(last_served_);
    if (next == waiting_.end()) next = waiting_.begin();
    last_served_ = next->first;
    Handshake& handshake = *open_.at(*next->second.rbegin());
    Remove(waiting_, last_served_, handshake.number);
    ++running_;
    handshake.slot_since = runtime_->Uptime();
    handshake.deadline = runtime_->Uptime() + options_.timeout;
    OnReady(handshake.number);
  }
}

void Handshaker::End(uint64_t number, const absl::Status& result) {
  const std::unique_ptr<Handshake> handshake = std::move(open_.extract(number).mapped());
  handshake->watch.reset();
  Remove(by_address_, handshake->from.number, number);
  Remove(waiting_, handshake->from.number, number);
  if (handshake->slot_since) --running_;
  FillSlots();
  if (result.ok()) return std::move(handshake->done)(std::move(handshake->connection));

  std::move(handshake->done)(result);
  const bool is_probe = !handshake->has_sent && !absl::IsResourceExhausted(result);
  if (handshake->is_outgoing() || is_probe) return;
  if (!log_limits_[std::string(Message(result))].Allow(runtime_->Uptime())) return;
  spdlog::warn("TLS handshake with {} {} failed: {}", credentials_->options().port,
               handshake->from.text, Message(result));
}

void Handshaker::Tick() {
  const absl::Duration now = runtime_->Uptime();
  ready_.RemoveIf([this](uint64_t number) { return !open_.contains(number); });
  std::vector<uint64_t> late;
  std::vector<uint64_t> stalled;
  for (const auto& [number, handshake] : open_) {
    if (now >= handshake->deadline) {
      late.push_back(number);
    } else if (!handshake->ready &&
               now >= handshake->slot_since.value_or(now) + kSlotStallTimeout) {
      stalled.push_back(number);
    }
  }
  for (const uint64_t number : late) End(number, absl::DeadlineExceededError("timeout"));
  // Evict only if at least half the slots are stalled, because even a burst of legitimate clients
  // includes a few slow ones.
  if (2 * stalled.size() < options_.running_max) stalled.clear();
  for (const uint64_t number : stalled) {
    if (waiting_.empty()) break;
    Evict(number, absl::DeadlineExceededError("it stalled while other handshakes were waiting"));
  }
  tick_posted_ = !open_.empty();
  if (tick_posted_) loop_->PostAfter(kHandshakeTickInterval, [this] { Tick(); });
}

}  // namespace kv::tls
