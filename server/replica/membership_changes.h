// Tracks pending requests for membership changes and leadership transfers.
//
// The leader passes a request to the core, retrying while another change or transfer is in
// progress. A follower forwards it to the leader, and retries a membership change only if it
// certainly had no effect. Runs on the raft loop. The destructor fails all pending requests: with
// kUnknown if they were appended or forwarded, and otherwise with kStopped.
#pragma once

#include <list>
#include <optional>
#include <span>
#include <string>

#include "server/replica/peer_directory.h"
#include "server/replica/raft_loop.h"
#include "server/replica/result.h"
#include "server/replica/state_machine.h"

namespace kv {

class MembershipChanges {
 public:
  struct Request {
    raft::MemberChange change{};
    std::optional<MemberId> transfer_to{};  // If set, this is a transfer, and `change` is empty.
    absl::Duration deadline;
    bool forwarded = false;  // Received from another member, so never forwarded again.
    Completion<MembersResult> completion;
  };

  MembershipChanges(const StateMachine& machine, RaftLoop& loop, raft::Core& core,
                    PeerDirectory& peers)
      : machine_(machine), loop_(loop), core_(core), peers_(peers) {}

  void Add(Request request);  // Fails with kOverloaded if too many requests are pending.
  // Adds the request that a follower has forwarded.
  void Serve(const kvd::internal::ChangeMembersRequest& request, PeerCompletion caller);
  void Advance();  // Starts, forwards or completes every request that can make progress.
  void OnCommitted(std::span<const EntryPtr> entries);
  // Fails with kUnknown each change whose log entry is covered by an installed snapshot.
  void OnSnapshot(Index through);
  void OnTick();  // Fails the requests whose deadline has passed.
  void Resume() { paused_ = false; }
  void Drain() { draining_ = true; }  // Stops retrying forwarded requests, for shutdown.
  bool AwaitsApply() const { return !pending_.empty(); }

 private:
  enum class Stage : uint8_t {
    kWaiting,
    kForwarded,  // The request stays in pending_ until OnForwardAnswered.
    kStarted,    // Accepted by the local Raft core.
  };
  struct Pending : Request {
    Stage stage = Stage::kWaiting;
    raft::ChangeResult last_attempt{};  // The entry's position, or why the core rejected it.
  };

  void BeginChange(Pending& change);
  void BeginTransfer(Pending& transfer);
  void AnswerIfFinished(Pending& request);
  void Forward(Pending& request);
  void OnForwardAnswered(Pending& request, const absl::StatusOr<std::string>& answer);

  const StateMachine& machine_;
  RaftLoop& loop_;
  raft::Core& core_;
  PeerDirectory& peers_;
  std::list<Pending> pending_;
  bool draining_ = false;
  bool paused_ = false;  // Forwarding failed, so retries wait until Resume is called.
};

}  // namespace kv
