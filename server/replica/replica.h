// Replica runs Raft for one member. It owns the Raft core, syncs its writes to disk, sends its
// messages, applies committed entries to the StateMachine, and completes requests.
//
// Thread-safe; no public function blocks. Each `done` is called exactly once: with the result, with
// an error that means "no effect", or with kUnknown after a timeout (checked once per tick). Once
// this member knows that a proposal has committed, it waits for the reply even past the timeout.
// Callbacks run on the replica's loops or on network threads, so they must not block. Destroying a
// Replica without Stop fails all pending requests but syncs nothing.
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
class HealthStatsExchange;

class Replica {
 public:
  using Parts = ReplicaParts;
  using ProposalDone = absl::AnyInvocable<void(ProposalResult) &&>;
  using ReadDone = absl::AnyInvocable<void(ReadResult) &&>;
  using MembersDone = absl::AnyInvocable<void(MembersResult) &&>;
  using TransferDone = absl::AnyInvocable<void(ReplicaError) &&>;
  // kThisLeader is for a leader's own decisions, which the next leader must make for itself. Such a
  // command is never forwarded or retried, and fails with kNoLeader or kNotAccepted instead.
  enum class Route : uint8_t { kAnyLeader, kThisLeader };

  // `stored` comes from LoadStoredState. Deletes all files in outgoing/ and incoming/.
  Replica(LocalIdentity self, ReplicaOptions options, Parts parts, raft::StoredState stored);
  ~Replica();

  // Connects to the other members and starts the Raft ticks. Call it once.
  void Start();

  // Shuts down gracefully: rejects new requests, transfers leadership, waits at most `drain` for
  // pending requests, fails the rest, syncs the log and its watermark, and calls `stopped`. Call it
  // once, and don't destroy the replica from within `stopped`.
  void Stop(absl::Duration drain, absl::AnyInvocable<void() &&> stopped);

  // Tells the other members that this one will stop soon, so that they don't transfer leadership to
  // it.
  void AnnounceStop();
  // Tells the LeaderPolicy that this leader is about to be removed and must first transfer
  // leadership to one of the `remaining` voters. Call it repeatedly until the leader changes.
  void AnnounceRemoval(std::set<MemberId> remaining);

  // Propose, Read, ChangeMembers and TransferLeadership work on any member. A follower forwards the
  // request to the leader, waiting for an election if necessary.

  // Replicates one command and passes the state machine's reply to `done`. By then this member has
  // applied the command, unless the timeout expired first. Two commands are ordered only if the
  // first completed before the second was proposed. A command lost in a leader change is retried.
  void Propose(std::string command, absl::Duration timeout, ProposalDone done,
               Route route = Route::kAnyLeader);

  // A linearizable read barrier: calls `done` when this member has applied every write that any
  // member acknowledged before Read was called.
  // `key` is the key that `done` will read, if any, and must be valid until then.
  void Read(absl::Duration timeout, ReadDone done, std::string_view key = {});

  // Commit and ConfirmLeadership let a leader make progress while its apply loop is busy.

  // Like Propose with Route::kThisLeader, but completes on commit, without a reply. Commands from
  // one thread enter the log in call order, if at all. They must not read keys, because they skip
  // the dry run that Propose performs on a corrupt member.
  void Commit(std::string command, absl::Duration timeout, ProposalDone done);
  // Like Read, but doesn't wait for the apply loop: earlier writes have been reported to
  // ReplicaParts::on_committed, but may not be applied yet. When `done` runs, the caller must check
  // that this member is still the leader in the same term.
  void ConfirmLeadership(absl::Duration timeout, ReadDone done);

  // Calls `done` when the leader has applied the change and has left any joint configuration. A
  // change waits for an earlier one to finish.
  void ChangeMembers(raft::MemberChange change, absl::Duration timeout, MembersDone done);

  // Transfers leadership at an operator's request. Fails with kNotAccepted if `to` is not a voter
  // or didn't take over, and with kNoLeader if no leader was found.
  void TransferLeadership(MemberId to, absl::Duration timeout, TransferDone done);

  // Calls `method` on the leader, which may be this member. UNAVAILABLE means that the call
  // certainly had no effect, and PERMISSION_DENIED that this member was removed. If the leader
  // changes before responding, the outcome is unknown. AnswerAsLeader registers the handler for
  // such calls. `serve` runs on any thread and must itself check that this member is the leader.
  void AskLeader(const char* method, std::string body, absl::Duration timeout,
                 Network::CallDone done);
  void AnswerAsLeader(const char* method, Network::Serve serve);
  // Calls `method` on the target of this member's latest leadership transfer, also during shutdown.
  // The handler is one of AnswerAsLeader, and may run before the target leads. Its answer is
  // ignored.
  void TellSuccessor(const char* method, std::string body);

  // Adds URLs at which `member` has responded but which the configuration lacks. `urls` must not be
  // empty. They are fully trusted, so they must never come from an incoming request.
  void AddAddress(MemberId member, std::vector<std::string> urls);
  // Drops all Raft messages to and from `members`, until a later call no longer lists them.
  void Quarantine(std::set<MemberId> members);

  // Calls `notify` on the raft loop after each tick in which entries were applied, the leader
  // changed, or no leader was known. This spares background tasks from polling on an idle member.
  // Replaces any earlier callback.
  void NotifyWhenActive(std::function<void()> notify);

  // Calls `done` with a PurgePass that erases the entries through `index` from the log's files. If
  // the state machine or another member still needs those entries, `done` gets null; retry later.
  void PurgeLog(Index index, absl::AnyInvocable<void(std::unique_ptr<PurgePass>) &&> done);

  // Sets whether to ask the leader for a repair when the state machine reports corruption.
  void AllowRepair(bool allowed) { repair_allowed_ = allowed; }
  // A member with corrupt log files avoids becoming or staying the leader.
  void SetLogCorrupt(bool corrupt) { log_corrupt_ = corrupt; }
  // These two values are sent to the other members with the health statistics. A "full standby" is
  // a standby member whose own quota rejects all puts, while the voters still have room.
  void SetFullStandby(bool full) { board_->PublishFullStandby(full); }
  void SetDiskSpace(DiskSpace disk) { board_->PublishDisk(disk); }
  // Fails if this member might not apply new entries, because corruption has stalled the state
  // machine or a repair could pause it.
  absl::Status CheckApplies() const;

  MemberId id() const { return self_.member_id; }
  uint64_t cluster_id() const { return self_.cluster_id; }
  // The highest cluster version that this build supports.
  uint32_t max_cluster_version() const { return self_.max_cluster_version; }
  ReplicaStatus Status() const;
  // term(), leader() and leading() are cheap: each reads one atomic.
  Term term() const { return board_->term(); }
  MemberId leader() const { return board_->leader(); }  // Returns 0 if no leader is known.
  bool leading() const { return leader() == id(); }
  // The size of the file in which the leader keeps old log entries for lagging followers.
  uint64_t backlog_bytes() const ABSL_NO_THREAD_SAFETY_ANALYSIS;
  // The total size of the proposals that were admitted but haven't completed.
  uint64_t inflight_bytes() const {
    return inflight_proposals_.bytes.load(std::memory_order_relaxed);
  }
  // Whether completion callbacks are queuing up on the raft loop. While they are, a callback should
  // pass any significant work to another thread.
  bool answers_delayed() const;
  // How long this member has been without a leader, or 0 if it has one.
  absl::Duration leaderless() const { return board_->leaderless(parts_.runtime->Uptime()); }
  // The time of day that all members share (cluster_clock.h). Empty until this member has heard
  // from a quorum, or from a member that already has a cluster time. Cheap.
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
    absl::Duration election_deadline{};  // When to stop waiting for the successor's election.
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
  // If anything is waiting for the log or apply loop, asks it to wake the raft loop on progress.
  void RequestWakeUp() KV_RAFT_LOOP;
  bool CloseIfDrained() KV_RAFT_LOOP;
#undef KV_RAFT_LOOP

  // Any thread may call these functions.
  void BeginRead(absl::Duration timeout, bool awaits_apply, ReadDone done, std::string_view key);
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
  // The deadline of the last proposal to raise the cluster version, and the last term in which this
  // member checked whether to raise it.
  absl::Duration raise_deadline_ ABSL_GUARDED_BY(*loop_);
  uint32_t proposed_version_ ABSL_GUARDED_BY(*loop_) = 0;
  Term version_check_term_ ABSL_GUARDED_BY(*loop_) = 0;
  Index reported_commit_ ABSL_GUARDED_BY(*loop_) = 0;  // The last index passed to on_committed.
  MemberId last_successor_ ABSL_GUARDED_BY(*loop_) = 0;
  std::optional<Shutdown> shutdown_ ABSL_GUARDED_BY(*loop_);
  std::set<MemberId> quarantined_ ABSL_GUARDED_BY(*loop_) = options_.quarantined;

  // Any thread may use these fields.
  std::atomic<bool> stopping_ = false;
  std::atomic<bool> repair_allowed_ = false;
  std::atomic<bool> log_corrupt_ = false;
  Inflight inflight_proposals_;
  Inflight inflight_reads_;
  LoopProgress log_progress_;                 // The id of the last durable write.
  LoopProgress apply_progress_;               // The last applied index.
  const std::shared_ptr<StatusBoard> board_;  // The network may read it after the replica is gone.
  const std::unique_ptr<RaftLoop> loop_;
  struct Inboxes;
  std::unique_ptr<Inboxes> inboxes_;
  std::unique_ptr<LogWriter> log_;
  std::unique_ptr<Applier> applier_;

  // These components run on the raft loop. Stop destroys peers_, proposals_, reads_ and changes_,
  // which fails their pending requests.
  std::unique_ptr<Flusher> flusher_ ABSL_PT_GUARDED_BY(*loop_);
  std::unique_ptr<Snapshots> snapshots_ ABSL_PT_GUARDED_BY(*loop_);
  std::unique_ptr<PeerDirectory> peers_ ABSL_PT_GUARDED_BY(*loop_);
  std::unique_ptr<Proposals> proposals_ ABSL_PT_GUARDED_BY(*loop_);
  std::unique_ptr<Reads> reads_ ABSL_PT_GUARDED_BY(*loop_);
  std::unique_ptr<MembershipChanges> changes_ ABSL_PT_GUARDED_BY(*loop_);
  std::unique_ptr<HealthStatsExchange> health_stats_ ABSL_PT_GUARDED_BY(*loop_);
};

}  // namespace kv
