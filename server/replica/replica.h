// One member of the replicated log. Owns the Raft core, syncs its writes to disk, sends its
// messages, applies committed entries to the StateMachine, and answers requests.
//
// Thread-safe; no public function blocks. Each `done` is called exactly once: with the result, with
// an error that means "no effect", or with kUnknown when its timeout has expired (checked once per
// tick). A proposal that is committed on this member is answered after the machine has applied it,
// even if that is after the timeout. Callbacks run on the replica's loops and on threads of the
// network, so they must not block. The raft loop runs callbacks for a few milliseconds at a time,
// even if many requests end together. Destroying a Replica without Stop answers all requests but
// syncs nothing.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/functional/any_invocable.h"
#include "absl/time/time.h"
#include "base/runtime/completion.h"
#include "server/replica/loop_progress.h"
#include "server/replica/replica_parts.h"
#include "server/replica/result.h"
#include "server/replica/status_board.h"

namespace kv {

class Applier;
class Flusher;
class LogWriter;
class MembershipChanges;
class PeerDirectory;
class Proposals;
class RaftLoop;
class Reads;
class Snapshots;
class VitalsExchange;

class Replica {
 public:
  using Parts = ReplicaParts;
  using ProposalDone = absl::AnyInvocable<void(ProposalResult) &&>;
  using ReadDone = absl::AnyInvocable<void(ReadResult) &&>;
  using MembersDone = absl::AnyInvocable<void(MembersResult) &&>;
  using TransferDone = absl::AnyInvocable<void(ReplicaError) &&>;
  // kThisLeader is for a leader's own decisions, which the next leader must make anew. Such a
  // command is never forwarded or repeated: it fails with kNoLeader or kNotAccepted instead.
  enum class Route : uint8_t { kAnyLeader, kThisLeader };

  // `stored` comes from Recover (recovery.h). Deletes all files in outgoing/ and incoming/.
  Replica(LocalIdentity self, ReplicaOptions options, Parts parts, raft::StoredState stored);
  ~Replica();

  // Connects to the other members and starts the Raft ticks. Call it once.
  void Start();

  // Refuses new requests, transfers the leadership, waits at most `drain` for requests in progress,
  // answers the rest, syncs the log and its floor, and calls `stopped`. The replica does nothing
  // afterwards. Do not destroy it from within `stopped`. Call it once.
  void Stop(absl::Duration drain, absl::AnyInvocable<void() &&> stopped);

  // Tells the other members that this one will stop soon, so that it gets no leadership.
  void AnnounceStop();
  // Tells the LeaderPolicy that this leader is about to be removed, and that one of the `remaining`
  // voters must succeed it first. Repeat the call for as long as this member leads.
  void AnnounceRemoval(std::set<MemberId> remaining);

  // The next four functions work on any member: a follower forwards the request to the leader, and
  // waits for one if there is none.

  // Replicates one command and returns the machine's reply. This member has applied the command by
  // then, unless the timeout expired first. Two commands are ordered only if the first was answered
  // before the second was proposed. A command that is lost in a leader change is proposed again.
  void Propose(std::string command, absl::Duration timeout, ProposalDone done,
               Route route = Route::kAnyLeader);

  // A linearizable read barrier: calls `done` when this member has applied every write that any
  // member acknowledged before Read was called.
  void Read(absl::Duration timeout, ReadDone done);

  // The next two functions let a leader work while its apply loop is busy.

  // Like Propose with Route::kThisLeader, but answers at the commit, and without a reply. The
  // commands that one thread passes to Commit enter the log in that order, if at all. They skip the
  // dry run on a damaged member, so they must not read keys.
  void Commit(std::string command, absl::Duration timeout, ProposalDone done);
  // Like Read, but ReplicaParts::on_committed may have reported a write that is not applied yet.
  // The caller must check afterwards that this member still leads in the same term.
  void ConfirmLeadership(absl::Duration timeout, ReadDone done);

  // Calls `done` when the leader has applied the change and has left any joint configuration. A
  // change waits for an earlier one to finish.
  void ChangeMembers(raft::MemberChange change, absl::Duration timeout, MembersDone done);

  // Moves the leadership on an operator's request. The result is kNone after a transfer,
  // kNotAccepted if `to` is not a voter or did not take over, and kNoLeader if no leader was found.
  void TransferLeadership(MemberId to, absl::Duration timeout, TransferDone done);

  // Calls `method` on the leader, which may be this member. The error UNAVAILABLE means that the
  // call certainly had no effect; PERMISSION_DENIED, that this member was removed. If the leader
  // changes before it has answered, the outcome is unknown, and the caller can ask the new leader.
  // AnswerAsLeader registers the function that serves such calls. `serve` runs on any thread and
  // must check itself whether this member is the leader.
  void AskLeader(const char* method, std::string body, absl::Duration timeout,
                 Network::CallDone done);
  void AnswerAsLeader(const char* method, Network::Serve serve);

  // Adds URLs at which `member` has answered, but which the configuration lacks. `urls` must not be
  // empty. They are fully trusted, so they must not come from an incoming call.
  void AddAddress(MemberId member, std::vector<std::string> urls);
  // Drops all Raft messages to and from `members`, until a later call no longer lists them.
  void Quarantine(std::set<MemberId> members);

  // Calls `notify` at the end of each tick in which entries were applied, the leader changed, or no
  // leader was known. So the caller need not poll an idle member. Runs on the raft loop.
  // Replaces the function of an earlier call.
  void NotifyWhenActive(std::function<void()> notify);

  // Calls `done` with a pass that removes the entries through `index` from the log's files. While
  // the state machine or another member still needs them, the pass is null; ask again later.
  void PurgeLog(Index index, absl::AnyInvocable<void(std::unique_ptr<PurgePass>) &&> done);

  // Sets whether the replica may ask the leader for a repair when its machine reports damage.
  void AllowRepair(bool allowed) { repair_allowed_ = allowed; }
  // While the files of the log are damaged, the member avoids the leadership.
  void SetLogDamaged(bool damaged) { log_damaged_ = damaged; }
  // Other members get these two values with this member's vitals.
  void SetFullStandby(bool full) { board_->PublishFullStandby(full); }
  void SetDiskSpace(DiskSpace disk) { board_->PublishDisk(disk); }
  // Fails if this member may not apply entries: damage has stalled it, or a repair may pause it.
  absl::Status CheckApplies() const;

  MemberId id() const { return self_.member_id; }
  uint64_t cluster_id() const { return self_.cluster_id; }
  ReplicaStatus Status() const;
  // The next three functions are cheap: each reads one atomic.
  Term term() const { return board_->term(); }
  MemberId leader() const { return board_->leader(); }  // Returns 0 if no leader is known.
  bool leading() const { return leader() == id(); }
  uint64_t backlog_bytes() const ABSL_NO_THREAD_SAFETY_ANALYSIS;  // The size of the Backlog's file.
  // Size of the proposals that this member took and has not answered yet.
  uint64_t inflight_bytes() const {
    return inflight_proposals_.bytes.load(std::memory_order_relaxed);
  }
  // Whether more requests have finished than the raft loop can answer at a time. While this is
  // true, a callback should leave all but a little work to other threads, because many callbacks
  // wait behind it.
  bool answers_delayed() const;
  // Time without a leader; 0 if there is one.
  absl::Duration leaderless() const { return board_->leaderless(parts_.runtime->Uptime()); }
  // The time of day that all members share (cluster_clock.h). Empty until this member has heard
  // from a quorum, or from a member that has. Cheap.
  std::optional<absl::Time> ClusterTime() const {
    return board_->ClusterTime(parts_.runtime->Uptime());
  }
  // Call this only after Stop has finished, or in tests that run all loops in one thread.
  const raft::Core& core() const ABSL_NO_THREAD_SAFETY_ANALYSIS { return core_; }

 private:
  struct ActivityListener {  // The state of NotifyWhenActive.
    std::function<void()> notify;
    Index applied = 0;  // The applied index at the last call of `notify`.
    MemberId leader = 0;
  };
  struct Shutdown {  // A Stop that is in progress.
    absl::Duration deadline;
    absl::AnyInvocable<void() &&> stopped;
    absl::Duration election_deadline{};  // A leader waits for its successor's election until then.
  };

#define KV_RAFT_LOOP ABSL_EXCLUSIVE_LOCKS_REQUIRED(*loop_)
  void OnEnvelope(raft::Envelope envelope) KV_RAFT_LOOP;
  void TickLater() KV_RAFT_LOOP;
  // Runs after each batch of tasks on the raft loop. The tasks pass inputs to the core and to the
  // components; this function handles the core's output for all of them together.
  void AfterBatch() KV_RAFT_LOOP;
  void HandleOutput(raft::Output&& output) KV_RAFT_LOOP;
  void Write(raft::Write&& write) KV_RAFT_LOOP;
  void OnApplied(Index index) KV_RAFT_LOOP;
  void OnStatusChange(const raft::CoreStatus& status) KV_RAFT_LOOP;
  void ReportCommitted() KV_RAFT_LOOP;
  void ReportHealth() KV_RAFT_LOOP;
  void RecordBaseMembers() KV_RAFT_LOOP;
  uint32_t VersionOfAllMembers() const KV_RAFT_LOOP;
  void RaiseClusterVersion() KV_RAFT_LOOP;
  void NotifyIfActive() KV_RAFT_LOOP;
  void RequestWakeUp() KV_RAFT_LOOP;  // Asks the log and apply loops for a wake-up, if needed.
  bool CloseIfDrained() KV_RAFT_LOOP;
#undef KV_RAFT_LOOP

  // Any thread may call these functions.
  void BeginRead(absl::Duration timeout, bool awaits_apply, ReadDone done);
  void RequestChange(raft::MemberChange change, std::optional<MemberId> transfer_to,
                     absl::Duration timeout, MembersDone done);
  void Send(std::vector<raft::Envelope> envelopes);
  void ServeCalls();
  template <typename Request>
  void ServeCall(const char* method, auto serve);

  // These fields are constant after construction.
  const ReplicaOptions options_;
  const LocalIdentity self_;
  Parts parts_;

  raft::Core core_ ABSL_GUARDED_BY(*loop_);
  ActivityListener listener_ ABSL_GUARDED_BY(*loop_);
  // The deadline of the last proposal to raise the cluster version.
  absl::Duration raise_deadline_ ABSL_GUARDED_BY(*loop_);
  Term raise_term_ ABSL_GUARDED_BY(*loop_) =
      0;  // The last term in which this member considered one.
  Index reported_ ABSL_GUARDED_BY(*loop_) = 0;  // The last entry that on_committed has got.
  std::optional<Shutdown> shutdown_ ABSL_GUARDED_BY(*loop_);
  std::set<MemberId> quarantined_ ABSL_GUARDED_BY(*loop_) = options_.quarantined;

  // Any thread may use these fields.
  std::atomic<bool> stopping_ = false;
  std::atomic<bool> repair_allowed_ = false;
  std::atomic<bool> log_damaged_ = false;
  Inflight inflight_proposals_;
  Inflight inflight_reads_;
  LoopProgress log_progress_;                 // The id of the last durable write.
  LoopProgress apply_progress_;               // The last applied index.
  const std::shared_ptr<StatusBoard> board_;  // The network may read it after the replica is gone.
  const std::unique_ptr<RaftLoop> loop_;
  std::unique_ptr<LogWriter> log_;
  std::unique_ptr<Applier> applier_;

  // Components on the raft loop. Stop destroys peers_ through changes_, which fails their requests.
  std::unique_ptr<Flusher> flusher_ ABSL_PT_GUARDED_BY(*loop_);
  std::unique_ptr<Snapshots> snapshots_ ABSL_PT_GUARDED_BY(*loop_);
  std::unique_ptr<PeerDirectory> peers_ ABSL_PT_GUARDED_BY(*loop_);
  std::unique_ptr<Proposals> proposals_ ABSL_PT_GUARDED_BY(*loop_);
  std::unique_ptr<Reads> reads_ ABSL_PT_GUARDED_BY(*loop_);
  std::unique_ptr<MembershipChanges> changes_ ABSL_PT_GUARDED_BY(*loop_);
  std::unique_ptr<VitalsExchange> vitals_ ABSL_PT_GUARDED_BY(*loop_);
};

}  // namespace kv
