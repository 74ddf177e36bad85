// The follower: handles appends, heartbeats and snapshots from the leader, and forwards reads.
#include <algorithm>
#include <utility>

#include "base/check.h"
#include "base/coverage.h"
#include "server/raft/core.h"

namespace kv::raft {

void Core::On(MemberId from, Append& append) {
  OnLeaderContact(from);
  // Ignore the append, because the snapshot that is being installed will replace the log.
  if (installing_) {
    COVER("raft.ignore_append_while_adopting");
    return;
  }
  const Index end = append.prev.index + append.entries.size();
  if (end <= commit_) {
    // This member has already committed all of these entries. It can acknowledge everything through
    // commit_, because the leader is sure to have the same committed entries (§3.6.3).
    COVER("raft.append_of_old_news");
    Send(from, AppendReply{.verdict = Accepted{.match = commit_}, .flow = LocalFlow()});
    return;
  }
  if (append.prev.index < log_.base().index) {
    // Skip the entries through the log's base. They are committed, so they match the leader's.
    COVER("raft.append_reaches_before_base");
    const Index skipped = log_.base().index - append.prev.index;
    const auto first_new = append.entries.begin() + static_cast<std::ptrdiff_t>(skipped);
    const Term term = (*std::prev(first_new))->term;
    KV_CHECK(term == log_.base().term, "the leader's log differs from the committed one");
    append.entries.erase(append.entries.begin(), first_new);
    append.prev = log_.base();
  }
  if (!log_.Contains(append.prev)) {
    KV_CHECK(append.prev.index > commit_, "the leader's log differs from the committed one");
    if (append.prev.index <= log_.last_index()) COVER("raft.reject_conflicting_append");
    const Position hint = log_.LastAtMost(append.prev.index, append.prev.term);
    Send(from, AppendReply{.verdict = Rejected{.prev = append.prev.index, .hint = hint},
                           .flow = LocalFlow()});
    return;
  }
  AppendNewEntries(append.entries);
  // §3.5: commit only the entries that this append has verified, not the whole log.
  // A heartbeat with a later commit index may have overtaken this append.
  CommitThrough(std::min(std::max(append.commit, leader_commit_), end));
  Send(from, AppendReply{.verdict = Accepted{.match = end}, .flow = LocalFlow()});
}

void Core::AppendNewEntries(std::vector<EntryPtr>& entries) {
  auto entry = entries.begin();
  while (entry != entries.end() && log_.Contains((*entry)->position())) ++entry;
  if (entry == entries.end()) return;
  const Index first = (*entry)->index;
  if (first <= log_.last_index()) {
    KV_CHECK(first > commit_,
             "a committed entry would be overwritten at index " + std::to_string(first));
    COVER("raft.overwrite_entries");
    log_.TruncateFrom(first);
  }
  for (; entry != entries.end(); ++entry) log_.Append(std::move(*entry));
}

// When this follower can accept entries again, it tells the leader without waiting for a heartbeat.
// It uses an AppendReply, which waits for earlier disk writes and so cannot overtake older replies
// that still say kPaused.
void Core::SetFlow(Flow flow) {
  if (flow_ == flow) return;
  flow_ = flow;
  if (LocalFlow() == Flow::kPaused) return;
  if (leader_ == 0 || IsLeader()) return;
  COVER("raft.follower_ends_its_hold");
  Send(leader_, AppendReply{.verdict = Accepted{.match = commit_}, .flow = Flow::kOpen});
}

void Core::On(MemberId from, const Heartbeat& heartbeat) {
  OnLeaderContact(from);
  if (!installing_) {
    // heartbeat.commit never exceeds what this member has acknowledged. If the log is shorter than
    // that, the disk has lost entries.
    if (heartbeat.commit > log_.last_index()) {
      lost_ = {.leader = from, .acknowledged = heartbeat.commit};
      return;
    }
    CommitThrough(heartbeat.commit);
    // RULE 108: a log that ends in the leader's term is a prefix of the leader's log, so it is safe
    // to commit even entries that this member hasn't acknowledged yet.
    leader_commit_ = std::max(leader_commit_, heartbeat.leader_commit);
    if (log_.last().term == term()) CommitThrough(std::min(leader_commit_, log_.last_index()));
    replicated_ = std::max(replicated_, std::min(heartbeat.replicated, commit_));
  }
  repair_offer_ = heartbeat.repair;
  if (heartbeat.round > 0) {
    const bool awaits_snapshot = IsPausedForRepair() && !installing_ && !replacing_;
    Send(from, HeartbeatReply{.round = heartbeat.round,
                              .flow = LocalFlow(),
                              .health = health_,
                              .wants_repair = wants_repair_,
                              .paused_at = awaits_snapshot ? applying_ : 0});
  }
}

// Does not call OnLeaderContact, because the sender may no longer be the leader. Its snapshot is
// still valid, because it contains only committed entries.
void Core::On(MemberId from, SnapshotOffer& offer) {
  if (from == leader_) ResetElectionTimer();
  if (IsLeader() || replacing_ || (health_ != Health::kHealthy && !wants_repair_)) {
    refused_snapshots_.push_back(std::move(offer));
    return;
  }
  if (ReplacesOnlyState(offer)) {
    COVER("repair.state_is_replaced");
    BecomeFollower(hard_state_.term, leader_);
    CommitThrough(offer.at.index);
    replacing_ = std::move(offer);
    snapshot_submitted_ = false;
    return;
  }
  const bool in_log = log_.Contains(offer.at);
  const bool older = offer.at.index <= commit_;
  if (installing_ || in_log || older) {
    if (older) COVER("raft.refuse_older_snapshot");
    if (installing_) COVER("raft.refuse_second_snapshot");
    // If the log contains offer.at, just commit it. A reset could lose later, acknowledged entries.
    if (!installing_ && in_log) CommitThrough(offer.at.index);
    if (!installing_) {
      Send(from, AppendReply{.verdict = Accepted{.match = commit_}, .flow = LocalFlow()});
    }
    refused_snapshots_.push_back(std::move(offer));
    return;
  }
  // Stop any election: a candidate cannot win without the snapshot's entries.
  BecomeFollower(hard_state_.term, leader_);
  COVER("raft.adopt_snapshot");
  installing_ = std::move(offer);
  installing_from_ = from;
  installing_term_ = hard_state_.term;
  snapshot_submitted_ = false;
}

void Core::SnapshotInstalled(Position at, Members members) {
  if (replacing_) return StateReplaced(at, std::move(members));
  KV_CHECK(installing_ && snapshot_submitted_ && installing_->at == at,
           "the core did not request this snapshot installation");
  KV_CHECK(!IsLeader() && at.index > commit_);
  installing_.reset();
  if (members.IsJoint()) COVER("raft.snapshot_while_joint");
  log_.Reset(at, std::move(members));
  commit_ = applying_ = applied_ = flushed_ = at.index;
  const MemberId sender = leader_ != 0 ? leader_ : installing_from_;
  Send(sender, AppendReply{.verdict = Accepted{.match = at.index}, .flow = LocalFlow()});
  RefreshStatus();
}

void Core::On(MemberId from, const ReadReply& reply) {
  // Accept only replies to requests that were sent after the reads began, whose numbers are in
  // [forwarded_.first, forwarded_.number]. The subtractions keep the comparison correct if the
  // numbers wrap around.
  const bool late = reply.number - forwarded_.first > forwarded_.number - forwarded_.first;
  if (late) COVER("raft.late_read_reply");
  if (late || from != leader_ || forwarded_.in_flight.empty()) return;
  for (const ReadId id : std::exchange(forwarded_.in_flight, {})) {
    grants_.push_back({.id = id, .index = reply.index});
  }
}

void Core::TickForwardedReads() {
  if (forwarded_.in_flight.empty()) return;
  // Resend the ReadRequest, but only after the leader has had time to repeat a lost heartbeat.
  ++forwarded_.elapsed;
  if (forwarded_.elapsed < 2 * options_.heartbeat_ticks + 1) return;
  COVER("raft.repeat_read_request");
  forwarded_.elapsed = 0;
  Send(leader_, ReadRequest{.number = ++forwarded_.number});
}

void Core::ForwardReads() {
  if (!forwarded_.in_flight.empty() || forwarded_.queued.empty()) return;
  forwarded_.in_flight = std::exchange(forwarded_.queued, {});
  forwarded_.elapsed = 0;
  forwarded_.first = ++forwarded_.number;
  Send(leader_, ReadRequest{.number = forwarded_.number});
}

}  // namespace kv::raft
