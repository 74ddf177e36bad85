#include "server/member/membership/restart_lock_client.h"

#include <optional>
#include <string>

#include "server/replica/forward.h"

namespace kv {
namespace {

constexpr absl::Duration kLockRequestTimeout = absl::Seconds(3);
constexpr absl::Duration kLockReleaseTimeout = absl::Seconds(5);

// Returns a completion that decodes the leader's answer and passes it to `done`. It also calls
// `done` if the loop stops first.
PeerCompletion DecodeFor(RestartLockClient::Answered done) {
  return {
      [done = std::move(done)](const absl::StatusOr<std::string>& bytes) mutable {
        // PERMISSION_DENIED means that this member was removed. Report OK, because a removed member
        // is free to stop.
        if (absl::IsPermissionDenied(bytes.status())) return std::move(done)(absl::OkStatus());
        if (!bytes.ok()) return std::move(done)(absl::UnavailableError(bytes.status().message()));
        const auto answer = ParseMessage<kvd::internal::MemberResponse>(*bytes);
        if (!answer)
          return std::move(done)(absl::InvalidArgumentError("malformed response from the leader"));
        std::move(done)(answer->done() ? absl::OkStatus()
                                       : absl::FailedPreconditionError(answer->reason()));
      },
      absl::UnavailableError("the member is stopping")};
}

}  // namespace

void RestartLockClient::Request(cluster::StopReason reason, Answered done) {
  context_.actor.Post([this, reason, caller = DecodeFor(std::move(done))]() mutable {
    // A member that wants to leave and is already removed is done. DecodeFor turns the
    // PERMISSION_DENIED below into OK.
    const bool leaves = reason == cluster::StopReason::kLeave;
    if (leaves && (removal_.removed() || replica_.Status().core.removed))
      return caller.Answer(absl::PermissionDeniedError("this member was removed"));
    kvd::internal::MemberRequest request = request_;
    request.set_unknown_reason(reason == cluster::StopReason::kUnknown);
    leader_.Ask(leaves ? cluster::kLeaveCall : cluster::kRestartLockCall,
                request.SerializeAsString(), kLockRequestTimeout, std::move(caller));
  });
}

void RestartLockClient::Tick() {
  const std::optional<RestartLock> held_lock = HeldRestartLock(*machine_.store().maintenance());
  if (!held_lock || held_lock->member_id() != replica_.id() ||
      held_lock->boot_epoch() >= request_.boot_epoch())
    return;
  if (!releasing_) context_.StartNow(Release(*held_lock));
}

// Releases `lock` after a linearizable read has shown that the member has caught up. If either step
// fails, the next tick retries.
Task<> RestartLockClient::Release(RestartLock lock) {
  releasing_ = true;
  const ReadResult read = co_await context_.AwaitOnLoop<ReadResult>(
      [&](auto done) { replica_.Read(kLockReleaseTimeout, std::move(done)); });
  if (read.error == ReplicaError::kNone) {
    co_await context_.AwaitOnLoop<ProposalResult>([&](auto done) {
      replica_.Propose(RestartLockCommand(lock, /*given_back=*/true), kLockReleaseTimeout,
                       std::move(done));
    });
  }
  releasing_ = false;
  co_return absl::OkStatus();
}

}  // namespace kv
