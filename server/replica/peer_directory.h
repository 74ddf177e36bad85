// Tracks the other members' addresses and identities, from the configuration and from handshakes.
//
// It passes the addresses to the Network and makes RPCs to the leader. Any process can claim a
// member's identity, so a snapshot or a removal notice is accepted only after calling the sender
// back at its own address. Runs on the raft loop. The destructor fails pending AskLeader calls.
#pragma once

#include <atomic>
#include <list>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "server/replica/forward.h"
#include "server/replica/network.h"
#include "server/replica/raft_loop.h"

namespace kv {

class PeerDirectory {
 public:
  PeerDirectory(const LocalIdentity& self, Network& network, RaftLoop& loop, raft::Core& core)
      : self_(self), network_(network), loop_(loop), core_(core) {}

  void SetMembers(const raft::Members& members);
  void OnHandshake(LocalIdentity peer);  // Call SetMembers afterwards.
  // See Replica::AddAddress. Call SetMembers afterwards.
  void AddAddress(MemberId member, std::vector<std::string> urls) {
    added_urls_[member] = std::move(urls);
  }
  // The identity from a member's last handshake, or null if there was none.
  const LocalIdentity* IdentityOf(MemberId member) const;
  const LocalIdentity& self() const { return self_; }
  PeerAddress AddressOf(MemberId member) const;  // An unknown member has no URLs.

  // Asks `member` whether it is sending a snapshot to this member. No response counts as false.
  void VerifySnapshot(MemberId member, Completion<bool> completion);
  // Handles a raft::Removed message, which says that this member was removed from the cluster. The
  // core gets it only if the sender confirms it when called back.
  void VerifyRemoval(raft::Envelope envelope);

  // Calls `method` on the leader. After UNAVAILABLE, the next call tries the leader's next URL.
  void CallLeader(const char* method, std::string request, absl::Duration timeout,
                  Network::CallDone done);
  // Implements Replica::AskLeader. A leader must be known.
  void AskLeader(const char* method, std::string body, absl::Duration deadline,
                 PeerCompletion caller);
  // Implements Replica::TellSuccessor, by calling every URL of `member`.
  void Tell(MemberId member, const char* method, const std::string& body);
  // Fails pending AskLeader calls to previous leaders, because such calls may hang.
  void OnLeaderChange(MemberId leader);

 private:
  struct LeaderCall {
    MemberId to = 0;
    PeerCompletion caller;
  };
  // The response is empty if the member did not answer.
  using Verified = absl::AnyInvocable<void(const kvd::internal::VerifyResponse&) &&>;
  void Verify(MemberId member, std::vector<std::string> urls, Verified done);

  const LocalIdentity& self_;
  Network& network_;
  RaftLoop& loop_;
  raft::Core& core_;
  std::map<MemberId, PeerAddress> addresses_;
  std::map<MemberId, LocalIdentity> identities_;  // The identity in each peer's last handshake.
  // The URLs from AddAddress, until the configuration has them.
  std::map<MemberId, std::vector<std::string>> added_urls_;
  std::list<LeaderCall> leader_calls_;  // The AskLeader calls that are in flight.
  // Counts the failures to reach the leader, which CallLeader uses to rotate through its URLs. It
  // is atomic because network threads increment it.
  const std::shared_ptr<std::atomic<size_t>> leader_failures_ =
      std::make_shared<std::atomic<size_t>>(0);
  bool verifying_removal_ = false;
};

}  // namespace kv
