// The state that a PeerNetwork's connections share: this process's identity, the known peers,
// handshake validation, and the threads. It is reference-counted, because connections may outlive
// the network. Thread-safe.
#pragma once

#include <atomic>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/mutex.h"
#include "base/runtime/loop_handle.h"
#include "server/net/http/client_memory.h"
#include "server/replica/peers/connection.h"
#include "server/replica/peers/peer_network.h"
#include "server/replica/peers/transport.h"

namespace kvd::internal {
class EnvelopeBatch;
class Handshake;
class HandshakeAnswer;
}  // namespace kvd::internal

namespace kv {

class PeerPort {
 public:
  PeerPort(Runtime* runtime, std::unique_ptr<Transport> transport, PeerNetworkOptions options);

  void Start(const LocalIdentity& self, Network::Handlers handlers);
  void SetPeers(const std::vector<PeerAddress>& peers);
  void SetReplacedUrls(std::vector<std::string> urls);
  // Closes all connections and stops the loops.
  void Stop();
  bool stopping() const { return stopping_; }

  // Accepts calls at `url`. Returns the bound port.
  absl::StatusOr<int> Listen(const std::string& url,
                             const Connection::HandlerFactory& handler_factory);
  // Opens a new connection to `target` for the RPC `method`, and passes it or an error to the
  // callback on loop(). Nothing has been sent by then, and nothing is read before ReadOn.
  using Dialed = absl::AnyInvocable<void(absl::StatusOr<std::shared_ptr<Connection>>) &&>;
  void Dial(const std::string& target, std::string_view method,
            std::shared_ptr<Connection::Handler> handler, Dialed done);
  // Starts reading `connection` on the replica's loop, or on loop() if the replica has none.
  void ReadForReplica(Connection& connection);

  // Logs a warning, suppressing duplicates for ten seconds.
  void Warn(std::string_view message);

  // Fills in this process's handshake. `dialed` is the peer being called, or null when answering.
  void FillHandshake(const PeerAddress* dialed, kvd::internal::Handshake* handshake) const;
  // Validates an incoming handshake. Returns the reason to reject it, or "" to accept it.
  std::string CheckHandshake(const kvd::internal::Handshake& theirs) const;
  // Adds the peer's acknowledged log index and newest boot epoch (start count) to `answer`, so that
  // the peer can detect that its own data is stale. Adds nothing while another process with the
  // same member ID is connected. In that case the peer is a duplicate running on a copy of the
  // disk, and it would wrongly advise the operator to remove the healthy member.
  void FillObservation(const kvd::internal::Handshake& theirs,
                       kvd::internal::HandshakeAnswer* answer) const;
  // Validates a handshake response. Returns the reason to reject it, or "" to accept it. After an
  // acceptance, call LinkLost when the connection ends. If the peer is trusted at `url`, this also
  // records its boot epoch, and calls `on_stale_disk` if the response proves that the local disk
  // has lost data.
  std::string CheckAnswer(const PeerAddress& dialed, const std::string& url,
                          const kvd::internal::HandshakeAnswer& answer);

  // Passes a peer's envelopes to the replica. Drops malformed ones with a warning.
  void Deliver(MemberId peer, const kvd::internal::EnvelopeBatch& batch);
  void PeerIdentified(const kvd::internal::Handshake& theirs);
  // Calls `on_foreign_cluster` if the rejected caller belongs to another cluster.
  void ReportIfForeign(const kvd::internal::Handshake& theirs);
  void PeerLost(MemberId peer);
  void LinkLost(MemberId peer);  // The stream that CheckAnswer accepted has ended.

  std::shared_ptr<const Network::Handlers> handlers() const;  // Null before Start and after Stop.
  Runtime* runtime() const { return runtime_; }
  const PeerNetworkOptions& options() const { return options_; }
  Loop& loop() { return *loop_; }
  const std::shared_ptr<LoopHandle>& loop_handle() const { return loop_handle_; }
  Executor& disk() { return *disk_; }

 private:
  struct Incarnation {  // One run of a member's process.
    std::string node_uuid;
    uint64_t boot_epoch = 0;
    uint64_t process = 0;    // The random id from Handshake::process.
    bool connected = false;  // The connection to this process is still open.

    bool IsOtherLiveProcess(uint64_t other) const { return connected && process != other; }
  };

  bool IsReplaced(const std::string& target) const;
  Index AcknowledgedBy(MemberId member) const;
  LocalIdentity self() const;
  std::string CheckIdentity(const kvd::internal::Handshake& theirs, Index acknowledged) const
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  std::vector<std::shared_ptr<Connection>> OpenConnections();  // Also prunes `connections_`.
  void EvictIfFull();
  void Add(const std::shared_ptr<Connection>& connection);
  void TickLater();

  Runtime* const runtime_;
  const std::unique_ptr<Transport> transport_;
  const uint64_t process_;  // This process's random id, for Handshake::process.
  const PeerNetworkOptions options_;
  const Connection::Limits limits_;
  const std::shared_ptr<api::MemoryBudget> budget_;
  std::atomic<bool> stopping_ = false;

  mutable Mutex mutex_;
  LocalIdentity self_ ABSL_GUARDED_BY(mutex_);
  std::shared_ptr<const Network::Handlers> handlers_ ABSL_GUARDED_BY(mutex_);
  // The last member of each cluster that called before Start, by cluster ID.
  std::map<uint64_t, LocalIdentity> early_callers_ ABSL_GUARDED_BY(mutex_);
  // Each peer's configured node UUID.
  std::map<MemberId, std::string> uuids_ ABSL_GUARDED_BY(mutex_);
  std::vector<std::string> replaced_urls_ ABSL_GUARDED_BY(mutex_);
  // The newest incarnation of each member that has answered a handshake at a trusted URL.
  std::map<MemberId, Incarnation> newest_incarnations_ ABSL_GUARDED_BY(mutex_);
  // When each recent warning was logged.
  std::map<std::string, absl::Duration, std::less<>> warned_ ABSL_GUARDED_BY(mutex_);
  std::vector<std::weak_ptr<Connection>> connections_ ABSL_GUARDED_BY(mutex_);  // Oldest first.

  const std::shared_ptr<LoopHandle> loop_handle_ = std::make_shared<LoopHandle>();
  std::unique_ptr<Loop> loop_;      // Connects, accepts, and reads calls and snapshots.
  std::unique_ptr<Executor> disk_;  // Reads and writes snapshot files.
};

// Converts a peer URL to the form that Transport::Dial takes. Fails if the URL is invalid.
absl::StatusOr<std::string> DialTarget(std::string_view url);

}  // namespace kv
