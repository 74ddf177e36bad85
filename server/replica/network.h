// The interface to the network between members, which carries Raft messages, snapshots and RPCs.
//
// A Raft message may be lost, delayed, reordered or duplicated. It is never corrupted or
// misdelivered, because a handshake binds each connection to a cluster, member and process. No
// function blocks. Callbacks run on any thread, and each `done` is called exactly once.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "absl/functional/any_invocable.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "base/runtime/completion.h"
#include "server/raft/message.h"
#include "storage/snapshot/snapshot.h"

namespace kv {

class LoopHandle;

// Sends the response to an RPC from another member.
using PeerCompletion = Completion<absl::StatusOr<std::string>>;

struct PeerAddress {
  MemberId id = 0;
  std::string node_uuid;  // Identifies the member's data directory (32 hex digits).
  // The peer's URLs in the local configuration. Empty if the local log does not yet have the entry
  // that adds the peer.
  std::vector<std::string> urls;
  // Additional URLs that the peer announced in its handshake, for example because it is moving to a
  // new address. Messages may be sent to them. However, any process can claim a member's identity
  // in a handshake, so a known member is trusted only at `urls`.
  std::vector<std::string> handshake_urls{};

  std::vector<std::string> AllUrls() const;  // Returns the URLs in the order in which to try them.
  bool IsTrustedAt(const std::string& url) const;
  friend bool operator==(const PeerAddress&, const PeerAddress&) = default;
};

// Whether one of `urls` has the same host and port as `url`, ignoring whether they use TLS.
bool HasAddress(const std::vector<std::string>& urls, const std::string& url);

// What member `by` remembers about a peer. StaleEvidence uses it to detect that the peer's disk has
// lost data, for example because an old copy was restored.
struct PeerObservation {
  MemberId by = 0;
  Index acknowledged = 0;          // The peer acknowledged the log through this index.
  uint64_t newest_boot_epoch = 0;  // The peer's highest start count that `by` has seen.
};
// Checks whether a member has lost data, by comparing its last log index and boot epoch (start
// count) with what another member remembers. Returns the evidence as a clause for an error message,
// or an empty string if there is none.
std::string StaleEvidence(const PeerObservation& known, Index last_index, uint64_t boot_epoch);

// The identity of this process, which every handshake contains. Cluster and member ids are 0 until
// the process is a member.
struct LocalIdentity {
  uint64_t cluster_id = 0;
  MemberId member_id = 0;
  std::string name{};
  std::string node_uuid{};
  uint64_t boot_epoch = 0;               // The number of starts on this data directory.
  uint32_t max_cluster_version = 1;      // The highest cluster version that this build supports.
  uint32_t min_cluster_version = 0;      // Peers that don't support this version are rejected.
  std::vector<std::string> peer_urls{};  // The URLs at which other members reach this process.
};

class Network {
 public:
  virtual ~Network() = default;

  struct Handlers {
    // The loop to which `receive` posts. The network may read its Raft connections on this loop to
    // save a context switch. May be null.
    std::shared_ptr<LoopHandle> loop{};
    std::function<void(raft::Envelope)> receive;
    // A snapshot was received into incoming/ and verified. The handler takes ownership of it.
    std::function<void(raft::Envelope offer, Snapshot snapshot)> receive_snapshot;
    // Asks member `from` to confirm that it really is the sender of an incoming snapshot.
    // The snapshot is accepted only if `done` is called with true.
    std::function<void(MemberId from, absl::AnyInvocable<void(bool) &&> done)> verify_snapshot;
    // A connection to the peer was lost, or messages to it were dropped.
    std::function<void(MemberId)> peer_lost;
    // The peer has refused a connection, and none is open in either direction. Its process has
    // probably exited, but a firewall looks the same. The report may be repeated.
    std::function<void(MemberId)> peer_down;
    // A handshake succeeded. `peer` is the identity that the peer claims.
    std::function<void(LocalIdentity peer)> peer_identified;
    // Returns the last index of this member's log, for handshakes.
    std::function<Index()> last_index;
    // Returns the last committed index that a peer is known to have acknowledged. If the peer's log
    // ends before that index, its disk has lost data, and the handshake rejects it.
    std::function<Index(MemberId)> acknowledged_by;
    // Called when a peer proves that the local disk has lost data. `evidence` names the peer and
    // the proof. Evidence is accepted only from a peer that this member dialed at its configured
    // address. May be empty.
    std::function<void(std::string evidence)> on_stale_disk;
    // Called each time this process rejects a caller that belongs to another cluster and expected
    // one of its own members here. `caller` is the identity that it claims, which is unverified.
    // May be empty.
    std::function<void(LocalIdentity caller)> on_foreign_cluster{};
  };
  // Starts to exchange Raft messages as the member `self`. Call it at most once.
  virtual void Start(const LocalIdentity& self, Handlers handlers) = 0;
  // Sets the addresses of all members, optionally including this one, and disconnects from all
  // other peers. A connection survives a change of the member's URLs.
  virtual void SetPeers(std::vector<PeerAddress> peers) = 0;
  // Sets the former peer addresses that this member must no longer dial, for Raft or for RPCs,
  // because its settings now list new ones (server/member/relocation.h). Works before Start.
  virtual void SetReplacedUrls(std::vector<std::string> urls) = 0;

  // Messages to one member are sent together and in order, or dropped if its queue is full. While
  // that member can't be dialed, they are sent over the connection that it opened to this one.
  virtual void Send(std::vector<raft::Envelope> envelopes) = 0;

  // Sends the snapshot's files to the member `offer.to`, which verifies them before it handles
  // `offer`. Calls `done(true)` once they are accepted. The caller still owns the directory.
  using SnapshotDone = absl::AnyInvocable<void(bool delivered) &&>;
  virtual void SendSnapshot(raft::Envelope offer, Snapshot snapshot, SnapshotDone done) = 0;

  // Calls `method` on the process at `address` ("host:port" or a peer URL). UNAVAILABLE means that
  // the call certainly had no effect; after any other error (DEADLINE_EXCEEDED, UNKNOWN) the
  // outcome is unknown. Works before Start, because bootstrapping and joining a cluster need it.
  using CallDone = absl::AnyInvocable<void(absl::StatusOr<std::string>) &&>;
  virtual void Call(const std::string& address, const std::string& method, std::string request,
                    absl::Duration timeout, CallDone done) = 0;
  // Registers or replaces the handler for `method`. Calls without a handler fail with UNAVAILABLE.
  using Answer = absl::AnyInvocable<void(absl::StatusOr<std::string>) &&>;
  using Serve = std::function<void(std::string request, absl::Duration timeout, Answer answer)>;
  virtual void Handle(const std::string& method, Serve serve) = 0;
};

}  // namespace kv
