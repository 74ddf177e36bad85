#include "server/replica/membership_changes.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "base/coverage.h"
#include "proto/internal/peer.pb.h"

namespace kv {
namespace {

namespace pb = kvd::internal;

// Limits pending changes and, separately, pending transfers. The limit is low because Advance scans
// them all.
constexpr std::ptrdiff_t kChangesMax = 256;

// Checks the precondition that the caller chose for the change (`change.guard`). Runs on the
// leader.
raft::ChangeRefusal CheckGuard(const raft::MemberChange& change, const raft::Core& core) {
  const std::vector<raft::FollowerStatus> followers = core.Followers();
  const auto active = [&](MemberId id) {
    const auto follower = std::ranges::find(followers, id, &raft::FollowerStatus::id);
    if (follower == followers.end()) return id == core.self();
    return follower->connected();
  };
  std::vector<MemberId> voters = core.members().voters;
  switch (change.guard) {
    case raft::MemberGuard::kNone:
      break;
    case raft::MemberGuard::kAllActive:
      if (!std::ranges::all_of(voters, active)) return raft::ChangeRefusal::kInactive;
      break;
    case raft::MemberGuard::kQuorumActive:
      // Require a majority of the remaining voters to be active. Otherwise, a member that is being
      // removed could supply the vote that commits the change (even if it is down now, it may
      // return), and leave the cluster without a quorum.
      for (const raft::MemberTarget& target : change.targets) std::erase(voters, target.id);
      if (std::ranges::count_if(voters, active) <= std::ssize(voters) / 2) {
        return raft::ChangeRefusal::kInactive;
      }
      break;
    case raft::MemberGuard::kCaughtUp:
      // A learner counts as caught up once it has 90% of the log.
      const Index required_index = core.log().last_index() - core.log().last_index() / 10;
      for (const raft::MemberTarget& target : change.targets) {
        const auto follower = std::ranges::find(followers, target.id, &raft::FollowerStatus::id);
        if (target.role != raft::TargetRole::kVoter || follower == followers.end()) continue;
        if (!follower->active || follower->match < required_index)
          return raft::ChangeRefusal::kNotCaughtUp;
      }
  }
  return raft::ChangeRefusal::kNone;
}

}  // namespace

void MembershipChanges::Add(Request request) {
  const auto same_kind = [&request](const Pending& other) {
    return other.completion && other.transfer_to.has_value() == request.transfer_to.has_value();
  };
  if (std::ranges::count_if(pending_, same_kind) >= kChangesMax) {
    return request.completion.Answer({.error = ReplicaError::kOverloaded});
  }
  pending_.push_back({std::move(request)});
}

void MembershipChanges::Serve(const pb::ChangeMembersRequest& request, PeerCompletion caller) {
  std::optional<raft::MemberChange> change = DecodeChange(request);
  // For a malformed request, the destructor of `caller` responds with its default error.
  if (!change) return;
  caller.SetDefaultResult(OutcomeUnknown());
  auto done = [&machine = machine_, peer = std::move(caller)](const MembersResult& result) mutable {
    pb::ChangeMembersResponse response;
    Encode(result, &response);
    response.set_index(machine.applied().index);
    peer.Answer(response.SerializeAsString());
  };
  Add({.change = *std::move(change),
       .transfer_to =
           request.has_transfer_to() ? std::optional(request.transfer_to()) : std::nullopt,
       .deadline = loop_.Now() + DecodeTimeout(request.deadline_ms()),
       .forwarded = true,
       .completion = {std::move(done), {.error = ReplicaError::kStopped}}});
}

void MembershipChanges::Advance() {
  const raft::CoreStatus& status = core_.status();
  for (Pending& request : pending_) {
    if (!request.completion || request.stage == Stage::kForwarded) continue;
    if (request.stage == Stage::kStarted) {
      AnswerIfFinished(request);
    } else if (status.leader != 0 && request.transfer_to == status.leader) {
      // The target of the transfer is already the leader.
      request.completion.Answer({});
    } else if (status.role == raft::Role::kLeader) {
      if (request.transfer_to) {
        BeginTransfer(request);
      } else {
        BeginChange(request);
      }
    } else if (request.forwarded) {
      request.completion.Answer({.error = ReplicaError::kNoLeader});
    } else if (status.leader != 0 && !paused_) {
      Forward(request);
    }
  }
  // Remove answered requests, except those that a pending forwarding callback still refers to.
  pending_.remove_if([](const Pending& pending) {
    return !pending.completion && pending.stage != Stage::kForwarded;
  });
}

void MembershipChanges::BeginChange(Pending& change) {
  change.last_attempt.refusal = CheckGuard(change.change, core_);
  if (change.last_attempt.refusal == raft::ChangeRefusal::kNone) {
    change.last_attempt = core_.ChangeMembers(change.change);
  }
  switch (const raft::ChangeRefusal refusal = change.last_attempt.refusal) {
    case raft::ChangeRefusal::kNone:
      change.stage = Stage::kStarted;
      return change.completion.SetDefaultResult({.error = ReplicaError::kUnknown});
    case raft::ChangeRefusal::kNotLeader:
    case raft::ChangeRefusal::kInProgress:
    case raft::ChangeRefusal::kNotEstablished:
    case raft::ChangeRefusal::kTransferring:
      return;  // These conditions are transient, so Advance retries.
    case raft::ChangeRefusal::kNothingChanges:
      return change.completion.Answer({.members = core_.members()});
    default:
      return change.completion.Answer({.error = ReplicaError::kNotAccepted, .refusal = refusal});
  }
}

void MembershipChanges::BeginTransfer(Pending& transfer) {
  // Reject a target that is less healthy than the leader, because it would transfer the leadership
  // back.
  for (const raft::FollowerStatus& follower : core_.Followers()) {
    if (follower.id == *transfer.transfer_to && follower.health > core_.health()) {
      return transfer.completion.Answer({.error = ReplicaError::kNotAccepted});
    }
  }
  // Every error except kNotVoter is transient, so Advance retries.
  const raft::TransferRefusal refusal = core_.TransferLeadership(*transfer.transfer_to);
  if (refusal == raft::TransferRefusal::kNone) transfer.stage = Stage::kStarted;
  if (refusal == raft::TransferRefusal::kNotVoter) {
    transfer.completion.Answer({.error = ReplicaError::kNotAccepted});
  }
}

void MembershipChanges::AnswerIfFinished(Pending& request) {
  if (request.transfer_to) {
    const raft::CoreStatus& status = core_.status();
    // Wait until the transfer has ended and a leader is known.
    if (status.successor != 0 || status.leader == 0) return;
    const bool succeeded = request.transfer_to == status.leader;
    request.completion.Answer(
        {.error = succeeded ? ReplicaError::kNone : ReplicaError::kNotAccepted});
  } else if (core_.applied() >= request.last_attempt.position.index) {
    raft::Members members = machine_.members();
    // A change is complete only once the cluster has left the joint configuration.
    if (!members.IsJoint()) return request.completion.Answer({.members = std::move(members)});
    COVER("replica.change_waits_for_leaving_joint");
  }
}

void MembershipChanges::Forward(Pending& request) {
  const absl::Duration left = loop_.TimeLeft(request.deadline);
  auto call = NewForward<pb::ChangeMembersRequest>(peers_.self(), core_.status().leader);
  Encode(request.change, &call);
  if (request.transfer_to) call.set_transfer_to(*request.transfer_to);
  call.set_deadline_ms(EncodeTimeout(left));
  request.stage = Stage::kForwarded;
  request.completion.SetDefaultResult({.error = ReplicaError::kUnknown});
  peers_.CallLeader(
      kChangeMembersCall, call.SerializeAsString(), left,
      loop_.Bind([this, &request](const auto& answer) { OnForwardAnswered(request, answer); }));
}

void MembershipChanges::OnForwardAnswered(Pending& request,
                                          const absl::StatusOr<std::string>& answer) {
  request.stage = Stage::kWaiting;
  if (!request.completion) return;
  const auto response = ParseAnswer<pb::ChangeMembersResponse>(answer);
  std::optional<MembersResult> result = response ? DecodeResult(*response) : std::nullopt;
  // Without a response, a retry is safe if the request is a transfer, which is idempotent, or if
  // the error is UNAVAILABLE, which means that the call had no effect.
  const bool safe_without_result = request.transfer_to || absl::IsUnavailable(answer.status());
  const bool retriable = result ? ShouldRetry(result->error) : safe_without_result;
  if (retriable && draining_) {
    request.completion.Answer({.error = ReplicaError::kStopped});
  } else if (retriable) {
    if (request.transfer_to) {
      COVER("replica.transfer_sent_again");
    } else {
      COVER("replica.change_sent_again");
    }
    request.completion.SetDefaultResult({.error = ReplicaError::kStopped});
    paused_ = true;
  } else if (!result) {
    COVER("replica.change_outcome_unknown");
    request.completion.Answer({.error = ReplicaError::kUnknown});
  } else {
    // Answer a successful change only after this member has applied it too.
    const bool changed = !request.transfer_to && result->error == ReplicaError::kNone;
    loop_.AnswerWhenApplied(changed ? response->index() : 0, request.deadline, request.completion,
                            *std::move(result));
  }
}

// Fails each change whose log entry was overwritten by a committed entry of another term.
void MembershipChanges::OnCommitted(std::span<const EntryPtr> entries) {
  for (Pending& change : pending_) {
    const Position position = change.last_attempt.position;
    if (position.index < entries.front()->index || position.index > entries.back()->index) continue;
    if (entries[position.index - entries.front()->index]->term == position.term) continue;
    change.completion.Answer({.error = ReplicaError::kNotAccepted});
  }
}

void MembershipChanges::OnSnapshot(Index through) {
  for (Pending& change : pending_) {
    const Index index = change.last_attempt.position.index;
    if (index > 0 && index <= through) change.completion.Answer({.error = ReplicaError::kUnknown});
  }
}

void MembershipChanges::OnTick() {
  for (Pending& request : pending_) {
    if (request.deadline > loop_.Now()) continue;
    const raft::ChangeRefusal refusal = request.last_attempt.refusal;
    if (request.stage == Stage::kStarted && request.transfer_to) {
      request.completion.Answer({.error = ReplicaError::kNotAccepted});
    } else if (request.stage != Stage::kWaiting) {
      request.completion.Answer({.error = ReplicaError::kUnknown});
    } else if (refusal != raft::ChangeRefusal::kNone) {
      request.completion.Answer({.error = ReplicaError::kNotAccepted, .refusal = refusal});
    } else {
      request.completion.Answer({.error = ReplicaError::kNoLeader});
    }
  }
  Resume();
}

}  // namespace kv
