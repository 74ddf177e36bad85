// One member of the replicated log. Owns the Raft core, syncs its writes to disk, sends its
// messages, applies committed entries to the Machine, and answers requests.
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
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/functional/any_invocable.h"
#include "absl/time/time.h"
#include "base/mutex.h"
#include "server/raft/core.h"
#include "server/replica/backlog.h"
#include "server/replica/loop_progress.h"
#include "server/replica/machine.h"
#include "server/replica/network.h"
#include "server/replica/pacer.h"
#include "server/replica/result.h"
#include "server/runtime/caller.h"
#include "server/runtime/runtime.h"
#include "storage/floor.h"
#include "storage/log_store.h"

namespace kvd::internal {
class ChangeMembersRequest;
class ProposeRequest;
class TransferLeadershipRequest;
class VerifyRequest;
class VerifyResponse;
}  // namespace kvd::internal

namespace rocksdb {
class Env;
}

namespace kv {

class Applier;
class LoopHandle;
class LogWriter;

struct ReplicaOptions {
  absl::Duration tick = absl::Milliseconds(100);  // --heartbeat-interval: one tick.
  raft::Options raft;
  size_t inflight_bytes_max = size_t{64} << 20;  // Proposals that are not answered yet.
  // The machine is flushed when more log than this is applied but not in its files.
  size_t flush_log_bytes = size_t{16} << 20;
  std::string data_dir;  // Contains outgoing/ and incoming/, the directories for snapshots.
  // Returns the command that raises the cluster's machine version to `version`, or nothing if the
  // cluster has that version already. The leader calls it when all members have announced their
  // newest version in a handshake; `version` is the lowest of them. Runs on the raft loop and must
  // be cheap. May be empty.
  std::function<std::optional<std::string>(uint32_t version)> raise_cluster_version;
};

// A summary of this member for metrics, health checks and Status. The raft loop publishes it.
struct ReplicaStatus {
  raft::CoreStatus core;  // Role, term, leader, membership.
  Index commit = 0;
  Position applied;
  Position last;                                     // The last entry of the log.
  Index stable_index = 0;                            // The log is durable through here.
  uint64_t log_bytes = 0;                            // The log in memory,
  uint64_t log_buffer_bytes = 0;                     // and the buffers of its database.
  uint64_t inflight_bytes = 0;                       // Proposals that are not answered yet: bytes,
  uint64_t proposals_pending = 0;                    // and number.
  absl::Duration leaderless = absl::ZeroDuration();  // Time without a leader; 0 if there is one.
  std::vector<raft::FollowerStatus> followers;       // Empty unless leader. At most one tick old.
};

// Callbacks for metrics. They run on the replica's loops. Each may be empty.
struct ReplicaMetrics {
  std::function<void(absl::Duration took, size_t entries, size_t bytes)> log_synced;
  std::function<void(absl::Duration took, size_t entries)> applied;
  std::function<void()> proposal_failed;  // A proposal was answered with an error.
  std::function<void()> read_failed;
  std::function<void(MemberId leader)> leader_changed;  // 0: no leader is known.
  std::function<void(bool delivered, absl::Duration took, uint64_t bytes)> snapshot_sent;
  std::function<void(absl::Duration took, uint64_t bytes)> snapshot_adopted;
};

class Replica {
 public:
  using ProposalDone = absl::AnyInvocable<void(ProposalResult) &&>;
  using ReadDone = absl::AnyInvocable<void(ReadResult) &&>;
  using MembersDone = absl::AnyInvocable<void(MembersResult) &&>;
  using TransferDone = absl::AnyInvocable<void(ReplicaError) &&>;

  // Dependencies of a replica. The pointers must stay valid until it is destroyed.
  struct Parts {
    Runtime* runtime = nullptr;
    Network* network = nullptr;
    Machine* machine = nullptr;
    rocksdb::Env* env = nullptr;  // The file system of ReplicaOptions::data_dir.
    std::unique_ptr<LogStore> log_store;
    std::unique_ptr<Floor> floor;
    // Must end the process, because the disk failed; `sentence` is the error. If it returns, the
    // replica acknowledges nothing more. Empty: log the error and abort.
    std::function<void(std::string_view sentence)> fatal;
    // Returns the last index that a member is known to have acknowledged, as recorded in the
    // replicated log. The replica adds what it knows itself. Any thread. May be empty.
    std::function<Index(MemberId)> noted_of;
    // Another member has proof that this member's disk lost acknowledged data, for example because
    // an old copy was restored. The member must stop (Network::FoundStale). Any thread. May be
    // empty.
    std::function<void(std::string evidence)> found_stale;
    // Called when the leader that this member knows changes; 0: none is known. Runs on the raft
    // loop, once per change and in their order. term(), leader() and Status() already return the
    // new values. May be empty.
    std::function<void(MemberId leader)> on_leader_change;
    ReplicaMetrics metrics;
  };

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
  // The same for a request that relies on the members' clocks anyway, such as the renewal of a
  // lease. While this member leads by a lease (raft::Core::SetLease), the answer comes at once.
  void ReadByClock(absl::Duration deadline, ReadDone done);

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

  // Calls `notify` at the end of each tick in which entries were applied, the leader changed, or no
  // leader was known. So the caller need not poll an idle member. Runs on the
  // raft loop. Replaces the function of an earlier call.
  void NotifyWhenActive(std::function<void()> notify);

  MemberId id() const { return self_.member_id; }
  uint64_t cluster_id() const { return self_.cluster_id; }
  ReplicaStatus Status() const;
  // These three read one atomic each.
  Term term() const { return term_.load(std::memory_order_relaxed); }
  MemberId leader() const { return leader_.load(std::memory_order_relaxed); }  // 0: not known.
  bool leading() const { return leader() == id(); }
  // Size of the proposals that this member took and has not answered yet.
  uint64_t inflight_bytes() const {
    return inflight_proposals_.bytes.load(std::memory_order_relaxed);
  }
  // More requests have ended than the raft loop can answer at a time. While this is true, a
  // callback should leave all but a little work to other threads, because many callbacks wait
  // behind it.
  bool answers_delayed() const { return answers_delayed_.load(std::memory_order_relaxed); }
  absl::Duration leaderless() const;  // Time without a leader; 0 if there is one.
  // Only for tests that run all loops in one thread.
  const raft::Core& core() const ABSL_NO_THREAD_SAFETY_ANALYSIS { return core_; }

 private:
  // Deadlines are values of Uptime().
  struct Proposal {
    std::string command;
    absl::Duration deadline;
    bool forwarded = false;  // From another member: refused, not forwarded, if this is no leader.
    Caller<ProposalResult> caller;
  };
  struct Waiter {  // Waits for its entry, which was appended in `term`, to commit.
    Term term = 0;
    absl::Duration deadline;
    Caller<ProposalResult> caller;
  };
  struct Forward {  // One call that forwards proposals to the leader `to`.
    MemberId to = 0;
    std::vector<Proposal> proposals;
  };
  struct LeaderCall {  // One call of AskLeader to the leader `to`.
    MemberId to = 0;
    Caller<absl::StatusOr<std::string>> caller;
  };
  struct Parked {  // A leader's answer that waits until this member has applied the entry, too.
    absl::Duration deadline;
    Loop::Task answer;
  };
  struct PendingRead {
    absl::Duration deadline;
    Caller<ReadResult> caller;
  };
  struct Change {
    raft::MemberChange change;
    absl::Duration deadline;
    bool forwarded = false;
    Position position;  // Its entry. Index 0: not appended yet.
    raft::ChangeRefusal refusal = raft::ChangeRefusal::kNone;  // The core's latest refusal.
    Caller<MembersResult> caller;
  };
  struct Transfer {
    MemberId to = 0;
    absl::Duration deadline;
    bool forwarded = false;
    bool begun = false;
    Caller<ReplicaError> caller;
  };

#define KV_RAFT_LOOP ABSL_EXCLUSIVE_LOCKS_REQUIRED(*raft_loop_)
  // Runs after each batch of tasks on the raft loop. The tasks pass inputs to the core; this
  // function handles the core's output for all of them together.
  void OnBatchEnd() KV_RAFT_LOOP;
  void HandleOutput(raft::Output&& output) KV_RAFT_LOOP;
  void UpdateProgress() KV_RAFT_LOOP;  // Reads the progress of the log and apply loops.
  void RequestWakeUp() KV_RAFT_LOOP;   // Decides which of them must wake this loop.
  void ScheduleBatch() KV_RAFT_LOOP;   // Makes OnBatchEnd run again.
  void TickLater() KV_RAFT_LOOP;
  void OnTick() KV_RAFT_LOOP;
  void NotifyIfActive() KV_RAFT_LOOP;
  void PublishFollowers() KV_RAFT_LOOP;
  void PublishLease() KV_RAFT_LOOP;
  void UpdateLeaseLength(const raft::Members& members) KV_RAFT_LOOP;
  void SweepDeadlines() KV_RAFT_LOOP;

  // One event may end any number of requests, so their callbacks wait in `answers_`.
  template <typename Result>
  void QueueAnswer(Caller<Result>& caller, Result result) KV_RAFT_LOOP {
    if (!caller) return;
    answers_.emplace_back([waiting = std::move(caller), answer = std::move(result)]() mutable {
      waiting.Answer(std::move(answer));
    });
  }
  void QueueFailure(Caller<ProposalResult>& caller, ReplicaError error) KV_RAFT_LOOP;
  void AnswerSome() KV_RAFT_LOOP;

  // Proposals.
  void Admit(Proposal proposal) KV_RAFT_LOOP;
  void ProposeGathered() KV_RAFT_LOOP;
  void PaceLater() KV_RAFT_LOOP;
  void UpdateFlow() KV_RAFT_LOOP;
  void ReportSlowFollowers() KV_RAFT_LOOP;
  void ScheduleBatchAt(absl::Duration due) KV_RAFT_LOOP;
  void ForwardGathered(MemberId leader) KV_RAFT_LOOP;
  void OnForwardAnswered(uint64_t number,
                         absl::StatusOr<std::vector<ProposalResult>> results) KV_RAFT_LOOP;
  void OnCommitted(std::vector<EntryPtr> entries) KV_RAFT_LOOP;
  void OnApplied(Index applied) KV_RAFT_LOOP;
  void Park(Index index, absl::Duration deadline, Loop::Task answer) KV_RAFT_LOOP;
  void Fail(Caller<ProposalResult>& caller, ReplicaError error);  // At once. Any thread.

  // Reads.
  void BeginRead(absl::Duration deadline, Caller<ReadResult> caller);
  void ReadGathered() KV_RAFT_LOOP;
  void OnGranted(const raft::ReadGrant& grant) KV_RAFT_LOOP;
  void OnDropped(raft::ReadId id) KV_RAFT_LOOP;
  void SweepReads(ReplicaError error) KV_RAFT_LOOP;

  // Membership and leadership.
  void OnCoreStatus(const raft::CoreStatus& core) KV_RAFT_LOOP;
  void SetPeers(const raft::Members& members) KV_RAFT_LOOP;
  void OnPeerMet(LocalIdentity peer) KV_RAFT_LOOP;
  // Asks `member`, at its own address, whether something is true that arrived in its name.
  using Claim = bool (kvd::internal::VerifyResponse::*)() const;
  void Verify(MemberId member, Claim claim, absl::AnyInvocable<void(bool) &&> done) KV_RAFT_LOOP;
  void AskAt(std::vector<std::string> urls, std::string request, Claim claim,
             absl::AnyInvocable<void(bool) &&> done) KV_RAFT_LOOP;
  void OnToldRemoved(raft::Envelope envelope) KV_RAFT_LOOP;
  void ServeChanges() KV_RAFT_LOOP;
  void ServeTransfers() KV_RAFT_LOOP;
  bool ServeChange(Change& change) KV_RAFT_LOOP;  // True: answered or forwarded.
  bool ServeTransfer(Transfer& transfer) KV_RAFT_LOOP;
  void ForwardChange(Change change, MemberId leader) KV_RAFT_LOOP;
  void OnChangeAnswered(uint64_t number, absl::StatusOr<std::string> answer) KV_RAFT_LOOP;
  void ForwardTransfer(Transfer transfer, MemberId leader) KV_RAFT_LOOP;
  void OnTransferAnswered(uint64_t number, absl::StatusOr<std::string> answer) KV_RAFT_LOOP;
  void SweepChanges() KV_RAFT_LOOP;
  void RaiseClusterVersion() KV_RAFT_LOOP;

  // Snapshots and the log's length.
  void SendSnapshot(MemberId to) KV_RAFT_LOOP;
  void OfferSnapshot(MemberId to, Snapshot snapshot) KV_RAFT_LOOP;
  void OnSnapshotSent(MemberId to, Position at, const std::string& path,
                      bool delivered) KV_RAFT_LOOP;
  void EndSnapshot(MemberId to, Position at, bool delivered) KV_RAFT_LOOP;
  void KeepBacklog(raft::Output& output) KV_RAFT_LOOP;
  void OnSnapshotReceived(raft::Envelope envelope, Snapshot snapshot) KV_RAFT_LOOP;
  void Adopt(const raft::SnapshotOffer& offer) KV_RAFT_LOOP;
  void DropSnapshot(Position at) KV_RAFT_LOOP;
  void FlushIfDue() KV_RAFT_LOOP;
  void RestIfIdle() KV_RAFT_LOOP;
  void RemoveLater(std::string path);

  // Stopping.
  void CloseIfDrained() KV_RAFT_LOOP;
  void AnswerAll() KV_RAFT_LOOP;
#undef KV_RAFT_LOOP

  // Calls from other members and queries by their handshakes.
  Index AcknowledgedBy(MemberId member) const;
  using CallCaller = Caller<absl::StatusOr<std::string>>;
  void ServeCalls();
  template <typename Request>
  void ServeCall(const char* method, void (Replica::*serve)(Request&, CallCaller));
  void ServeProposals(kvd::internal::ProposeRequest& request, CallCaller caller)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(*raft_loop_);
  void ServeForwardedChange(kvd::internal::ChangeMembersRequest& request, CallCaller caller)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(*raft_loop_);
  void ServeForwardedTransfer(kvd::internal::TransferLeadershipRequest& request, CallCaller caller)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(*raft_loop_);
  void ServeVerify(kvd::internal::VerifyRequest& request, CallCaller caller)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(*raft_loop_);
  void CallLeader(MemberId leader, const char* method, std::string request, absl::Duration deadline,
                  Network::CallDone done) ABSL_EXCLUSIVE_LOCKS_REQUIRED(*raft_loop_);

  void Send(std::vector<raft::Envelope> envelopes);  // Any thread.
  void ToRaft(Loop::Task task);  // Posts to the raft loop; drops the task during destruction.
  absl::Duration TimeLeft(absl::Duration deadline) const;
  void Publish() ABSL_EXCLUSIVE_LOCKS_REQUIRED(*raft_loop_);

  // Constant after construction.
  const LocalIdentity self_;
  const ReplicaOptions options_;
  Runtime* const runtime_;
  Network* const network_;
  Machine* const machine_;
  rocksdb::Env* const env_;
  const std::function<void(std::string_view)> fatal_;
  const std::function<Index(MemberId)> noted_of_;
  const std::function<void(std::string)> found_stale_;
  const std::function<void(MemberId)> on_leader_change_;
  const ReplicaMetrics metrics_;
  const std::shared_ptr<LoopHandle> handle_;

  // Any thread.
  Inflight inflight_proposals_;
  Inflight inflight_reads_;
  std::atomic<Term> term_ = 0;
  std::atomic<MemberId> leader_ = 0;
  std::atomic<int64_t> leaderless_since_ = 0;  // Uptime in nanoseconds; -1: there is a leader.
  std::atomic<bool> stopping_ = false;
  std::atomic<bool> answers_delayed_ = false;
  LoopProgress log_progress_;    // The id of the last durable write.
  LoopProgress apply_progress_;  // The last applied index.
  // For reads that need no other thread: this member leads alone until this uptime, in nanoseconds,
  // and nobody was told of a higher commit index.
  std::atomic<raft::Time> lease_end_ = 0;
  std::atomic<Index> lease_commit_ = 0;
  mutable Mutex status_mutex_;
  ReplicaStatus status_ ABSL_GUARDED_BY(status_mutex_);
  Index followers_commit_ ABSL_GUARDED_BY(status_mutex_) = 0;  // When status_.followers was made.

  // Guarded by raft_loop_.
  raft::Core core_ ABSL_GUARDED_BY(*raft_loop_);
  raft::WriteId written_ ABSL_GUARDED_BY(*raft_loop_) = 0;    // The last write submitted,
  raft::WriteId persisted_ ABSL_GUARDED_BY(*raft_loop_) = 0;  // and the last known to be durable.
  bool tick_passed_ ABSL_GUARDED_BY(*raft_loop_) = false;     // Since proposals were last appended.
  Index applied_ ABSL_GUARDED_BY(*raft_loop_) = 0;            // As reported by the apply loop.

  std::function<void()> notify_active_ ABSL_GUARDED_BY(*raft_loop_);
  Index notified_applied_ ABSL_GUARDED_BY(*raft_loop_) = 0;  // At its last call.
  MemberId notified_leader_ ABSL_GUARDED_BY(*raft_loop_) = 0;

  std::deque<Loop::Task> answers_ ABSL_GUARDED_BY(*raft_loop_);  // See QueueAnswer.

  std::vector<Proposal> proposals_ ABSL_GUARDED_BY(*raft_loop_);  // Not proposed yet.
  std::map<Index, Waiter> waiters_ ABSL_GUARDED_BY(*raft_loop_);
  std::map<uint64_t, Forward> forwards_ ABSL_GUARDED_BY(*raft_loop_);
  std::map<uint64_t, LeaderCall> leader_calls_ ABSL_GUARDED_BY(*raft_loop_);
  std::multimap<Index, Parked> parked_ ABSL_GUARDED_BY(*raft_loop_);
  bool hold_ ABSL_GUARDED_BY(*raft_loop_) = false;      // Do not propose until something changes.
  bool log_full_ ABSL_GUARDED_BY(*raft_loop_) = false;  // hold_ is set because the log is full.
  // When the next timer of ScheduleBatchAt causes a batch.
  absl::Duration batch_at_ ABSL_GUARDED_BY(*raft_loop_) = absl::InfiniteDuration();
  bool paced_ ABSL_GUARDED_BY(*raft_loop_) = false;  // PaceLater was called, and is not over.
  Pacer pacer_ ABSL_GUARDED_BY(*raft_loop_);
  absl::Duration next_slow_report_ ABSL_GUARDED_BY(*raft_loop_);  // An uptime.

  std::vector<PendingRead> reads_ ABSL_GUARDED_BY(*raft_loop_);  // For the next round.
  std::map<raft::ReadId, std::vector<PendingRead>> read_rounds_ ABSL_GUARDED_BY(*raft_loop_);
  std::multimap<Index, PendingRead> granted_ ABSL_GUARDED_BY(*raft_loop_);
  bool hold_reads_ ABSL_GUARDED_BY(*raft_loop_) = false;

  std::vector<Change> changes_ ABSL_GUARDED_BY(*raft_loop_);
  std::vector<Transfer> transfers_ ABSL_GUARDED_BY(*raft_loop_);
  std::map<uint64_t, Change> forwarded_changes_ ABSL_GUARDED_BY(*raft_loop_);
  std::map<uint64_t, Transfer> forwarded_transfers_ ABSL_GUARDED_BY(*raft_loop_);

  std::map<MemberId, PeerAddress> peers_ ABSL_GUARDED_BY(*raft_loop_);
  std::map<MemberId, LocalIdentity> met_ ABSL_GUARDED_BY(*raft_loop_);  // By their handshakes.
  // Calls to the leader that did not reach it. Another of its URLs is used after each.
  const std::shared_ptr<std::atomic<size_t>> unreached_ = std::make_shared<std::atomic<size_t>>(0);
  bool verifying_removal_ ABSL_GUARDED_BY(*raft_loop_) = false;
  uint32_t raised_to_ ABSL_GUARDED_BY(*raft_loop_) = 0;  // During this leadership.

  std::set<MemberId> snapshots_under_way_ ABSL_GUARDED_BY(*raft_loop_);
  std::map<MemberId, int> snapshot_failures_ ABSL_GUARDED_BY(*raft_loop_);  // Consecutive.
  std::map<Position, Snapshot> received_ ABSL_GUARDED_BY(*raft_loop_);
  bool flushing_ ABSL_GUARDED_BY(*raft_loop_) = false;
  Index flushed_ ABSL_GUARDED_BY(*raft_loop_) = 0;  // The machine's files contain this index.
  // Since when the log has ended at this index. RestIfIdle has acted if the time is infinite.
  Index idle_at_ ABSL_GUARDED_BY(*raft_loop_) = 0;
  absl::Duration idle_since_ ABSL_GUARDED_BY(*raft_loop_) = absl::InfiniteDuration();

  uint64_t next_number_ ABSL_GUARDED_BY(*raft_loop_) = 1;  // For reads, forwards and directories.
  std::optional<absl::Duration> stop_by_ ABSL_GUARDED_BY(*raft_loop_);
  absl::AnyInvocable<void() &&> stopped_ ABSL_GUARDED_BY(*raft_loop_);
  bool closed_ ABSL_GUARDED_BY(*raft_loop_) = false;  // Stopped: ignores all inputs.

  // Each loop is posted to by the loops below it, so it must be destroyed after them.
  std::unique_ptr<LogWriter> log_;
  std::unique_ptr<Applier> applier_;
  Backlog backlog_ ABSL_GUARDED_BY(*backlog_loop_);
  std::unique_ptr<Loop> backlog_loop_;
  std::unique_ptr<Loop> copy_loop_;  // Makes snapshots, which takes long for a large state.
  std::unique_ptr<Executor> work_loop_;
  std::unique_ptr<Loop> raft_loop_;
};

}  // namespace kv
