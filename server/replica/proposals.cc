#include "server/replica/proposals.h"

#include <algorithm>
#include <atomic>
#include <iterator>
#include <memory>
#include <span>

#include "absl/strings/str_cat.h"
#include "base/mark.h"
#include "proto/internal/peer.pb.h"

namespace kv {
namespace {

namespace pb = kvd::internal;

constexpr size_t kProposalOverhead = 256;             // A proposal's memory besides its command.
constexpr std::ptrdiff_t kForwardsMax = 4;            // Maximum batches in flight to the leader.
constexpr size_t kWritesInFlight = 2;                 // Submit waits at this many log writes.
constexpr size_t kForwardBytesMax = size_t{4} << 20;  // The size limit of one forwarded batch.

// All replies to a forwarded batch must fit into one 64 MiB peer message, or they are all lost.
// Large replies share 52 MiB. Small ones aren't counted: they total at most 16384 * 512 B = 8 MiB.
constexpr size_t kForwardRepliesBytesMax = size_t{52} << 20;
constexpr size_t kSmallReplyBytes = 512;

// Collects the results of the proposals in one forwarded RPC, and responds after the last one.
class AnswerTogether {
 public:
  AnswerTogether(size_t count, PeerCompletion caller)
      : results_(count), open_(count), caller_(std::move(caller)) {}

  // Called once for each slot, from any thread.
  void Answer(size_t slot, ProposalResult result) {
    if (const size_t bytes = result.reply.body.size(); bytes > kSmallReplyBytes) {
      if (reply_bytes_ + bytes <= kForwardRepliesBytesMax) {
        reply_bytes_ += bytes;
      } else {
        std::string().swap(result.reply.body);  // An assignment would keep the memory.
        result.reply.status = AppliedWithoutResponse(
            "the leader had too many large responses for this member at once; send fewer such "
            "requests at a time");
      }
    }
    results_[slot] = std::move(result);
    if (open_.fetch_sub(1, std::memory_order_acq_rel) > 1) return;
    caller_.Answer(Encode(std::move(results_)));
  }

 private:
  std::vector<ProposalResult> results_;
  std::atomic<size_t> open_;
  size_t reply_bytes_ = 0;  // Only the apply loop has replies with a body, so no lock is needed.
  PeerCompletion caller_;
};

// Returns the results of `count` forwarded proposals, or nullopt if their outcome is unknown.
std::optional<std::vector<ProposalResult>> ResultsOf(const absl::StatusOr<std::string>& answer,
                                                     size_t count) {
  if (answer.ok()) return DecodeProposalResults(*answer);
  if (!absl::IsUnavailable(answer.status())) return std::nullopt;
  MARK("replica.forward_not_reached");
  return std::vector<ProposalResult>(count, {.error = ReplicaError::kNoLeader});
}

// Returns the followers that will soon apply the committed entries themselves. Any other follower
// may get a snapshot instead, or may be removed first.
std::vector<raft::FollowerStatus> FollowersThatKeepUp(const raft::Core& core) {
  if (core.members().IsJoint() || !core.status().members_committed) return {};
  std::vector<raft::FollowerStatus> followers = core.Followers();
  std::erase_if(followers, [&core](const raft::FollowerStatus& follower) {
    return !follower.active || follower.state != raft::Progress::State::kReplicate ||
           follower.flow != raft::Flow::kOpen || follower.match < core.log().base().index ||
           follower.next <= core.commit();
  });
  return followers;
}

}  // namespace

bool Proposals::Admit(Proposal& proposal, Inflight& inflight, const ReplicaOptions& options,
                      const ReplicaMetrics& metrics) {
  const size_t bytes = proposal.command.size() + kProposalOverhead;
  if (inflight.bytes.load(std::memory_order_relaxed) + bytes > options.inflight_bytes_max) {
    if (metrics.proposal_failed) metrics.proposal_failed();
    proposal.completion.Answer({.error = ReplicaError::kOverloaded});
    return false;
  }
  proposal.completion.Hold(&inflight, bytes);
  return true;
}

void Proposals::Add(Proposal proposal) {
  if (draining_) return Fail(proposal.completion, ReplicaError::kStopped);
  if (options_.admit_command) {
    absl::Status admitted = options_.admit_command(proposal.command, loop_.Now());
    if (!admitted.ok()) return loop_.Answer(proposal.completion, {.reply = std::move(admitted)});
  }
  gathered_.push_back(std::move(proposal));
}

void Proposals::AddFirst(Proposal proposal) {
  gathered_.insert(gathered_.begin(), std::move(proposal));
}

void Proposals::Serve(pb::ProposeRequest& request, PeerCompletion caller, Inflight& inflight) {
  if (request.proposals().empty()) return;
  // Reject oversized batches. No correct member sends one, and validating it would stall Raft.
  size_t total = 0;
  for (const pb::Proposal& forwarded : request.proposals()) total += forwarded.command().size();
  if (request.proposals_size() > 1 && total > kForwardBytesMax) return;
  caller.Otherwise(OutcomeUnknown());
  auto together = std::make_shared<AnswerTogether>(static_cast<size_t>(request.proposals_size()),
                                                   std::move(caller));
  size_t slot = 0;
  for (pb::Proposal& forwarded : *request.mutable_proposals()) {
    Proposal proposal{.command = std::move(*forwarded.mutable_command()),
                      .deadline = loop_.Now() + DecodeTimeout(forwarded.deadline_ms()),
                      .leader_only = true,
                      .term = request.term(),
                      .origin = request.term() == 0 ? 0 : request.header().from_member_id()};
    proposal.completion = Completion<ProposalResult>(
        [together, slot](ProposalResult result) { together->Answer(slot, std::move(result)); },
        {.error = ReplicaError::kStopped});
    ++slot;
    absl::Status sound = parts_.machine->CheckCommand(proposal.command);
    if (!sound.ok()) {
      proposal.completion.Answer({.reply = std::move(sound)});
    } else if (Admit(proposal, inflight, options_, parts_.metrics)) {
      Add(std::move(proposal));
    }
  }
}

void Proposals::Fail(Completion<ProposalResult>& completion, ReplicaError error,
                     const Phases& phases) {
  if (completion && parts_.metrics.proposal_failed) parts_.metrics.proposal_failed();
  loop_.Answer(completion, {.error = error, .phases = phases});
}

void Proposals::Submit() {
  if (gathered_.empty()) return;
  const raft::CoreStatus& status = core_.status();
  if (status.role != raft::Role::kLeader) {
    RefuseMisdirected();
    if (status.leader != 0 && pause_ == Pause::kNone && !WaitsForMore()) {
      ForwardGathered(status.leader);
    }
    return;
  }
  if (pause_ != Pause::kNone || status.successor != 0) return;
  // With one write syncing and another queued, a third would only wait too, so let proposals
  // accumulate into one larger append. They wait for at most one tick, because the followers can
  // commit them even if the local disk hangs.
  if (may_wait_for_disk_ && core_.AwaitedWrites() >= kWritesInFlight) {
    MARK("replica.proposals_gather");
    return;
  }
  if (WaitsForMore()) return;
  may_wait_for_disk_ = true;
  RefuseMisdirected();
  AppendGathered();
  if (pause_ == Pause::kLogFull) {
    MARK("replica.log_full");
    flusher_.FlushIfDue(/*log_full=*/true);
  } else if (pause_ == Pause::kPaced && !std::exchange(pace_timer_set_, true)) {
    loop_.PostAfter(Pacer::kInterval, [this] {
      pace_timer_set_ = false;
      if (pause_ == Pause::kPaced) Resume();
    });
  }
}

// Fails the proposals that were meant for the leader of another term. A follower then retries them.
void Proposals::RefuseMisdirected() {
  const bool leads = core_.status().role == raft::Role::kLeader;
  const auto misdirected = [leads, term = core_.term()](const Proposal& proposal) {
    return proposal.leader_only && (!leads || (proposal.term != 0 && proposal.term != term));
  };
  for (Proposal& proposal : gathered_) {
    if (!misdirected(proposal)) continue;
    MARK("replica.refuse_forwarded");
    Fail(proposal.completion, ReplicaError::kNoLeader);
  }
  std::erase_if(gathered_, misdirected);
}

bool Proposals::WaitsForMore() {
  if (draining_ || gathered_.empty()) return false;
  size_t sent = appended_.size();
  for (const auto& [first, forward] : forwards_) sent += forward.open;
  const std::optional<absl::Duration> until = linger_.Until(gathered_.size(), sent, loop_.Now());
  if (until) loop_.WakeUpAt(*until);
  return until.has_value();
}

// Appends as many proposals as the log and the Pacer allow, and pauses if any remain.
void Proposals::AppendGathered() {
  const absl::Duration now = loop_.Now();
  const std::string suffix = options_.command_suffix ? options_.command_suffix() : "";
  std::vector<std::string> commands;
  uint64_t bytes = core_.log().bytes();
  bool forwarded = false;
  for (Proposal& proposal : gathered_) {
    const bool full = bytes >= options_.raft.max_log_bytes;
    if (full || (!draining_ && !flusher_.pacer().Admits(bytes, now))) {
      pause_ = full ? Pause::kLogFull : Pause::kPaced;
      break;
    }
    if (proposal.command.size() + suffix.size() <= proposal.command.capacity()) {
      proposal.command += suffix;
    } else {
      // std::string::append would double the string's capacity, and the log would keep that memory.
      proposal.command = absl::StrCat(proposal.command, suffix);
    }
    const uint64_t size = proposal.command.size() + sizeof(Entry);
    bytes += size;
    flusher_.pacer().Took(size);
    forwarded = forwarded || proposal.leader_only;
    commands.push_back(std::move(proposal.command));
  }
  if (commands.empty()) return;
  const std::span taken(gathered_.data(), commands.size());
  const raft::ProposeResult result = core_.Propose(std::move(commands), forwarded);
  Index index = result.first.index;
  for (Proposal& proposal : taken) {
    if (result.refusal != raft::ProposeRefusal::kNone) {
      Fail(proposal.completion, ReplicaError::kOverloaded);
      continue;
    }
    proposal.completion.Otherwise({.error = ReplicaError::kUnknown});
    const bool may_repeat = !proposal.leader_only;
    appended_.emplace_hint(
        appended_.end(), std::pair(result.first.term, index),
        Appended{may_repeat ? core_.log().At(index) : nullptr, suffix.size(), proposal.origin,
                 proposal.awaits_apply, proposal.deadline, std::move(proposal.completion), now});
    ++index;
  }
  gathered_.erase(gathered_.begin(), gathered_.begin() + std::ssize(taken));
}

void Proposals::ForwardGathered(MemberId leader) {
  auto next = gathered_.begin();
  // Do not count calls to an earlier leader: they may never be answered.
  auto under_way = std::ranges::count_if(forwards_, [this](const auto& sent) {
    return sent.second.term == core_.term() && !sent.second.answered;
  });
  for (; next != gathered_.end() && under_way < kForwardsMax; ++under_way) {
    const uint64_t first = next_number_;
    Forward& forward = forwards_[first];
    forward = {.term = core_.term(), .sent_at = loop_.Now()};
    auto request = NewForward<pb::ProposeRequest>(peers_.self(), leader);
    request.set_term(forward.term);
    absl::Duration longest = absl::ZeroDuration();
    for (size_t bytes = 0; next != gathered_.end(); ++next, ++next_number_) {
      if (bytes > 0 && bytes + next->command.size() > kForwardBytesMax) break;
      const absl::Duration left = loop_.TimeLeft(next->deadline);
      longest = std::max(longest, left);
      bytes += next->command.size() + kProposalOverhead;
      // Copy the command instead of moving it, because a retry may need it.
      pb::Proposal* copy = request.add_proposals();
      copy->set_command(ids_.WithId(next_number_, next->command));
      copy->set_deadline_ms(EncodeTimeout(left));
      next->completion.Otherwise({.error = ReplicaError::kUnknown});
      forward.proposals.push_back(std::move(*next));
    }
    forward.open = forward.proposals.size();
    auto answered = loop_.Bind([this, first](std::optional<std::vector<ProposalResult>> results) {
      OnForwardAnswered(first, std::move(results));
    });
    // Decode the response on the network thread, because it may be many megabytes.
    peers_.CallLeader(kProposeInTermCall, request.SerializeAsString(), longest,
                      [answered, count = forward.open](const auto& answer) mutable {
                        answered(ResultsOf(answer, count));
                      });
  }
  gathered_.erase(gathered_.begin(), next);
}

void Proposals::OnForwardAnswered(uint64_t first,
                                  std::optional<std::vector<ProposalResult>> results) {
  const auto found = forwards_.find(first);
  if (found == forwards_.end()) return;
  Forward& forward = found->second;
  forward.answered = true;
  if (!results || results->size() != forward.proposals.size()) {
    MARK("replica.forward_outcome_unknown");
    results.emplace(forward.proposals.size(), ProposalResult{.error = ReplicaError::kUnknown});
  }
  const std::ptrdiff_t newer = std::ssize(gathered_);
  for (size_t i = 0; i < results->size(); ++i) {
    Proposal& waiting = forward.proposals[i];
    if (!waiting.completion) continue;
    ProposalResult& result = (*results)[i];
    const Index index = result.position.index;
    if (result.error == ReplicaError::kUnknown) {
      waiting.committed = index;
      if (forward.settled || (index != 0 && index <= forward.hidden)) GiveUp(forward, waiting);
      continue;
    }
    Proposal proposal = forward.Take(waiting);
    if (result.error == ReplicaError::kNone) {
      loop_.AnswerWhenApplied(index, proposal.deadline, proposal.completion, std::move(result));
    } else if (ShouldRetry(result.error) || result.error == ReplicaError::kNotAccepted) {
      MARK("replica.forward_to_one_that_does_not_lead");
      // If the term hasn't changed, the same member would get the retry, so wait for a tick.
      if (core_.term() == forward.term) pause_ = Pause::kRefused;
      Retry(std::move(proposal));
    } else {
      Fail(proposal.completion, result.error, result.phases);
    }
  }
  // The retries go first, because they have waited longest.
  std::rotate(gathered_.begin(), gathered_.begin() + newer, gathered_.end());
  if (forward.open == 0) forwards_.erase(found);
}

Proposals::Proposal Proposals::Forward::Take(Proposal& proposal) {
  --open;
  return std::move(proposal);
}

// Queues a proposal that certainly had no effect.
void Proposals::Retry(Proposal proposal) {
  // If the process was suspended, the deadline may have passed without a tick noticing it.
  if (proposal.deadline <= loop_.Now()) return Fail(proposal.completion, ReplicaError::kNoLeader);
  proposal.completion.Otherwise({.error = ReplicaError::kStopped});
  gathered_.push_back(std::move(proposal));
}

void Proposals::GiveUp(Forward& forward, Proposal& proposal) {
  if (!proposal.completion) return;
  Proposal taken = forward.Take(proposal);
  Fail(taken.completion, ReplicaError::kUnknown,
       {.followers_ms = Millis(loop_.Now() - forward.sent_at)});
}

Phases Proposals::Appended::PhasesUntil(absl::Duration now) const {
  const absl::Duration synced = std::min(synced_at, now);
  return {.log_ms = Millis(synced - appended_at), .followers_ms = Millis(now - synced)};
}

void Proposals::OnSynced(Index after) {
  const absl::Duration now = loop_.Now();
  for (auto own = appended_.upper_bound({core_.term(), after});
       own != appended_.end() && own->first.second <= core_.log().stable(); ++own) {
    own->second.synced_at = now;
  }
}

std::vector<Applier::Work> Proposals::OnCommitted(std::vector<EntryPtr> entries) {
  const absl::Duration now = loop_.Now();
  std::vector<Applier::Work> work;
  work.reserve(entries.size());
  const std::pair before(gathered_.size(), forwards_.size());
  std::optional<std::vector<raft::FollowerStatus>> keep_up;
  const auto applies_itself = [&](MemberId origin) {
    if (origin == 0) return false;
    if (!keep_up) keep_up = FollowersThatKeepUp(core_);
    return std::ranges::count(*keep_up, origin, &raft::FollowerStatus::id) > 0;
  };
  for (EntryPtr& entry : entries) {
    const Position at = entry->position();
    Applier::Work& next = work.emplace_back();
    next.entry = std::move(entry);
    next.committed_at = now;
    while (!appended_.empty() && appended_.begin()->first <= std::pair(at.term, at.index)) {
      auto& [key, own] = *appended_.begin();
      if (key.second != at.index || key.first != at.term) {
        OnOverwritten(own);
      } else if (!own.awaits_apply) {
        loop_.Answer(own.completion, {.position = at});
      } else if (applies_itself(own.origin)) {
        // Respond now, without a reply, or RPCs would pile up while the apply loop is blocked.
        loop_.Answer(own.completion, {.error = ReplicaError::kUnknown, .position = at});
      } else {
        next.completion = std::move(own.completion);
        next.phases = own.PhasesUntil(now);
      }
      appended_.erase(appended_.begin());
    }
    if (!forwards_.empty()) MatchForwarded(next, now);
  }
  if (!work.empty()) SettleForwards(work.back().entry->term);
  // Submit has already run in this batch, so run it again if there are new retries or fewer batches
  // in flight.
  if (!gathered_.empty() && before != std::pair(gathered_.size(), forwards_.size())) loop_.WakeUp();
  return work;
}

// If this process forwarded the entry's command, completes the proposal with the local reply.
void Proposals::MatchForwarded(Applier::Work& work, absl::Duration now) {
  const std::optional<uint64_t> number = ids_.NumberOf(work.entry->data);
  if (!number || *number < forwards_.begin()->first) return;
  auto& [first, forward] = *std::prev(forwards_.upper_bound(*number));
  const uint64_t slot = *number - first;
  if (slot >= forward.proposals.size() || !forward.proposals[slot].completion) return;
  work.completion = forward.Take(forward.proposals[slot]).completion;
  work.phases = {.followers_ms = Millis(now - forward.sent_at)};
}

// Called when an entry of term `committed` has committed. Terms in a log never decrease, so the
// pending commands of earlier terms can no longer commit, and are retried.
void Proposals::SettleForwards(Term committed) {
  for (auto& [first, forward] : forwards_) {
    if (forward.term >= committed) break;
    if (std::exchange(forward.settled, true)) continue;
    for (Proposal& proposal : forward.proposals) {
      if (proposal.completion && forward.hidden == 0) {
        MARK("replica.lost_forward_is_repeated");
        Retry(forward.Take(proposal));
      } else if (forward.answered) {  // Otherwise the RPC may still report the outcome.
        GiveUp(forward, proposal);
      }
    }
  }
  std::erase_if(forwards_, [](const auto& sent) { return sent.second.open == 0; });
}

void Proposals::OnOverwritten(Appended& own) {
  MARK("replica.proposal_overwritten");
  if (own.entry == nullptr) {
    return Fail(own.completion, ReplicaError::kNotAccepted, own.PhasesUntil(loop_.Now()));
  }
  Retry({.command = own.entry->data.substr(0, own.entry->data.size() - own.suffix_bytes),
         .deadline = own.deadline,
         .completion = std::move(own.completion)});
}

// A snapshot has no replies and doesn't say which commands it covers, so their outcome is unknown.
void Proposals::OnSnapshot(Position at) {
  while (!appended_.empty() && appended_.begin()->first <= std::pair(at.term, at.index)) {
    if (auto& [key, own] = *appended_.begin(); key.second > at.index) {
      OnOverwritten(own);
    } else {
      MARK("replica.snapshot_passes_waiter");
      Fail(own.completion, ReplicaError::kUnknown);
    }
    appended_.erase(appended_.begin());
  }
  for (auto& [first, forward] : forwards_) {
    if (forward.term > at.term) break;
    forward.hidden = at.index;
    // The other proposals keep waiting, because their entries may follow the snapshot.
    for (Proposal& proposal : forward.proposals) {
      if (proposal.committed != 0 && proposal.committed <= at.index) GiveUp(forward, proposal);
    }
  }
  SettleForwards(at.term);
  loop_.WakeUp();
}

void Proposals::OnStatusChange() {
  Resume();
  if (core_.status().role == raft::Role::kLeader || appended_.empty()) return;
  // These proposals keep waiting, because the next leader may commit their entries.
  MARK("replica.lose_leadership_with_waiters");
}

void Proposals::OnTick() {
  const absl::Duration now = loop_.Now();
  const bool overloaded = pause_ == Pause::kLogFull || pause_ == Pause::kPaced;
  for (Proposal& proposal : gathered_) {
    if (proposal.deadline > now) continue;
    MARK("replica.no_leader_in_time");
    Fail(proposal.completion, overloaded ? ReplicaError::kOverloaded : ReplicaError::kNoLeader);
  }
  std::erase_if(gathered_, [now](const Proposal& proposal) { return proposal.deadline <= now; });
  for (auto& [key, own] : appended_) {
    if (own.deadline > now) continue;
    MARK("replica.proposal_outlives_its_deadline");
    Fail(own.completion, ReplicaError::kUnknown, own.PhasesUntil(now));
  }
  std::erase_if(appended_, [now](const auto& own) { return own.second.deadline <= now; });
  for (auto& [first, forward] : forwards_) {
    for (Proposal& proposal : forward.proposals) {
      if (proposal.deadline <= now) GiveUp(forward, proposal);
    }
  }
  std::erase_if(forwards_, [](const auto& sent) { return sent.second.open == 0; });
  may_wait_for_disk_ = false;
  linger_.OnTick();
  Resume();
}

void Proposals::Drain() {
  draining_ = true;
  may_wait_for_disk_ = false;
  Resume();
  Submit();
  for (Proposal& proposal : gathered_) Fail(proposal.completion, ReplicaError::kStopped);
  gathered_.clear();
}

}  // namespace kv
