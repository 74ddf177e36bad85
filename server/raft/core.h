// The Raft protocol as a deterministic state machine.
//
// A Core turns inputs (a tick, a message, a proposal, a finished write) into one Output (messages
// to send, log entries to write, committed entries to apply). It uses no thread, clock, disk,
// socket or log file, so a test can run a whole cluster in a for-loop and replay any run from its
// seed. server/replica is the caller, and does the I/O. README.md lists the rules that the core
// keeps, with their numbers.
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
  // Each election timeout is drawn at random, from this many ticks up to twice as many.
  int election_ticks = 10;
  int heartbeat_ticks = 1;  // The heartbeat interval. It must be below election_ticks.
  // The heartbeat interval while all followers are up to date. It must be below election_ticks.
  int idle_heartbeat_ticks = 0;
  // The size limit of an Append, so that it does not delay heartbeats. One entry may exceed it.
  uint64_t max_append_bytes = uint64_t{128} << 10;
  // The limits for unanswered appends to one follower. The last append may exceed the byte limit.
  // The count is high, so that a follower keeps receiving entries during a slow sync.
  size_t max_inflight_appends = 2048;
  uint64_t max_inflight_bytes = uint64_t{8} << 20;
  // The size limit of the log in memory. A leader whose log has reached it refuses proposals.
  uint64_t max_log_bytes = uint64_t{32} << 20;
  // The backlog on disk (Output::keep) may take this many bytes plus a quarter of the state's size.
  uint64_t max_backlog_bytes = uint64_t{1} << 30;
  // After a restart, a member listens for a leader for this many ticks before it campaigns (RULE
  // 90). With 0, it waits for an ordinary election timeout.
  int startup_ticks = 0;
  // Whether it also withholds its vote during that time, which only a 0.3.0 leader needs (RULE 89).
  bool withhold_votes_at_startup = false;
  // Followers learn of a commit with the next append, or after this time. They learn of it at once
  // if a follower has forwarded the command or a read, because its client waits.
  Time commit_notice_delay = 0;
  // The heartbeats for a read go first to the voters that confirmed the previous read. Without a
  // quorum after this delay, they go to the other voters too. With 0, they go to all at once.
  Time round_delay = 0;
};

// The state that a member recovered from its disk at startup. A new member starts with base {1, 1}
// and applied 1. Its base_members are the founders, or the members that the leader sent.
struct StoredState {
  HardState hard_state;
  Position base;         // The log begins after this position.
  Members base_members;  // The configuration at `base`.
  std::vector<EntryPtr> entries;
  Index applied = 0;  // The last applied index, in [base.index, last index of `entries`].
  // True for a new disk. The member then skips Options::startup_ticks.
  bool first_start = false;
  // The entries up to this index are known to be committed. It may be below `applied`.
  Index commit = 0;
};

enum class Role : uint8_t { kFollower, kPreCandidate, kCandidate, kLeader };

struct CoreStatus {
  MemberId self = 0;
  Role role = Role::kFollower;
  Term term = 0;
  MemberId leader = 0;       // It is 0 if no leader of this term is known.
  bool established = false;  // This member is the leader and has committed an entry of its term.
  bool removed = false;      // This member was removed from the cluster, and that is final.
  MemberId successor = 0;    // The target of a leadership transfer in progress, or 0.
  Members members;           // The newest configuration in the log, committed or not.
  Index members_index = 0;   // The log index of `members`.
  bool members_committed = false;
  std::optional<RepairOffer> repair;  // The leader's offer. It is set while this member is damaged.
  Index commit = 0;                   // The commit index when this status was published.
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

// Entries for the backlog (Output::keep). They follow `after` in the log.
struct Kept {
  Position after;
  std::vector<EntryPtr> entries;
};

// A request to read the backlog's entries after index `after`, for follower `to`. It yields up to
// `bytes_max` bytes, but at least one entry. If `bytes_max` is 0, it yields only the position.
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

// The actions that a Core requests from its caller. An empty field requests nothing.
struct Output {
  // If set, this member's disk has lost synced entries. Exit without handling the other fields.
  std::optional<LostEntries> lost;

  // Send these messages at once, in any order. The protocol tolerates their loss.
  std::vector<Envelope> messages;

  // Sync this to disk, in the order of ids. Then call Persisted(write->id) and send
  // write->after_sync. If the write fails, the process must exit.
  std::optional<Write> write;

  // Apply these entries in order, then call Applied(). They are committed, and each is handed out
  // once. Before AllowApplyAhead, they are also durable on this member.
  std::vector<EntryPtr> committed;

  // Every Read() ends in exactly one of `reads` and `dropped_reads`, unless the core is destroyed.
  std::vector<ReadGrant> reads;
  std::vector<ReadId>
      dropped_reads;  // The leader changed or is unknown: call Read() again or fail.

  // Followers that need entries which the log has dropped. Send each a snapshot at a position >=
  // applied, with an Envelope{self, follower, term, SnapshotOffer}. Call SnapshotSent() in any
  // case. Several followers may share one snapshot.
  std::vector<MemberId> need_snapshot;

  // The backlog is a file with entries that the log has dropped but a lagging follower still needs.
  // The follower can then catch up without another snapshot (RULES 88 and 99). Handle these fields
  // in order: `release` deletes everything in the backlog; `keep` appends to it; `fetches` read
  // from it. Answer each fetch with Fetched(), or all of them with BacklogLost(). The backlog need
  // not survive a restart.
  bool release = false;
  std::optional<Kept> keep;
  std::vector<Fetch> fetches;

  // Every SnapshotOffer passed to Step ends in either `adopt` or `refused_snapshots`. Install the
  // snapshot in `adopt` durably, then call SnapshotAdopted(). Until then, there is no other `adopt`
  // and `committed` stays empty. The term of the offer is already durable.
  std::optional<SnapshotOffer> adopt;
  std::vector<SnapshotOffer> refused_snapshots;  // The caller must delete their files.

  // The log store may delete entries through this position. It must still do any LogUpdate::reset.
  std::optional<Position> drop;

  // Set when any field of the status other than `commit` has changed.
  std::optional<CoreStatus> status;

  bool empty() const;
};

enum class ProposeRefusal : uint8_t {
  kNone,
  kNotLeader,
  kTransferring,  // A leadership transfer is in progress. It ends within election_ticks.
  kLogFull,       // The log has reached max_log_bytes. Flush the state and call DropThrough.
};
struct ProposeResult {
  ProposeRefusal refusal = ProposeRefusal::kNone;
  // The position of the first command; the other commands follow it. Each command commits at its
  // position or never.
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
  kUnderWay,  // A transfer to another member is in progress.
  kNotVoter,  // The target is not another voter.
};

// A leader's view of one other member.
struct FollowerStatus {
  MemberId id = 0;
  Progress::State state = Progress::State::kProbe;
  Index match = 0;
  Index next = 0;
  size_t in_flight = 0;
  bool active = false;  // The member sent a message within the last one to two election_ticks.
  Flow flow = Flow::kOpen;
  std::optional<Health> health{};  // Unknown until the member has answered a heartbeat.
};

class Core {
 public:
  // `seed` is the only source of randomness. It must be different at each start of a member: the
  // numbers of forwarded reads start at a random value, so that a late reply to the previous
  // process matches none.
  Core(MemberId self, const Options& options, StoredState stored, uint64_t seed);

  // The next functions are the inputs. Call any number of them, then TakeOutput.

  // Sets the time for the delays in Options. Call before Tick and TakeOutput.
  void SetTime(Time now) { now_ = now; }
  // From now on, committed entries need not wait for this member's disk (RULES 106 to 108). The
  // caller's recovery must then accept a state that is ahead of the log.
  void AllowApplyAhead() { apply_ahead_ = true; }
  void Tick();
  void Step(Envelope received);
  // Appends all `commands` (at least one) or none. Set `forwarded` if a follower sent any of them.
  ProposeResult Propose(std::vector<std::string> commands, bool forwarded = false);
  ChangeResult ChangeMembers(const MemberChange& change);
  // Requests a linearizable read. `id` must differ from those of all open reads. A follower
  // forwards the request to the leader.
  void Read(ReadId id);
  // The transfer ends when a newer term begins, or fails after election_ticks. status().successor
  // is set meanwhile. The core never starts a transfer by itself.
  TransferRefusal TransferLeadership(MemberId to);
  // Names the voter that should campaign if this leader loses its vote (RULE 110).
  void SetPreferredSuccessor(MemberId id) { preferred_successor_ = id; }
  void Persisted(WriteId id);           // This write and all earlier ones are durable.
  void Applied(Index index);            // The machine has applied all entries through `index`.
  void DropThrough(Position position);  // The state machine is flushed through `position`.
  // Drops the entries through `index` once they are flushed and all members have them, however
  // little that frees.
  void DropEarly(Index index) { drop_early_ = index; }
  // Sets the state machine's size, which decides whether a snapshot is cheaper than entries.
  void SetDataBytes(uint64_t bytes) { data_bytes_ = bytes; }
  void SnapshotSent(MemberId to, Position at, bool delivered);
  void Fetched(MemberId to, Position prev, std::vector<EntryPtr> entries);
  void BacklogLost();
  void SnapshotAdopted(Position at, Members members);
  void Unreachable(MemberId peer);  // Messages in flight to `peer` may be lost.
  // The process of `peer` seems to have exited. If it was the leader, an early election begins. A
  // false report is safe.
  void PeerDown(MemberId peer);
  // With kHold, this follower asks the leader for no more entries, although its log is not full.
  // The caller must set kOpen later, even if no message arrives.
  void SetFlow(Flow flow);
  // Reports damage on this member's disk (RULES 100 to 105). After kStalled, the caller may discard
  // the entries that were handed out, and only an adopted snapshot may improve the health.
  void SetHealth(Health health, bool wants_repair);
  // Reports a failed snapshot ahead of SnapshotSent, so that a paused `to` resumes applying.
  void SnapshotFailed(MemberId to);

  // Returns all actions requested since the last call.
  Output TakeOutput();

  // Returns whether Persisted() would bring new output now. If not, the caller may delay that call
  // until the next input.
  bool AwaitsDisk() const;
  bool DiskHangs() const;  // Whether this member is a leader whose disk hangs (RULE 87).
  // Counts the writes in flight, except those whose entries can already be applied.
  uint64_t AwaitedWrites() const;

  // Returns when to call TakeOutput again, because commit_notice_delay or round_delay has held a
  // message back until then. Returns 0 if no message is held back.
  Time next_due() const;

  // This status is always current, unlike the copy in an Output.
  const CoreStatus& status() const;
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
    std::optional<Candidate> timed_out;  // Its election in this term, which late votes can win.
  };
  // A request for a read index. `number` is the ReadId if the request comes from Core::Read, and
  // ReadRequest::number if it is from a follower.
  struct OpenRead {
    MemberId from = 0;
    uint64_t number = 0;
  };
  struct Leader {
    std::map<MemberId, Progress> followers;
    std::vector<MemberId> departed;  // Removed members that have not been told so yet.
    Index term_start = 0;            // The index of the empty entry at the start of the term.
    int heartbeat_elapsed = 0;
    int quorum_elapsed = 0;
    MemberId successor = 0;
    int successor_elapsed = 0;
    Index stable_seen = 0;  // log_.stable() at the last check of the leader's disk.
    int disk_elapsed = 0;   // Ticks for which log_.stable() has been stuck below commit_.
    ReadRound round = 1;    // The latest heartbeat round. Round 1 confirms no read.
    std::vector<OpenRead> confirming;  // The reads that wait for the round in progress, if any.
    ReadRound confirming_round = 1;    // The round that `confirming` waits for.
    Index confirming_index = 0;        // The commit index at the start of `confirming_round`.
    Time ask_all_at = 0;               // When Options::round_delay expires, or 0 if not running.
    std::vector<OpenRead> gathering;   // The reads that wait for the next round.
    Index awaited = 0;                 // Commits through this index are announced at once.
    Time untold_since = 0;             // When commit_notice_delay began, or 0 if not running.
    MemberId repairing = 0;            // This follower gets RepairOffer::kNow.
  };
  // Reads that this follower forwards to the leader.
  struct ForwardedReads {
    uint64_t number = 0;            // The latest ReadRequest::number. The next is one higher.
    uint64_t first = 0;             // The number of the first ReadRequest sent for `asked`.
    std::vector<ReadId> asked;      // The reads that wait for a ReadReply in [first, number].
    int elapsed = 0;                // Ticks since the request was sent.
    std::vector<ReadId> gathering;  // The reads that wait for the next request.
  };

  // The handling of inputs (core.cc).
  bool IsSound(const Envelope& received) const;
  bool FitsLimits(const Message& message, Term term) const;
  void Receive(Envelope received);
  bool TakeNewerTerm(const Envelope& received);
  void AnswerOlderTerm(const Envelope& received);
  void BecomeFollower(Term term, MemberId leader);
  void EnterTerm(Term term, MemberId vote);
  void HearLeader(MemberId from);
  void Send(MemberId to, Message message);  // Queues in messages_ or after_sync_.
  void DropReads();
  void CommitThrough(Index index);
  void RefreshStatus();
  Flow FlowHere() const;
  bool IsLeader() const { return std::holds_alternative<Leader>(role_); }
  void CountRefusedMessage() { ++refused_messages_; }

  // The assembly of the output (core.cc).
  void TakeWrite(Output& output);
  void TakeCommitted(Output& output);
  bool MayApplyAhead() const;
  void ForgetOldEntries(Output& output);
  Index BeforeTail() const;
  bool WantsBefore(MemberId id, const Progress& follower, Index index) const;
  void ReleaseBacklog(Output& output);  // Drops the backlog if no follower needs it.
  void DropBacklog(Output& output);
  void KeepForStragglers(Index through, Output& output);

  // Elections (election.cc).
  void TickElection();
  void ResetElectionTimer();
  bool MayCampaign() const;
  bool HearsFromLeader() const;
  bool IsSyncingVote() const;
  bool IsStartingUp() const;
  bool WithholdsVote() const;
  bool IsUpToDate(Position last) const;
  bool Outranks(MemberId rival, Position last) const;
  bool AnswerRemoved(MemberId from);
  void StartPreVote();
  void Campaign(Cause cause);
  void CountOwnVote();
  void CountVotes();
  template <typename Votes>
  std::optional<Vote> Outcome(const Votes& votes) const;
  void On(MemberId from, const PreVoteRequest& request);
  void On(MemberId from, const PreVoteReply& reply);
  void On(MemberId from, const VoteRequest& request);
  void On(MemberId from, const VoteReply& reply);
  void On(MemberId from, const TimeoutNow& request);
  void On(MemberId from, const Removed& told);

  // The follower's part (follower.cc).
  void On(MemberId from, Append& append);
  void TakeEntries(std::vector<EntryPtr>& entries);
  void On(MemberId from, const Heartbeat& heartbeat);
  void On(MemberId from, SnapshotOffer& offer);
  void On(MemberId from, const ReadReply& reply);
  void TickForwardedReads();
  void AskLeader();

  // The leader's part (leader.cc).
  void BecomeLeader();
  void TickLeader(Leader& leader);
  bool IsIdle(const Leader& leader) const;
  Index CommitFor(const Progress& follower) const;
  void SendHeartbeat(MemberId to, Progress& follower, ReadRound round);
  void AppendOwn(EntryKind kind, std::string data);
  void FollowMembers(Leader& leader);  // Makes leader.followers match the configuration.
  void SendAppends(Leader& leader);
  bool MaySendEntries(const Progress& follower) const;
  void SendAppendsTo(MemberId to, Progress& follower);
  void SendAppend(MemberId to, Progress& follower, Index last);
  void SendAppend(MemberId to, Progress& follower, Append append);
  void FetchFor(MemberId to, Progress& follower);
  void AdvanceCommit();
  void MembersCommitted(Leader& leader);
  bool IsDismissed(const Leader& leader) const;
  void StepDownDismissed(Leader& leader);
  void HandOver(Leader& leader);
  void StartReadRound(Leader& leader);
  void GrantReads(const std::vector<OpenRead>& reads, Index index);
  void On(MemberId from, const AppendReply& reply);
  void Take(MemberId from, Leader& leader, Progress& follower, const Accepted& accepted);
  void Take(Progress& follower, const Rejected& rejected);
  void On(MemberId from, const HeartbeatReply& reply);
  void On(MemberId from, const ReadRequest& request);

  // The handling of damaged members (repair.cc).
  bool IsPausedForRepair() const;
  bool ReplacesOnlyState(const SnapshotOffer& offer) const;
  void StateReplaced(Position at, Members members);
  void TickRepairs(Leader& leader);
  RepairOffer OfferFor(MemberId follower) const;
  void TakeHealth(MemberId from, Leader& leader, const HeartbeatReply& reply);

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
  int startup_ticks_ = 0;  // What is left of Options::startup_ticks.
  int early_ticks_ = 0;    // Ticks left of the election after PeerDown. Each starts a pre-vote.
  bool removed_ = false;
  Flow flow_ = Flow::kOpen;  // The last value passed to SetFlow.

  Log log_;
  // Invariant: base <= applied_ <= given_ <= commit_ <= last index.
  Index commit_ = 0;
  Index leader_commit_ = 0;   // The highest Heartbeat::leader_commit. It may exceed the last index.
  bool apply_ahead_ = false;  // If false, given_ <= log_.stable().
  Index given_ = 0;           // The last index that was handed out in Output::committed.
  Index applied_ = 0;
  // The state machine is flushed through this index. It may be ahead of applied_, because
  // DropThrough and Applied are separate calls.
  Index durable_ = 0;
  // All members have the entries through this index, except new ones and absent learners. It only
  // decides what the log keeps; safety does not depend on it.
  Index replicated_ = 0;
  Index drop_early_ = 0;
  uint64_t data_bytes_ = 0;
  std::optional<SnapshotOffer> adopting_;
  MemberId adopting_from_ = 0;
  Term adopting_term_ = 0;       // The term in which `adopting_` was offered.
  bool adopting_given_ = false;  // The snapshot was handed out in Output::adopt.

  Health health_ = Health::kSound;
  bool wants_repair_ = false;
  RepairOffer repair_offer_ = RepairOffer::kLater;  // The offer in the leader's last heartbeat.
  int leaderless_timeouts_ = 0;                     // Elections that this damaged member skipped.
  std::optional<SnapshotOffer> replacing_;          // A repair snapshot, which keeps the log.

  // If there is a backlog, it holds the entries after this position up to the log's base.
  std::optional<Position> backlog_;
  uint64_t backlog_bytes_ = 0;

  ForwardedReads forwarded_;
  uint64_t refused_messages_ = 0;

  // The progress of the writes. A hard state is durable when its write is.
  WriteId last_write_ = 0;
  WriteId persisted_ = 0;
  HardState hard_state_given_;
  HardState hard_state_durable_;
  std::deque<std::pair<WriteId, HardState>> hard_states_in_flight_;

  // These fields collect the next output.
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
