// One member of the replicated log. Owns the Raft core, syncs its writes to disk, sends its
// messages, applies committed entries to the StateMachine, and answers requests.
//
// Thread-safe; no public function blocks. Each `done` is called exactly once: with the result, with
// an error that is certain, or with kUnknown when its deadline has passed (checked once per tick).
// A proposal that is committed on this member is answered after the machine has applied it, even if
// that is after the deadline. Callbacks run on the replica's loops and on threads of the network,
// so they must not block. The raft loop runs callbacks for a few milliseconds at a time, however
// many requests end together. Destroying a Replica without Stop answers all requests but syncs
// nothing.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/functional/any_invocable.h"
#include "absl/time/time.h"
#include "server/replica/loop_progress.h"
#include "server/replica/replica_parts.h"
#include "server/replica/result.h"
#include "server/replica/status_board.h"
#include "server/runtime/completion.h"

namespace kv {

class Applier;
class Flusher;
class LeaderLease;
class LogWriter;
class MembershipChanges;
class PeerDirectory;
class Proposals;
class RaftLoop;
class Reads;
class Snapshots;

class Replica {
 public:
  using Parts = ReplicaParts;
  using ProposalDone = absl::AnyInvocable<void(ProposalResult) &&>;
  using ReadDone = absl::AnyInvocable<void(ReadResult) &&>;
  using MembersDone = absl::AnyInvocable<void(MembersResult) &&>;
  using TransferDone = absl::AnyInvocable<void(ReplicaError) &&>;

  // `stored` comes from Recover (recovery.h). Deletes all files in outgoing/ and incoming/.
  Replica(LocalIdentity self, ReplicaOptions options, Parts parts, raft::StoredState stored);
  ~Replica();
  Replica(const Replica&) = delete;
  Replica& operator=(const Replica&) = delete;

  // Connects to the other members and starts the clock. Call it once.
  void Start();

  // Refuses new requests, transfers the leadership, waits at most `drain` for requests in progress,
  // answers the rest, syncs the log and its floor, and calls `stopped`. The replica does nothing
  // afterwards. Do not destroy it from within `stopped`. Call it once.
  void Stop(absl::Duration drain, absl::AnyInvocable<void() &&> stopped);

  // The next four functions work on any member: a follower forwards the request to the leader, and
  // waits for one if there is none. `deadline` is the time left.

  // Replicates one command and returns the machine's reply. This member has applied the command by
  // then, unless the deadline passed first. Two commands are ordered only if the first was answered
  // before the second was proposed.
  void Propose(std::string command, absl::Duration deadline, ProposalDone done);

  // Returns when this member has applied everything that any member acknowledged before the call.
  void Read(absl::Duration deadline, ReadDone done);

  // Returns when the change is complete and the leader has applied it: no joint configuration is
  // left. A change waits for an earlier one to finish.
  void ChangeMembers(raft::MemberChange change, absl::Duration deadline, MembersDone done);

  // `to` 0 selects the voter with the longest log. Returns kNone if the transfer succeeded,
  // kNotAccepted if `to` is not a voter or did not take over, kNoLeader if no leader was found.
  void TransferLeadership(MemberId to, absl::Duration deadline, TransferDone done);

  // Calls `method` on the leader, which may be this member. The error UNAVAILABLE means that the
  // call certainly had no effect; PERMISSION_DENIED, that this member was removed. If the leader
  // changes before it has answered, the outcome is unknown, and the caller can ask the new leader.
  // AnswerAsLeader registers the function that serves such calls. `serve` runs on any thread and
  // must check itself whether this member is the leader.
  void AskLeader(const char* method, std::string body, absl::Duration deadline,
                 Network::CallDone done);
  void AnswerAsLeader(const char* method, Network::Serve serve);

  // `member` has answered at `urls`, which are not empty, but the configuration has other ones.
  // They are trusted like those of the configuration, so they must not come from an incoming call.
  void AddAddress(MemberId member, std::vector<std::string> urls);

  // Calls `notify` at the end of each tick in which entries were applied, the leader changed, or no
  // leader was known. So the caller need not poll an idle member. Runs on the raft loop.
  // Replaces the function of an earlier call.
  void NotifyWhenActive(std::function<void()> notify);

  // The replica learns of a damaged state from its machine, but asks for a repair only while that
  // is allowed.
  void AllowRepair(bool allowed) { repair_allowed_ = allowed; }
  // While the files of the log are damaged, the member avoids the leadership.
  void SetLogDamaged(bool damaged) { log_damaged_ = damaged; }
  // Fails if damage has stalled this member, or if a sound leader exists and may pause it for a
  // repair.
  absl::Status CheckApplies() const;

  MemberId id() const { return self_.member_id; }
  uint64_t cluster_id() const { return self_.cluster_id; }
  ReplicaStatus Status() const;
  // These three read one atomic each.
  Term term() const { return board_->term(); }
  MemberId leader() const { return board_->leader(); }  // 0: not known.
  bool leading() const { return leader() == id(); }
  uint64_t backlog_bytes() const ABSL_NO_THREAD_SAFETY_ANALYSIS;  // On disk; see backlog.h.
  // Size of the proposals that this member took and has not answered yet.
  uint64_t inflight_bytes() const {
    return inflight_proposals_.bytes.load(std::memory_order_relaxed);
  }
  // More requests have ended than the raft loop can answer at a time. While this is true, a
  // callback should leave all but a little work to other threads, because many callbacks wait
  // behind it.
  bool answers_delayed() const;
  // Time without a leader; 0 if there is one.
  absl::Duration leaderless() const { return board_->leaderless(parts_.runtime->Uptime()); }
  // Only after Stop has finished, and for tests that run all loops in one thread.
  const raft::Core& core() const ABSL_NO_THREAD_SAFETY_ANALYSIS { return core_; }

 private:
  struct ActivityListener {  // See NotifyWhenActive.
    std::function<void()> notify;
    Index applied = 0;  // At its last call.
    MemberId leader = 0;
  };
  struct Shutdown {  // See Stop.
    absl::Duration deadline;
    absl::AnyInvocable<void() &&> stopped;
  };

#define KV_RAFT_LOOP ABSL_EXCLUSIVE_LOCKS_REQUIRED(*loop_)
  void OnEnvelope(raft::Envelope envelope) KV_RAFT_LOOP;
  void TickLater() KV_RAFT_LOOP;
  // Runs after each batch of tasks on the raft loop. The tasks pass inputs to the core and to the
  // parts; this function handles the core's output for all of them together.
  void AfterBatch() KV_RAFT_LOOP;
  void HandleOutput(raft::Output&& output) KV_RAFT_LOOP;
  void Write(raft::Write&& write) KV_RAFT_LOOP;
  void OnApplied(Index index) KV_RAFT_LOOP;
  void OnStatusChange(const raft::CoreStatus& status) KV_RAFT_LOOP;
  void SetMembers(const raft::Members& members) KV_RAFT_LOOP;
  void ReportHealth() KV_RAFT_LOOP;
  void RecordBaseMembers() KV_RAFT_LOOP;
  void RaiseClusterVersion() KV_RAFT_LOOP;
  void NotifyIfActive() KV_RAFT_LOOP;
  void RequestWakeUp() KV_RAFT_LOOP;  // From the log and apply loops, if a part waits for them.
  bool CloseIfDrained() KV_RAFT_LOOP;
#undef KV_RAFT_LOOP

  // Any thread.
  void ReadByRound(absl::Duration deadline, ReadDone done);
  void RequestChange(raft::MemberChange change, std::optional<MemberId> transfer_to,
                     absl::Duration deadline, MembersDone done);
  void Send(std::vector<raft::Envelope> envelopes);
  void ServeCalls();
  template <typename Request>
  void ServeCall(const char* method, auto serve);

  // Constant after construction.
  const ReplicaOptions options_;
  const LocalIdentity self_;
  Parts parts_;

  // Guarded by the raft loop.
  raft::Core core_ ABSL_GUARDED_BY(*loop_);
  ActivityListener listener_ ABSL_GUARDED_BY(*loop_);
  absl::Duration raise_deadline_ ABSL_GUARDED_BY(*loop_);  // Of the last raise of the version.
  std::optional<Shutdown> shutdown_ ABSL_GUARDED_BY(*loop_);

  // Any thread.
  std::atomic<bool> stopping_ = false;
  std::atomic<bool> repair_allowed_ = false;
  std::atomic<bool> log_damaged_ = false;
  Inflight inflight_proposals_;
  Inflight inflight_reads_;
  LoopProgress log_progress_;                 // The id of the last durable write.
  LoopProgress apply_progress_;               // The last applied index.
  const std::shared_ptr<StatusBoard> board_;  // The network may read it after this is destroyed.
  const std::unique_ptr<LeaderLease> leader_lease_;
  const std::unique_ptr<RaftLoop> loop_;
  std::unique_ptr<LogWriter> log_;
  std::unique_ptr<Applier> applier_;

  // The parts on the raft loop. The last four hold requests, and Stop destroys them to answer
  // those.
  std::unique_ptr<Flusher> flusher_ ABSL_PT_GUARDED_BY(*loop_);
  std::unique_ptr<Snapshots> snapshots_ ABSL_PT_GUARDED_BY(*loop_);
  std::unique_ptr<PeerDirectory> peers_ ABSL_PT_GUARDED_BY(*loop_);
  std::unique_ptr<Proposals> proposals_ ABSL_PT_GUARDED_BY(*loop_);
  std::unique_ptr<Reads> reads_ ABSL_PT_GUARDED_BY(*loop_);
  std::unique_ptr<MembershipChanges> changes_ ABSL_PT_GUARDED_BY(*loop_);
};

}  // namespace kv
