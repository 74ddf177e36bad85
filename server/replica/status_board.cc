#include "server/replica/status_board.h"

#include <algorithm>
#include <utility>

namespace kv {

StatusBoard::StatusBoard(const raft::Core& core, absl::Duration now)
    : leaderless_since_(absl::ToInt64Nanoseconds(now)) {
  PublishCore(core.status(), now);
  PublishLog(core);
}

void StatusBoard::PublishCore(const raft::CoreStatus& core, absl::Duration now) {
  term_.store(core.term, std::memory_order_relaxed);
  if (leader_.exchange(core.leader, std::memory_order_relaxed) != core.leader) {
    leaderless_since_.store(core.leader == 0 ? absl::ToInt64Nanoseconds(now) : -1);
  }
  MutexLock lock(mutex_);
  status_.core = core;
}

void StatusBoard::PublishLog(const raft::Core& core) {
  MutexLock lock(mutex_);
  status_.commit = core.commit();
  status_.last = core.log().last();
  status_.stable_index = core.log().stable();
  status_.log_entries = core.log().last_index() - core.log().base().index;
  status_.log_bytes = core.log().bytes();
}

void StatusBoard::PublishFollowers(const raft::Core& core) {
  std::vector<raft::FollowerStatus> followers = core.Followers();
  MutexLock lock(mutex_);
  status_.followers = std::move(followers);
  status_.followers_commit = core.commit();
}

void StatusBoard::PublishHealthStats(ClusterHealthStats health_stats) {
  MutexLock lock(mutex_);
  status_.health_stats = std::make_shared<const ClusterHealthStats>(std::move(health_stats));
}

void StatusBoard::PublishClockOrigin(absl::Time origin) {
  clock_origin_.store(absl::ToUnixMicros(origin));
}

std::optional<absl::Time> StatusBoard::ClusterTime(absl::Duration now) const {
  const int64_t origin = clock_origin_.load();
  if (origin == kNoOrigin) return std::nullopt;
  return absl::FromUnixMicros(origin) + now;
}

void StatusBoard::PublishDisk(DiskSpace disk) {
  MutexLock lock(mutex_);
  disk_ = disk;
}

std::optional<DiskSpace> StatusBoard::disk() const {
  MutexLock lock(mutex_);
  return disk_;
}

void StatusBoard::PublishTransfer(LeaderTransfer transfer) {
  MutexLock lock(mutex_);
  status_.last_transfer = std::make_shared<const LeaderTransfer>(std::move(transfer));
}

ReplicaStatus StatusBoard::Get() const {
  MutexLock lock(mutex_);
  return status_;
}

Index StatusBoard::AcknowledgedBy(MemberId member) const {
  MutexLock lock(mutex_);
  // Cap the match index at the commit index that was saved together with `followers`. A newer
  // commit index might cover another leader's entries, which the match index says nothing about.
  const auto follower = std::ranges::find(status_.followers, member, &raft::FollowerStatus::id);
  return follower == status_.followers.end() ? 0
                                             : std::min(follower->match, status_.followers_commit);
}

absl::Duration StatusBoard::leaderless(absl::Duration now) const {
  const int64_t since = leaderless_since_.load();
  const bool has_leader = since < 0;
  return has_leader ? absl::ZeroDuration() : now - absl::Nanoseconds(since);
}

}  // namespace kv
