#include "server/replica/peers/connection.h"

#include <array>
#include <utility>

#include "base/status.h"

namespace kv {
namespace {

constexpr size_t kReadBytes = 64 << 10;
constexpr int kReadsMax = 16;  // After this many reads, yield to the loop's other tasks.
constexpr size_t kOutputBytes = 64 << 10;

// A caller pings after receiving nothing for this long.
constexpr absl::Duration kPingDelay = absl::Seconds(2);
// How long the callee and the caller may each stay silent before the other end disconnects.
constexpr absl::Duration kCalleeSilenceTimeout = absl::Seconds(5);
constexpr absl::Duration kCallerSilenceTimeout = absl::Seconds(10);
// The time limit for receiving the request headers.
constexpr absl::Duration kMethodTimeout = absl::Seconds(10);
// While a message is arriving, the callee must get at least kReadBytes of it within this time.
constexpr absl::Duration kMessageTimeout = absl::Minutes(1);
// During a key rotation, a connection must be this old before it is reopened with the new key.
constexpr absl::Duration kReconnectAgeMin = absl::Seconds(2);

}  // namespace

Connection::Connection(Runtime* runtime, std::unique_ptr<Pipe> pipe, std::string_view method,
                       const Limits& limits, std::shared_ptr<Handler> handler,
                       std::string_view authority)
    : runtime_(runtime),
      send_buffer_bytes_(limits.send_buffer_bytes),
      opened_at_(runtime->Uptime()),
      pipe_(std::move(pipe)),
      stream_(method, limits.message_bytes, authority),
      last_input_(opened_at_),
      handler_(std::move(handler)) {}

Connection::Connection(Runtime* runtime, std::unique_ptr<Pipe> pipe, const Limits& limits,
                       HandlerFactory handler_factory, std::shared_ptr<api::MemoryBudget> budget)
    : runtime_(runtime),
      handler_factory_(std::move(handler_factory)),
      send_buffer_bytes_(limits.send_buffer_bytes),
      opened_at_(runtime->Uptime()),
      pipe_(std::move(pipe)),
      origin_(pipe_->origin()),
      stream_(GrpcStream::kCallee, limits.message_bytes),
      last_input_(opened_at_),
      budget_(std::move(budget)) {}

Connection::~Connection() {
  if (memory_ != nullptr) memory_->Add(-counted_bytes_);
}

bool Connection::ReadOn(std::shared_ptr<LoopHandle> loop) {
  if (budget_ != nullptr && memory_ == nullptr) {
    const auto shed = [self = weak_from_this()](const auto&) {
      if (const auto connection = self.lock()) connection->Abort();
    };
    memory_ = std::make_shared<api::ConnectionMemory>(budget_, origin_.number, shed);
    // Don't treat the peer as an anonymous client, because TLS (if enabled) has authenticated it.
    memory_->SetClient(origin_.number);
  }
  // Lock before calling Watch. Otherwise the new loop could run OnReady before `generation_` is
  // updated, and the event would be ignored as stale.
  MutexLock lock(mutex_);
  const uint64_t generation = generation_ + 1;
  if (!pipe_->Watch(loop, [self = shared_from_this(), generation] { self->OnReady(generation); })) {
    return false;
  }
  generation_ = generation;
  loop_ = std::move(loop);
  return true;
}

void Connection::OnReady(uint64_t generation) {
  const std::shared_ptr<Connection> self = shared_from_this();
  bool more = true;
  for (int reads = 0; more && reads < kReadsMax; ++reads) {
    more = Receive(generation);
    while (std::optional<Event> event = NextEvent(generation)) Handle(*std::move(event));
    if (memory_ != nullptr) UpdateMemoryUsage(generation);
  }
  if (more) Continue(generation);
}

void Connection::Continue(uint64_t generation) {
  std::shared_ptr<LoopHandle> loop;
  {
    MutexLock lock(mutex_);
    if (generation != generation_) return;
    loop = loop_;
  }
  loop->Post([self = shared_from_this(), generation] { self->OnReady(generation); });
}

void Connection::UpdateMemoryUsage(uint64_t generation) {
  int64_t bytes = 0;
  {
    MutexLock lock(mutex_);
    if (generation != generation_) return;
    bytes = static_cast<int64_t>(stream_.bytes() + output_.size() + pipe_->bytes());
  }
  const int64_t growth = bytes - counted_bytes_;
  counted_bytes_ = bytes;
  memory_->Add(growth);
}

// Reads once from the pipe into `stream_`. Returns whether there may be more to read.
bool Connection::Receive(uint64_t generation) {
  std::array<char, kReadBytes> buffer;  // NOLINT(cppcoreguidelines-pro-type-member-init)
  MutexLock lock(mutex_);
  if (generation != generation_ || error_) return false;
  const std::optional<size_t> received = pipe_->Read(buffer.data(), buffer.size());
  if (!received) {
    Fail(absl::UnavailableError("the connection was closed"));
    return false;
  }
  if (*received > 0) {
    last_input_ = runtime_->Uptime();
    pinged_ = false;
    absl::Status valid = stream_.Receive({buffer.data(), *received}, last_input_);
    if (!valid.ok()) Fail(std::move(valid));
  }
  Flush();
  return *received > 0;  // Read again even after a short read, because EOF may follow.
}

// Returns the next event for the handler. All received messages are delivered before kEnd, even if
// the connection has failed.
std::optional<Connection::Event> Connection::NextEvent(uint64_t generation) {
  MutexLock lock(mutex_);
  if (generation != generation_) return std::nullopt;
  if (!ended_ && stream_.accepted() && !accepted_) {
    accepted_ = true;
    if (is_caller()) return Event{.kind = Event::Kind::kAccepted};
    return Event{.kind = Event::Kind::kMethod, .message = stream_.method()};
  }
  if (!ended_) {
    if (paused_) return std::nullopt;
    if (handler_ != nullptr) {
      if (std::optional<std::string> message = stream_.Take()) {
        Flush();  // Sends the window update that Take may have queued.
        return Event{.kind = Event::Kind::kMessage, .message = *std::move(message)};
      }
    }
    if (wants_room_ && UnsentBytes() < send_buffer_bytes_) {
      wants_room_ = false;
      return Event{.kind = Event::Kind::kRoom};
    }
    if (stream_.closed()) return Event{.kind = Event::Kind::kEnd, .why = *stream_.closed()};
    if (error_) return Event{.kind = Event::Kind::kEnd, .why = *error_};
  }
  if (error_) pipe_->Unwatch();
  return std::nullopt;
}

void Connection::Handle(Event event) {
  switch (event.kind) {
    case Event::Kind::kMethod:
      handler_ = handler_factory_(*this, event.message);
      if (handler_ != nullptr) return;
      ended_ = true;
      return Close(
          Unimplemented("unknown method {}; connect to the member's client port (2379 by default), "
                        "not its peer port",
                        event.message));
    case Event::Kind::kAccepted:
      return handler_->OnAccepted();
    case Event::Kind::kMessage:
      return handler_->OnMessage(std::move(event.message));
    case Event::Kind::kRoom:
      if (handler_ != nullptr) handler_->OnRoom();
      return;
    case Event::Kind::kEnd:
      ended_ = true;
      if (handler_ != nullptr) std::exchange(handler_, nullptr)->OnEnd(event.why);
      if (is_caller()) Abort();
      return;
  }
}

void Connection::Send(std::string message) {
  MutexLock lock(mutex_);
  if (error_) return;
  stream_.Send(std::move(message));
  Flush();
}

void Connection::Close(const absl::Status& status) {
  MutexLock lock(mutex_);
  if (error_) return;
  stream_.Close(status);
  Flush();
}

void Connection::Abort() {
  MutexLock lock(mutex_);
  Fail(absl::CancelledError("the call was canceled"));
}

void Connection::Fail(absl::Status why) {
  if (error_) return;
  error_ = std::move(why);
  pipe_->Shut();
}

size_t Connection::UnsentBytes() const {
  return stream_.unsent_bytes() + output_.size() - written_;
}

bool Connection::has_room() const {
  MutexLock lock(mutex_);
  return UnsentBytes() < send_buffer_bytes_;
}

void Connection::Flush() {
  while (!error_) {
    if (written_ == output_.size()) {
      written_ = 0;
      output_ = stream_.Output(kOutputBytes);
      if (output_.empty()) break;
    }
    const std::optional<size_t> taken = pipe_->Write(std::string_view(output_).substr(written_));
    if (!taken) return Fail(absl::UnavailableError("the connection was closed"));
    if (*taken == 0) break;
    written_ += *taken;
  }
  if (UnsentBytes() >= send_buffer_bytes_) wants_room_ = true;
}

void Connection::Pause() {
  MutexLock lock(mutex_);
  paused_ = true;
}

void Connection::Resume() {
  uint64_t generation = 0;
  {
    MutexLock lock(mutex_);
    paused_ = false;
    generation = generation_;
  }
  Continue(generation);
}

bool Connection::outdated() const {
  MutexLock lock(mutex_);
  return pipe_->has_old_key() && runtime_->Uptime() - opened_at_ >= kReconnectAgeMin;
}

void Connection::Tick() {
  MutexLock lock(mutex_);
  if (error_) return;
  const absl::Duration now = runtime_->Uptime();
  const absl::Duration silence = now - last_input_;
  // kMessageTimeout applies only while a callee waits for the rest of a message. Restart its timer
  // at all other times, and whenever another kReadBytes have arrived.
  const bool awaits_rest_of_message = !is_caller() && !paused_ && stream_.within_message();
  if (!awaits_rest_of_message || stream_.received_bytes() - progress_bytes_ >= kReadBytes) {
    last_progress_ = now;
    progress_bytes_ = stream_.received_bytes();
  }
  if (absl::Status trusted = pipe_->Check(); !trusted.ok()) {
    Fail(std::move(trusted));
  } else if (silence >= (is_caller() ? kCalleeSilenceTimeout : kCallerSilenceTimeout)) {
    Fail(Unavailable("no response for {}",
                     absl::FormatDuration(absl::Trunc(silence, absl::Seconds(1)))));
  } else if (!is_caller() && !stream_.accepted() && now - opened_at_ >= kMethodTimeout) {
    Fail(MakeStatus(absl::StatusCode::kDeadlineExceeded, "no request headers received within {}",
                    absl::FormatDuration(kMethodTimeout)));
  } else if (now - last_progress_ >= kMessageTimeout) {
    Fail(absl::DeadlineExceededError("timed out receiving a message"));
  } else if (is_caller() && silence >= kPingDelay && !pinged_) {
    pinged_ = true;
    stream_.Ping();
    Flush();
  }
}

}  // namespace kv
