#include "server/kv/lessor.h"

#include <algorithm>

#include "base/coverage.h"
#include "server/kv/ttl_leases.h"

namespace kv {
namespace {

// A lease is checkpointed whenever it has gone unrenewed for TTL / 2, clamped to these bounds. The
// minimum keeps abandoned leases from filling the log.
constexpr absl::Duration kMinCheckpointInterval = absl::Seconds(5);
constexpr absl::Duration kMaxCheckpointInterval = absl::Minutes(5);
// The speeds of two clocks are assumed to differ by less than 1 / kClockAccuracy.
constexpr int64_t kClockAccuracy = 200;

absl::Duration CheckpointInterval(const Lease& lease) {
  return std::clamp(absl::Seconds(lease.ttl) / 2, kMinCheckpointInterval, kMaxCheckpointInterval);
}

int64_t CeilSeconds(absl::Duration time) {
  return absl::ToInt64Seconds(absl::Ceil(time, absl::Seconds(1)));
}

// The inverse of WithDriftMargin: removes the margin for clock drift from `wait`.
absl::Duration WithoutDriftMargin(absl::Duration wait) {
  return wait * kClockAccuracy / (kClockAccuracy + 1);
}

}  // namespace

absl::Duration WithDriftMargin(absl::Duration time) { return time + time / kClockAccuracy; }

int64_t LeaseTtlMin(absl::Duration election_timeout) {
  return std::max<int64_t>(CeilSeconds(election_timeout * 3 / 2), 1);
}

void Lessor::Begin(const std::vector<Lease>& leases, absl::Duration now) {
  Clear();
  for (const Lease& lease : leases) {
    Granted(lease, now);
    if (lease.ended()) continue;
    Entry& entry = leases_.at(lease.id);
    int64_t left = entry.checkpoints_taken > 0 ? lease.remaining : lease.ttl;
    if (IsOpenTtlLease(lease)) left = 0;  // Its window might be almost over, so close it.
    // Add an election timeout, because the log may lag the old leader's renewals by that much.
    SetDeadline(entry, absl::Seconds(left) + election_timeout_, now);
  }
}

void Lessor::Clear() {
  leases_.clear();
  deadlines_.clear();
  checkpoint_schedule_.clear();
}

void Lessor::Granted(const Lease& lease, absl::Duration now) {
  if (const auto at = leases_.find(lease.id); at != leases_.end()) {
    if (at->second.lease.granted == lease.granted) return;
    Unschedule(at->second);
  }
  Entry& entry = leases_[lease.id] = {.lease = lease};
  // If the log already has a checkpoint for this lease, the next renewal must clear it.
  if (lease.remaining > 0 && lease.remaining < lease.ttl) entry.checkpoints_taken = 1;
  if (IsOpenTtlLease(lease)) return SetDeadline(entry, TtlWindow(lease.ttl), now);
  SetDeadline(entry, absl::Seconds(lease.ended() ? 0 : lease.ttl), now);
}

void Lessor::Ended(int64_t id) {
  const auto at = leases_.find(id);
  if (at == leases_.end()) return;
  Unschedule(at->second);
  leases_.erase(at);
}

void Lessor::ExpireNow(const Lease& lease, absl::Duration now) {
  const auto at = leases_.find(lease.id);
  if (at == leases_.end() || at->second.lease.granted != lease.granted) return;
  at->second.lease = lease;
  if (!at->second.expiring) SetDeadline(at->second, absl::ZeroDuration(), now);
}

std::optional<Lessor::Renewal> Lessor::Renew(int64_t id, absl::Duration now) {
  const auto at = leases_.find(id);
  if (at == leases_.end()) return std::nullopt;
  Entry& entry = at->second;
  // Clients can't extend a lease that kvd made for keys with a TTL, so just report the time left.
  if (IsTtlLease(entry.lease)) {
    const std::optional<int64_t> left = SecondsLeft(id, now);
    if (!left) return std::nullopt;
    return Renewal{.ttl = *left, .clears = std::nullopt};
  }
  if (entry.expiring || entry.deadline <= now) return std::nullopt;
  Renewal renewal{.ttl = entry.lease.ttl, .clears = std::nullopt};
  if (entry.checkpoints_taken > entry.checkpoints_cleared) {
    renewal.clears = entry.lease;
    renewal.clears->remaining = 0;
    renewal.ttl_until_cleared = entry.lease.remaining;
    renewal.after = entry.checkpoints_taken;
  }
  SetDeadline(entry, absl::Seconds(entry.lease.ttl), now);
  return renewal;
}

void Lessor::Cleared(const Lease& lease, uint64_t after) {
  const auto at = leases_.find(lease.id);
  if (at == leases_.end() || at->second.lease.granted != lease.granted) return;
  at->second.checkpoints_cleared = std::max(at->second.checkpoints_cleared, after);
}

std::optional<int64_t> Lessor::SecondsLeft(int64_t id, absl::Duration now, uint64_t as_of) const {
  const auto at = leases_.find(id);
  if (at == leases_.end() || IsGrantedAfter(at->second.lease, as_of)) return std::nullopt;
  if (IsOpenTtlLease(at->second.lease)) return at->second.lease.ttl;
  if (at->second.expiring || at->second.deadline <= now) return std::nullopt;
  return absl::ToInt64Seconds(WithoutDriftMargin(at->second.deadline - now));
}

std::vector<int64_t> Lessor::InOrder() const {
  std::vector<int64_t> ids;
  ids.reserve(leases_.size());
  std::set<int64_t> ended;
  for (const auto& [id, entry] : leases_) {
    if (entry.expiring) ids.push_back(id);
    if (entry.lease.ended()) ended.insert(id);
  }
  for (const auto& [deadline, id] : deadlines_) ids.push_back(id);
  std::erase_if(ids, [&ended](int64_t id) { return ended.contains(id); });
  return ids;
}

std::vector<Lease> Lessor::TakeExpired(absl::Duration now, size_t max) {
  std::vector<Lease> expired;
  while (expired.size() < max && !deadlines_.empty() && deadlines_.begin()->first <= now) {
    Entry& entry = leases_.at(deadlines_.begin()->second);
    Unschedule(entry);
    entry.next_checkpoint = absl::InfiniteDuration();
    entry.expiring = true;
    expired.push_back(entry.lease);
  }
  return expired;
}

void Lessor::Retry(const std::vector<Lease>& expired, absl::Duration now) {
  for (const Lease& lease : expired) {
    const auto at = leases_.find(lease.id);
    if (at == leases_.end() || at->second.lease.granted != lease.granted) continue;
    if (!at->second.expiring) continue;
    at->second.expiring = false;
    at->second.deadline = now;
    deadlines_.emplace(now, lease.id);
  }
}

std::vector<Lessor::Deadline> Lessor::TtlDeadlines() const {
  std::vector<Deadline> deadlines;
  for (const auto& [id, entry] : leases_) {
    if (IsTtlLease(entry.lease)) deadlines.push_back({id, entry.lease.granted, entry.deadline});
  }
  return deadlines;
}

void Lessor::AdoptTtlDeadlines(const std::vector<Deadline>& deadlines, absl::Duration now) {
  for (const Deadline& deadline : deadlines) {
    const auto at = leases_.find(deadline.id);
    if (at == leases_.end()) continue;
    Entry& entry = at->second;
    // Closing a TTL lease changes `granted`, so the end of its window is never taken for its
    // expiry.
    if (entry.lease.granted != deadline.granted || !IsTtlLease(entry.lease)) continue;
    if (entry.expiring || entry.deadline <= deadline.at) continue;
    COVER("lease.ttl_deadline_adopted");
    MoveDeadline(entry, deadline.at, now);
  }
}

std::vector<Lease> Lessor::TakeCheckpoints(absl::Duration now, size_t max) {
  std::vector<Lease> due;
  while (due.size() < max && !checkpoint_schedule_.empty() &&
         checkpoint_schedule_.begin()->first <= now) {
    Entry& entry = leases_.at(checkpoint_schedule_.begin()->second);
    Lease lease = entry.lease;
    // Round up, so that a new leader never expires the lease early.
    lease.remaining = CeilSeconds(WithoutDriftMargin(entry.deadline - now));
    ScheduleCheckpoint(entry, now);
    if (lease.remaining <= 0 || lease.remaining >= lease.ttl) continue;
    COVER("lease.checkpoint");
    // Remember the lowest checkpoint that no renewal has cleared yet.
    if (entry.checkpoints_taken == entry.checkpoints_cleared ||
        lease.remaining < entry.lease.remaining) {
      entry.lease.remaining = lease.remaining;
    }
    ++entry.checkpoints_taken;
    due.push_back(lease);
  }
  return due;
}

void Lessor::SetDeadline(Entry& entry, absl::Duration left, absl::Duration now) {
  MoveDeadline(entry, now + WithDriftMargin(left), now);
}

void Lessor::MoveDeadline(Entry& entry, absl::Duration deadline, absl::Duration now) {
  deadlines_.erase({entry.deadline, entry.lease.id});
  entry.deadline = deadline;
  deadlines_.emplace(entry.deadline, entry.lease.id);
  ScheduleCheckpoint(entry, now);
}

void Lessor::ScheduleCheckpoint(Entry& entry, absl::Duration now) {
  checkpoint_schedule_.erase({entry.next_checkpoint, entry.lease.id});
  entry.next_checkpoint = now + CheckpointInterval(entry.lease);
  // Skip the checkpoint if the lease expires first. Never checkpoint an open TTL lease
  // (ttl_leases.h): that would mark it as closed, with only the rest of its short window to live.
  if (entry.next_checkpoint >= entry.deadline || IsOpenTtlLease(entry.lease)) {
    entry.next_checkpoint = absl::InfiniteDuration();
  } else {
    checkpoint_schedule_.emplace(entry.next_checkpoint, entry.lease.id);
  }
}

void Lessor::Unschedule(const Entry& entry) {
  deadlines_.erase({entry.deadline, entry.lease.id});
  checkpoint_schedule_.erase({entry.next_checkpoint, entry.lease.id});
}

}  // namespace kv
