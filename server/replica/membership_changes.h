// The requests to change the members of the cluster, or to transfer its leadership.
//
// The leader passes a request to the core, and tries again while another change or transfer is in
// progress. A follower forwards it to the leader. It sends a change again only if that certainly
// had no effect. Runs on the raft loop. The destructor answers all requests: with kStopped, or with
// kUnknown if they were appended or forwarded.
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
    bool forwarded = false;  // Another member sent the request, so it is never forwarded again.
    Completion<MembersResult> completion;
  };

  MembershipChanges(const StateMachine& machine, RaftLoop& loop, raft::Core& core,
                    PeerDirectory& peers)
      : machine_(machine), loop_(loop), core_(core), peers_(peers) {}

  void Add(Request request);  // Answers kOverloaded if too many requests wait.
  // Adds the request that a follower has forwarded.
  void Serve(const kvd::internal::ChangeMembersRequest& request, PeerCompletion caller);
  void Advance();  // Begins, forwards or answers each request, as far as that is possible now.
  void OnCommitted(std::span<const EntryPtr> entries);
  void OnSnapshot(Index through);  // Fails the changes at indexes <= `through` with kUnknown.
  void OnTick();                   // Fails the requests whose deadline has passed.
  void Resume() { paused_ = false; }
  void Drain() { draining_ = true; }  // Stops the retries of forwarded requests, for a shutdown.
  bool AwaitsApply() const { return !open_.empty(); }

 private:
  enum class Stage : uint8_t {
    kWaiting,
    kAtLeader,  // Forwarded to the leader. The request stays in open_ until OnForwardAnswered.
    kBegun,     // The core of this member has accepted the request.
  };
  struct Open : Request {
    Stage stage = Stage::kWaiting;
    raft::ChangeResult last_try{};  // The position of a change's entry, or the core's refusal.
  };

  void BeginChange(Open& change);
  void BeginTransfer(Open& transfer);
  void AnswerIfFinished(Open& request);
  void Forward(Open& request);
  void OnForwardAnswered(Open& request, const absl::StatusOr<std::string>& answer);

  const StateMachine& machine_;
  RaftLoop& loop_;
  raft::Core& core_;
  PeerDirectory& peers_;
  std::list<Open> open_;
  bool draining_ = false;
  bool paused_ = false;  // The leader did not take a request, so forwarding waits for Resume.
};

}  // namespace kv
