// The deadlines of all leases, on the leader. Does not read a clock; callers pass the time.
//
// Only the leader has deadlines. The log contains the granted TTL and, for long leases, the time
// left at the latest checkpoint. A new leader gives every lease that time plus an election timeout.
// So a change of leader never expires a lease early, and long leases do not restart from their full
// TTL each time.
//
// The leader waits TTL * 1.005, so a lease never expires early if the clock drift between leader
// and client is at most 0.5 % (server/README.md, "Leases"). With more drift, a lease that is not
// renewed expires early by the excess. Data, and leases renewed in time, do not depend on clocks.
//
// Times are those of Runtime::Uptime. Not thread-safe; LeaseManager owns it.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <utility>
#include <vector>

#include "absl/time/time.h"
#include "storage/mvcc/mvcc.h"

namespace kv {

// Returns `time` plus a margin of 0.5 % for clock drift.
absl::Duration Stretched(absl::Duration time);
// The smallest TTL that is granted, in seconds: 3/2 election timeouts, as in etcd.
int64_t LeaseTtlMin(absl::Duration election_timeout);

class Lessor {
 public:
  explicit Lessor(absl::Duration election_timeout) : election_timeout_(election_timeout) {}

  // Loads a new leader's leases. Each gets its checkpointed time left plus an election timeout,
  // except that those which have ended are due at once.
  void Begin(const std::vector<Lease>& leases, absl::Duration now);
  void Clear();
  bool empty() const { return leases_.empty(); }

  // These two functions report changes from the log. A newly granted lease has its full TTL.
  // Granted ignores a grant that it knows already.
  void Granted(const Lease& lease, absl::Duration now);
  void Ended(int64_t id);
  void ExpireNow(const Lease& lease, absl::Duration now);

  // Renew resets the lease to its full TTL. Returns nothing if the lease is missing or expired. If
  // `clears` is set, commit that checkpoint before answering the client. Otherwise a new leader
  // would start from an older checkpoint and expire the lease early.
  struct Renewal {
    int64_t ttl = 0;
    std::optional<Lease> clears;    // A checkpoint with the full TTL.
    int64_t ttl_until_cleared = 0;  // The least time that a new leader would give without it.
    uint64_t after = 0;             // The value to pass to Cleared.
  };
  std::optional<Renewal> Renew(int64_t id, absl::Duration now);
  // Reports that Renewal::clears is in the log, after all earlier checkpoints of the lease.
  void Cleared(const Lease& lease, uint64_t after);
  // Returns the seconds that the lease certainly has left, or nothing if it is missing or expired.
  std::optional<int64_t> SecondsLeft(int64_t id, absl::Duration now) const;
  // All ids ordered by remaining time, including overdue leases but not those that have ended.
  std::vector<int64_t> InOrder() const;

  // Returns up to `max` expired leases, earliest deadline first. They can no longer be renewed. If
  // the expiry command fails to delete them, call Retry so that they are returned again.
  std::vector<Lease> TakeExpired(absl::Duration now, size_t max);
  void Retry(const std::vector<Lease>& expired, absl::Duration now);

  // Returns up to `max` leases that need a checkpoint. A failed checkpoint needs no retry: the next
  // one follows at its regular time.
  std::vector<Lease> TakeCheckpoints(absl::Duration now, size_t max);

 private:
  using Times = std::set<std::pair<absl::Duration, int64_t>>;
  struct Entry {
    Lease lease;  // `remaining` is that of the lowest checkpoint that is not cleared.
    // The time of expiry, with the clock margin. It is in ends_ unless `taken` is set.
    absl::Duration ends = absl::ZeroDuration();
    absl::Duration checkpoint = absl::InfiniteDuration();  // It is in checkpoints_ if finite.
    bool taken = false;                                    // TakeExpired has returned the lease.
    uint64_t checkpoints = 0;  // Number of checkpoints with less than the full TTL.
    uint64_t cleared = 0;      // How many of `checkpoints` a renewal has overwritten in the log.
  };
  void Set(Entry& entry, absl::Duration left, absl::Duration now);
  void ScheduleCheckpoint(Entry& entry, absl::Duration now);
  void Forget(const Entry& entry);

  const absl::Duration election_timeout_;
  std::map<int64_t, Entry> leases_;
  Times ends_;
  Times checkpoints_;
};

}  // namespace kv
