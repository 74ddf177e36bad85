// Transports Raft messages. PeerLink is this member's outgoing connection to a peer, and
// PeerSessions holds the incoming connections. The raft loop reads both kinds.
#pragma once

#include <deque>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "base/mutex.h"
#include "server/replica/peers/connection.h"
#include "server/replica/peers/peer_port.h"

namespace kvd::internal {
class HandshakeAnswer;
}  // namespace kvd::internal

namespace kv {

class PeerSessions;

inline constexpr std::string_view kExchangeMethod = "/kvd.internal.Peer/Exchange";

// The send queue of one connection. Append messages stay in order, because the follower would
// otherwise reject them. All other Raft messages are sent ahead of them. Not thread-safe.
class Outbox {
 public:
  // Returns false if it has dropped envelopes because the queue is full.
  bool Add(std::vector<raft::Envelope>& envelopes, const PeerNetworkOptions& options);
  // Sends queued envelopes while the connection has room. `Message` is the protobuf that carries
  // them: ToPeer on an outgoing connection, and FromPeer on an incoming one.
  template <typename Message>
  void Send(MemberId to, Connection& connection, const PeerNetworkOptions& options);
  bool empty() const { return bytes_ == 0; }

 private:
  std::deque<raft::Envelope> high_priority_;
  std::deque<raft::Envelope> appends_;
  size_t bytes_ = 0;  // The size of both queues.
};

// Sends envelopes to one peer, and reconnects whenever necessary until Close. Thread-safe.
class PeerLink : public std::enable_shared_from_this<PeerLink> {
 public:
  PeerLink(std::shared_ptr<PeerPort> port, std::shared_ptr<PeerSessions> sessions,
           PeerAddress peer);

  void Open();
  void Close();  // A closed link cannot be opened again.
  // Sets the peer's new URLs. An established connection stays open, because the peer may still be
  // running at its old address.
  void UpdateAddress(const PeerAddress& peer);
  // Returns false and leaves `envelopes` unchanged if there is no connection.
  bool Send(std::vector<raft::Envelope>& envelopes);
  bool connected() const;
  const std::string& node_uuid() const { return node_uuid_; }
  PeerAddress peer() const;
  std::string url() const;  // The connected URL, or the next one to try. Empty if none is known.

 private:
  class Stream;

  void DialLater(absl::Duration delay);
  void OnDialed(uint64_t attempt, absl::StatusOr<std::shared_ptr<Connection>> connection);
  void OnHandshake(uint64_t attempt, const kvd::internal::HandshakeAnswer& answer);
  void OnEnd(uint64_t attempt, const absl::Status& why);
  void OnRefused() ABSL_LOCKS_EXCLUDED(mutex_);
  // Ends a failed attempt and tries the next URL. Logs `why` if the outage has lasted a while.
  void FailAttempt(const absl::Status& why) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  // Tries the next URL after `delay`.
  void TryNextUrl(absl::Duration delay) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  // Logs why the peer cannot be reached, unless it was logged already.
  void Report(const std::string& why) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void Pump();
  void SendQueued() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  // Ends the connection or the attempt, and drops the queued envelopes.
  void Disconnect() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  std::string NextUrl() const ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);

  const std::shared_ptr<PeerPort> port_;
  const std::shared_ptr<PeerSessions> sessions_;
  const MemberId id_;
  const std::string node_uuid_;

  mutable Mutex mutex_;
  PeerAddress peer_ ABSL_GUARDED_BY(mutex_);
  bool closed_ ABSL_GUARDED_BY(mutex_) = false;
  size_t next_url_ ABSL_GUARDED_BY(mutex_) = 0;  // Index of the next URL to be tried.
  // The number of the connection attempt that is running or has succeeded, or 0 if there is none.
  uint64_t current_attempt_ ABSL_GUARDED_BY(mutex_) = 0;
  uint64_t attempt_count_ ABSL_GUARDED_BY(mutex_) = 0;
  PeerAddress dialed_ ABSL_GUARDED_BY(mutex_);  // The peer that the current attempt calls.
  std::string url_ ABSL_GUARDED_BY(mutex_);     // The URL that the current attempt calls.
  std::shared_ptr<Connection> connection_ ABSL_GUARDED_BY(mutex_);
  bool accepted_ ABSL_GUARDED_BY(mutex_) = false;  // Both sides accepted the handshake.
  // When the last connection was lost or, if there has been none, when this link was created.
  absl::Duration unreachable_since_ ABSL_GUARDED_BY(mutex_);
  // The last connection error that was logged.
  std::string last_logged_error_ ABSL_GUARDED_BY(mutex_);

  Outbox outbox_ ABSL_GUARDED_BY(mutex_);
  bool overflowed_ ABSL_GUARDED_BY(mutex_) = false;
};

// The incoming connections from peers. Only each peer's newest connection is kept. Thread-safe.
class PeerSessions : public std::enable_shared_from_this<PeerSessions> {
 public:
  explicit PeerSessions(std::shared_ptr<PeerPort> port) : port_(std::move(port)) {}

  std::shared_ptr<Connection::Handler> Accept(Connection& connection);
  // Sends on the incoming connection from `to`, as a fallback while the PeerLink is down. Drops the
  // envelopes if there is no such connection, or if its Outbox is full.
  void Send(MemberId to, std::vector<raft::Envelope>& envelopes);
  bool Has(MemberId peer);
  void Clear();  // Call it when the network stops.

 private:
  class Session;
  struct Route {
    std::shared_ptr<Connection> connection;
    Outbox outbox = Outbox();
  };

  const std::shared_ptr<PeerPort> port_;
  Mutex mutex_;
  std::map<MemberId, Route> sessions_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv
