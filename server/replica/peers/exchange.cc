#include "server/replica/peers/exchange.h"

#include <spdlog/spdlog.h>

#include <utility>

#include "base/status.h"
#include "proto/internal/parse.h"
#include "proto/internal/peer.pb.h"
#include "server/replica/peer_codec.h"

namespace kv {
namespace {

namespace pb = kvd::internal;

// The delay before redialing after a lost connection. It is short, because a refused redial shows
// that the peer is down and so speeds up a failover. It is not zero, because a dying process needs
// time to close its port.
constexpr absl::Duration kRedialLostDelay = absl::Milliseconds(20);
constexpr absl::Duration kRedialDelay = absl::Milliseconds(100);
constexpr absl::Duration kRedialRefusedDelay = absl::Milliseconds(300);
constexpr absl::Duration kHandshakeTimeout = absl::Seconds(2);
// An unreachable peer is logged only after this time, because members do not start all at once.
constexpr absl::Duration kUnreachableLogDelay = absl::Seconds(5);

// Moves envelopes from the front of `queue` to `batch`, until `bytes` has reached `target_bytes`.
void FillBatch(std::deque<raft::Envelope>& queue, size_t target_bytes, pb::EnvelopeBatch& batch,
               size_t& bytes) {
  while (!queue.empty() && bytes < target_bytes) {
    bytes += EnvelopeBytes(queue.front());
    EncodeEnvelope(queue.front(), batch.add_envelopes());
    queue.pop_front();
  }
}

}  // namespace

bool Outbox::Add(std::vector<raft::Envelope>& envelopes, const PeerNetworkOptions& options) {
  bool all_queued = true;
  for (raft::Envelope& envelope : envelopes) {
    const size_t bytes = EnvelopeBytes(envelope);
    if (bytes_ > 0 && bytes_ + bytes > options.outbox_bytes_max) {
      if (options.send_failed) options.send_failed(envelope.to);
      all_queued = false;
      continue;
    }
    bytes_ += bytes;
    const bool is_append = std::holds_alternative<raft::Append>(envelope.message);
    std::deque<raft::Envelope>& queue = is_append ? appends_ : high_priority_;
    queue.push_back(std::move(envelope));
  }
  return all_queued;
}

template <typename Message>
void Outbox::Send(MemberId to, Connection& connection, const PeerNetworkOptions& options) {
  while (bytes_ > 0 && connection.has_room()) {
    Message message;
    size_t bytes = 0;
    // Limit the batch to about `send_buffer_bytes`, because the next heartbeat must wait behind it.
    FillBatch(high_priority_, options.send_buffer_bytes, *message.mutable_batch(), bytes);
    FillBatch(appends_, options.send_buffer_bytes, *message.mutable_batch(), bytes);
    bytes_ -= bytes;
    std::string encoded = message.SerializeAsString();
    if (options.sent) options.sent(to, encoded.size());
    connection.Send(std::move(encoded));
  }
}

class PeerLink::Stream final : public Connection::Handler {
 public:
  Stream(std::weak_ptr<PeerLink> link, uint64_t attempt)
      : link_(std::move(link)), attempt_(attempt) {}

  void OnMessage(std::string bytes) override {
    const std::shared_ptr<PeerLink> link = link_.lock();
    pb::FromPeer message;
    if (link == nullptr || !ParseFromPeer(bytes, message)) return;
    if (message.has_handshake()) link->OnHandshake(attempt_, message.handshake());
    if (message.has_batch() && link->connected()) link->port_->Deliver(link->id_, message.batch());
  }
  void OnRoom() override {
    if (const auto link = link_.lock()) link->Pump();
  }
  void OnEnd(const absl::Status& why) override {
    if (const auto link = link_.lock()) link->OnEnd(attempt_, why);
  }

 private:
  const std::weak_ptr<PeerLink> link_;
  const uint64_t attempt_;
};

PeerLink::PeerLink(std::shared_ptr<PeerPort> port, std::shared_ptr<PeerSessions> sessions,
                   PeerAddress peer)
    : port_(std::move(port)),
      sessions_(std::move(sessions)),
      id_(peer.id),
      node_uuid_(peer.node_uuid),
      peer_(std::move(peer)),
      unreachable_since_(port_->runtime()->Uptime()) {}

void PeerLink::Open() {
  uint64_t attempt = 0;
  std::string target;
  {
    MutexLock lock(mutex_);
    if (closed_ || current_attempt_ != 0 || NextUrl().empty() || port_->stopping()) return;
    attempt = ++attempt_count_;
    current_attempt_ = attempt;
    dialed_ = peer_;
    url_ = NextUrl();
    absl::StatusOr<std::string> found = DialTarget(url_);
    if (!found.ok()) {
      Report(std::string(Message(found.status())));
      return TryNextUrl(kRedialRefusedDelay);
    }
    target = *std::move(found);
  }
  port_->Dial(target, kExchangeMethod, std::make_shared<Stream>(weak_from_this(), attempt),
              [self = weak_from_this(), attempt](auto connection) {
                if (const auto link = self.lock()) link->OnDialed(attempt, std::move(connection));
              });
}

void PeerLink::OnDialed(uint64_t attempt, absl::StatusOr<std::shared_ptr<Connection>> connection) {
  if (connection.status() == ConnectionRefused()) OnRefused();
  PeerAddress dialed;
  {
    MutexLock lock(mutex_);
    if (current_attempt_ != attempt) return;
    if (!connection.ok()) return FailAttempt(connection.status());
    connection_ = *connection;
    dialed = dialed_;
  }
  pb::ToPeer handshake;
  port_->FillHandshake(&dialed, handshake.mutable_handshake());
  (*connection)->Send(handshake.SerializeAsString());
  port_->ReadForReplica(**connection);
  port_->loop().PostAfter(kHandshakeTimeout, [self = weak_from_this(), attempt] {
    const std::shared_ptr<PeerLink> link = self.lock();
    if (link == nullptr) return;
    MutexLock lock(link->mutex_);
    if (link->current_attempt_ == attempt && !link->accepted_) {
      link->FailAttempt(absl::UnavailableError("handshake timed out"));
    }
  });
}

void PeerLink::OnHandshake(uint64_t attempt, const pb::HandshakeAnswer& answer) {
  PeerAddress dialed;
  std::string url;
  {
    MutexLock lock(mutex_);
    if (current_attempt_ != attempt || accepted_) return;
    dialed = dialed_;
    url = url_;
  }
  const std::string refusal = port_->CheckAnswer(dialed, url, answer);
  if (refusal.empty()) {
    bool replaced = false;
    {
      MutexLock lock(mutex_);
      replaced = current_attempt_ != attempt;
      if (!replaced) {
        accepted_ = true;
        last_logged_error_.clear();
      }
    }
    if (replaced) return port_->LinkLost(id_);
    spdlog::info("connected to member {:x} ({})", id_, answer.self().name());
    return port_->PeerIdentified(answer.self());
  }
  // The handshake failed, for example because the peer has restarted and is not ready yet.
  OnRefused();
  MutexLock lock(mutex_);
  if (current_attempt_ != attempt) return;
  Report(refusal);
  TryNextUrl(kRedialRefusedDelay);
}

void PeerLink::OnEnd(uint64_t attempt, const absl::Status& why) {
  {
    MutexLock lock(mutex_);
    if (current_attempt_ != attempt) return;
    if (!accepted_) return FailAttempt(why);
    Disconnect();
    unreachable_since_ = port_->runtime()->Uptime();
  }
  spdlog::warn("lost the connection to member {:x}: {}", id_, Message(why));
  port_->LinkLost(id_);
  port_->PeerLost(id_);
  DialLater(kRedialLostDelay);
}

// Reports the peer as down after a refused connection or handshake. Does nothing while another
// connection with the peer is open, because that one may still hold unread messages.
void PeerLink::OnRefused() {
  if (connected() || sessions_->Has(id_)) return;
  if (const auto handlers = port_->handlers()) handlers->peer_down(id_);
}

void PeerLink::FailAttempt(const absl::Status& why) {
  const bool long_outage = port_->runtime()->Uptime() - unreachable_since_ >= kUnreachableLogDelay;
  if (long_outage) Report(std::string(Message(why)));
  TryNextUrl(kRedialDelay);
}

void PeerLink::TryNextUrl(absl::Duration delay) {
  Disconnect();
  ++next_url_;
  DialLater(delay);
}

void PeerLink::DialLater(absl::Duration delay) {
  port_->loop().PostAfter(delay, [self = weak_from_this()] {
    if (const auto link = self.lock()) link->Open();
  });
}

void PeerLink::Report(const std::string& why) {
  if (last_logged_error_ == why) return;
  last_logged_error_ = why;
  port_->Warn(fmt::format("cannot connect to member {:x} at {}: {}", id_, url_, why));
}

void PeerLink::UpdateAddress(const PeerAddress& peer) {
  {
    MutexLock lock(mutex_);
    if (peer == peer_) return;
    peer_ = peer;
    next_url_ = 0;
    if (accepted_) return;
    Disconnect();
  }
  Open();
}

void PeerLink::Close() {
  bool lost = false;
  {
    MutexLock lock(mutex_);
    closed_ = true;
    lost = accepted_;
    Disconnect();
  }
  if (lost) port_->LinkLost(id_);
}

PeerAddress PeerLink::peer() const {
  MutexLock lock(mutex_);
  return peer_;
}

std::string PeerLink::url() const {
  MutexLock lock(mutex_);
  return accepted_ ? url_ : NextUrl();
}

std::string PeerLink::NextUrl() const {
  const std::vector<std::string> urls = peer_.AllUrls();
  return urls.empty() ? "" : urls[next_url_ % urls.size()];
}

bool PeerLink::connected() const {
  MutexLock lock(mutex_);
  return accepted_;
}

bool PeerLink::Send(std::vector<raft::Envelope>& envelopes) {
  bool first_overflow = false;
  {
    MutexLock lock(mutex_);
    if (!accepted_) return false;
    const bool dropped = !outbox_.Add(envelopes, port_->options());
    first_overflow = dropped && !overflowed_;
    if (dropped) overflowed_ = true;
    SendQueued();
  }
  if (first_overflow) {
    spdlog::warn(
        "dropping messages to member {:x}: the send queue is full because the member or the "
        "network is too slow",
        id_);
    port_->PeerLost(id_);
  }
  return true;
}

void PeerLink::Pump() {
  MutexLock lock(mutex_);
  SendQueued();
}

void PeerLink::SendQueued() {
  if (accepted_) outbox_.Send<pb::ToPeer>(id_, *connection_, port_->options());
  if (outbox_.empty()) overflowed_ = false;
}

void PeerLink::Disconnect() {
  current_attempt_ = 0;
  accepted_ = false;
  if (connection_ != nullptr) connection_->Abort();
  connection_.reset();
  outbox_ = {};
}

class PeerSessions::Session final : public Connection::Handler {
 public:
  Session(std::shared_ptr<PeerSessions> sessions, Connection& connection)
      : sessions_(std::move(sessions)), connection_(connection) {}

  void OnMessage(std::string bytes) override {
    pb::ToPeer message;
    if (!ParseFromPeer(bytes, message)) return connection_.Abort();
    if (peer_ == 0) return OnHandshake(message);
    if (message.has_batch()) sessions_->port_->Deliver(peer_, message.batch());
  }
  void OnRoom() override {
    MutexLock lock(sessions_->mutex_);
    const auto found = sessions_->sessions_.find(peer_);
    if (found == sessions_->sessions_.end()) return;
    auto& [connection, outbox] = found->second;
    outbox.Send<pb::FromPeer>(peer_, *connection, sessions_->port_->options());
  }
  void OnEnd(const absl::Status&) override {
    connection_.Close(absl::OkStatus());
    {
      MutexLock lock(sessions_->mutex_);
      const auto newest = sessions_->sessions_.find(peer_);
      if (newest == sessions_->sessions_.end() || newest->second.connection.get() != &connection_)
        return;
      sessions_->sessions_.erase(newest);
    }
    // Report the loss even if PeerLink already has, because messages on this incoming connection
    // may have made the peer look alive again.
    sessions_->port_->PeerLost(peer_);
  }

 private:
  void OnHandshake(const pb::ToPeer& message) {
    PeerPort& port = *sessions_->port_;
    pb::FromPeer reply;
    pb::HandshakeAnswer* answer = reply.mutable_handshake();
    port.FillHandshake(nullptr, answer->mutable_self());
    port.FillObservation(message.handshake(), answer);
    answer->set_refusal(message.has_handshake() ? port.CheckHandshake(message.handshake())
                                                : "the first message must be a handshake");
    connection_.Send(reply.SerializeAsString());
    if (!answer->refusal().empty()) {
      port.Warn(fmt::format("rejected a connection from {}: {}", connection_.origin().text,
                            answer->refusal()));
      port.ReportIfForeign(message.handshake());
      return connection_.Close(absl::OkStatus());
    }
    peer_ = message.handshake().member_id();
    // Register this connection. After the swap, `older` holds the peer's previous one, if any.
    Route older{.connection = connection_.shared_from_this()};
    {
      MutexLock lock(sessions_->mutex_);
      std::swap(older, sessions_->sessions_[peer_]);
    }
    if (older.connection != nullptr) older.connection->Abort();
    port.PeerIdentified(message.handshake());
    port.ReadForReplica(connection_);
  }

  const std::shared_ptr<PeerSessions> sessions_;
  Connection& connection_;  // The connection owns this handler.
  MemberId peer_ = 0;       // 0 until a handshake is accepted.
};

std::shared_ptr<Connection::Handler> PeerSessions::Accept(Connection& connection) {
  return std::make_shared<Session>(shared_from_this(), connection);
}

void PeerSessions::Send(MemberId to, std::vector<raft::Envelope>& envelopes) {
  const PeerNetworkOptions& options = port_->options();
  MutexLock lock(mutex_);
  if (const auto found = sessions_.find(to); found != sessions_.end()) {
    auto& [connection, outbox] = found->second;
    outbox.Add(envelopes, options);
    outbox.Send<pb::FromPeer>(to, *connection, options);
  } else if (options.send_failed) {
    for (const raft::Envelope& dropped : envelopes) options.send_failed(dropped.to);
  }
}

bool PeerSessions::Has(MemberId peer) {
  MutexLock lock(mutex_);
  return sessions_.contains(peer);
}

void PeerSessions::Clear() {
  // Declared before the lock, so that the sessions are destroyed after it is released.
  std::map<MemberId, Route> sessions;
  MutexLock lock(mutex_);
  sessions.swap(sessions_);
}

}  // namespace kv
