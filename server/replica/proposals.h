// The proposals of this member, from their arrival until they are committed or have failed.
//
// A leader appends them to the log in batches. A follower forwards them to the leader, and sends a
// command again only if it certainly had no effect. So a command is applied at most once, and only
// the error kUnknown leaves open whether it was. Runs on the raft loop. The destructor answers all
// proposals: with kStopped, or with kUnknown if they were appended or forwarded.
#pragma once

#include <list>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "server/replica/applier.h"
#include "server/replica/flusher.h"
#include "server/replica/linger.h"
#include "server/replica/peer_directory.h"
#include "server/replica/raft_loop.h"
#include "server/replica/replica_parts.h"
#include "server/replica/result.h"

namespace kv {

class Proposals {
 public:
  struct Proposal {
    std::string command;
    absl::Duration deadline;
    bool forwarded = false;  // Another member sent the proposal, so it is never forwarded again.
    Completion<ProposalResult> completion{};
  };
  // Counts the proposal in `inflight` until it is answered. If that would exceed the limit, answers
  // it with kOverloaded and returns false. Thread-safe.
  static bool Admit(Proposal& proposal, Inflight& inflight, const ReplicaOptions& options,
                    const ReplicaMetrics& metrics);

  Proposals(const ReplicaOptions& options, const ReplicaParts& parts, RaftLoop& loop,
            raft::Core& core, PeerDirectory& peers, Flusher& flusher)
      : options_(options),
        parts_(parts),
        loop_(loop),
        core_(core),
        peers_(peers),
        flusher_(flusher) {}

  void Add(Proposal proposal);
  // Admits and adds the proposals that a follower has forwarded.
  void Serve(kvd::internal::ProposeRequest& request, PeerCompletion caller, Inflight& inflight);
  // Appends or forwards the proposals that have gathered, unless they must wait.
  void Submit();
  void OnSynced(Index after);  // Sets synced_at for the proposals in (after, stable index].
  // Pairs each entry with the completion that waits for its reply, if there is one.
  std::vector<Applier::Work> OnCommitted(std::vector<EntryPtr> entries);
  void OnSnapshot(Index through);  // Fails the proposals at indexes <= `through` with kUnknown.
  void OnStatusChange();
  void OnTick();  // Fails the proposals whose deadline has passed.
  void Resume() { pause_ = Pause::kNone; }
  // Submits for the last time. The proposals that remain, and all later ones, fail with kStopped.
  void Drain();

  bool AwaitsDisk() const { return !gathered_.empty(); }
  bool log_full() const { return pause_ == Pause::kLogFull; }
  bool drained() const { return appended_.empty() && forwards_.empty(); }

 private:
  // Why Submit is paused. Any pause ends at a tick, a change of CoreStatus, or a log compaction.
  enum class Pause : uint8_t {
    kNone,
    kLogFull,  // The leader waits until the machine is flushed.
    kPaced,    // The leader's pacer allows no more. This pause also ends after Pacer::kInterval.
    kRefused,  // The leader has not taken the proposals that this follower forwarded.
  };
  struct Appended {  // A proposal that was appended in `term` and waits for its commit.
    Term term = 0;
    absl::Duration deadline;
    Completion<ProposalResult> completion;
    absl::Duration appended_at;
    absl::Duration synced_at = absl::InfiniteDuration();

    Phases PhasesUntil(absl::Duration now) const;
  };
  struct Forward {  // A batch that was sent to the leader `to` and is not answered yet.
    MemberId to = 0;
    absl::Duration sent_at;
    std::vector<Proposal> proposals{};
  };

  bool WaitsForMore();
  void AppendGathered();
  void ForwardGathered(MemberId leader);
  void OnForwardAnswered(Forward& forward, std::optional<std::vector<ProposalResult>> results);
  void Fail(Completion<ProposalResult>& completion, ReplicaError error, const Phases& phases = {});

  const ReplicaOptions& options_;
  const ReplicaParts& parts_;
  RaftLoop& loop_;
  raft::Core& core_;
  PeerDirectory& peers_;
  Flusher& flusher_;
  std::vector<Proposal> gathered_;
  std::map<Index, Appended> appended_;
  std::list<Forward> forwards_;
  Linger linger_;
  Pause pause_ = Pause::kNone;
  bool pace_timer_set_ = false;
  bool may_wait_for_disk_ = true;  // False from each tick until the next append.
  bool draining_ = false;
};

}  // namespace kv
