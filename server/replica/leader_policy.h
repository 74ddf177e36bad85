// LeaderPolicy decides every automatic leadership transfer: whether the leader steps down, and
// which voter succeeds it. docs/operate/high-availability.md describes the rules for operators.
//
// A transfer is either forced or voluntary. A forced transfer starts immediately and picks the best
// available voter, because the leader can't continue. A voluntary transfer replaces a working
// leader, so its cause must last for several seconds and the successor must be ready.
//
// Followers run the policy too. Each member publishes in its health statistics whether it is slow,
// whether it is in backoff (should not lead yet), and any cooldown (a pause in transfers under
// load), so that later leaders respect them. The class has no clock, thread or network, and is not
// thread-safe.
#pragma once

#include <map>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "server/raft/core.h"
#include "server/replica/health_stats.h"

namespace kv {

class LeaderPolicy {
 public:
  // The reasons for a transfer, most urgent first. All but the last two force a transfer.
  enum class Cause : uint8_t { kShutdown, kRemoval, kHungDisk, kCorruption, kSlow, kPriority };

  struct Facts {
    absl::Duration now{};
    raft::Members members{};
    HealthStatsByMember health_stats{};  // Includes this member.
    raft::Health health = raft::Health::kHealthy;
    bool shutting_down = false;

    // The remaining fields are set only on the leader.

    // The leader has committed an entry of its term, and no membership change is in progress.
    bool stable_leader = false;
    bool disk_hangs = false;  // The leader's disk has stopped completing writes.
    Index commit = 0;
    std::vector<raft::FollowerStatus> followers{};
    std::set<MemberId> up_to_date{};  // The followers that kept up during the last second.
    // If this member is about to be removed, the voters that may succeed it.
    std::set<MemberId> remaining{};
  };
  struct Transfer {
    MemberId to = 0;
    Cause cause = Cause::kPriority;
    std::string reason{};  // A clause that can follow "because".
    bool forced() const { return cause < Cause::kSlow; }
  };

  LeaderPolicy(MemberId self, absl::Duration election_timeout, absl::Duration now);

  // Updates the policy's state, and writes this member's slowness, backoff and cooldown to
  // `facts.health_stats`. Call it once a second.
  void Observe(Facts& facts);
  // Returns the transfer that is due now, if any. Call OnTransferBegun once it has started.
  std::optional<Transfer> Decide(const Facts& facts) const;
  void OnTransferBegun(const Transfer& transfer, absl::Duration now);
  // Reports that another member has replaced this one as leader. `failed` means that this member
  // lost an election or stepped down because its disk hung.
  void OnDeposed(bool failed, absl::Duration now);

  // Returns the other voter that is best suited to lead, or 0 if there is none.
  MemberId PreferredSuccessor(const Facts& facts) const;
  // Whether to ask the other members for a test sync, so that idle disks get a fresh measurement.
  bool wants_probes() const { return candidate_rounds_ > 0; }
  ClusterHealthStats Summarize(const Facts& facts) const;

 private:
  void ObserveSlowness(Facts& facts);
  void ObserveCooldown(Facts& facts);
  bool IsRoutineStall(const Slowness& stall, int rounds, const Facts& facts) const;

  // If this leader must step down, returns a transfer with the cause but no successor yet.
  std::optional<Transfer> ForcedCause(const Facts& facts) const;

  std::optional<Transfer> ForcedTransfer(const Facts& facts) const;

  std::optional<Transfer> VoluntaryTransfer(const Facts& facts) const;
  // Returns the best voluntary transfer, as if this member were the leader. With `ready_only`, the
  // successor must be able to take over right now.
  std::optional<Transfer> BestVoluntaryTransfer(const Facts& facts, bool ready_only) const;
  std::optional<Transfer> VoluntaryTransferTo(MemberId to, const Facts& facts) const;
  Slowness SlownessThatCaused(const Transfer& transfer) const;
  bool CanTakeOver(const Transfer& transfer, const Facts& facts) const;
  bool IsBlockedByLoad(const Transfer& transfer, const Facts& facts) const;

  const MemberId self_;
  const absl::Duration election_timeout_;

  Slowness slowness_;  // This member's slowness in the last round, excluding routine stalls.
  // A round is one call to Observe. Each counter counts the consecutive rounds in which:
  int slow_rounds_ = 0;       // this member was slow;
  int outlier_rounds_ = 0;    // it was also much slower than another voter;
  int hung_rounds_ = 0;       // its disk hung;
  int candidate_rounds_ = 0;  // another voter would have been a better leader.
  // Each other voter's peak disk delay and peak apply delay, decaying over time.
  std::map<std::pair<MemberId, SlowCause>, absl::Duration> peaks_;

  // Backoff: a member that failed as the leader must stay healthy for a while to lead again.
  int failures_ = 0;
  absl::Duration backoff_until_, forget_failure_at_;

  // Retries: each transfer attempt blocks writes until it ends, so attempts are spaced out.
  int attempts_ = 0;           // The number of voluntary transfers that this leader has started.
  Slowness attempt_slowness_;  // The slowness that caused the last attempt.
  absl::Duration retry_at_;
  Cause forced_cause_ = Cause::kShutdown;  // The cause of the last forced transfer.
  absl::Duration forced_retry_at_;

  // Cooldown: load follows the leader, so after one transfer under load, further ones are suspended
  // for a while.
  Slowness overload_;           // The slowness behind the transfer that began the cooldown.
  bool owns_cooldown_ = false;  // This member began the cooldown.
  absl::Duration loaded_until_, cooldown_until_;
};

// Returns the name of a member, or its id if it has none.
std::string MemberDisplayName(const raft::Members& members, MemberId id);

}  // namespace kv
