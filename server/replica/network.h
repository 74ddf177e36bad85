// The interface to the network between members: Raft envelopes, snapshots and calls.
//
// An envelope may be lost, delayed, reordered or duplicated. It is never corrupted or delivered to
// the wrong member, because a handshake binds each connection to one process of one member of one
// cluster. No function blocks. Callbacks run on any thread; a `done` is called exactly once.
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

// The completion that answers a call between members.
using PeerCompletion = Completion<absl::StatusOr<std::string>>;

struct PeerAddress {
  MemberId id = 0;
  std::string node_uuid;  // The id of the member's disk, as 32 hex digits.
  // The peer's URLs in the local configuration. Empty if the local log does not yet have the entry
  // that adds the peer.
  std::vector<std::string> urls;
  // Other URLs that the peer named in its handshake, for example during a move to a new address.
  // Messages may go there. But a known member is trusted only at `urls`, because anybody can
  // connect in its name.
  std::vector<std::string> named_urls{};

  std::vector<std::string> AllUrls() const;  // Returns the URLs in the order in which to try them.
  bool IsBelievedAt(const std::string& url) const;
  friend bool operator==(const PeerAddress&, const PeerAddress&) = default;
};

// Whether one of `urls` has the host and port of `url`, with or without TLS.
bool HasAddress(const std::vector<std::string>& urls, const std::string& url);

// What member `by` remembers about a peer. StaleEvidence uses it to detect that the peer's disk has
// lost data, for example because an old copy was restored.
struct PeerKnowledge {
  MemberId by = 0;
  Index acknowledged = 0;          // The peer acknowledged the log through this index.
  uint64_t newest_boot_epoch = 0;  // The peer's highest boot_epoch that `by` has seen.
};
// Returns the proof that a disk with this last index and boot epoch has lost data, as a clause for
// an error message; empty if there is none.
std::string StaleEvidence(const PeerKnowledge& known, Index last_index, uint64_t boot_epoch);

// The identity of this process, which every handshake contains. Cluster and member ids are 0 until
// the process is a member.
struct LocalIdentity {
  uint64_t cluster_id = 0;
  MemberId member_id = 0;
  std::string name{};
  std::string node_uuid{};
  uint64_t boot_epoch = 0;               // Counts the starts on this disk.
  uint32_t machine_version = 1;          // The newest machine version that this build supports.
  uint32_t oldest_machine_version = 0;   // A peer whose newest version is lower is refused.
  std::vector<std::string> peer_urls{};  // The URLs at which other members reach this process.
};

class Network {
 public:
  virtual ~Network() = default;

  struct Handlers {
    // The loop to which `receive` posts. The network may read the members' connections there, which
    // saves a switch between threads. May be null.
    std::shared_ptr<LoopHandle> loop{};
    std::function<void(raft::Envelope)> receive;
    // A snapshot was received and verified. It is in incoming/, and belongs to the callee now.
    std::function<void(raft::Envelope offer, Snapshot snapshot)> receive_snapshot;
    // Asks member `from` to confirm that it is the sender of an incoming snapshot. The network
    // refuses the snapshot unless `done` gets true. This handler is optional.
    std::function<void(MemberId from, absl::AnyInvocable<void(bool) &&> done)> verify_snapshot;
    // A connection to the peer was lost, or messages to it were dropped.
    std::function<void(MemberId)> peer_lost;

    // The handlers below are optional.
    // The peer has refused a connection, and none is open in either direction. Its process has
    // probably exited, but a firewall looks the same. The report may be repeated.
    std::function<void(MemberId)> peer_down{};
    // A handshake with a peer succeeded. `peer` is what it says about itself.
    std::function<void(LocalIdentity peer)> peer_met;
    // Returns the last index of this member's log, for handshakes.
    std::function<Index()> last_index;
    // Returns the last committed index that a peer is known to have acknowledged. If the peer's log
    // ends before that index, or its boot_epoch went backwards, its disk has lost data. The
    // handshake then refuses the peer and tells it why.
    std::function<Index(MemberId)> acknowledged_by;
    // Called when a peer proves that this member's disk has lost data. `evidence` names the peer
    // and the proof. Only a peer that this member has dialed at its configured address is believed.
    std::function<void(std::string evidence)> found_stale;
    // A process of another cluster has dialed this one as one of its members, and was refused.
    // `caller` is what it says about itself, which nothing has verified. Called for each attempt.
    std::function<void(LocalIdentity caller)> foreign_call{};
  };
  // Starts to exchange Raft messages as the member `self`. Call it at most once.
  virtual void Start(const LocalIdentity& self, Handlers handlers) = 0;
  // Sets the addresses of all members, which may include this member. Closes the connections to all
  // other peers. If only the URLs of a member change, its connection stays until it breaks.
  virtual void SetPeers(std::vector<PeerAddress> peers) = 0;
  // Sets the addresses to which no further connection is opened, neither for Raft nor for calls,
  // because the settings have replaced them. They count as unreachable. Works before Start.
  virtual void SetReplacedUrls(std::vector<std::string> urls) = 0;

  // Envelopes to one member travel together and in order. They are dropped if its queue is full.
  // Until the member is reached at its address, they use the connection that the member has opened.
  virtual void Send(std::vector<raft::Envelope> envelopes) = 0;

  // Sends the snapshot's files to the member `offer.to`, which verifies them before it handles
  // `offer`. Calls `done(true)` after the receiver has accepted them. The caller keeps the
  // directory.
  using SnapshotDone = absl::AnyInvocable<void(bool delivered) &&>;
  virtual void SendSnapshot(raft::Envelope offer, Snapshot snapshot, SnapshotDone done) = 0;

  // Calls `method` of the process at `address` ("host:port" or a peer URL). The error UNAVAILABLE
  // means that the call certainly had no effect. After any other error (DEADLINE_EXCEEDED, UNKNOWN)
  // the outcome is unknown. Works before Start, because founding and joining a cluster need it.
  using CallDone = absl::AnyInvocable<void(absl::StatusOr<std::string>) &&>;
  virtual void Call(const std::string& address, const std::string& method, std::string request,
                    absl::Duration timeout, CallDone done) = 0;
  // Registers the function that serves calls of `method`, in place of any earlier one. Without one,
  // calls fail with UNAVAILABLE.
  using Answer = absl::AnyInvocable<void(absl::StatusOr<std::string>) &&>;
  using Serve = std::function<void(std::string request, absl::Duration timeout, Answer answer)>;
  virtual void Handle(const std::string& method, Serve serve) = 0;
};

}  // namespace kv
