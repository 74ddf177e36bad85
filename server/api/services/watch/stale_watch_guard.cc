#include "server/api/services/watch/stale_watch_guard.h"

#include <spdlog/spdlog.h>

#include <algorithm>

#include "server/replica/replica.h"

namespace kv::api {
namespace {

constexpr absl::Duration kStaleCheckInterval = absl::Seconds(1);

}  // namespace

StaleWatchGuard::StaleWatchGuard(Runtime& runtime, Replica& replica, WaitingCalls& waiting,
                                 absl::Duration lag_max)
    : runtime_(runtime),
      replica_(replica),
      waiting_(waiting),
      lag_max_(lag_max),
      actor_(runtime, "stale-watches") {}

Task<> StaleWatchGuard::Guard() {
  const auto decide = [this](const ReadResult& read) {
    // kUnknown means that the read timed out although there is a leader.
    if (read.error == ReplicaError::kUnknown && IsSlowerThanAnotherVoter()) EndCalls();
  };
  while (true) {
    co_await actor_.Sleep(kStaleCheckInterval);
    // Don't await the read, which may take longer than the interval.
    if (IsSlowerThanAnotherVoter()) replica_.Read(lag_max_, OnLoop(actor_.handle(), decide));
  }
}

// One healthy voter is enough to serve watches, whereas /readyz asks for a healthy quorum.
bool StaleWatchGuard::IsSlowerThanAnotherVoter() const {
  const ReplicaStatus status = replica_.Status();
  if (status.health_stats == nullptr) return false;
  const HealthStatsByMember& all = status.health_stats->members;
  const raft::Members& members = status.core.members;
  if (!all.at(replica_.id()).slow) return false;
  return std::ranges::any_of(all, [&](const auto& other) {
    const auto& [id, stats] = other;
    return members.IsVoter(id) && stats.available && !stats.slow && !FindSlowness(id, all, members);
  });
}

void StaleWatchGuard::EndCalls() {
  const size_t ended = waiting_.EndStale(absl::UnavailableError(
      "this member has fallen behind the cluster and misses new changes; use another member"));
  if (ended == 0 || !log_limit_.Allow(runtime_.Uptime())) return;
  spdlog::warn(
      "ended {} watch streams and lock requests so that their clients move to another member, "
      "because this member is more than {} behind the cluster; check its disk",
      ended, absl::FormatDuration(lag_max_));
}

}  // namespace kv::api
