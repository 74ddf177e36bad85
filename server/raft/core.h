// The Raft protocol as a deterministic state machine.
//
// A Core turns inputs (a tick, a message, a proposal, a completed write) into an Output (messages
// to send, entries to write, committed entries to apply), like RawNode and Ready in etcd-io/raft.
// It has no threads, clock or I/O, so a test can run a whole cluster in a loop and replay any run
// from its seed. The caller, server/replica, does the I/O. "RULE n" refers to README.md.
//
// Not thread-safe. § refers to Ongaro, "Consensus: Bridging Theory and Practice" (2014).
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <map>
#include <optional>
#include <string>
#include <utility>
#include <variant>
#include <vector>

#include "base/entry.h"
#include "server/raft/log.h"
#include "server/raft/members.h"
#include "server/raft/message.h"
#include "server/raft/progress.h"
#include "server/raft/random.h"

namespace kv::raft {

using ReadId = uint64_t;  // Identifies a Core::Read. The caller chooses it.
// Nanoseconds on a clock that never stops or goes back, not even while the machine is suspended.
using Time = int64_t;

// Pre-vote and check-quorum are always on.
struct Options {
  // Each election timeout is chosen at random from [election_ticks, 2 * election_ticks).
  int election_ticks = 10;
  int heartbeat_ticks = 1;  // The heartbeat interval. It must be below election_ticks.
  // The longer heartbeat interval that applies while all followers are up to date, or 0 to always
  // use heartbeat_ticks. It must be below election_ticks.
  int idle_heartbeat_ticks = 0;
  // The size limit of an Append, so that it does not delay heartbeats. One entry may exceed it.
  uint64_t max_append_bytes = uint64_t{128} << 10;
  // Per-follower limits on unacknowledged appends; the last append may overshoot the byte limit.
  // max_inflight_appends is high so that a follower keeps receiving entries during a slow fsync.
  size_t max_inflight_appends = 2048;
  uint64_t max_inflight_bytes = uint64_t{8} << 20;
  // The size limit of the in-memory log. The leader rejects proposals while its log is full.
  uint64_t max_log_bytes = uint64_t{32} << 20;
  // Limits the backlog, a file of compacted entries that is kept for lagging followers. The file
  // may grow to this size plus 25% of the state machine's size.
  uint64_t max_backlog_bytes = uint64_t{1} << 30;
  // After a restart, a member listens for a leader for this many ticks before it campaigns (RULE
  // 90). With 0, it waits for an ordinary election timeout.
  int startup_ticks = 0;
  // How long the leader delays announcing a new commit index, so that the next append can carry it.
  // There is no delay if a follower forwarded the command or a read, because that follower has a
  // client waiting.
  Time commit_notice_delay = 0;
  // To confirm a read, the leader first sends heartbeats only to the voters that confirmed the
  // previous one, and asks the others after this delay. With 0, it asks all voters at once.
  Time read_round_delay = 0;
};

// The state that a member loaded from disk at startup. A new member starts with base {1, 1} and
// applied 1; its base_members are the initial members, or the configuration sent by the leader.
struct StoredState {
  HardState hard_state;
  Position base;         // The log begins after this position.
  Members base_members;  // The configuration at `base`.
  std::vector<EntryPtr> entries;
  Index applied = 0;  // The last applied index, in [base.index, last index of `entries`].
  // True if the data directory was empty, in which case Options::startup_ticks doesn't apply.
  bool first_start = false;
  // The entries up to this index are known to be committed. It may be below `applied`.
  Index commit = 0;
};

enum class Role : uint8_t { kFollower, kPreCandidate, kCandidate, kLeader };

struct CoreStatus {
  MemberId self = 0;
  Role role = Role::kFollower;
  Term term = 0;
  MemberId leader = 0;       // 0 if no leader is known for this term.
  bool established = false;  // This member is the leader and has committed an entry of its term.
  bool removed = false;      // This member was permanently removed from the cluster.
  MemberId successor = 0;    // The target of a leadership transfer in progress, or 0.
  Members members;           // The newest configuration in the log, committed or not.
  Index members_index = 0;   // The log index of `members`.
  bool members_committed = false;
  // Whether the leader will repair this member with a snapshot. Unset if this member is healthy.
  std::optional<RepairOffer> repair;
  Index commit = 0;  // The commit index when this status was published.
  friend bool operator==(const CoreStatus&, const CoreStatus&) = default;
};

// One write to the log store. Writes become durable in the order of their ids.
struct Write {
  WriteId id = 0;                    // Writes are numbered consecutively from 1.
  LogUpdate update;                  // An empty update is durable when all earlier writes are.
  std::vector<Envelope> after_sync;  // Send these after this write is durable, never before.
};

// A linearizable read may run once the state machine has applied `index`.
struct ReadGrant {
  ReadId id = 0;
  Index index = 0;
  friend bool operator==(const ReadGrant&, const ReadGrant&) = default;
};

// Entries to append to the backlog (see Output). They directly follow position `after`.
struct BacklogEntries {
  Position after;
  std::vector<EntryPtr> entries;
};

// A request to read the backlog entries after index `after` for follower `to`: up to `bytes_max`
// bytes, but at least one entry. If `bytes_max` is 0, only the position of `after` is needed.
struct Fetch {
  MemberId to = 0;
  Index after = 0;
  uint64_t bytes_max = 0;
};

// Proof of data loss: this member once acknowledged an index that is now past the end of its log.
struct LostEntries {
  MemberId leader = 0;
  Index acknowledged = 0;
};

// The work that a Core asks its caller to do. Empty fields need no action.
struct Output {
  // If set, this member's disk has lost synced entries. Exit without handling the other fields.
  std::optional<LostEntries> lost;

  // Send these messages at once, in any order. The protocol tolerates their loss.
  std::vector<Envelope> messages;

  // Sync this to disk, in the order of ids. Then call Persisted(write->id) and send
  // write->after_sync. If the write fails, the process must exit.
  std::optional<Write> write;

  // Apply these committed entries in order, then call Applied(). Each entry is returned only once.
  // Unless AllowApplyAhead was called, the entries are also durable on this member.
  std::vector<EntryPtr> committed;

  // Every Read() ends up in exactly one of these two lists, unless the core is destroyed. A read is
  // dropped if the leader changes or is unknown; the caller may retry it.
  std::vector<ReadGrant> reads;
  std::vector<ReadId> dropped_reads;

  // Followers that need a snapshot. Send each one a snapshot taken at or after the applied index,
  // along with Envelope{self, follower, term, SnapshotOffer}, and call SnapshotSent() whether or
  // not that succeeds. Several followers may share one snapshot.
  std::vector<MemberId> need_snapshot;

  // The backlog is a file of compacted entries that a lagging follower still needs, so that it can
  // catch up without another snapshot (RULES 88 and 99). It need not survive a restart. Handle
  // these three fields in order: clear the backlog, append to it, then read from it. Answer each
  // fetch with Fetched(), or all of them with BacklogLost().
  bool clear_backlog = false;
  std::optional<BacklogEntries> backlog_append;
  std::vector<Fetch> fetches;

  // Every SnapshotOffer passed to Step ends up in `install` or `refused_snapshots`. Install the
  // snapshot durably, then call SnapshotInstalled(); until then, the core returns no other snapshot
  // and no committed entries. The term of the offer is already durable.
  std::optional<SnapshotOffer> install;
  std::vector<SnapshotOffer> refused_snapshots;  // The caller must delete their files.

  // The log store may delete the entries through this position. Doing so is no substitute for a
  // LogUpdate::reset, which it must still carry out.
  std::optional<Position> drop;

  // Set when any field of the status other than `commit` has changed.
  std::optional<CoreStatus> status;
};

enum class ProposeRefusal : uint8_t {
  kNone,
  kNotLeader,
  kTransferring,  // A leadership transfer is in progress. It ends within election_ticks.
  kLogFull,       // The log has reached max_log_bytes. Flush the state and call DropThrough.
};
struct ProposeResult {
  ProposeRefusal refusal = ProposeRefusal::kNone;
  // The position of the first command; the others follow consecutively. A command either commits at
  // its assigned position or not at all.
  Position first;
};

struct ChangeResult {
  ChangeRefusal refusal = ChangeRefusal::kNone;
  Position position;   // The configuration entry that starts the change.
  bool joint = false;  // The core will append a second entry that leaves the joint configuration.
};

enum class TransferRefusal : uint8_t {
  kNone,
  kNotLeader,
  kInProgress,  // A transfer to another member is in progress.
  kNotVoter,    // The target is not another voter.
};

// A leader's view of one other member.
struct FollowerStatus {
  MemberId id = 0;
  Progress::State state = Progress::State::kProbe;
  Index match = 0;
  Index next = 0;
  size_t in_flight = 0;
  bool active = false;  // The member sent a message in this or the previous check-quorum period.
  Flow flow = Flow::kOpen;
  std::optional<Health> health{};  // Unknown until the member has answered a heartbeat.

  // Whether entries are streaming to the member. `active` alone stays true for a while after a lost
  // connection, whereas the state changes to kProbe at once.
  bool connected() const { return active && state == Progress::State::kReplicate; }
};

class Core {
 public:
  // `seed` is the only source of randomness, and must differ on every start. It determines the
  // first ReadRequest::number, so that a late reply meant for the previous process is not accepted.
  Core(MemberId self, const Options& options, StoredState stored, uint64_t seed);

  // Inputs. Call any number of them, then TakeOutput.

  // Sets the current time, which drives the delays in Options. Call it before Tick and TakeOutput.
  void SetTime(Time now) { now_ = now; }
  // Lets committed entries be applied before they are durable locally (RULES 106 to 108). After a
  // crash, the caller must then accept a state machine that is ahead of the log.
  void AllowApplyAhead() { apply_ahead_ = true; }
  void Tick();
  void Step(Envelope received);
  // Appends all `commands` (at least one) or none. Set `forwarded` if a follower sent any of them.
  ProposeResult Propose(std::vector<std::string> commands, bool forwarded = false);
  ChangeResult ChangeMembers(const MemberChange& change);
  // Requests a read index for a linearizable read. `id` must be unique among the pending reads. A
  // follower forwards the request to the leader.
  void Read(ReadId id);
  // Starts a leadership transfer, which ends when a newer term begins or times out after
  // election_ticks. status().successor is set meanwhile. The core never starts one on its own.
  TransferRefusal TransferLeadership(MemberId to);
  // Sets the voter that should take over if this leader is removed or demoted (RULE 110).
  void SetPreferredSuccessor(MemberId id) { preferred_successor_ = id; }
  void Persisted(WriteId id);           // This write and all earlier ones are durable.
  void Applied(Index index);            // The state machine has applied through `index`.
  void DropThrough(Position position);  // The state machine is flushed through `position`.
  // Compacts the log through `index` as soon as those entries are flushed and all members have
  // them, even if that frees little memory.
  void DropEarly(Index index) { drop_early_ = index; }
  // Sets the state machine's size, which decides whether a snapshot is cheaper than entries.
  void SetDataBytes(uint64_t bytes) { data_bytes_ = bytes; }
  void SnapshotSent(MemberId to, Position at, bool delivered);
  void Fetched(MemberId to, Position prev, std::vector<EntryPtr> entries);
  void BacklogLost();
  void SnapshotInstalled(Position at, Members members);
  void Unreachable(MemberId peer);  // Messages in flight to `peer` may be lost.
  // Reports that the process of `peer` appears to have exited. If `peer` was the leader, this
  // starts an election without waiting for the timeout. A false report is harmless.
  void PeerDown(MemberId peer);
  // Backpressure: kPaused asks the leader to stop sending entries even though the log isn't full.
  // The caller must set kOpen again later, whether or not more messages arrive.
  void SetFlow(Flow flow);
  // Reports whether this member's disk is corrupt (RULES 100 to 105). After reporting kStalled, the
  // caller may discard committed entries that it hasn't applied, so it must install a snapshot
  // before it reports kHealthy again.
  void SetHealth(Health health, bool wants_repair);
  // Reports early, ahead of SnapshotSent, that the snapshot for `to` has failed. If that follower
  // stopped applying entries to wait for a repair snapshot, it can then resume.
  void SnapshotFailed(MemberId to);

  // Returns all actions requested since the last call.
  Output TakeOutput();

  // Returns whether calling Persisted() now would produce new output. If not, the caller may defer
  // the call until the next input.
  bool AwaitsDisk() const;
  bool IsDiskHung() const;  // True on a leader whose disk has stopped writing (RULE 87).
  // Counts the writes in flight. After AllowApplyAhead, only writes with uncommitted entries count.
  uint64_t AwaitedWrites() const;

  // Returns when TakeOutput must be called again to send a message that one of the delays in
  // Options is holding back, or 0 if there is no such message.
  Time next_deadline() const;

  // This status is always current, unlike the copy in an Output.
  const CoreStatus& status() const { return status_; }
  MemberId self() const { return self_; }
  Term term() const { return hard_state_.term; }
  HardState hard_state() const { return hard_state_; }
  Health health() const { return health_; }
  Index commit() const { return commit_; }
  Index applied() const { return applied_; }
  WriteId persisted() const { return persisted_; }
  const Log& log() const { return log_; }
  const Members& members() const { return log_.members(); }
  // Whether the removal of a member is committed.
  bool WasRemoved(MemberId id) const { return log_.MembersAt(commit_).IsRemoved(id); }
  // Returns the progress of the other members, sorted by id. Empty unless this member is leader.
  std::vector<FollowerStatus> Followers() const;
  uint64_t refused_messages() const { return refused_messages_; }

  void CheckInvariants() const;  // Aborts on a broken invariant. Tests call it after each input.

 private:
  struct Follower {};
  struct Candidate {
    std::map<MemberId, Vote> votes;
  };
  struct PreCandidate {
    std::map<MemberId, Vote> votes;
    std::optional<Candidate> timed_out;  // The previous election, which late votes may still win.
  };
  // A request for a read index. `number` is the ReadId if the request comes from Core::Read, and
  // ReadRequest::number if it is from a follower.
  struct PendingRead {
    MemberId from = 0;
    uint64_t number = 0;
  };
  struct Leader {
    std::map<MemberId, Progress> followers;
    std::vector<MemberId> departed;  // Removed members that haven't been told of their removal yet.
    Index term_start = 0;            // The index of this term's initial no-op entry.
    int heartbeat_elapsed = 0;
    int quorum_elapsed = 0;
    MemberId successor = 0;
    int successor_elapsed = 0;
    Index last_stable = 0;     // log_.stable() at the last check of the leader's disk.
    int disk_stuck_ticks = 0;  // Ticks for which log_.stable() has been stuck below commit_.
    ReadRound round = 1;       // The latest heartbeat round. Round 1 confirms no read.
    std::vector<PendingRead> confirming;  // Reads waiting for the current round.
    ReadRound confirming_round = 1;       // The round that `confirming` waits for.
    Index confirming_index = 0;           // The commit index at the start of `confirming_round`.
    Time ask_all_at = 0;                  // When to ask the slower voters too (RULE 95), or 0.
    std::vector<PendingRead> queued;      // Reads waiting for the next round.
    Index urgent_commit = 0;              // Commits through this index are announced at once.
    Time commit_pending_since = 0;        // When commit_notice_delay began, or 0 if not running.
    MemberId repairing = 0;               // The follower whose turn it is to be repaired, or 0.
  };
  // Reads that this follower forwards to the leader.
  struct ForwardedReads {
    uint64_t number = 0;  // The latest ReadRequest::number. The next is one higher.
    uint64_t first = 0;   // The first ReadRequest::number sent for `in_flight`.
    // The reads that have been forwarded. A reply to any request in [first, number] grants them.
    std::vector<ReadId> in_flight;
    int elapsed = 0;             // Ticks since the request was sent.
    std::vector<ReadId> queued;  // Reads waiting for the next request.
  };

  // Input handling (core.cc).
  bool IsValid(const Envelope& received) const;
  bool FitsLimits(const Message& message, Term term) const;
  void Receive(Envelope received);
  bool HandleNewerTerm(const Envelope& received);
  void AnswerOlderTerm(const Envelope& received);
  void BecomeFollower(Term term, MemberId leader);
  void EnterTerm(Term term, MemberId vote);
  void OnLeaderContact(MemberId from);
  void Send(MemberId to, Message message);  // Queues in messages_ or after_sync_.
  void DropReads();
  void CommitThrough(Index index);
  void RefreshStatus();
  Flow LocalFlow() const;
  bool IsLeader() const { return std::holds_alternative<Leader>(role_); }
  void CountRefusedMessage() { ++refused_messages_; }

  // Building the output (core.cc).
  void EmitWrite(Output& output);
  void EmitCommitted(Output& output);
  bool MayApplyAhead() const;
  void CompactLog(Output& output);
  Index CompactionLimit() const;
  bool NeedsBacklog(MemberId id, const Progress& follower, Index index) const;
  void MaybeDropBacklog(Output& output);  // Drops the backlog if no follower needs it.
  void DropBacklog(Output& output);
  void ExtendBacklog(Index through, Output& output);

  // Elections (election.cc).
  void TickElection();
  void ResetElectionTimer();
  bool MayCampaign() const;
  bool HasLiveLeader() const;
  bool IsSyncingVote() const;
  bool IsStartingUp() const;
  bool IsUpToDate(Position last) const;
  bool Outranks(MemberId rival, Position last) const;
  bool NotifyIfRemoved(MemberId from);
  void StartPreVote();
  void Campaign(CampaignCause cause);
  void CountOwnVote();
  void CountVotes();
  std::optional<Vote> Outcome(const std::map<MemberId, Vote>& votes) const;
  void On(MemberId from, const PreVoteRequest& request);
  void On(MemberId from, const PreVoteReply& reply);
  void On(MemberId from, const VoteRequest& request);
  void On(MemberId from, const VoteReply& reply);
  void On(MemberId from, const TimeoutNow& request);
  void On(MemberId from, const Removed& notice);

  // The follower role (follower.cc).
  void On(MemberId from, Append& append);
  void AppendNewEntries(std::vector<EntryPtr>& entries);
  void On(MemberId from, const Heartbeat& heartbeat);
  void On(MemberId from, SnapshotOffer& offer);
  void On(MemberId from, const ReadReply& reply);
  void TickForwardedReads();
  void ForwardReads();

  // The leader role (leader.cc).
  void BecomeLeader();
  void TickLeader(Leader& leader);
  bool IsIdle(const Leader& leader) const;
  Index CommitFor(const Progress& follower) const;
  void SendHeartbeat(MemberId to, Progress& follower, ReadRound round);
  void AppendAsLeader(EntryKind kind, std::string data);
  void UpdateFollowers(Leader& leader);  // Makes leader.followers match the configuration.
  void SendAppends(Leader& leader);
  bool MaySendEntries(const Progress& follower) const;
  void SendAppendsTo(MemberId to, Progress& follower);
  void SendAppend(MemberId to, Progress& follower, Index last);
  void SendAppend(MemberId to, Progress& follower, Append append);
  void FetchFor(MemberId to, Progress& follower);
  void AdvanceCommit();
  void MembersCommitted(Leader& leader);
  bool IsRemovedOrDemoted(const Leader& leader) const;
  void StepDownToSuccessor(Leader& leader);
  void MaybeSendTimeoutNow(Leader& leader);
  void StartReadRound(Leader& leader);
  void GrantReads(const std::vector<PendingRead>& reads, Index index);
  void On(MemberId from, const AppendReply& reply);
  void HandleAccepted(MemberId from, Leader& leader, Progress& follower, const Accepted& accepted);
  void HandleRejected(Progress& follower, const Rejected& rejected);
  void On(MemberId from, const HeartbeatReply& reply);
  void On(MemberId from, const ReadRequest& request);

  // Repair of corrupt members (repair.cc).
  bool IsPausedForRepair() const;
  // Whether `offer` can repair the state machine while this member keeps its log (RULE 103).
  bool ReplacesOnlyState(const SnapshotOffer& offer) const;
  void StateReplaced(Position at, Members members);
  void TickRepairs(Leader& leader);
  RepairOffer OfferFor(MemberId follower) const;
  void UpdateFollowerHealth(MemberId from, Leader& leader, const HeartbeatReply& reply);

  void CheckLeader(const Leader& leader) const;

  const MemberId self_;
  const Options options_;
  SplitMix64 random_;
  Time now_ = 0;
  MemberId preferred_successor_ = 0;

  HardState hard_state_;
  std::variant<Follower, PreCandidate, Candidate, Leader> role_;
  MemberId leader_ = 0;       // The leader of this term, or 0 if none is known.
  int election_elapsed_ = 0;  // Ticks since the leader's last message or the last campaign.
  int election_timeout_ = 0;
  int startup_ticks_ = 0;         // The remaining ticks of Options::startup_ticks.
  int early_election_ticks_ = 0;  // Remaining ticks of an early election (RULES 96 and 97).
  bool removed_ = false;
  Flow flow_ = Flow::kOpen;  // The last value passed to SetFlow.

  Log log_;
  // Invariant: base <= applied_ <= applying_ <= commit_ <= last index.
  Index commit_ = 0;
  Index leader_commit_ = 0;   // The highest Heartbeat::leader_commit. It may exceed the last index.
  bool apply_ahead_ = false;  // Set by AllowApplyAhead. If false, applying_ <= log_.stable().
  Index applying_ = 0;        // The last index returned in Output::committed.
  Index applied_ = 0;
  // The state machine is flushed through this index. It may be ahead of applied_, because
  // DropThrough and Applied are separate calls.
  Index flushed_ = 0;
  // Every member has the entries through this index, except possibly for newly added members and
  // for learners that are down. The index only guides compaction; safety does not depend on it.
  Index replicated_ = 0;
  Index drop_early_ = 0;
  uint64_t data_bytes_ = 0;
  // The snapshot being installed, which replaces both the state machine and the log.
  std::optional<SnapshotOffer> installing_;
  MemberId installing_from_ = 0;
  Term installing_term_ = 0;         // The term in which `installing_` was offered.
  bool snapshot_submitted_ = false;  // The snapshot was returned in Output::install.

  Health health_ = Health::kHealthy;
  bool wants_repair_ = false;
  RepairOffer repair_offer_ = RepairOffer::kLater;  // The offer in the leader's last heartbeat.
  int leaderless_timeouts_ = 0;                     // Elections skipped because of corruption.
  // The repair snapshot being installed, which replaces the state machine but keeps the log.
  std::optional<SnapshotOffer> replacing_;

  // If there is a backlog, it holds the entries after this position up to the log's base.
  std::optional<Position> backlog_;
  uint64_t backlog_bytes_ = 0;

  ForwardedReads forwarded_;
  uint64_t refused_messages_ = 0;

  // Write tracking. A hard state becomes durable with the write that contains it.
  WriteId last_write_ = 0;
  WriteId persisted_ = 0;
  HardState hard_state_submitted_;
  HardState hard_state_durable_;
  std::deque<std::pair<WriteId, HardState>> hard_states_in_flight_;

  // Accumulated for the next Output.
  std::vector<Envelope> messages_;
  std::vector<Envelope> after_sync_;
  std::vector<ReadGrant> grants_;
  std::vector<ReadId> dropped_reads_;
  std::vector<MemberId> need_snapshot_;
  std::vector<Fetch> fetches_;
  std::vector<SnapshotOffer> refused_snapshots_;
  std::optional<LostEntries> lost_;
  CoreStatus status_;
  bool status_changed_ = true;
  uint64_t status_members_version_ = 0;
};

}  // namespace kv::raft
