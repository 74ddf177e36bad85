// Elections: pre-vote, vote, and the election that a leadership transfer starts.
#include <utility>

#include "base/coverage.h"
#include "server/raft/core.h"

namespace kv::raft {

// A corrupt member sits out this many election timeouts so that a healthy member can win. After
// that it campaigns anyway, because it may be the only member with an up-to-date log.
constexpr int kTimeoutsSkippedIfCorrupt = 2;

// If `peer` is the leader, starts an election without waiting for the timeout. The report may be
// false, for example if a firewall rejects connections, so the pre-vote phase is not skipped.
void Core::PeerDown(MemberId peer) {
  if (leader_ == 0 || peer != leader_ || IsLeader()) return;
  COVER("raft.early_election");
  BecomeFollower(hard_state_.term, 0);
  // Retry for 2 * election_ticks. By then, voters that got no PeerDown have timed out too.
  if (MayCampaign() && health_ == Health::kHealthy)
    early_election_ticks_ = 2 * options_.election_ticks;
  RefreshStatus();
}

// Whether this member has no leader and is still writing its vote to disk. Meanwhile, it pauses its
// election timer and ignores pre-vote requests (RULE 109). Otherwise, a vote whose fsync outlasts
// the election timeout would always arrive a term too late, and no one who needs it could win.
bool Core::IsSyncingVote() const {
  return leader_ == 0 && hard_state_.vote != 0 && hard_state_durable_ != hard_state_;
}

void Core::TickElection() {
  if (IsSyncingVote()) return;
  if (early_election_ticks_ > 0) {
    --early_election_ticks_;
    if (!IsStartingUp() && MayCampaign()) return StartPreVote();
  }
  ++election_elapsed_;
  if (election_elapsed_ < election_timeout_) return;
  ResetElectionTimer();
  if (IsStartingUp()) return;
  const bool sits_out =
      health_ != Health::kHealthy && leaderless_timeouts_ < kTimeoutsSkippedIfCorrupt;
  if (sits_out) ++leaderless_timeouts_;
  if (MayCampaign() && !sits_out) {
    StartPreVote();
  } else {
    // Forget the leader, so that waiting requests learn that there is none.
    COVER("raft.timeout_of_one_that_may_not_campaign");
    BecomeFollower(hard_state_.term, 0);
  }
}

void Core::ResetElectionTimer() {
  election_elapsed_ = 0;
  const uint64_t ticks = static_cast<uint64_t>(options_.election_ticks);
  election_timeout_ = options_.election_ticks + static_cast<int>(random_.Below(ticks));
}

bool Core::MayCampaign() const {
  // A member that is installing a snapshot lacks committed entries, so it cannot win, and as a
  // candidate it would reject the snapshot.
  if (removed_ || installing_ || replacing_ || hard_state_.term >= kTermMax) return false;
  if (log_.members().IsVoter(self_)) return true;
  // §4.2.2: a voter that is being removed or demoted may campaign until that change commits,
  // because it may be the only member that can win.
  const Members* previous = log_.previous_members();
  const bool leaving =
      log_.members_index() > commit_ && previous != nullptr && previous->IsVoter(self_);
  if (leaving) COVER("raft.campaign_while_leaving");
  return leaving;
}

bool Core::HasLiveLeader() const {
  if (IsLeader()) return true;  // A leader without a quorum would have stepped down.
  return leader_ != 0 && election_elapsed_ < options_.election_ticks;
}

// Whether this member has just restarted and is still listening for a leader before it campaigns. A
// sole voter skips that wait, because no other member can be the leader.
bool Core::IsStartingUp() const { return startup_ticks_ > 0 && !log_.members().IsSoleVoter(self_); }

bool Core::IsUpToDate(Position last) const {
  const Position own = log_.last();
  return last.term > own.term || (last.term == own.term && last.index >= own.index);
}

// Whether this member has a newer log than `rival`, or the same log and a lower id.
bool Core::Outranks(MemberId rival, Position last) const {
  return last == log_.last() ? self_ < rival : !IsUpToDate(last);
}

// §4.2.3: a removed member may not receive the entry that removes it, so it is told when it asks
// for votes. Returns whether `from` was removed.
bool Core::NotifyIfRemoved(MemberId from) {
  if (!WasRemoved(from)) return false;
  COVER("raft.tell_removed_member");
  Send(from, Removed{});
  return true;
}

void Core::StartPreVote() {
  // Keep the votes of an election that has timed out, because late replies may still win it.
  std::optional<Candidate> timed_out;
  if (const auto* candidate = std::get_if<Candidate>(&role_)) timed_out = *candidate;
  if (const auto* pre_candidate = std::get_if<PreCandidate>(&role_))
    timed_out = pre_candidate->timed_out;
  BecomeFollower(hard_state_.term, 0);
  ResetElectionTimer();
  role_ = PreCandidate{.votes = {{self_, Vote::kGranted}}, .timed_out = std::move(timed_out)};
  for (const MemberId id : log_.members().All()) {
    if (id == self_ || !log_.members().IsVoter(id)) continue;
    Send(id, PreVoteRequest{.proposed = hard_state_.term + 1, .last = log_.last()});
  }
  CountVotes();
}

void Core::Campaign(CampaignCause cause) {
  BecomeFollower(hard_state_.term, 0);
  ResetElectionTimer();
  EnterTerm(hard_state_.term + 1, self_);
  role_ = Candidate{};
  for (const MemberId id : log_.members().All()) {
    if (id == self_ || !log_.members().IsVoter(id)) continue;
    Send(id, VoteRequest{.last = log_.last(), .cause = cause});
  }
}

void Core::CountOwnVote() {
  auto* candidate = std::get_if<Candidate>(&role_);
  if (candidate == nullptr) return;
  if (hard_state_durable_ != hard_state_) return;
  candidate->votes[self_] = Vote::kGranted;
  CountVotes();
}

// Returns kGranted if the election is won, kDenied if it is lost, and nothing if it is undecided.
std::optional<Vote> Core::Outcome(const std::map<MemberId, Vote>& votes) const {
  const auto has = [&votes](MemberId id, Vote vote) {
    const auto found = votes.find(id);
    return found != votes.end() && found->second == vote;
  };
  const Members& members = log_.members();
  if (IsQuorum(members, [&has](MemberId id) { return has(id, Vote::kGranted); })) {
    return Vote::kGranted;
  }
  // The election is lost if the voters that granted or have yet to answer can't form a quorum.
  if (!IsQuorum(members, [&has](MemberId id) { return !has(id, Vote::kDenied); })) {
    return Vote::kDenied;
  }
  return std::nullopt;
}

void Core::CountVotes() {
  if (const auto* pre_candidate = std::get_if<PreCandidate>(&role_)) {
    const std::optional<Vote> outcome = Outcome(pre_candidate->votes);
    if (outcome == Vote::kGranted) {
      Campaign(CampaignCause::kTimeout);
    } else if (outcome == Vote::kDenied) {
      COVER("raft.pre_vote_denied");
      BecomeFollower(hard_state_.term, 0);
    }
  } else if (const auto* candidate = std::get_if<Candidate>(&role_)) {
    const std::optional<Vote> outcome = Outcome(candidate->votes);
    // If this member's own vote is not durable yet, wait: CountOwnVote will count again.
    if (outcome == Vote::kGranted && candidate->votes.contains(self_)) {
      BecomeLeader();
    } else if (outcome == Vote::kDenied) {
      COVER("raft.election_lost");
      BecomeFollower(hard_state_.term, 0);
    }
  }
}

void Core::On(MemberId from, const PreVoteRequest& request) {
  if (NotifyIfRemoved(from) || IsSyncingVote()) return;
  if (HasLiveLeader()) COVER("raft.pre_vote_refused_for_a_leader");
  const bool eligible =
      request.proposed > hard_state_.term && !HasLiveLeader() && IsUpToDate(request.last);
  // When the leader is reported down, all followers campaign at once. To avoid a split vote, grant
  // the pre-vote only to a member that outranks this one, and then stop campaigning. A member that
  // is still starting up does not compete yet, so it grants the pre-vote regardless of rank.
  const bool competing = early_election_ticks_ > 0 && !IsStartingUp();
  const bool grants = eligible && !(competing && Outranks(from, request.last));
  if (grants && early_election_ticks_ > 0) {
    COVER("raft.withdraw_from_early_election");
    early_election_ticks_ = 0;
    BecomeFollower(hard_state_.term, 0);
  }
  Send(from,
       PreVoteReply{.proposed = request.proposed, .vote = grants ? Vote::kGranted : Vote::kDenied});
}

void Core::On(MemberId from, const PreVoteReply& reply) {
  auto* pre_candidate = std::get_if<PreCandidate>(&role_);
  if (pre_candidate == nullptr || reply.proposed != hard_state_.term + 1) {
    COVER("raft.late_pre_vote_reply");
    return;
  }
  pre_candidate->votes[from] = reply.vote;
  CountVotes();
}

void Core::On(MemberId from, const VoteRequest& request) {
  if (NotifyIfRemoved(from)) return;
  const bool can_vote = hard_state_.vote == from || (hard_state_.vote == 0 && leader_ == 0);
  if (!can_vote) COVER("raft.deny_second_vote");
  if (!can_vote || !IsUpToDate(request.last)) {
    if (can_vote) COVER("raft.deny_vote_to_old_log");
    Send(from, VoteReply{.vote = Vote::kDenied});
    return;
  }
  BecomeFollower(hard_state_.term, leader_);
  ResetElectionTimer();
  hard_state_.vote = from;
  Send(from, VoteReply{.vote = Vote::kGranted});
}

void Core::On(MemberId from, const VoteReply& reply) {
  const auto* pre_candidate = std::get_if<PreCandidate>(&role_);
  // A late vote resumes the election that had timed out.
  if (pre_candidate != nullptr && pre_candidate->timed_out && reply.vote == Vote::kGranted) {
    COVER("raft.late_vote_counts");
    role_ = Candidate(*pre_candidate->timed_out);
  }
  auto* candidate = std::get_if<Candidate>(&role_);
  if (candidate == nullptr) return;
  if (!candidate->votes.try_emplace(from, reply.vote).second) {  // The first reply counts.
    COVER("raft.repeated_vote_reply");
  }
  CountVotes();
}

void Core::On(MemberId from, const TimeoutNow&) {
  if (from != leader_ || IsLeader() || !MayCampaign()) {
    COVER("raft.ignore_timeout_now");
    return;
  }
  COVER("raft.campaign_by_transfer");
  Campaign(CampaignCause::kTransfer);
}

void Core::On(MemberId, const Removed&) {
  COVER("raft.told_that_it_was_removed");
  removed_ = true;
  BecomeFollower(hard_state_.term, 0);
}

}  // namespace kv::raft
