// Membership keeps a running member in step with its cluster. It owns one class for each job, and
// ticks those with periodic work in a fixed order:
//
//   RecordPublisher    publishes the member's name, URLs and voter limit
//   StaleDiskCheck     stops a sole voter that runs on an old copy of its disk
//   RemovalCheck       stops a member that was removed while it was down
//   RestartLockClient  acquires the restart lock before a shutdown, and releases it afterwards
//   MarkerKeeper       keeps the bootstrap marker up to date
//   LeaderRequests     answers requests to join, leave and restart
//   Leadership         the leader's periodic work, such as promoting and replacing members
//
// They all run on the node's loop and only do I/O. The pure code in server/member/cluster decides.
#pragma once

#include <cstdint>
#include <functional>
#include <utility>

#include "absl/status/status.h"
#include "base/log_limit.h"
#include "server/member/membership/leader_requests.h"
#include "server/member/membership/leadership.h"
#include "server/member/membership/marker_keeper.h"
#include "server/member/membership/record_publisher.h"
#include "server/member/membership/removal_check.h"
#include "server/member/membership/restart_lock_client.h"
#include "server/member/membership/stale_disk_check.h"

namespace kv {

class Membership {
 public:
  // `options` must outlive this object.
  Membership(NodeContext& context, const MembershipOptions& options, DataDirectory& disk,
             Replica& replica, KvStateMachine& machine, const cluster::NodeStatus& self);

  // Calls `formed` with OK once clients may be served (server/member/cluster/marker_protocol.h), or
  // with FAILED_PRECONDITION if the bootstrap marker names another cluster. Calls `superseded` with
  // the new cluster's ID if this member's cluster has been replaced. `unconfirmed` names the
  // members that were unreachable when this member started as the sole voter.
  void Start(cluster::Unconfirmed unconfirmed, std::function<void(absl::Status)> formed,
             std::function<void(uint64_t)> superseded);

  // Thread-safe. See RestartLockClient::Request.
  using Answered = RestartLockClient::Answered;
  void RequestRestartLock(cluster::StopReason reason, Answered done) {
    restart_lock_.Request(reason, std::move(done));
  }

 private:
  Task<> TickPeriodically();
  void LogMissingLeader(const ReplicaStatus& status);

  NodeContext& context_;
  const MembershipOptions& options_;
  DataDirectory& disk_;
  Replica& replica_;
  Leadership leadership_;
  LeaderRequests leader_requests_;
  RecordPublisher publisher_;
  StaleDiskCheck stale_disk_;
  RemovalCheck removal_;
  RestartLockClient restart_lock_;
  MarkerKeeper marker_;
  LogLimit leaderless_log_limit_;
};

}  // namespace kv
