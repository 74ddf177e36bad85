#include "server/member/membership/membership.h"

#include <fmt/format.h>

#include <utility>

namespace kv {
namespace {

constexpr absl::Duration kTickInterval = absl::Seconds(1);
constexpr absl::Duration kLeaderlessWarningDelay = absl::Seconds(10);

// Returns the request with which the process `self` identifies itself to other members.
kvd::internal::MemberRequest MemberRequestFrom(const cluster::NodeStatus& self) {
  kvd::internal::MemberRequest request;
  request.set_member_id(self.member_id());
  request.set_node_uuid(self.node_uuid());
  request.set_boot_epoch(self.boot_epoch());
  return request;
}

}  // namespace

Membership::Membership(NodeContext& context, const MembershipOptions& options, DataDirectory& disk,
                       Replica& replica, KvStateMachine& machine, const cluster::NodeStatus& self)
    : context_(context),
      options_(options),
      disk_(disk),
      replica_(replica),
      leadership_(context, options, replica, machine),
      leader_requests_(context, options, replica, machine, leadership_, self),
      publisher_(context, disk, replica, options.reconciler.limit()),
      stale_disk_(context, disk, replica),
      removal_(context, disk, replica, machine, MemberRequestFrom(self)),
      restart_lock_(context, replica, machine, leader_requests_, removal_, MemberRequestFrom(self)),
      marker_(context, disk, replica) {}

void Membership::Start(cluster::Unconfirmed unconfirmed, std::function<void(absl::Status)> formed,
                       std::function<void(uint64_t)> superseded) {
  leader_requests_.Start([this] { return marker_.formed(); });
  removal_.Start(superseded);
  context_.StartNow(TickPeriodically());
  marker_.Start(std::move(formed), std::move(superseded));
  stale_disk_.Start(std::move(unconfirmed));
}

Task<> Membership::TickPeriodically() {
  while (true) {
    co_await context_.Sleep(kTickInterval);
    const ReplicaStatus status = replica_.Status();
    if (status.core.removed) {
      disk_.RetireAsRemoved();
      co_return absl::OkStatus();
    }
    const raft::Members& members = status.core.members;
    publisher_.Publish(status.core);
    if (!publisher_.publishing()) leadership_.Tick();
    publisher_.ReuseAddresses(members);
    restart_lock_.Tick();
    removal_.Tick(status);
    LogMissingLeader(status);
    stale_disk_.Tick(status);
    if (members.IsVoter(replica_.id()) || IsStandby(members, replica_.id()))
      disk_.RemoveOldCopies();
  }
}

void Membership::LogMissingLeader(const ReplicaStatus& status) {
  if (status.leaderless < kLeaderlessWarningDelay) return;
  if (!leaderless_log_limit_.Allow(context_.runtime.Uptime())) return;
  context_.Warn(
      fmt::format("no leader for {} s; quorum needs {}", absl::ToInt64Seconds(status.leaderless),
                  cluster::DescribeQuorum(options_.reconciler.pod_prefix, status.core.members)));
}

}  // namespace kv
