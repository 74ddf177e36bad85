#include "server/replica/proposals.h"

#include <algorithm>
#include <atomic>
#include <iterator>
#include <memory>
#include <span>
#include <utility>

#include "absl/strings/str_cat.h"
#include "proto/internal/peer.pb.h"

namespace kv {
namespace {

namespace pb = kvd::internal;

constexpr size_t kProposalOverhead = 256;             // A proposal's memory besides its command.
constexpr std::ptrdiff_t kForwardsMax = 4;            // The most unanswered batches to the leader.
constexpr size_t kWritesInFlight = 2;                 // Submit waits at this many log writes.
constexpr size_t kForwardBytesMax = size_t{4} << 20;  // The size limit of one forwarded batch.

// All replies to a forwarded batch must fit into one 64 MiB peer message, or they are all lost.
// Large replies get 52 MiB. Small replies are not counted, because they take at most 16384 commands
// * 512 bytes = 8 MiB.
constexpr size_t kForwardRepliesBytesMax = size_t{52} << 20;
constexpr size_t kSmallReplyBytes = 512;

// Collects the results of all proposals in one forwarded call, and answers it after the last one.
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

// Returns the results of `count` forwarded proposals, or nothing if their outcome is unknown.
std::optional<std::vector<ProposalResult>> ResultsOf(const absl::StatusOr<std::string>& answer,
                                                     size_t count) {
  if (answer.ok()) return DecodeProposalResults(*answer);
  if (!absl::IsUnavailable(answer.status()) && !MUTANT("replica.unknown_forward_is_repeated")) {
    return std::nullopt;
  }
  MARK("replica.forward_not_reached");
  return std::vector<ProposalResult>(count, {.error = ReplicaError::kNoLeader});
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
  gathered_.push_back(std::move(proposal));
}

void Proposals::Serve(pb::ProposeRequest& request, PeerCompletion caller, Inflight& inflight) {
  if (request.proposals().empty()) return;
  // Refuse a batch above kForwardBytesMax. No member sends one, and checking it would stall Raft.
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
                      .forwarded = true};
    proposal.completion = Completion<ProposalResult>(
        [together, slot](ProposalResult result) { together->Answer(slot, std::move(result)); },
        {.error = ReplicaError::kStopped});
    ++slot;
    absl::Status sound = parts_.machine->CheckCommand(proposal.command);
    if (!sound.ok() && !MUTANT("replica.forwarded_command_unchecked")) {
      proposal.completion.Answer({.reply = Refused(std::move(sound))});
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
    // Fail forwarded proposals with kNoLeader. Their sender retries them at the new leader.
    for (Proposal& proposal : gathered_) {
      if (!proposal.forwarded) continue;
      MARK("replica.refuse_forwarded");
      Fail(proposal.completion, ReplicaError::kNoLeader);
    }
    std::erase_if(gathered_, [](const Proposal& proposal) { return proposal.forwarded; });
    if (status.leader != 0 && pause_ == Pause::kNone && !WaitsForMore()) {
      ForwardGathered(status.leader);
    }
    return;
  }
  if (pause_ != Pause::kNone || status.successor != 0) return;
  // While one write is being synced and the next one waits, another write would only wait, too. So
  // proposals gather and become one append and one write. They wait for a tick at most, because
  // followers can commit them even if this disk hangs.
  if (may_wait_for_disk_ && core_.AwaitedWrites() >= kWritesInFlight) {
    MARK("replica.proposals_gather");
    return;
  }
  if (WaitsForMore()) return;
  may_wait_for_disk_ = true;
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

bool Proposals::WaitsForMore() {
  if (draining_ || gathered_.empty()) return false;
  size_t sent = appended_.size();
  for (const Forward& forward : forwards_) sent += forward.proposals.size();
  const std::optional<absl::Duration> until = linger_.Until(gathered_.size(), sent, loop_.Now());
  if (until) loop_.WakeUpAt(*until);
  return until.has_value();
}

// Appends as many proposals as the log and its pacer take, and pauses if some remain.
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
    forwarded = forwarded || proposal.forwarded;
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
    appended_.insert_or_assign(
        appended_.end(), index++,
        Appended{result.first.term, proposal.deadline, std::move(proposal.completion), now});
  }
  gathered_.erase(gathered_.begin(), gathered_.begin() + std::ssize(taken));
}

void Proposals::ForwardGathered(MemberId leader) {
  auto next = gathered_.begin();
  // Do not count calls to an earlier leader: they may never be answered.
  auto under_way = std::ranges::count(forwards_, leader, &Forward::to);
  for (; next != gathered_.end() && under_way < kForwardsMax; ++under_way) {
    const auto forward =
        forwards_.insert(forwards_.end(), Forward{.to = leader, .sent_at = loop_.Now()});
    auto request = NewForward<pb::ProposeRequest>(peers_.self(), leader);
    absl::Duration longest = absl::ZeroDuration();
    for (size_t bytes = 0; next != gathered_.end(); ++next) {
      if (bytes > 0 && bytes + next->command.size() > kForwardBytesMax) break;
      const absl::Duration left = loop_.TimeLeft(next->deadline);
      longest = std::max(longest, left);
      bytes += next->command.size() + kProposalOverhead;
      // Copy the command instead of moving it, because a retry may need it.
      pb::Proposal* copy = request.add_proposals();
      copy->set_command(next->command);
      copy->set_deadline_ms(EncodeTimeout(left));
      next->completion.Otherwise({.error = ReplicaError::kUnknown});
      forward->proposals.push_back(std::move(*next));
    }
    auto answered = loop_.Bind([this, forward](std::optional<std::vector<ProposalResult>> results) {
      OnForwardAnswered(*forward, std::move(results));
      forwards_.erase(forward);
    });
    // The network's thread decodes the answer, because it may have many megabytes.
    peers_.CallLeader(kProposeCall, request.SerializeAsString(), longest,
                      [answered, count = forward->proposals.size()](const auto& answer) mutable {
                        answered(ResultsOf(answer, count));
                      });
  }
  gathered_.erase(gathered_.begin(), next);
}

void Proposals::OnForwardAnswered(Forward& forward,
                                  std::optional<std::vector<ProposalResult>> results) {
  if (!results || results->size() != forward.proposals.size()) {
    MARK("replica.forward_outcome_unknown");
    const Phases phases{.followers_ms = Millis(loop_.Now() - forward.sent_at)};
    for (Proposal& proposal : forward.proposals) {
      Fail(proposal.completion, ReplicaError::kUnknown, phases);
    }
    return;
  }
  std::vector<Proposal> again;  // The proposals that certainly were not appended.
  for (size_t i = 0; i < results->size(); ++i) {
    Proposal& proposal = forward.proposals[i];
    ProposalResult& result = (*results)[i];
    if (result.error == ReplicaError::kNone) {
      const Index index = result.position.index;
      loop_.AnswerWhenApplied(index, proposal.deadline, proposal.completion, std::move(result));
    } else if (!ShouldRetry(result.error)) {
      Fail(proposal.completion, result.error, result.phases);
    } else if (proposal.completion) {
      MARK("replica.forward_to_one_that_does_not_lead");
      proposal.completion.Otherwise({.error = ReplicaError::kStopped});
      again.push_back(std::move(proposal));
    }
  }
  if (again.empty()) return;
  // If the leader that refused is still the leader, wait for a tick before the retry.
  if (core_.status().leader == forward.to) pause_ = Pause::kRefused;
  std::ranges::move(gathered_, std::back_inserter(again));
  gathered_ = std::move(again);
}

Phases Proposals::Appended::PhasesUntil(absl::Duration now) const {
  const absl::Duration synced = std::min(synced_at, now);
  return {.log_ms = Millis(synced - appended_at), .followers_ms = Millis(now - synced)};
}

void Proposals::OnSynced(Index after) {
  const absl::Duration now = loop_.Now();
  for (auto own = appended_.upper_bound(after);
       own != appended_.end() && own->first <= core_.log().stable(); ++own) {
    own->second.synced_at = now;
  }
}

std::vector<Applier::Work> Proposals::OnCommitted(std::vector<EntryPtr> entries) {
  const absl::Duration now = loop_.Now();
  std::vector<Applier::Work> work;
  work.reserve(entries.size());
  for (EntryPtr& entry : entries) {
    Applier::Work& next = work.emplace_back();
    if (const auto own = appended_.begin(); own != appended_.end() && own->first == entry->index) {
      if (own->second.term == entry->term || MUTANT("replica.replies_crossed")) {
        next.completion = std::move(own->second.completion);
        next.phases = own->second.PhasesUntil(now);
        next.committed_at = now;
      } else {
        MARK("replica.proposal_overwritten");
        Fail(own->second.completion, ReplicaError::kNotAccepted, own->second.PhasesUntil(now));
      }
      appended_.erase(own);
    }
    next.entry = std::move(entry);
  }
  return work;
}

// The outcome is unknown: the snapshot may contain these entries, but it has no replies.
void Proposals::OnSnapshot(Index through) {
  while (!appended_.empty() && appended_.begin()->first <= through) {
    MARK("replica.snapshot_passes_waiter");
    Fail(appended_.begin()->second.completion, ReplicaError::kUnknown);
    appended_.erase(appended_.begin());
  }
}

void Proposals::OnStatusChange() {
  Resume();
  if (core_.status().role == raft::Role::kLeader || appended_.empty()) return;
  // These proposals go on waiting, because the next leader may commit their entries.
  MARK("replica.lose_leadership_with_waiters");
  if (MUTANT("replica.lost_leadership_refuses_writes")) {
    for (auto& [index, own] : std::exchange(appended_, {})) {
      Fail(own.completion, ReplicaError::kNotAccepted);
    }
  }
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
  for (auto& [index, own] : appended_) {
    if (own.deadline > now) continue;
    MARK("replica.proposal_outlives_its_deadline");
    if (MUTANT("replica.late_write_is_refused")) Fail(own.completion, ReplicaError::kNotAccepted);
    Fail(own.completion, ReplicaError::kUnknown, own.PhasesUntil(now));
  }
  std::erase_if(appended_, [now](const auto& own) { return own.second.deadline <= now; });
  for (Forward& forward : forwards_) {
    for (Proposal& proposal : forward.proposals) {
      if (proposal.deadline > now) continue;
      Fail(proposal.completion, ReplicaError::kUnknown,
           {.followers_ms = Millis(now - forward.sent_at)});
    }
  }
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
