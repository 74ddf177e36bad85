// Replica: proposals and reads, on the leader and forwarded from followers.
#include <spdlog/spdlog.h>

#include <algorithm>
#include <atomic>
#include <iterator>
#include <utility>

#include "base/check.h"
#include "base/mark.h"
#include "base/status.h"
#include "proto/internal/peer.pb.h"
#include "server/replica/applier.h"
#include "server/replica/forward.h"
#include "server/replica/replica.h"
#include "server/runtime/loop_handle.h"

namespace kv {
namespace {

namespace pb = kvd::internal;

constexpr size_t kProposalOverhead = 256;                 // Memory besides the command.
constexpr size_t kReadsMax = 100'000;                     // Waiting at the same time.
constexpr std::ptrdiff_t kForwardsMax = 4;                // Unanswered batches to the leader.
constexpr size_t kWritesInFlight = 2;                     // Log writes before proposals gather.
constexpr size_t kForwardBytesMax = size_t{4} << 20;      // One batch.
constexpr absl::Duration kPace = absl::Milliseconds(5);   // Between two looks at the pacer.
constexpr absl::Duration kSlowReport = absl::Minutes(1);  // Between warnings about slow followers.

// The replies to one batch must fit into one message between members, which has 64 MiB. Otherwise
// all of its commands lose their replies. A batch has 16 384 commands at most, so small replies
// take 8 MiB at most, and need not be counted.
constexpr size_t kForwardRepliesBytesMax = size_t{52} << 20;
constexpr size_t kSmallReplyBytes = 512;

// Collects the results of all proposals in one forwarded call, and answers it after the last one.
class AnswerTogether {
 public:
  AnswerTogether(size_t count, Caller<absl::StatusOr<std::string>> caller)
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
  size_t reply_bytes_ = 0;  // Only the apply loop has replies with a body.
  Caller<absl::StatusOr<std::string>> caller_;
};

absl::StatusOr<std::vector<ProposalResult>> ResultsOf(const absl::StatusOr<std::string>& answer) {
  if (!answer.ok()) return answer.status();
  std::optional<std::vector<ProposalResult>> results = DecodeProposalResults(*answer);
  if (!results) return OutcomeUnknown();
  return *std::move(results);
}

}  // namespace

void Replica::Propose(std::string command, absl::Duration deadline, ProposalDone done) {
  Caller<ProposalResult> caller(std::move(done), {.error = ReplicaError::kStopped});
  if (stopping_.load()) return;
  size_t bytes = command.size() + kProposalOverhead;
  if (inflight_proposals_.bytes.load(std::memory_order_relaxed) + bytes >
      options_.inflight_bytes_max) {
    return Fail(caller, ReplicaError::kOverloaded);
  }
  caller.Hold(&inflight_proposals_, bytes);
  ToRaft([this, proposal = Proposal{.command = std::move(command),
                                    .deadline = runtime_->Uptime() + deadline,
                                    .caller = std::move(caller)}]() mutable {
    raft_loop_->AssertCurrent();
    Admit(std::move(proposal));
  });
}

void Replica::Admit(Proposal proposal) {
  if (closed_ || stop_by_) return Fail(proposal.caller, ReplicaError::kStopped);
  proposals_.push_back(std::move(proposal));
}

void Replica::Fail(Caller<ProposalResult>& caller, ReplicaError error) {
  if (!caller) return;
  if (metrics_.proposal_failed) metrics_.proposal_failed();
  caller.Answer({.error = error});
}

void Replica::QueueFailure(Caller<ProposalResult>& caller, ReplicaError error) {
  if (caller && metrics_.proposal_failed) metrics_.proposal_failed();
  QueueAnswer(caller, {.error = error});
}

void Replica::ProposeGathered() {
  if (proposals_.empty()) return;
  const raft::CoreStatus& core = core_.status();
  if (core.role != raft::Role::kLeader) {
    // The member that forwarded these looks for the new leader itself.
    for (Proposal& proposal : proposals_) {
      if (proposal.forwarded) MARK("replica.refuse_forwarded");
      if (proposal.forwarded) QueueFailure(proposal.caller, ReplicaError::kNoLeader);
    }
    std::erase_if(proposals_, [](const Proposal& proposal) { return proposal.forwarded; });
    if (core.leader != 0 && !hold_) ForwardGathered(core.leader);
    return;
  }
  if (hold_ || core.successor != 0) return;
  // While one write is being synced and the next one waits, another write would only wait, too. So
  // proposals gather and become one append and one write. They wait for a tick at most, because
  // followers can commit them even if this disk hangs.
  if (written_ - persisted_ >= kWritesInFlight && !tick_passed_) {
    MARK("replica.proposals_gather");
    return;
  }
  tick_passed_ = false;

  // Propose as many as fit into the log. The rest waits until the machine is flushed, within the
  // limit inflight_bytes_max.
  std::vector<std::string> commands;
  uint64_t bytes = core_.log().bytes();

  const absl::Duration now = runtime_->Uptime();
  bool paced = false;
  bool forwarded = false;
  for (Proposal& proposal : proposals_) {
    if (bytes >= options_.raft.max_log_bytes) break;
    paced = !stop_by_ && !pacer_.Admits(bytes, now);
    if (paced) break;
    const uint64_t size = proposal.command.size() + sizeof(Entry);
    bytes += size;
    pacer_.Took(size);
    forwarded = forwarded || proposal.forwarded;
    commands.push_back(std::move(proposal.command));
  }
  if (commands.size() < proposals_.size()) {
    hold_ = true;
    if (paced) {
      PaceLater();
    } else {
      MARK("replica.log_full");
      log_full_ = true;
      FlushIfDue();
    }
  }
  if (commands.empty()) return;
  size_t taken = commands.size();
  raft::ProposeResult result = core_.Propose(std::move(commands), forwarded);
  std::vector<Proposal> proposals(
      std::make_move_iterator(proposals_.begin()),
      std::make_move_iterator(proposals_.begin() + static_cast<std::ptrdiff_t>(taken)));
  proposals_.erase(proposals_.begin(), proposals_.begin() + static_cast<std::ptrdiff_t>(taken));
  if (result.refusal != raft::ProposeRefusal::kNone) {
    for (Proposal& proposal : proposals) QueueFailure(proposal.caller, ReplicaError::kOverloaded);
    return;
  }
  Index index = result.first.index;
  for (Proposal& proposal : proposals) {
    proposal.caller.Otherwise({.error = ReplicaError::kUnknown});
    waiters_.insert_or_assign(waiters_.end(), index++,
                              Waiter{.term = result.first.term,
                                     .deadline = proposal.deadline,
                                     .caller = std::move(proposal.caller)});
  }
}

void Replica::PaceLater() {
  if (std::exchange(paced_, true)) return;
  raft_loop_->PostAfter(kPace, [this] {
    raft_loop_->AssertCurrent();
    paced_ = false;
    if (leading()) hold_ = false;
  });
}

// A commit needs a quorum, so clients get the rate of the quorum's disks. A slower minority falls
// behind, and only its own clients wait for it.
void Replica::UpdateFlow() {
  bool holds = core_.status().role != raft::Role::kLeader &&
               !pacer_.Admits(core_.log().bytes(), runtime_->Uptime());
  if (MUTANT("replica.only_the_leader_is_paced")) holds = false;
  core_.SetFlow(holds ? raft::Flow::kHold : raft::Flow::kOpen);
  if (holds) PaceLater();
}

void Replica::ReportSlowFollowers() {
  const absl::Duration now = runtime_->Uptime();
  if (now < next_slow_report_) return;
  const raft::Log& log = core_.log();
  for (const raft::FollowerStatus& follower : core_.Followers()) {
    if (follower.flow == raft::Flow::kOpen || !follower.active || follower.match < log.base().index)
      continue;
    const uint64_t behind = log.BytesIn(std::min(follower.match, core_.commit()), core_.commit());
    if (behind < options_.raft.max_log_bytes / 4) continue;
    spdlog::warn(
        "member {:x} is {} bytes behind and waits for its disk; if this message repeats, that disk "
        "is too slow for the load",
        follower.id, behind);
    next_slow_report_ = now + kSlowReport;
  }
}

void Replica::ForwardGathered(MemberId leader) {
  // Do not count calls to an earlier leader: they may never be answered.
  auto under_way = std::count_if(forwards_.begin(), forwards_.end(),
                                 [leader](const auto& each) { return each.second.to == leader; });
  size_t taken = 0;
  for (; taken < proposals_.size() && under_way < kForwardsMax; ++under_way) {
    uint64_t number = next_number_++;
    Forward forward{.to = leader, .proposals = {}};
    auto request = NewForward<pb::ProposeRequest>(self_, leader);
    absl::Duration latest = absl::ZeroDuration();
    for (size_t bytes = 0; taken < proposals_.size(); ++taken) {
      Proposal& proposal = proposals_[taken];
      if (bytes > 0 && bytes + proposal.command.size() > kForwardBytesMax) break;
      absl::Duration left = TimeLeft(proposal.deadline);
      latest = std::max(latest, left);
      bytes += proposal.command.size() + kProposalOverhead;
      // The command stays here too, to send it again if it certainly did not arrive.
      pb::Proposal* copy = request.add_proposals();
      copy->set_command(proposal.command);
      copy->set_deadline_ms(EncodeDeadline(left));
      proposal.caller.Otherwise({.error = ReplicaError::kUnknown});
      forward.proposals.push_back(std::move(proposal));
    }
    forwards_.emplace(number, std::move(forward));
    auto answered =
        OnLoop(handle_, [this, number](absl::StatusOr<std::vector<ProposalResult>> results) {
          raft_loop_->AssertCurrent();
          OnForwardAnswered(number, std::move(results));
        });
    // The network's thread decodes the answer, because it may have many megabytes.
    CallLeader(leader, kProposeCall, request.SerializeAsString(), latest,
               [answered](const absl::StatusOr<std::string>& answer) mutable {
                 answered(ResultsOf(answer));
               });
  }
  proposals_.erase(proposals_.begin(), proposals_.begin() + static_cast<std::ptrdiff_t>(taken));
}

void Replica::OnForwardAnswered(uint64_t number,
                                absl::StatusOr<std::vector<ProposalResult>> results) {
  auto it = forwards_.find(number);
  if (it == forwards_.end()) return;
  Forward forward = std::move(it->second);
  forwards_.erase(it);

  // Proposals that certainly were not appended are sent again: at once if there is a new leader,
  // otherwise after a tick.
  std::vector<Proposal> again;
  auto try_again = [&again](Proposal& proposal) {
    if (!proposal.caller) return;
    proposal.caller.Otherwise({.error = ReplicaError::kStopped});
    again.push_back(std::move(proposal));
  };
  bool not_sent = results.status().code() == absl::StatusCode::kUnavailable;
  if (MUTANT("replica.unknown_forward_is_repeated")) not_sent = !results.ok();
  if (not_sent) {
    MARK("replica.forward_not_reached");
    for (Proposal& proposal : forward.proposals) try_again(proposal);
  } else {
    if (!results.ok() || results->size() != forward.proposals.size()) {
      MARK("replica.forward_outcome_unknown");
      for (Proposal& proposal : forward.proposals) {
        QueueFailure(proposal.caller, ReplicaError::kUnknown);
      }
      return;
    }
    for (size_t i = 0; i < results->size(); ++i) {
      Proposal& proposal = forward.proposals[i];
      ProposalResult& result = (*results)[i];
      if (result.error == ReplicaError::kNoLeader || result.error == ReplicaError::kStopped) {
        MARK("replica.forward_to_one_that_does_not_lead");
        try_again(proposal);
      } else if (result.error != ReplicaError::kNone) {
        QueueFailure(proposal.caller, result.error);
      } else if (proposal.caller) {
        Index index = result.position.index;
        Park(index, proposal.deadline,
             [caller = std::move(proposal.caller), result = std::move(result)]() mutable {
               caller.Answer(std::move(result));
             });
      }
    }
  }
  if (again.empty()) return;
  if (core_.status().leader == forward.to) hold_ = true;
  std::move(proposals_.begin(), proposals_.end(), std::back_inserter(again));
  proposals_ = std::move(again);
}

void Replica::Park(Index index, absl::Duration deadline, Loop::Task answer) {
  if (index <= applied_) return answers_.push_back(std::move(answer));
  MARK("replica.answer_waits_for_own_apply");
  parked_.emplace(index, Parked{.deadline = deadline, .answer = std::move(answer)});
}

void Replica::OnCommitted(std::vector<EntryPtr> entries) {
  std::vector<Applier::Work> work;
  work.reserve(entries.size());
  for (EntryPtr& entry : entries) {
    Applier::Work& next = work.emplace_back();
    auto waiter = waiters_.begin();
    if (waiter != waiters_.end() && waiter->first == entry->index) {
      bool same_entry = waiter->second.term == entry->term;
      if (MUTANT("replica.replies_crossed")) same_entry = true;
      if (same_entry) {
        next.caller = std::move(waiter->second.caller);
      } else {
        MARK("replica.proposal_overwritten");
        QueueFailure(waiter->second.caller, ReplicaError::kNotAccepted);
      }
      waiters_.erase(waiter);
    }
    for (Change& change : changes_) {
      if (change.position.index == entry->index && change.position.term != entry->term) {
        change.caller.Answer({.error = ReplicaError::kNotAccepted});
      }
    }
    next.entry = std::move(entry);
  }
  applier_->Submit(std::move(work));
}

void Replica::OnApplied(Index applied) {
  applied_ = applied;
  core_.Applied(applied);
  while (!parked_.empty() && parked_.begin()->first <= applied_) {
    answers_.push_back(std::move(parked_.begin()->second.answer));
    parked_.erase(parked_.begin());
  }
  while (!granted_.empty() && granted_.begin()->first <= applied_) {
    QueueAnswer(granted_.begin()->second.caller, {.error = ReplicaError::kNone, .index = applied_});
    granted_.erase(granted_.begin());
  }
  FlushIfDue();
}

void Replica::Read(absl::Duration deadline, ReadDone done) {
  if (options_.raft.lease_reads) return ReadByClock(deadline, std::move(done));
  BeginRead(deadline, Caller<ReadResult>(std::move(done), {.error = ReplicaError::kStopped}));
}

void Replica::ReadByClock(absl::Duration deadline, ReadDone done) {
  Caller<ReadResult> caller(std::move(done), {.error = ReplicaError::kStopped});
  if (stopping_.load()) return;
  // In this order: the commit index may be read after the lease has ended, but not before it began.
  const raft::Time end = lease_end_.load();
  bool has_lease = end > 0 && absl::ToInt64Nanoseconds(runtime_->Uptime()) < end;
  if (MUTANT("replica.lease_counts_ticks")) has_lease = end > 0;
  if (has_lease) {
    const Index applied = apply_progress_.Get();
    Index commit = lease_commit_.load();
    if (MUTANT("replica.lease_read_before_applied")) commit = 0;
    if (applied >= commit) {
      MARK("replica.read_at_once");
      return caller.Answer({.error = ReplicaError::kNone, .index = applied});
    }
  }
  BeginRead(deadline, std::move(caller));
}

void Replica::BeginRead(absl::Duration deadline, Caller<ReadResult> caller) {
  if (stopping_.load()) return;
  if (inflight_reads_.requests.load(std::memory_order_relaxed) >= kReadsMax) {
    if (metrics_.read_failed) metrics_.read_failed();
    return caller.Answer({.error = ReplicaError::kOverloaded});
  }
  caller.Hold(&inflight_reads_, 0);
  ToRaft([this, read = PendingRead{.deadline = runtime_->Uptime() + deadline,
                                   .caller = std::move(caller)}]() mutable {
    raft_loop_->AssertCurrent();
    if (closed_ || stop_by_) return;
    reads_.push_back(std::move(read));
  });
}

// All reads since the last batch share one id, and so one round of heartbeats.
void Replica::ReadGathered() {
  if (reads_.empty() || hold_reads_) return;
  raft::ReadId read = next_number_++;
  read_rounds_.emplace(read, std::exchange(reads_, {}));
  core_.Read(read);
}

void Replica::OnGranted(const raft::ReadGrant& grant) {
  auto round = read_rounds_.find(grant.id);
  if (round == read_rounds_.end()) return;
  for (PendingRead& read : round->second) {
    if (grant.index > applied_) MARK("replica.read_waits_for_apply");
    bool applied = grant.index <= applied_;
    if (MUTANT("replica.read_before_applied")) applied = true;
    if (applied) {
      QueueAnswer(read.caller, {.error = ReplicaError::kNone, .index = applied_});
    } else {
      granted_.emplace(grant.index, std::move(read));
    }
  }
  read_rounds_.erase(round);
}

// Requests the reads again under a new id: a late reply to the old one must not confirm them.
void Replica::OnDropped(raft::ReadId id) {
  auto round = read_rounds_.find(id);
  if (round == read_rounds_.end()) return;
  MARK("replica.read_round_dropped");
  if (MUTANT("replica.dropped_read_is_answered")) {
    for (PendingRead& read : round->second) {
      read.caller.Answer({.error = ReplicaError::kNone, .index = applied_});
    }
    round->second.clear();
  }
  std::move(round->second.begin(), round->second.end(), std::back_inserter(reads_));
  read_rounds_.erase(round);
  // Wait for the next tick or another leader. Without a leader the core would drop them again at
  // once.
  hold_reads_ = true;
}

void Replica::SweepReads(ReplicaError error) {
  absl::Duration now = runtime_->Uptime();
  auto over = [now](const PendingRead& read) { return read.deadline <= now; };
  auto fail_if_over = [this, over, error](PendingRead& read) {
    raft_loop_->AssertCurrent();
    if (!over(read) || !read.caller) return;
    MARK("replica.read_outlives_its_deadline");
    if (metrics_.read_failed) metrics_.read_failed();
    QueueAnswer(read.caller, {.error = error});
  };
  for (PendingRead& read : reads_) fail_if_over(read);
  for (auto& [id, reads] : read_rounds_) {
    for (PendingRead& read : reads) fail_if_over(read);
    std::erase_if(reads, over);
  }
  for (auto& [index, read] : granted_) fail_if_over(read);
  std::erase_if(reads_, over);
  std::erase_if(granted_, [over](const auto& read) { return over(read.second); });
}

// Parses requests on the network's thread and serves them on the raft loop. A request that is
// dropped before it is served certainly had no effect, and its caller is told so.
template <typename Request>
void Replica::ServeCall(const char* method, void (Replica::*serve)(Request&, CallCaller)) {
  auto on_raft_loop = OnLoop(handle_, [this, serve](Request request, CallCaller caller) {
    raft_loop_->AssertCurrent();
    // A removed member may only ask whether it was removed.
    if (!std::is_same_v<Request, pb::VerifyRequest> &&
        core_.WasRemoved(request.header().from_member_id()))
      return;
    if (!closed_ && !stop_by_) (this->*serve)(request, std::move(caller));
  });
  network_->Handle(method, [self = self_, on_raft_loop](std::string bytes, absl::Duration,
                                                        Network::Answer answer) mutable {
    CallCaller caller(std::move(answer), NotServed());
    std::optional<Request> request = ParseForward<Request>(bytes, self);
    if (request) on_raft_loop(*std::move(request), std::move(caller));
  });
}

void Replica::ServeCalls() {
  ServeCall(kProposeCall, &Replica::ServeProposals);
  ServeCall(kChangeMembersCall, &Replica::ServeForwardedChange);
  ServeCall(kTransferLeadershipCall, &Replica::ServeForwardedTransfer);
  ServeCall(kVerifyCall, &Replica::ServeVerify);
}

void Replica::ServeProposals(pb::ProposeRequest& request, CallCaller caller) {
  if (request.proposals().empty()) return;
  // Members never exceed kForwardBytesMax. Checking a larger batch would block this loop for long.
  size_t total = 0;
  for (const pb::Proposal& forwarded : request.proposals()) total += forwarded.command().size();
  if (request.proposals_size() > 1 && total > kForwardBytesMax) return;
  caller.Otherwise(OutcomeUnknown());
  auto together = std::make_shared<AnswerTogether>(static_cast<size_t>(request.proposals_size()),
                                                   std::move(caller));
  size_t slot = 0;
  for (pb::Proposal& forwarded : *request.mutable_proposals()) {
    Proposal proposal;
    proposal.deadline = runtime_->Uptime() + DecodeDeadline(forwarded.deadline_ms());
    proposal.forwarded = true;
    proposal.caller = Caller<ProposalResult>(
        [together, slot](ProposalResult result) { together->Answer(slot, std::move(result)); },
        {.error = ReplicaError::kStopped});
    ++slot;
    absl::Status sound = machine_->CheckCommand(forwarded.command());
    if (MUTANT("replica.forwarded_command_unchecked")) sound = absl::OkStatus();
    if (!sound.ok()) {
      proposal.caller.Answer({.error = ReplicaError::kNone, .reply = Refused(std::move(sound))});
      continue;
    }
    size_t bytes = forwarded.command().size() + kProposalOverhead;
    if (inflight_proposals_.bytes.load(std::memory_order_relaxed) + bytes >
        options_.inflight_bytes_max) {
      Fail(proposal.caller, ReplicaError::kOverloaded);
      continue;
    }
    proposal.caller.Hold(&inflight_proposals_, bytes);
    proposal.command = std::move(*forwarded.mutable_command());
    Admit(std::move(proposal));
  }
}

}  // namespace kv
