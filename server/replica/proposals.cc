#include "server/replica/proposals.h"

#include <algorithm>
#include <atomic>
#include <iterator>
#include <memory>
#include <span>

#include "absl/strings/str_cat.h"
#include "base/coverage.h"
#include "proto/internal/peer.pb.h"

namespace kv {
namespace {

namespace pb = kvd::internal;

constexpr size_t kProposalOverhead = 256;   // A proposal's memory besides its command.
constexpr std::ptrdiff_t kForwardsMax = 4;  // Maximum batches in flight to the leader.
constexpr size_t kWritesInFlightMax = 2;  // Submit waits while this many log writes are in flight.
constexpr size_t kForwardBytesMax = size_t{4} << 20;  // The size limit of one forwarded batch.

// All replies to a forwarded batch must fit into one 64 MiB peer message, or they are all lost.
// Large replies may total 52 MiB. Small ones aren't counted: a batch has at most 16384 proposals,
// so they add at most 16384 * 512 B = 8 MiB.
constexpr size_t kForwardRepliesBytesMax = size_t{52} << 20;
constexpr size_t kSmallReplyBytes = 512;

// Collects the results of the proposals in one forwarded RPC, and responds after the last one.
class BatchResponder {
 public:
  BatchResponder(size_t count, PeerCompletion caller)
      : results_(count), pending_(count), caller_(std::move(caller)) {}

  // Called once for each proposal, with its offset in the batch, from any thread.
  void Answer(size_t offset, ProposalResult result) {
    if (const size_t bytes = result.reply.body.size(); bytes > kSmallReplyBytes) {
      if (reply_bytes_ + bytes <= kForwardRepliesBytesMax) {
        reply_bytes_ += bytes;
      } else {
        std::string().swap(result.reply.body);  // Frees the memory, which clear() would not.
        result.reply.status = AppliedWithoutResponse(
            "the leader dropped the response because too many large responses were pending for "
            "this member; send fewer such requests concurrently");
      }
    }
    results_[offset] = std::move(result);
    if (pending_.fetch_sub(1, std::memory_order_acq_rel) > 1) return;
    caller_.Answer(Encode(std::move(results_)));
  }

 private:
  std::vector<ProposalResult> results_;
  std::atomic<size_t> pending_;
  // Needs no lock, because only the apply loop delivers replies that have a body.
  size_t reply_bytes_ = 0;
  PeerCompletion caller_;
};

// Returns the results of `count` forwarded proposals, or nullopt if their outcome is unknown.
std::optional<std::vector<ProposalResult>> ResultsOf(const absl::StatusOr<std::string>& answer,
                                                     size_t count) {
  if (answer.ok()) return DecodeProposalResults(*answer);
  if (!absl::IsUnavailable(answer.status())) return std::nullopt;
  COVER("replica.forward_not_reached");
  return std::vector<ProposalResult>(count, {.error = ReplicaError::kNoLeader});
}

// Returns the followers that will soon apply the committed entries themselves, because replication
// to them is running normally. Any other follower may get a snapshot instead. Returns none during a
// membership change, which may remove a follower before it sees the entries.
std::vector<raft::FollowerStatus> FollowersThatKeepUp(const raft::Core& core) {
  if (core.members().IsJoint() || !core.status().members_committed) return {};
  std::vector<raft::FollowerStatus> followers = core.Followers();
  std::erase_if(followers, [&core](const raft::FollowerStatus& follower) {
    return !follower.connected() || follower.flow != raft::Flow::kOpen ||
           follower.match < core.log().base().index || follower.next <= core.commit();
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
  proposal.completion.CountIn(&inflight, bytes);
  return true;
}

void Proposals::Add(Proposal proposal) {
  if (draining_) return Fail(proposal.completion, ReplicaError::kStopped);
  if (options_.admit_command) {
    absl::Status admitted = options_.admit_command(proposal.command, loop_.Now());
    if (!admitted.ok()) return loop_.Answer(proposal.completion, {.reply = std::move(admitted)});
  }
  queued_.push_back(std::move(proposal));
}

void Proposals::AddFirst(Proposal proposal) {
  queued_.insert(queued_.begin(), std::move(proposal));
}

void Proposals::Serve(pb::ProposeRequest& request, PeerCompletion caller, Inflight& inflight) {
  // An early return drops `caller`, which rejects the request with its default error.
  if (request.proposals().empty()) return;
  // Reject oversized batches. No correct member sends one, and validating it would stall Raft.
  size_t total = 0;
  for (const pb::Proposal& forwarded : request.proposals()) total += forwarded.command().size();
  if (request.proposals_size() > 1 && total > kForwardBytesMax) return;
  caller.SetDefaultResult(OutcomeUnknown());
  auto responder = std::make_shared<BatchResponder>(static_cast<size_t>(request.proposals_size()),
                                                    std::move(caller));
  size_t offset = 0;
  for (pb::Proposal& forwarded : *request.mutable_proposals()) {
    Proposal proposal{.command = std::move(*forwarded.mutable_command()),
                      .deadline = loop_.Now() + DecodeTimeout(forwarded.deadline_ms()),
                      .leader_only = true,
                      .term = request.term(),
                      .origin = request.header().from_member_id()};
    proposal.completion = Completion<ProposalResult>(
        [responder, offset](ProposalResult result) {
          responder->Answer(offset, std::move(result));
        },
        {.error = ReplicaError::kStopped});
    ++offset;
    absl::Status valid = parts_.machine->CheckCommand(proposal.command);
    if (!valid.ok()) {
      proposal.completion.Answer({.reply = std::move(valid)});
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
  if (queued_.empty()) return;
  const raft::CoreStatus& status = core_.status();
  if (status.role != raft::Role::kLeader) {
    RejectMisdirected();
    if (status.leader != 0 && pause_ == Pause::kNone && !WaitsForMore()) {
      ForwardQueued(status.leader);
    }
    return;
  }
  if (pause_ != Pause::kNone || status.successor != 0) return;
  // If one log write is syncing and another is queued, a third would gain nothing, so let proposals
  // accumulate into one larger append. Hold them back only until the next tick, because the
  // followers can commit them even if the local disk hangs.
  if (may_wait_for_disk_ && core_.AwaitedWrites() >= kWritesInFlightMax) {
    COVER("replica.proposals_gather");
    return;
  }
  if (WaitsForMore()) return;
  may_wait_for_disk_ = true;
  RejectMisdirected();
  AppendQueued();
  if (pause_ == Pause::kLogFull) {
    COVER("replica.log_full");
    flusher_.FlushIfDue(/*log_full=*/true);
  } else if (pause_ == Pause::kPaced && !pace_timer_set_) {
    pace_timer_set_ = true;
    loop_.PostAfter(Pacer::kInterval, [this] {
      pace_timer_set_ = false;
      if (pause_ == Pause::kPaced) Resume();
    });
  }
}

// Fails the leader_only proposals if this member is not the leader, or not in the term that they
// require. A follower that forwarded such a proposal will retry it.
void Proposals::RejectMisdirected() {
  const bool leads = core_.status().role == raft::Role::kLeader;
  const auto misdirected = [leads, term = core_.term()](const Proposal& proposal) {
    return proposal.leader_only && (!leads || (proposal.term != 0 && proposal.term != term));
  };
  for (Proposal& proposal : queued_) {
    if (!misdirected(proposal)) continue;
    COVER("replica.refuse_forwarded");
    Fail(proposal.completion, ReplicaError::kNoLeader);
  }
  std::erase_if(queued_, misdirected);
}

// Returns whether to hold the queued proposals back for a larger batch. If so, schedules a wake-up.
bool Proposals::WaitsForMore() {
  if (draining_ || queued_.empty()) return false;
  size_t sent = appended_.size();
  for (const auto& [first, batch] : forwards_) sent += batch.pending;
  const std::optional<absl::Duration> until = linger_.Until(queued_.size(), sent, loop_.Now());
  if (until) loop_.WakeUpAt(*until);
  return until.has_value();
}

// Appends proposals until the log is full or its rate limiter, the Pacer, allows no more. Pauses if
// any proposals remain.
void Proposals::AppendQueued() {
  const absl::Duration now = loop_.Now();
  const std::string suffix =
      options_.command_suffix ? options_.command_suffix(board_.ClusterTime(now)) : "";
  std::vector<std::string> commands;
  uint64_t bytes = core_.log().bytes();
  bool forwarded = false;
  for (Proposal& proposal : queued_) {
    const bool full = bytes >= options_.raft.max_log_bytes;
    if (full || (!draining_ && !flusher_.pacer().Allows(bytes, now))) {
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
    flusher_.pacer().Charge(size);
    forwarded = forwarded || proposal.leader_only;
    commands.push_back(std::move(proposal.command));
  }
  if (commands.empty()) return;
  const std::span taken(queued_.data(), commands.size());
  const raft::ProposeResult result = core_.Propose(std::move(commands), forwarded);
  Index index = result.first.index;
  for (Proposal& proposal : taken) {
    if (result.refusal != raft::ProposeRefusal::kNone) {
      Fail(proposal.completion, ReplicaError::kOverloaded);
      continue;
    }
    proposal.completion.SetDefaultResult({.error = ReplicaError::kUnknown});
    const bool may_retry = !proposal.leader_only;
    appended_.emplace_hint(appended_.end(), std::pair(result.first.term, index),
                           Appended{.entry = may_retry ? core_.log().At(index) : nullptr,
                                    .suffix_bytes = suffix.size(),
                                    .origin = proposal.origin,
                                    .awaits_apply = proposal.awaits_apply,
                                    .deadline = proposal.deadline,
                                    .completion = std::move(proposal.completion),
                                    .appended_at = now});
    ++index;
  }
  queued_.erase(queued_.begin(), queued_.begin() + std::ssize(taken));
}

void Proposals::ForwardQueued(MemberId leader) {
  auto next = queued_.begin();
  // Do not count calls to an earlier leader: they may never be answered.
  auto in_flight = std::ranges::count_if(forwards_, [this](const auto& sent) {
    return sent.second.term == core_.term() && !sent.second.answered;
  });
  for (; next != queued_.end() && in_flight < kForwardsMax; ++in_flight) {
    const uint64_t first = next_number_;
    ForwardedBatch& batch = forwards_[first];
    batch = {.term = core_.term(), .sent_at = loop_.Now()};
    auto request = NewForward<pb::ProposeRequest>(peers_.self(), leader);
    request.set_term(batch.term);
    absl::Duration longest = absl::ZeroDuration();
    for (size_t bytes = 0; next != queued_.end(); ++next, ++next_number_) {
      if (bytes > 0 && bytes + next->command.size() > kForwardBytesMax) break;
      const absl::Duration left = loop_.TimeLeft(next->deadline);
      longest = std::max(longest, left);
      bytes += next->command.size() + kProposalOverhead;
      // Copy the command instead of moving it, because a retry may need it.
      pb::Proposal* copy = request.add_proposals();
      copy->set_command(ids_.WithId(next_number_, next->command));
      copy->set_deadline_ms(EncodeTimeout(left));
      next->completion.SetDefaultResult({.error = ReplicaError::kUnknown});
      batch.proposals.push_back(std::move(*next));
    }
    batch.pending = batch.proposals.size();
    auto answered = loop_.Bind([this, first](std::optional<std::vector<ProposalResult>> results) {
      OnForwardAnswered(first, std::move(results));
    });
    // Decode the response on the network thread, because it may be many megabytes.
    peers_.CallLeader(kProposeInTermCall, request.SerializeAsString(), longest,
                      [answered, count = batch.pending](const auto& answer) mutable {
                        answered(ResultsOf(answer, count));
                      });
  }
  queued_.erase(queued_.begin(), next);
}

void Proposals::OnForwardAnswered(uint64_t first,
                                  std::optional<std::vector<ProposalResult>> results) {
  const auto found = forwards_.find(first);
  if (found == forwards_.end()) return;
  ForwardedBatch& batch = found->second;
  batch.answered = true;
  if (!results || results->size() != batch.proposals.size()) {
    COVER("replica.forward_outcome_unknown");
    results.emplace(batch.proposals.size(), ProposalResult{.error = ReplicaError::kUnknown});
  }
  const std::ptrdiff_t already_queued = std::ssize(queued_);
  for (size_t i = 0; i < results->size(); ++i) {
    Proposal& waiting = batch.proposals[i];
    if (!waiting.completion) continue;
    ProposalResult& result = (*results)[i];
    const Index index = result.position.index;
    if (result.error == ReplicaError::kUnknown) {
      // Keep waiting for the command to appear in this member's own log, unless that can no longer
      // happen because a later term or a snapshot has overtaken it.
      waiting.committed = index;
      const bool in_snapshot = index != 0 && index <= batch.snapshot_index;
      if (batch.superseded || in_snapshot) FailAsUnknown(batch, waiting);
      continue;
    }
    Proposal proposal = batch.Take(waiting);
    if (result.error == ReplicaError::kNone) {
      loop_.AnswerWhenApplied(index, proposal.deadline, proposal.completion, std::move(result));
    } else if (ShouldRetry(result.error) || result.error == ReplicaError::kNotAccepted) {
      COVER("replica.forward_to_one_that_does_not_lead");
      // If the term hasn't changed, the same member would get the retry, so wait for a tick.
      if (core_.term() == batch.term) pause_ = Pause::kRejected;
      Retry(std::move(proposal));
    } else {
      Fail(proposal.completion, result.error, result.phases);
    }
  }
  // The retries go first, because they have waited longest.
  std::rotate(queued_.begin(), queued_.begin() + already_queued, queued_.end());
  if (batch.pending == 0) forwards_.erase(found);
}

Proposals::Proposal Proposals::ForwardedBatch::Take(Proposal& proposal) {
  --pending;
  return std::move(proposal);
}

// Queues a proposal that certainly had no effect.
void Proposals::Retry(Proposal proposal) {
  // If the process was suspended, the deadline may have passed without a tick noticing it.
  if (proposal.deadline <= loop_.Now()) return Fail(proposal.completion, ReplicaError::kNoLeader);
  proposal.completion.SetDefaultResult({.error = ReplicaError::kStopped});
  queued_.push_back(std::move(proposal));
}

void Proposals::FailAsUnknown(ForwardedBatch& batch, Proposal& proposal) {
  if (!proposal.completion) return;
  Proposal taken = batch.Take(proposal);
  Fail(taken.completion, ReplicaError::kUnknown,
       {.followers_ms = Millis(loop_.Now() - batch.sent_at)});
}

Phases Proposals::Appended::PhasesUntil(absl::Duration now) const {
  const absl::Duration synced = std::min(synced_at, now);
  return {.log_ms = Millis(synced - appended_at), .followers_ms = Millis(now - synced)};
}

void Proposals::OnSynced(Index after) {
  const absl::Duration now = loop_.Now();
  for (auto it = appended_.upper_bound({core_.term(), after}); it != appended_.end(); ++it) {
    const Index index = it->first.second;
    if (index > core_.log().stable()) break;
    it->second.synced_at = now;
  }
}

std::vector<Applier::Work> Proposals::OnCommitted(std::vector<EntryPtr> entries) {
  const absl::Duration now = loop_.Now();
  std::vector<Applier::Work> work;
  work.reserve(entries.size());
  const std::pair sizes_before(queued_.size(), forwards_.size());
  std::optional<std::vector<raft::FollowerStatus>> followers_keeping_up;
  const auto origin_will_apply = [&](MemberId origin) {
    if (origin == 0) return false;
    if (!followers_keeping_up) followers_keeping_up = FollowersThatKeepUp(core_);
    return std::ranges::count(*followers_keeping_up, origin, &raft::FollowerStatus::id) > 0;
  };
  for (EntryPtr& entry : entries) {
    const Position at = entry->position();
    Applier::Work& next = work.emplace_back();
    next.entry = std::move(entry);
    next.committed_at = now;
    while (!appended_.empty() && appended_.begin()->first <= std::pair(at.term, at.index)) {
      auto& [key, appended] = *appended_.begin();
      if (key.second != at.index || key.first != at.term) {
        OnOverwritten(appended);
      } else if (!appended.awaits_apply) {
        loop_.Answer(appended.completion, {.position = at});
      } else if (origin_will_apply(appended.origin)) {
        // The follower gets the reply by applying the entry itself, so send it only the position
        // now; kUnknown tells it to keep waiting. If the RPCs waited for the reply, they would pile
        // up whenever the leader's apply loop is blocked.
        loop_.Answer(appended.completion, {.error = ReplicaError::kUnknown, .position = at});
      } else {
        next.completion = std::move(appended.completion);
        next.phases = appended.PhasesUntil(now);
      }
      appended_.erase(appended_.begin());
    }
    if (!forwards_.empty()) MatchForwarded(next, now);
  }
  if (!work.empty()) RetryLostForwards(work.back().entry->term);
  // Submit has already run in this iteration of the loop. Wake the loop to run it again if there
  // are new retries, or if there is now room to forward another batch.
  const bool sizes_changed = sizes_before != std::pair(queued_.size(), forwards_.size());
  if (!queued_.empty() && sizes_changed) loop_.WakeUp();
  return work;
}

// If this process forwarded the entry's command, attaches the waiting proposal to `work`, so that
// it gets the reply when this member applies the entry.
void Proposals::MatchForwarded(Applier::Work& work, absl::Duration now) {
  const std::optional<uint64_t> number = ids_.NumberOf(work.entry->data);
  if (!number || *number < forwards_.begin()->first) return;
  auto& [first, batch] = *std::prev(forwards_.upper_bound(*number));
  const uint64_t offset = *number - first;
  if (offset >= batch.proposals.size() || !batch.proposals[offset].completion) return;
  work.completion = batch.Take(batch.proposals[offset]).completion;
  work.phases = {.followers_ms = Millis(now - batch.sent_at)};
}

// `committed` is the term of an entry that has just committed. Terms in a log never decrease, so
// the commands that were forwarded in earlier terms can no longer commit. Retries them, unless they
// may have been applied as part of a snapshot.
void Proposals::RetryLostForwards(Term committed) {
  for (auto& [first, batch] : forwards_) {
    if (batch.term >= committed) break;
    if (batch.superseded) continue;
    batch.superseded = true;
    for (Proposal& proposal : batch.proposals) {
      if (proposal.completion && batch.snapshot_index == 0) {
        COVER("replica.lost_forward_is_repeated");
        Retry(batch.Take(proposal));
      } else if (batch.answered) {  // Otherwise the RPC may still report the outcome.
        FailAsUnknown(batch, proposal);
      }
    }
  }
  std::erase_if(forwards_, [](const auto& sent) { return sent.second.pending == 0; });
}

// Retries a proposal whose entry can no longer commit, or fails it if it is leader_only.
void Proposals::OnOverwritten(Appended& appended) {
  COVER("replica.proposal_overwritten");
  if (appended.entry == nullptr) {
    return Fail(appended.completion, ReplicaError::kNotAccepted, appended.PhasesUntil(loop_.Now()));
  }
  const std::string& data = appended.entry->data;
  Retry({.command = data.substr(0, data.size() - appended.suffix_bytes),
         .deadline = appended.deadline,
         .completion = std::move(appended.completion)});
}

// A snapshot contains no replies and doesn't say which commands it includes, so any proposal that
// it may include has an unknown outcome.
void Proposals::OnSnapshot(Position at) {
  while (!appended_.empty() && appended_.begin()->first <= std::pair(at.term, at.index)) {
    auto& [key, appended] = *appended_.begin();
    if (key.second > at.index) {
      OnOverwritten(appended);
    } else {
      COVER("replica.snapshot_passes_waiter");
      Fail(appended.completion, ReplicaError::kUnknown);
    }
    appended_.erase(appended_.begin());
  }
  for (auto& [first, batch] : forwards_) {
    if (batch.term > at.term) break;
    batch.snapshot_index = at.index;
    // Fail only the proposals that are known to have committed at or before the snapshot's index.
    // The rest keep waiting, because their entries may follow the snapshot.
    for (Proposal& proposal : batch.proposals) {
      if (proposal.committed != 0 && proposal.committed <= at.index) FailAsUnknown(batch, proposal);
    }
  }
  RetryLostForwards(at.term);
  loop_.WakeUp();
}

void Proposals::OnStatusChange() {
  Resume();
  if (core_.status().role == raft::Role::kLeader || appended_.empty()) return;
  // This member is no longer the leader, but the proposals that it appended keep waiting, because
  // the next leader may commit their entries.
  COVER("replica.lose_leadership_with_waiters");
}

void Proposals::OnTick() {
  const absl::Duration now = loop_.Now();
  const bool overloaded = pause_ == Pause::kLogFull || pause_ == Pause::kPaced;
  for (Proposal& proposal : queued_) {
    if (proposal.deadline > now) continue;
    COVER("replica.no_leader_in_time");
    Fail(proposal.completion, overloaded ? ReplicaError::kOverloaded : ReplicaError::kNoLeader);
  }
  std::erase_if(queued_, [now](const Proposal& proposal) { return proposal.deadline <= now; });
  for (auto& [key, appended] : appended_) {
    if (appended.deadline > now) continue;
    COVER("replica.proposal_outlives_its_deadline");
    Fail(appended.completion, ReplicaError::kUnknown, appended.PhasesUntil(now));
  }
  std::erase_if(appended_, [now](const auto& appended) { return appended.second.deadline <= now; });
  for (auto& [first, batch] : forwards_) {
    for (Proposal& proposal : batch.proposals) {
      if (proposal.deadline <= now) FailAsUnknown(batch, proposal);
    }
  }
  std::erase_if(forwards_, [](const auto& sent) { return sent.second.pending == 0; });
  may_wait_for_disk_ = false;
  linger_.OnTick();
  Resume();
}

void Proposals::Drain() {
  draining_ = true;
  may_wait_for_disk_ = false;
  Resume();
  Submit();
  for (Proposal& proposal : queued_) Fail(proposal.completion, ReplicaError::kStopped);
  queued_.clear();
}

}  // namespace kv
