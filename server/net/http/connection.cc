#include "server/net/http/connection.h"

#include <linux/sockios.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <spdlog/spdlog.h>
#include <sys/epoll.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

#include <algorithm>
#include <utility>
#include <vector>

#include "base/status.h"
#include "server/net/http/http1_session.h"
#include "server/net/http/http2_session.h"
#include "server/net/http/loop.h"

namespace kv::api {
namespace {

constexpr int kReadsMax = 4;               // The most reads per connection and loop batch.
constexpr size_t kSendBytesMax = 1 << 20;  // The most output per connection and loop batch.
constexpr absl::Duration kClosingTimeout = absl::Seconds(1);
// Input is fed to the session in pieces of this size, so that a time slice can end between them.
// They are small because, with gzip, even one piece can expand to a maximum-size request.
constexpr size_t kPieceBytes = 2 << 10;
// The fixed memory of a socket, its HttpConnection and its session.
constexpr size_t kConnectionBytes = 16 << 10;
// The kernel's send queue is measured (CheckSocket) each time this many bytes have been sent, or
// more often if memory is short.
constexpr size_t kUncheckedBytes = 64 << 10;
// Buffered output counts as response memory only from this size up, so that small responses don't
// update the counters that all threads share.
constexpr size_t kLargeBufferBytes = 4 << 10;
// The minimum read rate. In each kReadRateInterval, a client must read at least kReadRateBytesMin
// and at least 1/kReadRateDivisor of its unread responses. That means 32 KiB a second, or fast
// enough to read everything in about a minute, whichever is more.
constexpr absl::Duration kReadRateInterval = CallSession::kStallTime;
constexpr int64_t kReadRateBytesMin = 64 << 10;
constexpr int64_t kReadRateDivisor = 32;
constexpr int kUnsentBytesMax = 64 << 10;
// If the socket buffers hold at least 1/8 of a connection's memory, Shed closes the connection
// instead of dropping one call.
constexpr int64_t kHeavySocketDivisor = 8;

size_t BytesIn(int socket, unsigned long queue) {  // NOLINT(google-runtime-int): ioctl's type.
  int bytes = 0;
  return ioctl(socket, queue, &bytes) == 0 ? static_cast<size_t>(bytes) : 0;
}

}  // namespace

HttpConnection::HttpConnection(HttpLoop* loop, tls::Established connection, Serves serves)
    : loop_(loop),
      socket_(std::move(connection)),
      peer_(RemoteAddressOf(fd())),
      serves_(serves),
      memory_(std::make_shared<ConnectionMemory>(
          loop->budget(), peer_.number,
          [this, event_loop = loop->event_loop()](std::shared_ptr<ConnectionMemory> memory) {
            event_loop->Post([this, memory = std::move(memory)] {
              // `this` may already be destroyed if the connection has closed, so ask `memory`.
              if (memory->open()) Shed();
            });
          })),
      ticked_at_(loop->now()),
      events_(EPOLLIN),
      close_at_(loop->now() + loop->options().handshake_timeout),
      watch_(
          loop->event_loop()->Watch(fd(), events_, [this](uint32_t events) { OnEvent(events); })) {
  // Limit unsent data, or the kernel would buffer megabytes for each slow reader.
  socket_.SetOption(IPPROTO_TCP, TCP_NOTSENT_LOWAT, kUnsentBytesMax);
  ++loop_->options().counts->connections;
  Recount();
}

void HttpConnection::OnEvent(uint32_t events) {
  if (stage_ == Stage::kClosed) return;
  if ((events & EPOLLERR) != 0) return Close();
  if ((events & (EPOLLIN | EPOLLHUP)) != 0) {
    if (has_more_input_) {
      ContinueLater();
    } else {
      Receive();
    }
  }
  if ((events & EPOLLOUT) != 0) SendSoon();
}

bool HttpConnection::idle() const { return session_ == nullptr || session_->idle(); }

bool HttpConnection::WantsInput() const {
  return stage_ == Stage::kClosing || session_ == nullptr || session_->wants_input();
}

void HttpConnection::ContinueLater() {
  if (continues_later_) return;
  continues_later_ = true;
  loop_->ContinueLater(this);
}

void HttpConnection::Continue() {
  continues_later_ = false;
  if (stage_ == Stage::kClosed) return;
  if (has_more_input_) {
    has_more_input_ = false;
    Receive();
  }
  if (has_more_output_) {
    has_more_output_ = false;
    Send();
  }
}

void HttpConnection::Receive() {
  std::vector<char>& buffer = loop_->in_buffer();
  const absl::Duration began = loop_->Clock();
  if (!unprocessed_.empty()) {
    if (!Process(std::exchange(unprocessed_, {}), began)) Close();
    return;
  }
  for (int reads = 0; reads < kReadsMax; ++reads) {
    std::string decrypted;
    const Socket::Input input = socket_.Read(buffer, decrypted);
    if (!Consume(input.bytes, began) || input.ended) return Close();
    // Stop if the socket is drained, the session wants no more input, or the time slice is used up.
    if (input.received < buffer.size() || !WantsInput() || has_more_input_) return;
  }
}

// Detects the HTTP version and feeds the session. Returns false if the connection must close.
bool HttpConnection::Consume(std::string_view received, absl::Duration began) {
  if (received.empty()) return true;
  std::string plain;
  if (session_ == nullptr) {
    constexpr std::string_view kHttp2Start = "PRI ";
    first_bytes_ += received;
    if (first_bytes_.size() < kHttp2Start.size()) return true;
    plain = std::exchange(first_bytes_, {});
    received = plain;
    const bool negotiated = tls() != nullptr && tls()->negotiated_http2();
    if ((negotiated || received.starts_with(kHttp2Start)) && !loop_->methods().empty()) {
      session_ = std::make_shared<Http2Session>(loop_, this);
    } else {
      session_ = std::make_shared<Http1Session>(loop_, this);
    }
  }
  return Process(received, began);
}

// Feeds the session until the time slice is used up. Returns false if the connection must close.
bool HttpConnection::Process(std::string_view plain, absl::Duration began) {
  if (stage_ != Stage::kOpen) return true;
  SendSoon();
  do {
    const std::string_view piece = plain.substr(0, kPieceBytes);
    if (!session_->Receive(piece)) return false;
    plain.remove_prefix(piece.size());
    // Run the callbacks for stream messages now, so that they count against this time slice.
    loop_->RunDeferredInTimeSlice(began);
    has_more_input_ = loop_->TimeSliceUsedUp(began);
    if (plain.empty() || closed()) return true;
  } while (!has_more_input_);
  unprocessed_ = plain;
  ContinueLater();
  return true;
}

// Returns how many bytes the kernel took, or nullopt if the connection must close.
std::optional<size_t> HttpConnection::SendNext() {
  if (socket_.unsent_bytes() > 0) return socket_.Flush();
  std::string& out = loop_->out_buffer();
  out.clear();
  if (!session_->FillOutput()) return std::nullopt;
  return socket_.Write(out, /*last=*/tls() != nullptr && session_->finished());
}

void HttpConnection::SendSoon() {
  if (has_more_output_ || sending_soon_) return;
  sending_soon_ = true;
  loop_->SendSoon(this);
}

void HttpConnection::Send() {
  sending_soon_ = false;
  if (stage_ != Stage::kOpen || session_ == nullptr) return;
  const absl::Duration began = loop_->Clock();
  size_t total = 0;
  bool blocked = false;
  while (!blocked) {
    has_more_output_ = total >= kSendBytesMax || (total > 0 && loop_->TimeSliceUsedUp(began));
    if (has_more_output_) {
      ContinueLater();
      break;
    }
    const std::optional<size_t> sent = SendNext();
    if (!sent) return Close();
    total += *sent;
    blocked = socket_.unsent_bytes() > 0;
    if (*sent == 0) break;
  }
  if (socket_.unsent_bytes() == 0 && session_->finished()) {
    // Half-close the socket, and give the client a moment to read the rest and close its side.
    stage_ = Stage::kClosing;
    CloseAt(loop_->now() + kClosingTimeout);
    shutdown(fd(), SHUT_WR);
  }
  sent_bytes_ += total;
  const bool memory_is_tight = loop_->budget()->has_many_responses();
  if (blocked || sent_bytes_ >= (memory_is_tight ? kLargeBufferBytes : kUncheckedBytes)) {
    CheckSocket();
  }
  Recount();
  const uint32_t events = (WantsInput() ? EPOLLIN : 0U) | (blocked ? EPOLLOUT : 0U);
  if (events != events_) {
    events_ = events;
    watch_->SetEvents(events);
  }
}

// Measures the kernel's socket queues, to learn how much output the client has received since the
// last check and how much memory the queues hold.
void HttpConnection::CheckSocket() {
  const size_t unread = BytesIn(fd(), SIOCOUTQ);
  const size_t outstanding = unread_bytes_ + sent_bytes_;
  const size_t delivered = outstanding - std::min(unread, outstanding);
  progress_bytes_ += static_cast<int64_t>(delivered);
  unread_bytes_ = unread;
  sent_bytes_ = 0;
  queued_input_bytes_ = WantsInput() ? 0 : BytesIn(fd(), SIOCINQ);
}

void HttpConnection::Recount() {
  const size_t output = socket_.unsent_bytes() + unread_bytes_ + sent_bytes_;
  const auto large = static_cast<int64_t>(output < kLargeBufferBytes ? 0 : output);
  memory_->ResizeResponse(std::exchange(large_output_bytes_, large), large);
  const size_t bytes = kConnectionBytes + socket_.bytes() + unprocessed_.size() + unread_bytes_ +
                       queued_input_bytes_ + sent_bytes_ +
                       (session_ == nullptr ? 0 : session_->bytes());
  loop_->Recount(*memory_, std::exchange(held_bytes_, bytes), bytes);
}

void HttpConnection::Tick() {
  if (loop_->now() >= close_at_) {
    if (stage_ == Stage::kClosing) return Close();
    return Abort();
  }
  if (tls() != nullptr && stage_ == Stage::kOpen) {
    const absl::Status trusted = socket_.tls()->Recheck(loop_->options().tls->context());
    if (!trusted.ok()) {
      spdlog::info("closed connection from client {}: {}", peer_.text, Message(trusted));
      return Abort();
    }
  }
  if (stage_ != Stage::kOpen || session_ == nullptr) return;
  if (unread_bytes_ + sent_bytes_ > 0 || !WantsInput()) {
    CheckSocket();
    Recount();
  }
  // Cap the elapsed time, because a late tick means that this loop stalled, not the client.
  const absl::Duration elapsed = std::min(loop_->now() - ticked_at_, kReadRateInterval / 2);
  ticked_at_ = loop_->now();
  slow_for_ += elapsed;
  // Report a client whose responses have been waiting for memory for a long time.
  starved_for_ = memory_->TakeWaited() ? starved_for_ + elapsed : absl::ZeroDuration();
  if (starved_for_ >= RecentRejections::kLongWait) {
    starved_for_ = absl::ZeroDuration();
    Report(RecentRejections::Kind::kDelayed, "client memory");
  }
  const CallSession::Unsent unsent = session_->Tick();
  const bool has_unread_output = unsent.any || unread_bytes_ > 0;
  const int64_t required_bytes =
      std::max(kReadRateBytesMin, memory_->response_bytes() / kReadRateDivisor);
  if (!has_unread_output || progress_bytes_ >= required_bytes) {
    progress_bytes_ = 0;
    slow_for_ = absl::ZeroDuration();
  }
  // A client is a slow reader if it stays below the minimum rate, or if over half of its unread
  // response bytes are on streams that it has stopped reading.
  memory_->SetKeepsReading(slow_for_ < kReadRateInterval &&
                           unsent.stalled_bytes <= memory_->response_bytes() / 2);
}

void HttpConnection::Report(RecentRejections::Kind kind, std::string_view limit) const {
  const ClientName client{peer_.text, peer_.port, session_ == nullptr ? "" : session_->user()};
  loop_->options().counts->rejections.Add(kind, limit, client, loop_->now());
}

void HttpConnection::Shed() {
  using enum ConnectionMemory::Reason;
  const ConnectionMemory::Reason reason = memory_->reason();
  // Spare the connection if, since it was picked, its client has authenticated or enough memory has
  // been freed.
  if (reason == kAnonymous && !memory_->anonymous()) return memory_->OnShed();
  if (reason == kLargestHolder && !loop_->budget()->under_pressure()) return memory_->OnShed();
  ++loop_->options().counts->shed;
  if (reason != kLargestHolder) {
    ReportRejection(reason == kSlowReader ? "slow readers" : "unauthenticated clients");
    return Abort();  // Clients reconnect and retry after a connection reset.
  }
  ReportRejection("client memory");
  const auto buffered = static_cast<int64_t>(socket_.unsent_bytes() + unread_bytes_);
  const bool socket_holds_much = buffered >= memory_->bytes() / kHeavySocketDivisor;
  if (socket_holds_much || stage_ != Stage::kOpen || session_ == nullptr || !session_->Shed()) {
    return Abort();
  }
  SendSoon();
  memory_->OnShed();
}

void HttpConnection::AskToReconnect() {
  if (session_ == nullptr || stage_ != Stage::kOpen) return;
  session_->AskToReconnect();
  SendSoon();
}

void HttpConnection::Drain(absl::Duration grace) {
  if (session_ == nullptr) return Close();
  if (stage_ != Stage::kOpen) return;
  session_->Drain(grace);
  SendSoon();
}

void HttpConnection::Close() {
  if (stage_ == Stage::kClosed) return;
  stage_ = Stage::kClosed;
  socket_.Shut();
  if (session_ != nullptr) session_->OnClose();
  memory_->ResizeResponse(std::exchange(large_output_bytes_, 0), 0);
  loop_->Recount(*memory_, std::exchange(held_bytes_, 0), 0);
  memory_->Close();
  --loop_->options().counts->connections;
  loop_->ConnectionClosed();
}

void HttpConnection::Abort() {
  constexpr linger kDropUnread{.l_onoff = 1, .l_linger = 0};
  setsockopt(fd(), SOL_SOCKET, SO_LINGER, &kDropUnread, sizeof kDropUnread);
  Close();
}

}  // namespace kv::api
