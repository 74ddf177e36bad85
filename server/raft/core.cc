#include "server/raft/core.h"

#include "base/check.h"
#include "base/coverage.h"

namespace kv::raft {
namespace {

// Messages that may only be sent once a write is durable (RULES 5, 10 and 36).
template <typename T>
constexpr bool kWaitsForSync = std::is_same_v<T, AppendReply> || std::is_same_v<T, VoteReply> ||
                               std::is_same_v<T, VoteRequest>;

bool WaitsForSync(const Message& message) {
  return std::visit([](const auto& m) { return kWaitsForSync<std::decay_t<decltype(m)>>; },
                    message);
}

// Whether the log of a member in term `sender_term` could contain `position`.
bool IsPossible(Position position, Term sender_term) {
  return position.index <= kIndexMax && position.term <= sender_term;
}

bool IsKnown(EntryKind kind) {
  return kind == EntryKind::kEmpty || kind == EntryKind::kCommand || kind == EntryKind::kMembers;
}

// Whether a leader of `term` could have sent this append (RULE 56).
bool IsValidAppend(const Append& append, Term term) {
  if (!IsPossible(append.prev, term) || append.commit > kIndexMax) return false;
  if (append.entries.size() > kIndexMax - append.prev.index) return false;
  Position previous = append.prev;
  for (const EntryPtr& entry : append.entries) {
    if (entry == nullptr || entry->index != previous.index + 1) return false;
    if (entry->term < previous.term || entry->term > term || entry->term == 0) return false;
    if (!IsKnown(entry->kind)) return false;
    if (entry->kind == EntryKind::kMembers) {
      const std::optional<Members> members = DecodeMembers(entry->data);
      if (!members || members->voters.empty()) return false;
    }
    previous = entry->position();
  }
  return true;
}

bool IsValidOffer(const SnapshotOffer& offer, Term term) {
  if (!IsPossible(offer.at, term) || offer.at.index == 0 || offer.at.term == 0) return false;
  const std::optional<Members> members = DecodeMembers(offer.members);
  return members.has_value() && !members->voters.empty();
}

bool IsValidReply(const AppendReply& reply, Term term) {
  if (const auto* accepted = std::get_if<Accepted>(&reply.verdict)) {
    return accepted->match <= kIndexMax;
  }
  const Rejected& rejected = std::get<Rejected>(reply.verdict);
  return rejected.prev <= kIndexMax && IsPossible(rejected.hint, term);
}

HardState InitialHardState(const StoredState& stored) {
  HardState initial = stored.hard_state;
  // A new cluster has no hard state yet, so start in the term of the log's base position.
  if (initial == HardState{} && stored.entries.empty()) initial.term = stored.base.term;
  const Term last = stored.entries.empty() ? stored.base.term : stored.entries.back()->term;
  KV_CHECK(initial.term >= last,
           "the log contains an entry of a later term than the hard state on disk");
  KV_CHECK(initial.term <= kTermMax);
  return initial;
}

// Each log compaction costs a disk write, so we wait until it would free at least
// max_log_bytes / kDropDivisor.
constexpr uint64_t kDropDivisor = 16;
// Once a follower is behind by more than 1/kBacklogDivisor of the state machine's size, a snapshot
// catches it up faster than log entries do.
constexpr uint64_t kBacklogDivisor = 4;

}  // namespace

Core::Core(MemberId self, const Options& options, StoredState stored, uint64_t seed)
    : self_(self),
      options_(options),
      random_(seed),
      hard_state_(InitialHardState(stored)),
      log_(stored.base, std::move(stored.base_members), std::move(stored.entries)),
      commit_(stored.applied),
      applying_(stored.applied),
      applied_(stored.applied),
      flushed_(stored.applied),
      hard_state_submitted_(stored.hard_state),
      hard_state_durable_(stored.hard_state) {
  KV_CHECK(self_ != 0);
  KV_CHECK(options_.heartbeat_ticks >= 1 && options_.election_ticks > options_.heartbeat_ticks);
  KV_CHECK(options_.election_ticks > options_.idle_heartbeat_ticks);
  KV_CHECK(options_.max_inflight_appends >= 1);
  KV_CHECK(applied_ >= log_.base().index && applied_ <= log_.last_index(),
           "the state machine's applied index is not in the log");
  CommitThrough(stored.commit);
  forwarded_.number = random_.Next();
  ResetElectionTimer();
  if (!stored.first_start) startup_ticks_ = options_.startup_ticks;
  status_.self = self_;
  if (log_.members().IsSoleVoter(self_)) {
    StartPreVote();
  } else if (IsStartingUp() && MayCampaign()) {
    // The whole cluster may have restarted, so campaign right after the startup wait instead of
    // after an election timeout. This can't disrupt a live leader: either its heartbeat arrives
    // first, or its followers deny the pre-votes.
    early_election_ticks_ = startup_ticks_ + 2 * options_.election_ticks;
  }
  RefreshStatus();
}

void Core::Tick() {
  if (startup_ticks_ > 0) --startup_ticks_;
  if (auto* leader = std::get_if<Leader>(&role_)) {
    TickLeader(*leader);
  } else {
    TickElection();
  }
  TickForwardedReads();
  RefreshStatus();
}

void Core::Step(Envelope received) {
  const bool valid = IsValid(received);
  // RULE 26: ignore messages from removed members. The exceptions are vote requests, Removed
  // notices, messages from old terms, and messages from the current leader, which must still be
  // able to transfer its leadership.
  const bool allowed = !WasRemoved(received.from) || received.term < hard_state_.term ||
                       (received.term == hard_state_.term && received.from == leader_) ||
                       std::holds_alternative<PreVoteRequest>(received.message) ||
                       std::holds_alternative<VoteRequest>(received.message) ||
                       std::holds_alternative<Removed>(received.message);
  if (valid && allowed) {
    Receive(std::move(received));
  } else {
    if (!valid) ++refused_messages_;
    if (auto* offer = std::get_if<SnapshotOffer>(&received.message)) {
      refused_snapshots_.push_back(std::move(*offer));
    }
  }
  RefreshStatus();
}

bool Core::IsValid(const Envelope& received) const {
  if (received.from == 0 || received.from == self_ || received.to != self_) return false;
  if (received.term > kTermMax || received.term > hard_state_.term + kTermJumpMax) return false;
  return FitsLimits(received.message, received.term);
}

// Whether a correct member in `term` could have sent `message`.
bool Core::FitsLimits(const Message& message, Term term) const {
  return std::visit(
      [term](const auto& m) {
        using M = std::decay_t<decltype(m)>;
        if constexpr (std::is_same_v<M, PreVoteRequest>) {
          return m.proposed <= kTermMax && IsPossible(m.last, m.proposed);
        } else if constexpr (std::is_same_v<M, PreVoteReply>) {
          return m.proposed <= kTermMax;
        } else if constexpr (std::is_same_v<M, Removed> || std::is_same_v<M, HeartbeatReply>) {
          return true;
        } else if constexpr (std::is_same_v<M, VoteRequest>) {
          return term > 0 && IsPossible(m.last, term);
        } else if constexpr (std::is_same_v<M, Append>) {
          return term > 0 && IsValidAppend(m, term);
        } else if constexpr (std::is_same_v<M, AppendReply>) {
          return term > 0 && IsValidReply(m, term);
        } else if constexpr (std::is_same_v<M, Heartbeat>) {
          return term > 0 && m.commit <= kIndexMax && m.leader_commit <= kIndexMax;
        } else if constexpr (std::is_same_v<M, SnapshotOffer>) {
          return term > 0 && IsValidOffer(m, term);
        } else if constexpr (std::is_same_v<M, ReadReply>) {
          return term > 0 && m.index <= kIndexMax;
        } else {
          return term > 0;
        }
      },
      message);
}

void Core::Receive(Envelope received) {
  // A pre-vote request never changes this member's term (§9.6). A pre-vote reply with a newer term
  // does, because it shows that this member is behind.
  const bool ignores_term = std::holds_alternative<PreVoteRequest>(received.message) ||
                            std::holds_alternative<Removed>(received.message);
  const bool is_pre_vote_reply = std::holds_alternative<PreVoteReply>(received.message);
  if (received.term > hard_state_.term && !ignores_term) {
    if (!HandleNewerTerm(received)) return;
  }
  if (received.term < hard_state_.term && !ignores_term && !is_pre_vote_reply) {
    return AnswerOlderTerm(received);
  }
  std::visit([this, from = received.from](auto& message) { On(from, message); }, received.message);
}

// Becomes a follower in the message's newer term, and returns true. Returns false instead for a
// vote request that comes from a removed member or would disrupt a live leader.
bool Core::HandleNewerTerm(const Envelope& received) {
  if (const auto* request = std::get_if<VoteRequest>(&received.message)) {
    if (NotifyIfRemoved(received.from)) return false;
    // §4.2.3: a member that hears from a leader does not help to depose it.
    if (request->cause != CampaignCause::kTransfer && HasLiveLeader()) {
      COVER("raft.ignore_disruptive_vote_request");
      return false;
    }
  }
  const bool from_leader = std::holds_alternative<Append>(received.message) ||
                           std::holds_alternative<Heartbeat>(received.message);
  BecomeFollower(received.term, from_leader ? received.from : 0);
  return true;
}

// Answers a request from an older term with the current term, so that its sender steps down.
void Core::AnswerOlderTerm(const Envelope& received) {
  if (std::holds_alternative<VoteRequest>(received.message)) {
    if (!NotifyIfRemoved(received.from)) Send(received.from, VoteReply{.vote = Vote::kDenied});
    return;
  }
  if (const auto* offer = std::get_if<SnapshotOffer>(&received.message)) {
    refused_snapshots_.push_back(*offer);
  } else if (!std::holds_alternative<Append>(received.message) &&
             !std::holds_alternative<Heartbeat>(received.message)) {
    return;
  }
  COVER("raft.tell_old_leader");
  Send(received.from, HeartbeatReply{.round = 0, .flow = LocalFlow()});
}

void Core::BecomeFollower(Term term, MemberId leader) {
  KV_CHECK(term >= hard_state_.term);
  const bool leadership_changes = term != hard_state_.term || leader != leader_ || IsLeader();
  if (IsLeader() && term > hard_state_.term) COVER("raft.leader_meets_a_newer_term");
  if (term > hard_state_.term) EnterTerm(term, /*vote=*/0);
  if (leadership_changes) {
    DropReads();
    repair_offer_ = RepairOffer::kLater;
  }
  if (!std::holds_alternative<Follower>(role_)) {
    role_ = Follower{};
    ResetElectionTimer();
  }
  leader_ = leader;
}

void Core::EnterTerm(Term term, MemberId vote) {
  KV_CHECK(term > hard_state_.term && term <= kTermMax);
  hard_state_ = {.term = term, .vote = vote};
  early_election_ticks_ = 0;
  // Drop the old term's unsent messages. They may acknowledge entries that the new leader
  // overwrites before they reach the disk.
  after_sync_.clear();
}

void Core::OnLeaderContact(MemberId from) {
  KV_CHECK(!IsLeader(), "a second leader in term " + std::to_string(hard_state_.term) + ": " +
                            std::to_string(from));
  KV_CHECK(leader_ == 0 || leader_ == from,
           "two leaders in term " + std::to_string(hard_state_.term) + ": " +
               std::to_string(leader_) + " and " + std::to_string(from));
  BecomeFollower(hard_state_.term, from);
  early_election_ticks_ = 0;
  leaderless_timeouts_ = 0;
  ResetElectionTimer();
}

void Core::Send(MemberId to, Message message) {
  auto& queue = WaitsForSync(message) ? after_sync_ : messages_;
  // TakeOutput moves the queue's buffer away, so reserve room for one message per voter.
  if (queue.capacity() == 0) queue.reserve(log_.members().voters.size());
  queue.push_back(
      {.from = self_, .to = to, .term = hard_state_.term, .message = std::move(message)});
}

void Core::DropReads() {
  if (auto* leader = std::get_if<Leader>(&role_)) {
    for (auto* reads : {&leader->confirming, &leader->queued}) {
      for (const PendingRead& read : *reads) {
        if (read.from == self_) dropped_reads_.push_back(read.number);
      }
      reads->clear();
    }
  }
  for (auto* reads : {&forwarded_.in_flight, &forwarded_.queued}) {
    dropped_reads_.insert(dropped_reads_.end(), reads->begin(), reads->end());
    reads->clear();
  }
}

void Core::CommitThrough(Index index) {
  KV_CHECK(index <= log_.last_index());
  commit_ = std::max(commit_, index);
}

// Returns kPaused if the leader must stop sending entries to this member. Uncommitted entries don't
// count toward max_log_bytes: committing them may take further appends, so pausing could deadlock.
Flow Core::LocalFlow() const {
  if (installing_ || flow_ == Flow::kPaused) return Flow::kPaused;
  const bool log_full = log_.BytesIn(log_.base().index, commit_) >= options_.max_log_bytes;
  return log_full ? Flow::kPaused : Flow::kOpen;
}

void Core::Persisted(WriteId id) {
  KV_CHECK(id > persisted_ && id <= last_write_,
           "a write that was never requested, or reported twice");
  persisted_ = id;
  log_.Persisted(id);
  while (!hard_states_in_flight_.empty() && hard_states_in_flight_.front().first <= id) {
    hard_state_durable_ = hard_states_in_flight_.front().second;
    hard_states_in_flight_.pop_front();
  }
  CountOwnVote();
  AdvanceCommit();
  RefreshStatus();
}

void Core::Applied(Index index) {
  KV_CHECK(index <= applying_, "the state machine applied an entry that the core never returned");
  applied_ = std::max(applied_, index);
}

void Core::DropThrough(Position position) {
  const std::optional<Term> term = log_.TermAt(position.index);
  KV_CHECK(installing_ || !term || *term == position.term,
           "the state machine does not match the log");
  flushed_ = std::max(flushed_, position.index);
}

Output Core::TakeOutput() {
  if (auto* leader = std::get_if<Leader>(&role_)) {
    StartReadRound(*leader);
    SendAppends(*leader);
    if (IsRemovedOrDemoted(*leader)) StepDownToSuccessor(*leader);
  }
  ForwardReads();
  Output output;
  MaybeDropBacklog(output);
  CompactLog(output);
  EmitWrite(output);
  EmitCommitted(output);
  output.lost = std::exchange(lost_, {});
  output.messages = std::exchange(messages_, {});
  output.reads = std::exchange(grants_, {});
  output.dropped_reads = std::exchange(dropped_reads_, {});
  output.need_snapshot = std::exchange(need_snapshot_, {});
  output.fetches = std::exchange(fetches_, {});
  output.refused_snapshots = std::exchange(refused_snapshots_, {});
  if (status_changed_) output.status = status_;
  status_changed_ = false;
  return output;
}

void Core::EmitWrite(Output& output) {
  const bool state_changed = hard_state_ != hard_state_submitted_;
  if (!state_changed && !log_.HasUnwritten() && after_sync_.empty()) return;
  const WriteId id = ++last_write_;
  Write& write = output.write.emplace();
  write.id = id;
  write.update = log_.TakeUnwritten(id);
  if (state_changed) {
    write.update.hard_state = hard_state_;
    hard_state_submitted_ = hard_state_;
    hard_states_in_flight_.emplace_back(id, hard_state_);
  }
  write.after_sync = std::exchange(after_sync_, {});
}

void Core::EmitCommitted(Output& output) {
  if (installing_) {
    // Let the caller install the snapshot only after its term and all earlier log writes are
    // durable, because startup fails if the state machine has a newer term than the log store.
    const bool settled = hard_state_durable_.term >= installing_term_ && log_.IsSettled();
    if (!settled || snapshot_submitted_) return;
    output.install = installing_;
    snapshot_submitted_ = true;
    return;
  }
  if (replacing_) {
    // A repair snapshot keeps the log. Install it only once the log is durable through the
    // snapshot's index, because startup requires that.
    if (log_.stable() < replacing_->at.index) return;
    if (!snapshot_submitted_) output.install = replacing_;
    snapshot_submitted_ = true;
    return;
  }
  if (health_ == Health::kStalled || IsPausedForRepair()) return;
  Index through = std::min(commit_, log_.stable());
  if (std::max(through, applying_) < commit_ && MayApplyAhead()) {
    COVER("raft.apply_ahead_of_disk");
    through = commit_;
  }
  if (through <= applying_) return;
  output.committed.reserve(through - applying_);
  while (applying_ < through) output.committed.push_back(log_.At(++applying_));
}

// Whether committed entries may be applied before they are on the local disk (RULE 107). The
// conditions ensure that after a crash, the durable log is a prefix of the applied entries and ends
// in the same term and configuration. Startup treats any other gap as corruption.
bool Core::MayApplyAhead() const {
  const Index stable = log_.stable();
  const bool same_term = log_.TermAt(stable) == term();
  const bool same_members = log_.members_index() <= stable;
  const bool same_base = !log_.IsResetPending();
  return apply_ahead_ && same_term && same_members && same_base &&
         HasQuorumWithout(members(), self_);
}

// Returns how far the log may be compacted while keeping about max_log_bytes / 2 for slow
// followers. Returns 0 if the log is still too short.
Index Core::CompactionLimit() const {
  const uint64_t bytes = log_.bytes();
  const uint64_t tail = options_.max_log_bytes / 2;
  const uint64_t step = options_.max_log_bytes / kDropDivisor;
  if (bytes < tail + 2 * step) return 0;
  Index through = log_.EndOfPrefix(bytes - tail);
  // Until the log is 75% full, also retain whatever an active follower still needs (RULE 78).
  const auto* leader = std::get_if<Leader>(&role_);
  if (leader != nullptr && bytes < tail + 4 * step) {
    for (const auto& [id, follower] : leader->followers) {
      if (follower.active) through = std::min(through, follower.wanted());
    }
  }
  return through;
}

// Whether to keep compacted entries through `index` on disk (in the backlog) for this follower.
bool Core::NeedsBacklog(MemberId id, const Progress& follower, Index index) const {
  if ((follower.catching_up || follower.wants_repair) && (follower.active || follower.was_active)) {
    return follower.wanted() < index;
  }
  // A new leader doesn't know the match index of a voter that is down, so it assumes `replicated_`,
  // which every voter had reached. It can't assume that for a learner, which may never have run.
  const Index match = std::max(follower.match(), log_.members().IsVoter(id) ? replicated_ : 0);
  const Index oldest_available = backlog_.value_or(log_.base()).index;
  const uint64_t catch_up_bytes = (backlog_ ? backlog_bytes_ : 0) + options_.max_log_bytes;
  const bool cheaper_than_snapshot = catch_up_bytes < data_bytes_ / kBacklogDivisor;
  return match < index && match >= oldest_available && cheaper_than_snapshot;
}

void Core::CompactLog(Output& output) {
  if (const auto* leader = std::get_if<Leader>(&role_)) {
    Index min_match = commit_;
    for (const auto& [id, follower] : leader->followers) {
      // Ignore a learner that stays down, so that it doesn't hold up compaction on the voters.
      const bool left_behind =
          !follower.active && !follower.was_active && follower.match() < log_.base().index;
      if (!left_behind || log_.members().IsVoter(id))
        min_match = std::min(min_match, follower.match());
    }
    replicated_ = std::max(replicated_, min_match);
  }
  const Index base = log_.base().index;
  const Index through =
      std::min({flushed_, applied_, log_.stable(), std::max(replicated_, CompactionLimit())});
  if (through <= base) return;
  // Skip a compaction that frees little memory, unless it fulfills a DropEarly request.
  const bool early = base < drop_early_ && drop_early_ <= through;
  if (!early && log_.BytesIn(base, through) < options_.max_log_bytes / kDropDivisor) return;
  ExtendBacklog(through, output);
  log_.DropThrough(through);
  output.drop = log_.base();
}

void Core::MaybeDropBacklog(Output& output) {
  if (!backlog_) return;
  const Index base = log_.base().index;
  bool wanted = false;
  if (auto* leader = std::get_if<Leader>(&role_)) {
    for (auto& [id, follower] : leader->followers) {
      if (follower.state() != Progress::State::kSnapshot && follower.match() >= base) {
        follower.catching_up = false;
      }
      wanted = wanted || NeedsBacklog(id, follower, base);
    }
  }
  if (!wanted) DropBacklog(output);
}

void Core::DropBacklog(Output& output) {
  output.clear_backlog = backlog_.has_value();
  fetches_.clear();
  BacklogLost();
}

// Copies the entries that are about to be compacted to the backlog, if a follower still needs them.
void Core::ExtendBacklog(Index through, Output& output) {
  auto* leader = std::get_if<Leader>(&role_);
  if (leader == nullptr) return;
  const bool needed = std::ranges::any_of(leader->followers, [&](const auto& each) {
    return NeedsBacklog(each.first, each.second, through);
  });
  if (!needed) return;
  const Position base = log_.base();
  const uint64_t bytes = log_.BytesIn(base.index, through);
  if (!backlog_) backlog_bytes_ = 0;
  if (backlog_bytes_ + bytes > options_.max_backlog_bytes + data_bytes_ / kBacklogDivisor) {
    COVER("raft.backlog_too_long");
    if (backlog_) DropBacklog(output);
    for (auto& [id, follower] : leader->followers) follower.catching_up = false;
    return;
  }
  COVER("raft.keep_for_a_straggler");
  if (!backlog_) backlog_ = base;
  backlog_bytes_ += bytes;
  output.backlog_append =
      BacklogEntries{.after = base, .entries = log_.Slice(base.index, through, bytes)};
}

// Messages in Write::after_sync don't count as waiting for the disk here, because the caller sends
// them without involving the core.
bool Core::AwaitsDisk() const {
  if (std::holds_alternative<Candidate>(role_) || installing_) return true;
  return commit_ > std::min(applying_, log_.stable()) ||
         (IsLeader() && commit_ < log_.last_index());
}

uint64_t Core::AwaitedWrites() const {
  return apply_ahead_ ? log_.WritesBeyond(commit_) : last_write_ - persisted_;
}

void Core::RefreshStatus() {
  const auto* leader = std::get_if<Leader>(&role_);
  const bool committed = log_.members_index() <= commit_;
  if (WasRemoved(self_)) removed_ = true;
  const bool established = leader != nullptr && commit_ >= leader->term_start;
  const MemberId successor = leader != nullptr ? leader->successor : 0;
  const Role role = static_cast<Role>(role_.index());
  const auto set = [this](auto& field, const auto& value) {
    if (field == value) return;
    field = value;
    status_changed_ = true;
  };
  set(status_.role, role);
  set(status_.term, hard_state_.term);
  set(status_.leader, leader_);
  set(status_.established, established);
  set(status_.removed, removed_);
  set(status_.successor, successor);
  set(status_.members_committed, committed);
  std::optional<RepairOffer> repair;
  if (health_ != Health::kHealthy) {
    repair = leader_ == 0 || IsLeader() ? RepairOffer::kNone : repair_offer_;
  }
  set(status_.repair, repair);
  if (status_members_version_ != log_.members_version()) {
    status_members_version_ = log_.members_version();
    status_.members = log_.members();
    status_.members_index = log_.members_index();
    status_changed_ = true;
  }
  status_.commit = commit_;
}

std::vector<FollowerStatus> Core::Followers() const {
  std::vector<FollowerStatus> all;
  const auto* leader = std::get_if<Leader>(&role_);
  if (leader == nullptr) return all;
  for (const auto& [id, follower] : leader->followers) {
    all.push_back({.id = id,
                   .state = follower.state(),
                   .match = follower.match(),
                   .next = follower.next(),
                   .in_flight = follower.in_flight(),
                   .active = follower.active || follower.was_active,
                   .flow = follower.flow,
                   .health = follower.round > 0 ? std::optional(follower.health) : std::nullopt});
  }
  return all;
}

void Core::CheckInvariants() const {
  log_.CheckInvariants();
  KV_CHECK(log_.base().index <= applied_ && applied_ <= applying_);
  KV_CHECK(applying_ <= commit_ && commit_ <= log_.last_index());
  KV_CHECK(applying_ <= log_.stable() ||
           (apply_ahead_ && log_.TermAt(applying_) == log_.TermAt(log_.stable())));
  KV_CHECK(log_.last().term <= hard_state_.term && hard_state_.term <= kTermMax);
  KV_CHECK(hard_state_durable_.term <= hard_state_submitted_.term);
  KV_CHECK(hard_state_submitted_.term <= hard_state_.term);
  KV_CHECK(persisted_ <= last_write_);
  KV_CHECK(!backlog_ || backlog_->index < log_.base().index);
  KV_CHECK(std::all_of(after_sync_.begin(), after_sync_.end(), [this](const Envelope& envelope) {
    return WaitsForSync(envelope.message) && envelope.term == hard_state_.term;
  }));
  KV_CHECK(std::none_of(messages_.begin(), messages_.end(),
                        [](const Envelope& envelope) { return WaitsForSync(envelope.message); }));
  KV_CHECK(election_elapsed_ >= 0 && election_timeout_ >= options_.election_ticks);
  KV_CHECK(election_timeout_ < 2 * options_.election_ticks);
  const bool forwards = !forwarded_.in_flight.empty() || !forwarded_.queued.empty();
  KV_CHECK(!forwards || (leader_ != 0 && leader_ != self_));
  KV_CHECK((leader_ == self_) == IsLeader());
  KV_CHECK(early_election_ticks_ == 0 || leader_ == 0);
  const bool candidate = std::holds_alternative<Candidate>(role_);
  KV_CHECK(!candidate || (hard_state_.vote == self_ && leader_ == 0));
  KV_CHECK(!std::holds_alternative<PreCandidate>(role_) || leader_ == 0);
  if (installing_) {
    KV_CHECK(!IsLeader() && installing_->at.index > commit_ && !log_.Contains(installing_->at));
  }
  if (replacing_) KV_CHECK(!IsLeader() && !installing_ && replacing_->at.index <= commit_);
  if (const auto* leader = std::get_if<Leader>(&role_)) CheckLeader(*leader);
}

void Core::CheckLeader(const Leader& leader) const {
  KV_CHECK(hard_state_.vote == self_ && hard_state_durable_ == hard_state_);
  KV_CHECK(log_.last().term == hard_state_.term);
  KV_CHECK(leader.term_start <= log_.base().index ||
           log_.TermAt(leader.term_start) == hard_state_.term);
  KV_CHECK(leader.confirming.empty() || commit_ >= leader.term_start);
  std::vector<MemberId> others = log_.members().All();
  std::erase(others, self_);
  KV_CHECK(leader.followers.size() == others.size());
  for (const MemberId id : others) {
    const auto follower = leader.followers.find(id);
    KV_CHECK(follower != leader.followers.end());
    follower->second.CheckInvariants();
    KV_CHECK(follower->second.match() <= log_.last_index());
    KV_CHECK(follower->second.next() <= log_.last_index() + 1);
    KV_CHECK(follower->second.round <= leader.round);
  }
  KV_CHECK(leader.successor == 0 || leader.followers.count(leader.successor) == 1);
}

}  // namespace kv::raft
