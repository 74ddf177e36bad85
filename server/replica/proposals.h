// Tracks this member's proposals from their arrival until they commit or fail.
//
// A leader appends them to the log in batches, and a follower forwards them to the leader. A
// command is retried only if it certainly had no effect (README.md, "Leader changes"), so it is
// applied at most once, and kUnknown is the only error that leaves the outcome open. Runs on the
// raft loop. The destructor fails all pending proposals: with kUnknown if they were appended or
// forwarded, and otherwise with kStopped.
#pragma once

#include <map>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "server/replica/applier.h"
#include "server/replica/flusher.h"
#include "server/replica/linger.h"
#include "server/replica/peer_directory.h"
#include "server/replica/proposal_id.h"
#include "server/replica/raft_loop.h"
#include "server/replica/replica_parts.h"
#include "server/replica/result.h"
#include "server/replica/status_board.h"

namespace kv {

class Proposals {
 public:
  struct Proposal {
    std::string command;
    absl::Duration deadline;
    // If true, the proposal is never forwarded or retried. Set for proposals that came from a
    // follower, and for the leader's own commands.
    bool leader_only = false;
    bool awaits_apply = true;  // If false, the proposal completes as soon as it commits.
    Term term = 0;             // If not 0, the command may be appended only in this term.
    // The follower that forwarded the command and will recognize it in its own log, or 0.
    MemberId origin = 0;
    // On a follower, the index at which the leader says the command committed, or 0.
    Index committed = 0;
    Completion<ProposalResult> completion{};
  };
  // Admission control: counts the proposal in `inflight` until it completes. If that would exceed
  // the limit, fails it with kOverloaded and returns false. Thread-safe.
  static bool Admit(Proposal& proposal, Inflight& inflight, const ReplicaOptions& options,
                    const ReplicaMetrics& metrics);

  Proposals(const ReplicaOptions& options, const ReplicaParts& parts, RaftLoop& loop,
            raft::Core& core, PeerDirectory& peers, Flusher& flusher, const StatusBoard& board)
      : options_(options),
        parts_(parts),
        loop_(loop),
        core_(core),
        peers_(peers),
        flusher_(flusher),
        board_(board),
        ids_(parts.runtime->Random()) {}

  void Add(Proposal proposal);
  void AddFirst(Proposal proposal);  // Queues the leader's own command ahead of all others.
  // Admits and adds the proposals that a follower has forwarded.
  void Serve(kvd::internal::ProposeRequest& request, PeerCompletion caller, Inflight& inflight);
  // Appends or forwards the queued proposals, unless paused or waiting for a larger batch.
  void Submit();
  // Records the sync time of the newly durable proposals, whose indexes are above `after`.
  void OnSynced(Index after);
  // Pairs each entry with the completion that waits for its reply, if there is one.
  std::vector<Applier::Work> OnCommitted(std::vector<EntryPtr> entries);
  // Fails the proposals that the snapshot covers, with the error kUnknown.
  void OnSnapshot(Position at);
  void OnStatusChange();
  void OnTick();  // Fails the proposals whose deadline has passed.
  void Resume() { pause_ = Pause::kNone; }
  // Submits one last time, and fails all remaining and future proposals with kStopped.
  void Drain();

  bool AwaitsDisk() const { return !queued_.empty(); }
  bool log_full() const { return pause_ == Pause::kLogFull; }
  bool drained() const { return appended_.empty() && forwards_.empty(); }

 private:
  // Why Submit is paused. Any pause ends at a tick, a change of CoreStatus, or a log compaction.
  enum class Pause : uint8_t {
    kNone,
    kLogFull,   // The leader's log is full until the state machine has been flushed.
    kPaced,     // The leader has hit the Pacer's rate limit. Lasts at most Pacer::kInterval.
    kRejected,  // The leader rejected the proposals that this follower forwarded.
  };
  struct Appended {  // A proposal that was appended and waits for its commit.
    EntryPtr entry;  // Holds the command for a retry. Null if the proposal is leader_only.
    size_t suffix_bytes = 0;
    MemberId origin = 0;
    bool awaits_apply = true;
    absl::Duration deadline;
    Completion<ProposalResult> completion;
    absl::Duration appended_at;
    absl::Duration synced_at = absl::InfiniteDuration();

    Phases PhasesUntil(absl::Duration now) const;
  };
  struct ForwardedBatch {  // A batch with pending proposals, sent to the leader of `term`.
    Term term = 0;
    absl::Duration sent_at;
    bool superseded = false;   // An entry of a later term has committed.
    bool answered = false;     // The RPC has finished.
    Index snapshot_index = 0;  // If not 0, a snapshot at this index may cover the batch.
    size_t pending = 0;        // The proposals that haven't completed yet.
    std::vector<Proposal> proposals{};

    Proposal Take(Proposal& proposal);  // Moves a pending proposal out of the batch.
  };

  bool WaitsForMore();
  void RejectMisdirected();
  void AppendQueued();
  void ForwardQueued(MemberId leader);
  void OnForwardAnswered(uint64_t first, std::optional<std::vector<ProposalResult>> results);
  void MatchForwarded(Applier::Work& work, absl::Duration now);
  void RetryLostForwards(Term committed);
  void OnOverwritten(Appended& appended);
  void Retry(Proposal proposal);
  void FailAsUnknown(ForwardedBatch& batch, Proposal& proposal);
  void Fail(Completion<ProposalResult>& completion, ReplicaError error, const Phases& phases = {});

  const ReplicaOptions& options_;
  const ReplicaParts& parts_;
  RaftLoop& loop_;
  raft::Core& core_;
  PeerDirectory& peers_;
  Flusher& flusher_;
  const StatusBoard& board_;
  const ProposalIds ids_;
  uint64_t next_number_ = 0;  // Each attempt to forward a proposal gets a new number.
  std::vector<Proposal> queued_;
  // The key includes the term, because a re-elected leader may use an index twice.
  std::map<std::pair<Term, Index>, Appended> appended_;
  std::map<uint64_t, ForwardedBatch> forwards_;  // The key is the number of the first proposal.
  Linger linger_;
  Pause pause_ = Pause::kNone;
  bool pace_timer_set_ = false;
  // Whether Submit may hold proposals back while the log is busy syncing. Each tick clears it until
  // the next append, which limits the wait.
  bool may_wait_for_disk_ = true;
  bool draining_ = false;
};

}  // namespace kv
