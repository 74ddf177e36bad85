// The production implementation of Network: gRPC over HTTP/2, without the gRPC library.
//
//   PeerNetwork     implements Network; owns everything below
//   PeerPort        this process's identity, the known peers, and handshake validation
//   PeerLink        the outgoing Raft connection to one peer, and its send queue
//   PeerSessions    the incoming Raft connections
//   CallLink        the outgoing RPCs to one address, on a separate connection
//   CallTable       the handlers for incoming RPCs
//   snapshots.h     snapshot transfers, each on a separate connection
//   Connection      one gRPC stream on one Pipe: any thread sends, one loop reads
//   GrpcStream      gRPC framing, on the same Http2Endpoint as the client port
//   Pipe, Transport sockets with or without TLS, or their simulation
//
// README.md describes the protocol. Thread-safe.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "base/mutex.h"
#include "base/runtime/runtime.h"
#include "server/replica/network.h"
#include "server/replica/peers/transport.h"

namespace rocksdb {
class Env;
}

namespace kv {

class CallLink;
class CallTable;
class PeerLink;
class PeerPort;
class PeerSessions;
class SnapshotReceivers;

struct PeerNetworkOptions {
  std::vector<std::string> listen_urls;  // Peer URLs, or "host:port".
  std::string data_dir;                  // Received snapshots go into `data_dir`/incoming.
  rocksdb::Env* env = nullptr;
  // The size limit of each peer's send queue. An empty queue accepts a message of any size.
  size_t outbox_bytes_max = size_t{32} << 20;
  // The size limit of a message. It must exceed any entry, and raft::Options::max_append_bytes.
  size_t message_bytes_max = size_t{64} << 20;
  // How many bytes may be queued for a peer's socket. A heartbeat cannot overtake them.
  size_t send_buffer_bytes = size_t{128} << 10;
  // The memory limit for all incoming peer connections. When it is exceeded, the remote address
  // that uses the most memory loses its largest connection.
  size_t memory_bytes_max = size_t{256} << 20;
  std::string version;  // The version of this build, for the peers' logs.
  // Optional callbacks for the metrics. They run on any thread.
  std::function<void(MemberId peer, uint64_t bytes)> sent;
  std::function<void(MemberId peer, uint64_t bytes)> received;
  std::function<void(MemberId peer)> send_failed;     // A message was dropped.
  std::function<void(MemberId peer)> receive_failed;  // A malformed message was dropped.
  std::function<void(MemberId peer, absl::Duration took)> round_trip;  // Runs every few seconds.
  std::function<void(MemberId peer, bool connected)> connected;        // Runs at each change.
};

class PeerNetwork final : public Network {
 public:
  PeerNetwork(Runtime* runtime, std::unique_ptr<Transport> transport, PeerNetworkOptions options);
  ~PeerNetwork() override { Stop(); }

  // Opens the peer port. Error messages include the address.
  absl::Status Listen();
  // The bound port of the first listen URL, useful if the URL has port 0. Call Listen first.
  int port() const { return listening_port_; }
  // Closes all connections and fails all pending calls. No callback starts after it returns.
  void Stop();

  void Start(const LocalIdentity& self, Handlers handlers) override;
  void SetPeers(std::vector<PeerAddress> peers) override;
  void SetReplacedUrls(std::vector<std::string> urls) override;
  void Send(std::vector<raft::Envelope> envelopes) override;
  void SendSnapshot(raft::Envelope offer, Snapshot snapshot, SnapshotDone done) override;
  void Call(const std::string& address, const std::string& method, std::string request,
            absl::Duration timeout, CallDone done) override;
  void Handle(const std::string& method, Serve serve) override;

  // The peers to which this member is connected.
  std::vector<MemberId> Connected() const;

 private:
  std::shared_ptr<PeerLink> Link(MemberId member) const;  // Null if the member is unknown.
  std::map<MemberId, std::shared_ptr<PeerLink>> Links() const;
  void Probe();  // Measures the round trip to each peer.
  void SweepLater() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void Sweep();  // Fails the calls whose deadline has passed, and retires links with an old key.

  const std::shared_ptr<PeerPort> port_;
  const std::shared_ptr<PeerSessions> sessions_;
  const std::shared_ptr<SnapshotReceivers> downloads_;
  const std::shared_ptr<CallTable> table_;
  int listening_port_ = 0;

  mutable Mutex mutex_;
  bool stopped_ ABSL_GUARDED_BY(mutex_) = false;
  std::map<MemberId, std::shared_ptr<PeerLink>> links_ ABSL_GUARDED_BY(mutex_);
  std::map<std::string, std::shared_ptr<CallLink>> calls_ ABSL_GUARDED_BY(mutex_);
  // Links whose pre-shared TLS key is being rotated out. They get no new calls, and close once
  // their open calls have finished.
  std::vector<std::shared_ptr<CallLink>> retired_ ABSL_GUARDED_BY(mutex_);
  bool sweep_posted_ ABSL_GUARDED_BY(mutex_) = false;
};

}  // namespace kv
