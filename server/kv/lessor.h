// Lessor tracks lease deadlines on the leader. It never reads a clock; callers pass in the time.
//
// Deadlines are not replicated. The log holds only the granted TTL and, for a lease that hasn't
// been renewed for a while, a checkpoint of its remaining time. A new leader gives every lease that
// time plus an election timeout, so a failover neither expires a lease early nor resets a long
// lease to its full TTL.
//
// The leader waits 0.5% longer than the TTL to allow for clock drift between itself and the client.
// Quartz clocks differ by less than 0.02%, and the leader's clock is exempt from slewing, which can
// reach 8% with chrony. With excess drift, an unrenewed lease expires early, so two lock holders
// may overlap. Data, and leases that are renewed in time, don't depend on clocks.
//
// Keys with a TTL share "TTL leases" (ttl_leases.h). Such a lease is first open to new keys for a
// short window, and while it is open, its deadline is the end of that window. Nobody can renew a
// TTL lease, so any leader's deadline for it is safe. A leader that transfers its leadership
// therefore hands those deadlines to its successor, outside the log.
//
// All times come from LeaseManager::LessorTime. Not thread-safe; owned by LeaseManager.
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

// Returns `time` plus the 0.5% margin for clock drift.
absl::Duration WithDriftMargin(absl::Duration time);
// The smallest TTL that is granted, in seconds: 1.5 election timeouts, as in etcd.
int64_t LeaseTtlMin(absl::Duration election_timeout);

class Lessor {
 public:
  explicit Lessor(absl::Duration election_timeout) : election_timeout_(election_timeout) {}

  // Loads the leases on a new leader. Each gets its checkpointed time (or full TTL) plus an
  // election timeout, except that a partly deleted lease (Lease::ended) expires immediately.
  void Begin(const std::vector<Lease>& leases, absl::Duration now);
  void Clear();
  bool empty() const { return leases_.empty(); }

  // These functions report lease changes from the log. Granted starts a lease at its full TTL, and
  // ignores a grant that it has already seen.
  void Granted(const Lease& lease, absl::Duration now);
  void Ended(int64_t id);
  void ExpireNow(const Lease& lease, absl::Duration now);

  // Renew resets the lease to its full TTL, or returns nullopt if the lease is missing or expired.
  // If the result has `clears`, the caller must commit that checkpoint before answering the client,
  // or a new leader would start from an older checkpoint and expire the lease early. For a TTL
  // lease (ttl_leases.h), Renew changes nothing and returns the time left.
  struct Renewal {
    int64_t ttl = 0;
    std::optional<Lease> clears;    // The checkpoint that restores the full TTL.
    int64_t ttl_until_cleared = 0;  // The TTL a new leader would honor until `clears` commits.
    uint64_t after = 0;             // How many checkpoints `clears` overrides; see Cleared.
  };
  std::optional<Renewal> Renew(int64_t id, absl::Duration now);
  // Call this with a Renewal's `clears` and `after` once `clears` is committed. It must follow all
  // earlier checkpoints of the lease in the log.
  void Cleared(const Lease& lease, uint64_t after);
  // Returns a lower bound on the seconds left, or nullopt if the lease is missing, has expired, or
  // was granted after the log index `as_of`.
  std::optional<int64_t> SecondsLeft(int64_t id, absl::Duration now,
                                     uint64_t as_of = UINT64_MAX) const;
  // Returns the lease IDs ordered by remaining time. Includes overdue leases, but omits partly
  // deleted ones (Lease::ended).
  std::vector<int64_t> InOrder() const;

  // Returns up to `max` expired leases, earliest deadline first. They can no longer be renewed. If
  // the expiry command fails to delete them, call Retry so that they are returned again.
  std::vector<Lease> TakeExpired(absl::Duration now, size_t max);
  void Retry(const std::vector<Lease>& expired, absl::Duration now);

  struct Deadline {
    int64_t id = 0;
    uint64_t granted = 0;  // Lease::granted
    absl::Duration at;
  };
  // Returns the deadlines of all TTL leases, including overdue ones, from the shortest TTL on.
  std::vector<Deadline> TtlDeadlines() const;
  // Adopts an earlier leader's deadlines of TTL leases, wherever they are sooner than this one's.
  void AdoptTtlDeadlines(const std::vector<Deadline>& deadlines, absl::Duration now);

  // Returns up to `max` leases that need a checkpoint. A failed checkpoint needs no retry: the next
  // one follows at its regular time.
  std::vector<Lease> TakeCheckpoints(absl::Duration now, size_t max);

 private:
  using Times = std::set<std::pair<absl::Duration, int64_t>>;
  struct Entry {
    Lease lease;  // `remaining` holds the lowest checkpoint that hasn't been cleared.
    // The deadline, including the drift margin. Listed in deadlines_ unless `expiring` is set.
    absl::Duration deadline = absl::ZeroDuration();
    // When the next checkpoint is due. Listed in checkpoint_schedule_ if finite.
    absl::Duration next_checkpoint = absl::InfiniteDuration();
    bool expiring = false;             // TakeExpired has returned the lease.
    uint64_t checkpoints_taken = 0;    // The number of checkpoints with less than the full TTL.
    uint64_t checkpoints_cleared = 0;  // How many of those a renewal has since cleared in the log.
  };
  void SetDeadline(Entry& entry, absl::Duration left, absl::Duration now);
  void MoveDeadline(Entry& entry, absl::Duration deadline, absl::Duration now);
  void ScheduleCheckpoint(Entry& entry, absl::Duration now);
  void Unschedule(const Entry& entry);

  const absl::Duration election_timeout_;
  std::map<int64_t, Entry> leases_;
  Times deadlines_;
  Times checkpoint_schedule_;
};

}  // namespace kv
