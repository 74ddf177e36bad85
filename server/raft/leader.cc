// The leader: proposals, replication, commit, reads, membership changes, leadership transfer.
#include <algorithm>
#include <tuple>
#include <utility>

#include "base/check.h"
#include "base/coverage.h"
#include "server/raft/core.h"

namespace kv::raft {
namespace {

// A disk counts as hung after this many election timeouts without progress. Shorter delays are
// normal.
constexpr int kHungDiskElectionTimeouts = 2;

}  // namespace

void Core::BecomeLeader() {
  KV_CHECK(hard_state_.vote == self_ && hard_state_durable_ == hard_state_);
  Leader& leader = role_.emplace<Leader>();
  leader_ = self_;
  leader.term_start = log_.last_index() + 1;
  if (log_.members().IsJoint()) COVER("raft.lead_while_joint");
  if (commit_ < log_.last_index()) COVER("raft.lead_with_uncommitted_entries");
  UpdateFollowers(leader);
  // §6.4, §3.6.2: append a no-op. Until an entry of this term is committed, entries of earlier
  // terms cannot commit and reads are not safe.
  AppendAsLeader(EntryKind::kEmpty, {});
}

void Core::TickLeader(Leader& leader) {
  // Check-quorum: step down if no quorum has responded within an election timeout.
  ++leader.quorum_elapsed;
  if (leader.quorum_elapsed >= options_.election_ticks) {
    leader.quorum_elapsed = 0;
    const bool quorum_active = IsQuorum(log_.members(), [this, &leader](MemberId id) {
      return id == self_ || leader.followers.at(id).active;
    });
    for (auto& [id, follower] : leader.followers) {
      follower.was_active = std::exchange(follower.active, false);
    }
    if (!quorum_active) {
      COVER("raft.step_down_without_quorum");
      BecomeFollower(hard_state_.term, 0);
      return;
    }
  }
  if (leader.successor != 0) {
    ++leader.successor_elapsed;
    if (leader.successor_elapsed >= options_.election_ticks) {
      COVER("raft.transfer_times_out");
      leader.successor = 0;
    }
  }
  // For IsDiskHung, count the ticks for which the local disk has been stuck below commit_.
  const Index stable = log_.stable();
  const bool disk_behind = stable < commit_;
  const bool stuck = disk_behind && stable == leader.last_stable;
  if (disk_behind) leader.last_stable = stable;
  leader.disk_stuck_ticks = stuck ? leader.disk_stuck_ticks + 1 : 0;
  TickRepairs(leader);
  ++leader.heartbeat_elapsed;
  if (leader.heartbeat_elapsed < options_.heartbeat_ticks) return;
  if (leader.heartbeat_elapsed < options_.idle_heartbeat_ticks && IsIdle(leader)) return;
  leader.heartbeat_elapsed = 0;
  // IsIdle needs a new round number to tell whether the latest heartbeat was answered.
  if (options_.idle_heartbeat_ticks > 0) ++leader.round;
  for (auto& [id, follower] : leader.followers) {
    follower.may_probe = true;
    follower.fast_voter = false;  // Ask all voters in the next read round, to find the fastest.
    SendHeartbeat(id, follower, leader.round);
  }
  if (leader.successor != 0) COVER("raft.transfer_asked_again");
  MaybeSendTimeoutNow(leader);
}

// Whether all followers have every entry and the commit index, and answered the last heartbeat.
bool Core::IsIdle(const Leader& leader) const {
  const Index last = log_.last_index();
  return leader.successor == 0 && std::ranges::all_of(leader.followers, [&](const auto& each) {
           const Progress& follower = each.second;
           return follower.match() == last && follower.commit_sent == last &&
                  follower.round == leader.round;
         });
}

bool Core::IsDiskHung() const {
  const auto* leader = std::get_if<Leader>(&role_);
  return leader != nullptr &&
         leader->disk_stuck_ticks >= kHungDiskElectionTimeouts * options_.election_ticks;
}

// Returns the commit index that the follower would reach if it received a heartbeat now.
Index Core::CommitFor(const Progress& follower) const {
  // With apply_ahead_, a follower also commits entries that it hasn't acknowledged yet (RULE 108).
  const bool ahead = apply_ahead_ && follower.state() == Progress::State::kReplicate;
  return std::min(ahead ? follower.next() - 1 : follower.match(), commit_);
}

void Core::SendHeartbeat(MemberId to, Progress& follower, ReadRound round) {
  // Cap the commit index at the follower's match index, because a heartbeat doesn't compare logs.
  const Index commit = std::min(follower.match(), commit_);
  follower.commit_sent = std::max(follower.commit_sent, CommitFor(follower));
  Send(to, Heartbeat{.commit = commit,
                     .round = round,
                     .replicated = replicated_,
                     .repair = OfferFor(to),
                     .leader_commit = apply_ahead_ ? commit_ : 0});
}

void Core::AppendAsLeader(EntryKind kind, std::string data) {
  KV_CHECK(log_.last_index() < kIndexMax);
  log_.Append(MakeEntry(log_.last_index() + 1, hard_state_.term, kind, std::move(data)));
}

ProposeResult Core::Propose(std::vector<std::string> commands, bool forwarded) {
  KV_CHECK(!commands.empty());
  auto* leader = std::get_if<Leader>(&role_);
  if (leader == nullptr) return {.refusal = ProposeRefusal::kNotLeader, .first = {}};
  if (leader->successor != 0) return {.refusal = ProposeRefusal::kTransferring, .first = {}};
  if (log_.bytes() >= options_.max_log_bytes || commands.size() >= kIndexMax - log_.last_index()) {
    return {.refusal = ProposeRefusal::kLogFull, .first = {}};
  }
  const Position first = {.index = log_.last_index() + 1, .term = hard_state_.term};
  for (std::string& command : commands) AppendAsLeader(EntryKind::kCommand, std::move(command));
  if (forwarded) leader->urgent_commit = log_.last_index();
  return {.refusal = ProposeRefusal::kNone, .first = first};
}

ChangeResult Core::ChangeMembers(const MemberChange& change) {
  const auto refuse = [](ChangeRefusal refusal) {
    return ChangeResult{.refusal = refusal, .position = {}, .joint = false};
  };
  auto* leader = std::get_if<Leader>(&role_);
  if (leader == nullptr) return refuse(ChangeRefusal::kNotLeader);
  if (leader->successor != 0) return refuse(ChangeRefusal::kTransferring);
  if (commit_ < leader->term_start) {
    COVER("raft.refuse_change_before_own_commit");
    return refuse(ChangeRefusal::kNotEstablished);
  }
  if (log_.members().IsJoint() || log_.members_index() > commit_) {
    COVER("raft.refuse_change_under_way");
    return refuse(ChangeRefusal::kInProgress);
  }
  const ChangeOutcome outcome = PlanChange(log_.members(), change);
  if (outcome.refusal != ChangeRefusal::kNone) return refuse(outcome.refusal);
  AppendAsLeader(EntryKind::kMembers, Encode(outcome.next));
  UpdateFollowers(*leader);
  RefreshStatus();
  return {
      .refusal = ChangeRefusal::kNone, .position = log_.last(), .joint = outcome.next.IsJoint()};
}

void Core::UpdateFollowers(Leader& leader) {
  const std::vector<MemberId> all = log_.members().All();
  std::erase_if(leader.followers, [&](const auto& follower) {
    if (std::binary_search(all.begin(), all.end(), follower.first)) return false;
    leader.departed.push_back(follower.first);
    return true;
  });
  for (const MemberId id : all) {
    if (id == self_) continue;
    const auto [follower, added] = leader.followers.try_emplace(id, log_.last_index() + 1);
    if (added) follower->second.append_due = true;
  }
}

// Sends new entries, and announces the commit index by heartbeat if no append has carried it in
// time.
void Core::SendAppends(Leader& leader) {
  const Time delay = options_.commit_notice_delay;
  const bool notice_due = delay == 0 || (leader.commit_pending_since > 0 &&
                                         now_ - leader.commit_pending_since >= delay);
  bool pending = false;
  for (auto& [id, follower] : leader.followers) {
    SendAppendsTo(id, follower);
    if (CommitFor(follower) <= follower.commit_sent) continue;
    if (notice_due || follower.commit_sent < leader.urgent_commit) {
      SendHeartbeat(id, follower, /*round=*/0);
    } else {
      COVER("raft.commit_told_later");
      pending = true;
    }
  }
  if (!pending) {
    leader.commit_pending_since = 0;
  } else if (leader.commit_pending_since == 0) {
    leader.commit_pending_since = now_;
  }
}

Time Core::next_deadline() const {
  const auto* leader = std::get_if<Leader>(&role_);
  if (leader == nullptr) return 0;
  if (leader->commit_pending_since == 0) return leader->ask_all_at;
  const Time notice = leader->commit_pending_since + options_.commit_notice_delay;
  return leader->ask_all_at == 0 ? notice : std::min(notice, leader->ask_all_at);
}

bool Core::MaySendEntries(const Progress& follower) const {
  return follower.MaySend(options_.max_inflight_appends, options_.max_inflight_bytes);
}

void Core::SendAppendsTo(MemberId to, Progress& follower) {
  if (follower.state() == Progress::State::kSnapshot) return;
  if (follower.next() <= log_.base().index) {
    if (backlog_ && follower.next() > backlog_->index) return FetchFor(to, follower);
    // Don't create a snapshot for a follower that isn't responding or has a probe outstanding.
    const bool probing = follower.state() == Progress::State::kProbe && !MaySendEntries(follower);
    if (probing || !follower.responsive) return;
    // A corrupt leader sends no snapshots. A corrupt follower gets its snapshot from
    // UpdateFollowerHealth instead, when it is its turn to be repaired (RULE 102).
    if (health_ != Health::kHealthy || follower.health != Health::kHealthy) return;
    COVER("raft.need_snapshot");
    follower.BecomeSnapshot(applied_);
    need_snapshot_.push_back(to);
    return;
  }
  if (follower.flow == Flow::kPaused) COVER("raft.follower_holds");
  while (follower.flow == Flow::kOpen && follower.next() <= log_.last_index() &&
         MaySendEntries(follower)) {
    SendAppend(to, follower, log_.last_index());
  }
  if (follower.append_due) SendAppend(to, follower, follower.next() - 1);
}

// Sends entries from follower.next() through `last`, or an empty append if `last` is before it.
void Core::SendAppend(MemberId to, Progress& follower, Index last) {
  const Index before = follower.next() - 1;
  Append append = {.prev = {.index = before, .term = log_.TermAt(before).value()},
                   .entries = {},
                   .commit = commit_};
  if (last > before) append.entries = log_.Slice(before, last, options_.max_append_bytes);
  SendAppend(to, follower, std::move(append));
}

void Core::SendAppend(MemberId to, Progress& follower, Append append) {
  const Index end = append.prev.index + append.entries.size();
  uint64_t bytes = 0;
  for (const EntryPtr& entry : append.entries) bytes += EntryBytes(*entry);
  follower.Sent(end, bytes);
  follower.append_due = false;
  if (follower.state() == Progress::State::kReplicate) {
    follower.commit_sent = std::max(follower.commit_sent, std::min(commit_, end));
  }
  Send(to, std::move(append));
}

// Asks the caller to read the follower's next entries from disk, because they are no longer in the
// in-memory log. Fetched() then sends them.
void Core::FetchFor(MemberId to, Progress& follower) {
  const bool send_entries = follower.flow == Flow::kOpen && MaySendEntries(follower);
  if (follower.fetching || (!send_entries && !follower.append_due)) return;
  follower.fetching = follower.catching_up = true;
  fetches_.push_back({.to = to,
                      .after = follower.next() - 1,
                      .bytes_max = send_entries ? options_.max_append_bytes : 0});
}

// Sends backlog entries to `to`. They are committed, so a change of term does not invalidate them.
void Core::Fetched(MemberId to, Position prev, std::vector<EntryPtr> entries) {
  auto* leader = std::get_if<Leader>(&role_);
  if (leader == nullptr) return;
  const auto found = leader->followers.find(to);
  if (found == leader->followers.end()) return;
  Progress& follower = found->second;
  follower.fetching = false;
  // Discard the entries if follower.next() has moved. The next TakeOutput fetches again.
  if (follower.state() == Progress::State::kSnapshot || follower.next() != prev.index + 1) return;
  if (!entries.empty() && !MaySendEntries(follower)) return;
  COVER("raft.send_from_the_backlog");
  SendAppend(to, follower, Append{.prev = prev, .entries = std::move(entries), .commit = commit_});
}

void Core::BacklogLost() {
  backlog_.reset();
  if (auto* leader = std::get_if<Leader>(&role_)) {
    for (auto& [id, follower] : leader->followers) follower.fetching = false;
  }
}

void Core::AdvanceCommit() {
  auto* leader = std::get_if<Leader>(&role_);
  if (leader == nullptr) return;
  const Index reached = QuorumIndex(log_.members(), [this, leader](MemberId id) -> Index {
    return id == self_ ? log_.stable() : leader->followers.at(id).match();
  });
  if (reached <= commit_) return;
  // §3.6.2: commit only an entry of this term. An older one can be overwritten despite a majority.
  if (log_.TermAt(reached) != hard_state_.term) {
    COVER("raft.majority_holds_an_old_term");
    return;
  }
  if (log_.stable() < reached) COVER("raft.commit_without_own_disk");
  CommitThrough(reached);
  if (log_.members_index() <= commit_) MembersCommitted(*leader);
}

void Core::MembersCommitted(Leader& leader) {
  for (const MemberId id : std::exchange(leader.departed, {})) Send(id, Removed{});
  if (log_.members().IsJoint()) {
    COVER("raft.leave_joint");
    AppendAsLeader(EntryKind::kMembers, Encode(LeaveJoint(log_.members())));
    UpdateFollowers(leader);
  }
}

// §4.2.2: whether the leader must step down because its removal or demotion is committed.
bool Core::IsRemovedOrDemoted(const Leader& leader) const {
  return commit_ >= leader.term_start && log_.members_index() <= commit_ &&
         !log_.members().IsVoter(self_);
}

// Steps down and asks another voter to campaign at once, so that failover doesn't take an election
// timeout. Unlike a normal transfer, this doesn't wait for that voter to catch up, so the length of
// its log matters more than preferred_successor_.
void Core::StepDownToSuccessor(Leader& leader) {
  COVER("raft.dismissed_leader_steps_down");
  const auto rank = [&](MemberId id) {
    const Progress& follower = leader.followers.at(id);
    return std::tuple(follower.active || follower.was_active, -static_cast<int>(follower.health),
                      follower.match(), follower.responsive, id == preferred_successor_);
  };
  Send(std::ranges::max(log_.members().voters, {}, rank), TimeoutNow{});
  BecomeFollower(hard_state_.term, 0);
  RefreshStatus();
}

TransferRefusal Core::TransferLeadership(MemberId to) {
  auto* leader = std::get_if<Leader>(&role_);
  if (leader == nullptr) return TransferRefusal::kNotLeader;
  if (leader->successor != 0) {
    return to == leader->successor ? TransferRefusal::kNone : TransferRefusal::kInProgress;
  }
  const std::vector<MemberId>& voters = log_.members().voters;
  if (to == self_ || !std::binary_search(voters.begin(), voters.end(), to)) {
    return TransferRefusal::kNotVoter;
  }
  leader->successor = to;
  leader->successor_elapsed = 0;
  leader->followers.at(to).append_due = true;
  MaybeSendTimeoutNow(*leader);
  RefreshStatus();
  return TransferRefusal::kNone;
}

void Core::MaybeSendTimeoutNow(Leader& leader) {
  if (leader.successor == 0) return;
  const auto successor = leader.followers.find(leader.successor);
  if (successor == leader.followers.end()) {
    leader.successor = 0;
    return;
  }
  if (successor->second.match() == log_.last_index()) Send(successor->first, TimeoutNow{});
}

void Core::Read(ReadId id) {
  if (auto* leader = std::get_if<Leader>(&role_)) {
    leader->queued.push_back({.from = self_, .number = id});
  } else if (leader_ != 0) {
    forwarded_.queued.push_back(id);
  } else {
    dropped_reads_.push_back(id);
  }
}

// ReadIndex (§6.4): grants the confirmed reads, then starts one heartbeat round for all new reads.
// A voter that answers this round or a later one was still in our term when the reads began.
void Core::StartReadRound(Leader& leader) {
  if (commit_ < leader.term_start) {
    if (!leader.queued.empty()) COVER("raft.read_waits_for_own_commit");
    return;
  }
  const auto confirmed = [this, &leader] {
    return IsQuorum(log_.members(), [this, &leader](MemberId id) {
      return id == self_ || leader.followers.at(id).round >= leader.confirming_round;
    });
  };
  const auto ask = [this, &leader](auto selected) {
    for (auto& [id, follower] : leader.followers) {
      if (log_.members().IsVoter(id) && selected(follower))
        SendHeartbeat(id, follower, leader.round);
    }
  };
  if (!leader.confirming.empty() && confirmed()) {
    GrantReads(std::exchange(leader.confirming, {}), leader.confirming_index);
    leader.ask_all_at = 0;
    for (auto& [id, follower] : leader.followers) {
      follower.fast_voter = follower.round >= leader.confirming_round;
    }
  }
  if (leader.ask_all_at > 0 && now_ >= leader.ask_all_at) {
    COVER("raft.round_goes_to_the_other_voters");
    leader.ask_all_at = 0;
    ask([](const Progress& follower) { return !follower.fast_voter; });
  }
  if (!leader.confirming.empty() || leader.queued.empty()) return;
  ++leader.round;
  leader.confirming = std::exchange(leader.queued, {});
  leader.confirming_round = leader.round;
  leader.confirming_index = commit_;
  if (confirmed()) {
    GrantReads(std::exchange(leader.confirming, {}), leader.confirming_index);
    return;
  }
  // RULE 95: if the voters that confirmed the previous round form a quorum, ask only them for now.
  const auto is_fast = [&](MemberId id) {
    return id == self_ || leader.followers.at(id).fast_voter;
  };
  const bool fast_only = options_.read_round_delay > 0 && IsQuorum(log_.members(), is_fast);
  if (fast_only) leader.ask_all_at = now_ + options_.read_round_delay;
  ask([fast_only](const Progress& follower) { return follower.fast_voter || !fast_only; });
}

void Core::GrantReads(const std::vector<PendingRead>& reads, Index index) {
  for (const PendingRead& read : reads) {
    if (read.from == self_) {
      grants_.push_back({.id = read.number, .index = index});
    } else {
      Send(read.from, ReadReply{.number = read.number, .index = index});
      Index& urgent_commit = std::get<Leader>(role_).urgent_commit;
      urgent_commit = std::max(urgent_commit, index);
    }
  }
}

void Core::On(MemberId from, const AppendReply& reply) {
  auto* leader = std::get_if<Leader>(&role_);
  if (leader == nullptr) return;
  const auto found = leader->followers.find(from);
  if (found == leader->followers.end()) return;
  Progress& follower = found->second;
  follower.active = follower.responsive = true;
  follower.flow = reply.flow;
  if (const auto* rejected = std::get_if<Rejected>(&reply.verdict)) {
    HandleRejected(follower, *rejected);
  } else {
    HandleAccepted(from, *leader, follower, std::get<Accepted>(reply.verdict));
  }
}

void Core::HandleAccepted(MemberId from, Leader& leader, Progress& follower,
                          const Accepted& accepted) {
  if (accepted.match > log_.last_index()) return CountRefusedMessage();
  if (follower.Accepted(accepted.match)) AdvanceCommit();
  if (leader.successor == from) MaybeSendTimeoutNow(leader);
}

void Core::HandleRejected(Progress& follower, const Rejected& rejected) {
  // Find the last index at which the two logs may still agree.
  Index probe_after = rejected.hint.index;
  if (probe_after < log_.base().index) {
    COVER("raft.follower_before_base");  // The follower needs the backlog or a snapshot.
  } else {
    probe_after = log_.LastAtMost(rejected.hint.index, rejected.hint.term).index;
  }
  if (!follower.Rejected(rejected.prev, probe_after + 1)) return;
  follower.append_due = true;
  follower.commit_sent = 0;
}

void Core::On(MemberId from, const HeartbeatReply& reply) {
  auto* leader = std::get_if<Leader>(&role_);
  if (leader == nullptr) return;
  const auto found = leader->followers.find(from);
  if (found == leader->followers.end()) return;
  if (reply.round > leader->round) return CountRefusedMessage();
  Progress& follower = found->second;
  follower.active = follower.responsive = true;
  follower.flow = reply.flow;
  follower.round = std::max(follower.round, reply.round);
  UpdateFollowerHealth(from, *leader, reply);
  // Probe at most once per heartbeat interval. Replies can arrive much more often than that,
  // because linearizable reads send heartbeats too.
  if (!follower.may_probe) return;
  follower.may_probe = false;
  follower.HeardFrom();
  // Always send an append in kProbe, even an empty one, because only its reply ends that state.
  const bool behind = follower.match() < log_.last_index();
  if (follower.state() == Progress::State::kProbe ||
      (follower.state() == Progress::State::kReplicate && behind)) {
    follower.append_due = true;
  }
}

void Core::On(MemberId from, const ReadRequest& request) {
  auto* leader = std::get_if<Leader>(&role_);
  if (leader == nullptr) return;
  // Queue at most one request per follower, because the reply to the latest covers earlier ones.
  for (PendingRead& read : leader->queued) {
    if (read.from != from) continue;
    read.number = std::max(read.number, request.number);
    return;
  }
  leader->queued.push_back({.from = from, .number = request.number});
}

void Core::SnapshotSent(MemberId to, Position at, bool delivered) {
  auto* leader = std::get_if<Leader>(&role_);
  if (leader == nullptr) return;
  const auto found = leader->followers.find(to);
  if (found == leader->followers.end()) return;
  Progress& follower = found->second;
  if (!delivered) COVER("raft.snapshot_failed");
  // Don't repair this follower again for an election timeout, because its delayed heartbeat replies
  // may still ask for the snapshot that was just sent.
  if (follower.repair_requested) {
    follower.repair_requested = false;
    follower.repair_cooldown = options_.election_ticks;
  }
  follower.SnapshotEnded(delivered ? std::min(at.index, log_.last_index()) : 0);
  follower.commit_sent = 0;
}

void Core::Unreachable(MemberId peer) {
  auto* leader = std::get_if<Leader>(&role_);
  if (leader == nullptr) return;
  const auto found = leader->followers.find(peer);
  if (found == leader->followers.end()) return;
  found->second.responsive = false;
  if (found->second.state() != Progress::State::kReplicate) return;
  COVER("raft.probe_lost_peer");
  found->second.BecomeProbe();
  found->second.commit_sent = 0;
}

}  // namespace kv::raft
