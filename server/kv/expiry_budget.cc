#include "server/kv/expiry_budget.h"

#include <spdlog/spdlog.h>

#include <algorithm>
#include <functional>

#include "server/kv/lease_commands.h"
#include "server/kv/ttl_leases.h"
#include "server/replica/status_board.h"

namespace kv {
namespace {

// Expiry can't use up this much space before the members' disk reports show it.
constexpr uint64_t kPlentyOfSpace = uint64_t{2} << 30;
// After the leader has applied a write, the other members apply it, measure their disks and report
// the result within this time.
constexpr absl::Duration kDiskReportDelay = absl::Seconds(4);
// The free space that expiry leaves for the Raft log and for compactions.
constexpr uint64_t kExpiryReserve = uint64_t{12} << 20;
// Up to kSmallExpiry bytes per kDiskReportDelay may go further, so that locks are still released.
constexpr uint64_t kSmallExpiry = uint64_t{64} << 10;
constexpr uint64_t kSmallExpiryReserve = uint64_t{4} << 20;
// Bounds how long one call of Reserve holds up lease renewals.
constexpr size_t kExpiryKeysReadMax = 32'768;

uint64_t Excess(uint64_t bytes, uint64_t over) { return bytes - std::min(bytes, over); }

// Returns the free space that a quorum of the voters has. If too few of them have reported their
// disks, returns the smallest report.
std::optional<uint64_t> FreeOnQuorum(const ReplicaStatus& status) {
  if (status.health_stats == nullptr) return std::nullopt;
  const raft::Members& members = status.core.members;
  std::vector<uint64_t> free;
  for (const auto& [id, stats] : status.health_stats->members) {
    if (stats.disk && members.IsVoter(id)) free.push_back(stats.disk->free);
  }
  if (free.empty()) return std::nullopt;
  std::ranges::sort(free, std::greater<>());
  return free[std::min(members.voters.size() / 2, free.size() - 1)];
}

// Estimates the bytes that one command writes to expire `lease`, assuming that every value is the
// largest one that gets copied. Stops counting above `limit`, and adds to `keys_read`.
uint64_t BytesToExpire(const View& view, const Lease& lease, uint64_t limit, size_t& keys_read) {
  constexpr uint64_t kRowsOverhead = 64;
  constexpr uint64_t kCopiesOfKey = 4;
  uint64_t written = kRowsOverhead;
  uint64_t deleted = 0;  // As kLeaseDeletionBytesMax counts it.
  const auto add = [&](std::string_view key) {
    ++keys_read;
    written += kCopiesOfKey * key.size() + kOutOfLineBytesMin + kRowsOverhead;
    deleted += key.size() + kOutOfLineBytesMin + 1024;
    const bool enough = written > limit || deleted >= kLeaseDeletionBytesMax;
    return enough ? absl::CancelledError() : absl::OkStatus();
  };
  view.VisitAttached(lease.id, add).IgnoreError();  // The command runs into a read error too.
  return written;
}

}  // namespace

std::optional<uint64_t> ExpiryBudget::Allowance(const Mvcc& store, const ReplicaStatus& status,
                                                absl::Duration now) {
  while (!recent_.empty() && now - recent_.front().first > kDiskReportDelay) recent_.pop_front();
  const std::optional<uint64_t> reported = FreeOnQuorum(status);
  if (reported >= kPlentyOfSpace) return std::nullopt;
  const std::optional<uint64_t> own = store.database().FreeBytes();
  if (!own) return std::nullopt;
  const uint64_t free = reported.value_or(Excess(*own, store.database().UnflushedBytes()));
  // Deleting all keys would write at most twice their size.
  if (free >= std::min(kPlentyOfSpace, 2 * store.data_bytes() + kExpiryReserve)) {
    return std::nullopt;
  }
  uint64_t unreported = in_flight_bytes_;
  for (const auto& [time, bytes] : recent_) unreported += bytes;
  const uint64_t small = std::min(kSmallExpiry, Excess(free, kSmallExpiryReserve));
  return Excess(std::max(Excess(free, kExpiryReserve), small), unreported);
}

ExpiryBudget::Grant ExpiryBudget::Reserve(std::vector<Lease> expired, const Mvcc& store,
                                          const ReplicaStatus& status, absl::Duration now) {
  const std::optional<uint64_t> allowance = Allowance(store, status, now);
  if (!allowance) return {.admitted = std::move(expired), .deferred = {}};
  const View view = store.Latest();
  Grant grant;
  uint64_t left = *allowance;
  size_t keys_read = 0;
  for (Lease& lease : expired) {
    uint64_t bytes = 0;  // An open TTL lease is only closed, which deletes nothing.
    if (!IsOpenTtlLease(lease)) {
      const bool may_read = keys_read < kExpiryKeysReadMax;
      bytes = may_read ? BytesToExpire(view, lease, left, keys_read) : UINT64_MAX;
    }
    const bool fits = bytes <= left;
    if (fits) left -= bytes;
    (fits ? grant.admitted : grant.deferred).push_back(std::move(lease));
  }
  grant.bytes = *allowance - left;
  in_flight_bytes_ += grant.bytes;
  if (grant.admitted.empty() && log_limit_.Allow(now)) {
    spdlog::warn(
        "low disk space: delaying the deletion of expired keys, because deleting a key first "
        "copies it into the history; free some disk space on a quorum of the voters, or compact "
        "the history");
  }
  return grant;
}

void ExpiryBudget::Release(uint64_t bytes, absl::Duration now) {
  in_flight_bytes_ -= bytes;
  if (bytes > 0) recent_.emplace_back(now, bytes);
}

}  // namespace kv
