// The Raft protocol as a deterministic state machine.
//
// A Core turns inputs (a tick, a message, a proposal, a finished write) into one Output (messages
// to send, log entries to write, committed entries to apply). It uses no thread, clock, disk,
// socket or log file, so a test can run a whole cluster in a for-loop and replay any run from its
// seed. server/replica is the shell that does the I/O. README.md lists the rules that the core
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

using ReadId = uint64_t;  // Chosen by the shell.
// Nanoseconds on a clock that never stops or goes back, not even while the machine is suspended.
using Time = int64_t;

// Pre-vote and check-quorum are always on.
struct Options {
  // Election timeout: drawn for each wait, from this many ticks up to twice as many.
  int election_ticks = 10;
  int heartbeat_ticks = 1;  // Interval of the leader's heartbeats; < election_ticks.
  // The interval while the followers lack nothing, if it is longer; < election_ticks.
  int idle_heartbeat_ticks = 0;
  // Entries in one append; one entry always fits. A heartbeat may have to wait for one append.
  uint64_t max_append_bytes = uint64_t{128} << 10;
  // Unanswered appends to one follower: their number, and the bytes of their entries. The last one
  // may exceed the limit.
  size_t max_inflight_appends = 64;
  uint64_t max_inflight_bytes = uint64_t{8} << 20;
  // The log in memory. A leader whose log is this long refuses proposals.
  uint64_t max_log_bytes = uint64_t{32} << 20;
  // The backlog on disk (Output::keep). It may take this plus a quarter of the state's size.
  uint64_t max_backlog_bytes = uint64_t{1} << 30;
  // A member votes for nobody for so many ticks after a restart, and after it has answered a
  // heartbeat for a leader lease. See SetLeaderLease.
  int silent_ticks = 0;
  int SilentTicksAfterHeartbeat() const { return std::min(silent_ticks, election_ticks); }
  // As leader, this member takes a leader lease, and grants reads without a round while it lasts.
  bool lease_reads = false;
  // Followers learn of a commit with the next append, or after this time. At once if one of them
  // forwarded the command or a read: it has a client that waits.
  Time commit_notice_delay = 0;
  // A round for reads goes first to the voters that confirmed the last one. It goes to the others
  // if it is not confirmed after this time. 0: to all at once.
  Time round_delay = 0;
};

// The state that a member recovered from its disk at startup. A new member starts with base {1, 1}
// and applied 1. Its base_members are the founders, or the members that the leader sent.
struct StoredState {
  HardState hard_state;
  Position base;         // The log begins after this position.
  Members base_members;  // As of `base`.
  std::vector<EntryPtr> entries;
  Index applied = 0;  // By the machine. From base.index to the last entry's index.
  // No process has run on this disk before, so none has answered a heartbeat.
  bool first_start = false;
  // The entries up to this index are known to be committed. It may be below `applied`.
  Index commit = 0;
};

enum class Role : uint8_t { kFollower, kPreCandidate, kCandidate, kLeader };

// A summary of this member.
struct CoreStatus {
  MemberId self = 0;
  Role role = Role::kFollower;
  Term term = 0;
  MemberId leader = 0;       // 0: no leader of this term is known.
  bool established = false;  // It is the leader and has committed an entry of its own term.
  bool removed = false;      // It was removed from the cluster, and that is final.
  MemberId successor = 0;    // Leadership transfer to this member; proposals are refused meanwhile.
  Members members;           // The newest configuration in the log, committed or not.
  Index members_index = 0;   // The index of that configuration.
  bool members_committed = false;
  std::optional<RepairOffer> repair;  // Set while this member is damaged.
  Index commit = 0;                   // When this status was published.
  friend bool operator==(const CoreStatus&, const CoreStatus&) = default;
};

// One write to the log store. Writes become durable in the order of their ids.
struct Write {
  WriteId id = 0;    // 1, 2, 3, …
  LogUpdate update;  // May be empty. Then it is durable when all earlier writes are.
  std::vector<Envelope> after_sync;  // Send these after this write is durable, never before.
};

// A linearizable read may run once the machine has applied `index`.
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

// A request to read entries after index `after` from the backlog, for follower `to`. Returns up to
// `bytes_max` bytes but at least one entry; with `bytes_max` 0 no entry, only the position `after`.
struct Fetch {
  MemberId to = 0;
  Index after = 0;
  uint64_t bytes_max = 0;
};

// The leader knows that this member acknowledged an entry past the end of its log.
struct LostEntries {
  MemberId leader = 0;
  Index acknowledged = 0;
};

// The actions that a Core requests from its shell. An empty field requests nothing.
struct Output {
  // This disk is an old copy, or lost synced data. End the process before you do anything else.
  std::optional<LostEntries> lost;

  // Send these at once, in any order. The protocol tolerates their loss.
  std::vector<Envelope> messages;

  // Sync this to disk, in the order of ids. Then call Persisted(write->id) and send
  // write->after_sync. If the write fails, the process must end.
  std::optional<Write> write;

  // Apply these in order, then call Applied(). They are committed, and durable on this member.
  // Each entry is handed out once.
  std::vector<EntryPtr> committed;

  // Every Read() ends in exactly one of these two lists, unless the core is destroyed first.
  std::vector<ReadGrant> reads;
  std::vector<ReadId>
      dropped_reads;  // The leader changed or is unknown: call Read() again or fail.

  // Followers that need entries which the log has dropped. Send each a snapshot at a position >=
  // applied, with an Envelope{self, follower, term, SnapshotOffer}. Call SnapshotSent() in any
  // case. Several followers may share one snapshot.
  std::vector<MemberId> need_snapshot;

  // The backlog stores entries that the log drops while a follower receives a snapshot or is
  // away. It saves that follower a snapshot (RULES 88 and 99). Handle these fields in
  // order: `release` deletes everything in the backlog; `keep` appends to it; `fetches` read from
  // it. Answer each fetch with Fetched(), or all of them with BacklogLost(). The backlog need not
  // survive a restart.
  bool release = false;
  std::optional<Kept> keep;
  std::vector<Fetch> fetches;

  // Every SnapshotOffer passed to Step ends in exactly one of these two fields. Make the snapshot
  // in `adopt` the machine's state, durably, then call SnapshotAdopted(). At most one adoption is
  // in progress, and nothing is committed during it. The term of the offer is already durable.
  std::optional<SnapshotOffer> adopt;
  std::vector<SnapshotOffer> refused_snapshots;  // Not needed: delete the files.

  // The log store may drop entries up to and including this position. This never replaces a reset.
  std::optional<Position> drop;

  // Set when any field of the status other than `commit` has changed.
  std::optional<CoreStatus> status;

  bool empty() const;
};

enum class ProposeRefusal : uint8_t {
  kNone,
  kNotLeader,
  kTransferring,  // A leadership transfer is in progress. It ends within election_ticks.
  kLogFull,       // The log has max_log_bytes. Flush the machine, so that the log can drop entries.
};
struct ProposeResult {
  ProposeRefusal refusal = ProposeRefusal::kNone;
  // The position of the first command; the others follow it. Each command commits at its position
  // or never.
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
  kNotVoter,  // The target is not another voter, or its health is worse than the leader's.
};

// A leader's view of one other member.
struct FollowerStatus {
  MemberId id = 0;
  Progress::State state = Progress::State::kProbe;
  Index match = 0;
  Index next = 0;
  size_t in_flight = 0;
  bool active = false;  // It sent a message within the last one to two election_ticks.
  Flow flow = Flow::kOpen;
};

class Core {
 public:
  // `seed` is the only source of randomness. It must be different at each start of a member:
  // forwarded reads get numbers from a random one on, so that a late reply to the previous process
  // matches none.
  Core(MemberId self, const Options& options, StoredState stored, uint64_t seed);

  // Inputs. Call any number of them, then TakeOutput.

  // The time, for the leader lease and the delays in Options. Call it before Tick and before
  // TakeOutput.
  void SetTime(Time now) { now_ = now; }
  // Sets the length of the leader lease. It starts when the leader sends a heartbeat that a
  // majority then answers. While it lasts, the leader serves reads without a round of heartbeats.
  // The length must be at most half of every voter's Options::SilentTicksAfterHeartbeat. There is
  // no lease if the length is 0, or without Options::lease_reads.
  void SetLeaderLease(Time length) { leader_lease_length_ = length; }
  void Tick();
  void Step(Envelope received);
  // Appends all or none; not empty. `forwarded`: followers wait for the commit of some.
  ProposeResult Propose(std::vector<std::string> commands, bool forwarded = false);
  ChangeResult ChangeMembers(const MemberChange& change);
  // Requests a linearizable read. `id` must differ from those of all open reads. A follower
  // forwards the request to the leader.
  void Read(ReadId id);
  // `to` 0 selects the active voter with the longest log. The transfer ends when a newer term
  // begins or fails after election_ticks. status().successor is set while it lasts.
  TransferRefusal TransferLeadership(MemberId to);
  void Persisted(WriteId id);           // This write and all earlier ones are durable.
  void Applied(Index index);            // The machine has applied all entries through `index`.
  void DropThrough(Position position);  // The machine's own files hold everything through here.
  // The size of the machine's data. It decides whether a snapshot is cheaper than old entries.
  void SetDataBytes(uint64_t bytes) { data_bytes_ = bytes; }
  void SnapshotSent(MemberId to, Position at, bool delivered);
  void Fetched(MemberId to, Position prev, std::vector<EntryPtr> entries);
  void BacklogLost();
  void SnapshotAdopted(Position at, Members members);
  void Unreachable(MemberId peer);  // Messages in flight to `peer` may be lost.
  // The process of `peer` seems to have ended. If it was the leader, an early election begins. A
  // false report is safe.
  void PeerDown(MemberId peer);
  // kHold: this follower asks for no more entries, although its log has room. It must be followed
  // by kOpen, even if no message arrives.
  void SetFlow(Flow flow);
  // Reports damage on this member's disk (RULES 100 to 105). After kStalled, the shell may discard
  // the entries that were handed out, and only an adopted snapshot may improve the health.
  void SetHealth(Health health, bool wants_repair);
  // A snapshot for `to` has failed, so that member need not pause until SnapshotSent.
  void SnapshotFailed(MemberId to);

  // Returns all actions requested since the last call.
  Output TakeOutput();

  // Returns whether Persisted() would bring new output now. If not, the shell may delay that call
  // until the next input.
  bool AwaitsDisk() const;

  // commit_notice_delay and round_delay hold messages back. Returns when the first of them is due:
  // call TakeOutput again then. 0: there are none.
  Time next_due() const;

  // This member is the only leader before this time; 0: it may not be. Before the messages of an
  // Output are sent, nobody may rely on an earlier answer any more.
  Time leader_lease_end() const {
    const auto* leader = std::get_if<Leader>(&role_);
    return leader == nullptr ? 0 : leader->lease_end;
  }

  // Always current, unlike the copy in an Output.
  const CoreStatus& status() const;
  MemberId self() const { return self_; }
  Term term() const { return hard_state_.term; }
  HardState hard_state() const { return hard_state_; }
  Index commit() const { return commit_; }
  Index applied() const { return applied_; }
  WriteId last_write() const { return last_write_; }
  WriteId persisted() const { return persisted_; }
  const Log& log() const { return log_; }
  const Members& members() const { return log_.members(); }
  // Whether the removal of a member is committed.
  bool WasRemoved(MemberId id) const { return log_.MembersAt(commit_).IsRemoved(id); }
  std::vector<FollowerStatus> Followers() const;  // Sorted by id. Empty if this is not the leader.
  uint64_t refused_messages() const {
    return refused_messages_;
  }  // Malformed ones since the start.

  void CheckInvariants()
      const;  // Ends the process if one is broken. Tests call it after each input.

 private:
  struct Follower {};
  struct PreCandidate {
    std::map<MemberId, Vote> votes;
  };
  struct Candidate {
    std::map<MemberId, Vote> votes;
  };
  // A request for a read index, from this member's shell (number: its ReadId) or from a follower
  // (number: ReadRequest::number).
  struct OpenRead {
    MemberId from = 0;
    uint64_t number = 0;
  };
  struct Leader {
    std::map<MemberId, Progress> followers;
    std::vector<MemberId> departed;  // Removed members that have not been told so yet.
    Index term_start = 0;            // The empty entry at the start of the term.
    int heartbeat_elapsed = 0;
    int quorum_elapsed = 0;
    MemberId successor = 0;
    int successor_elapsed = 0;
    Index stable_seen = 0;  // log_.stable() at the last check of the own disk.
    int disk_elapsed = 0;   // Ticks without progress of the own disk, while others committed.
    ReadRound round = 1;    // The latest round. The first one serves no read.
    std::vector<OpenRead> confirming;  // These wait for a round. Empty: none is in progress.
    ReadRound confirming_round = 1;    // That round,
    Index confirming_index = 0;        // and the commit index at its start.
    Time ask_all_at = 0;               // When the other voters get that round; 0: all have it.
    std::vector<OpenRead> gathering;   // These wait for the next round.
    // When the rounds were sent that a majority has not answered yet. For the leader lease.
    std::deque<std::pair<ReadRound, Time>> sent;
    Time lease_end = 0;
    Index awaited = 0;                    // Followers wait for the commit of entries through here.
    Time untold_since = 0;                // Some follower does not know of a commit; 0: all do.
    MemberId repairing = 0;               // This follower gets RepairOffer::kNow.
    int step_aside_rest = 0;              // Ticks until a damaged leader tries another transfer.
    bool has_asked_for_election = false;  // It has sent a TimeoutNow, and lost its leader lease.
  };
  // Reads that this follower forwards to the leader.
  struct ForwardedReads {
    uint64_t number = 0;            // The latest ReadRequest::number. The next is one higher.
    uint64_t first = 0;             // The first request for the reads in `asked`.
    std::vector<ReadId> asked;      // A reply since `first` grants these. Empty: none is open.
    int elapsed = 0;                // Ticks since the request was sent.
    std::vector<ReadId> gathering;  // These wait for the next request.
  };

  // core.cc: inputs.
  bool IsSound(const Envelope& received) const;
  bool FitsLimits(const Message& message, Term term) const;
  void Receive(Envelope received);
  bool TakeNewerTerm(const Envelope& received);
  void AnswerOlderTerm(const Envelope& received);
  void BecomeFollower(Term term, MemberId leader);
  void EnterTerm(Term term, MemberId vote);
  void HearLeader(MemberId from);
  void Send(MemberId to, Message message);  // Some messages wait for the next write.
  void DropReads();
  void CommitThrough(Index index);
  void RefreshStatus();
  Flow FlowHere() const;
  bool IsLeader() const { return std::holds_alternative<Leader>(role_); }
  void CountRefusedMessage() { ++refused_messages_; }

  // core.cc: output.
  void TakeWrite(Output& output);
  void TakeCommitted(Output& output);
  void ForgetOldEntries(Output& output);
  Index BeforeTail() const;
  bool WantsBefore(MemberId id, const Progress& follower, Index index) const;
  void ReleaseBacklog(Output& output);  // If no follower needs it any more.
  void DropBacklog(Output& output);
  void KeepForStragglers(Index through, Output& output);

  // election.cc
  void TickElection();
  void ResetElectionTimer();
  bool MayCampaign() const;
  bool HearsFromLeader() const;
  bool IsSilent() const;  // It votes for nobody now, because a leader may rely on that.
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

  // follower.cc
  void On(MemberId from, Append& append);
  void TakeEntries(std::vector<EntryPtr>& entries);
  void On(MemberId from, const Heartbeat& heartbeat);
  void On(MemberId from, SnapshotOffer& offer);
  void On(MemberId from, const ReadReply& reply);
  void TickForwardedReads();
  void AskLeader();

  // leader.cc
  void BecomeLeader();
  void TickLeader(Leader& leader);
  bool IsIdle(const Leader& leader) const;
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
  MemberId BestSuccessor(const Leader& leader) const;
  void HandOver(Leader& leader);
  void TickDisk(Leader& leader);
  void StartReadRound(Leader& leader);
  void BeginRound(Leader& leader);
  void ExtendLeaderLease(Leader& leader);
  void AskForElection(Leader& leader, MemberId successor);
  void GrantReads(const std::vector<OpenRead>& reads, Index index);
  void On(MemberId from, const AppendReply& reply);
  void Take(MemberId from, Leader& leader, Progress& follower, const Accepted& accepted);
  void Take(Progress& follower, const Rejected& rejected);
  void On(MemberId from, const HeartbeatReply& reply);
  void On(MemberId from, const ReadRequest& request);

  // repair.cc
  bool IsPausedForRepair() const;
  bool ReplacesOnlyState(const SnapshotOffer& offer) const;
  void StateReplaced(Position at, Members members);
  void TickRepairs(Leader& leader);
  void StepAside(Leader& leader);
  RepairOffer OfferFor(MemberId follower) const;
  void TakeHealth(MemberId from, Leader& leader, const HeartbeatReply& reply);

  void CheckLeader(const Leader& leader) const;

  const MemberId self_;
  const Options options_;
  SplitMix64 random_;
  Time now_ = 0;
  Time leader_lease_length_ = 0;

  HardState hard_state_;
  std::variant<Follower, PreCandidate, Candidate, Leader> role_;
  MemberId leader_ = 0;       // Leader of this term; 0: not known.
  int election_elapsed_ = 0;  // Ticks since the leader's last message or the last campaign.
  int election_timeout_ = 0;
  int silent_ticks_ = 0;  // Votes for nobody for so many more ticks.
  int early_ticks_ = 0;   // Early election: asks for pre-votes at each of so many more ticks.
  bool removed_ = false;
  Flow flow_ = Flow::kOpen;  // By SetFlow.

  Log log_;
  // Invariant: base <= applied_ <= given_ <= commit_ <= last index, and given_ <= stable.
  Index commit_ = 0;
  Index given_ = 0;  // Handed out in Output::committed through this index.
  Index applied_ = 0;
  // The machine's files hold everything through this index. It may be ahead of applied_, because
  // the shell reports the two separately.
  Index durable_ = 0;
  // All members have the entries through this index, except those that joined later. It only
  // decides what the log keeps; safety does not depend on it.
  Index replicated_ = 0;
  uint64_t data_bytes_ = 0;
  std::optional<SnapshotOffer> adopting_;
  MemberId adopting_from_ = 0;
  Term adopting_term_ = 0;       // The term in which it was offered.
  bool adopting_given_ = false;  // Handed out in Output::adopt.

  Health health_ = Health::kSound;
  bool wants_repair_ = false;
  RepairOffer repair_offer_ = RepairOffer::kLater;  // From the last heartbeat of this leader.
  int leaderless_timeouts_ = 0;                     // Election timeouts that it sat out.
  std::optional<SnapshotOffer> replacing_;          // Like adopting_, but the log stays.

  // The backlog holds the entries after this position up to the log's base. Empty: no backlog.
  std::optional<Position> backlog_;
  uint64_t backlog_bytes_ = 0;

  ForwardedReads forwarded_;
  uint64_t refused_messages_ = 0;

  // Writes. A hard state is durable when its write is.
  WriteId last_write_ = 0;
  WriteId persisted_ = 0;
  HardState hard_state_given_;
  HardState hard_state_durable_;
  std::deque<std::pair<WriteId, HardState>> hard_states_in_flight_;

  // Collected for the next output.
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
