// RestartLockClient is a member's side of the restart lock (server/member/cluster/restart_lock.h),
// which lets members restart one at a time. It asks the leader for the lock before a shutdown, and
// releases it in the next process.
#pragma once

#include <utility>

#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "server/member/membership/leader_requests.h"
#include "server/member/membership/removal_check.h"

namespace kv {

class RestartLockClient {
 public:
  // `request` identifies this process.
  RestartLockClient(NodeContext& context, Replica& replica, KvStateMachine& machine,
                    LeaderRequests& leader, const RemovalCheck& removal,
                    kvd::internal::MemberRequest request)
      : context_(context),
        replica_(replica),
        machine_(machine),
        leader_(leader),
        removal_(removal),
        request_(std::move(request)) {}

  // The callback gets FAILED_PRECONDITION if the leader rejects the request for now, or another
  // error if no leader responds.
  using Answered = absl::AnyInvocable<void(absl::Status) &&>;
  // Asks the leader for the restart lock. With kLeave, it asks to be removed from the cluster
  // instead, and succeeds once that has happened. Thread-safe. Calls `done` once, at the latest
  // when the node's loop stops.
  void Request(cluster::StopReason reason, Answered done);
  // Releases the lock if this member acquired it before it restarted. Call it periodically.
  void Tick();

 private:
  Task<> Release(RestartLock lock);

  NodeContext& context_;
  Replica& replica_;
  KvStateMachine& machine_;
  LeaderRequests& leader_;
  const RemovalCheck& removal_;
  const kvd::internal::MemberRequest request_;
  bool releasing_ = false;
};

}  // namespace kv
