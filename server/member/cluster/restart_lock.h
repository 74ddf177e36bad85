// The restart lock makes members restart one at a time. A member that receives SIGTERM requests the
// lock from the leader, which grants it only if the remaining voters still form a majority.
//
// The lock is stored in the Raft log, so it survives a leader change. The member releases it once
// it has restarted and caught up. The leader revokes a lock that it has seen held for a minute, or
// whose holder was removed. This class only makes the decisions and performs no I/O.
#pragma once

#include <map>
#include <optional>
#include <string>

#include "absl/time/time.h"
#include "server/kv/maintenance.h"
#include "server/member/cluster/membership_rules.h"

namespace kv::cluster {

// Each leader creates a new instance when it is elected.
class RestartLockManager {
 public:
  struct Facts {
    absl::Duration now;  // The uptime of the process.
    raft::Members members;
    MemberActivities activities;
    std::optional<RestartLock> held;  // The current lock, according to the log.
  };
  enum class Verdict {
    kWait,
    kGranted,  // Granted without an entry in the log.
    kRecord,   // Granted once the lock is committed to the log.
  };
  struct Decision {
    Verdict verdict = Verdict::kWait;
    std::string reason{};  // Why the member must wait.
  };

  Decision DecideRequest(const RestartLock& wanted, const Facts& facts);
  // Returns the lock if the leader must revoke it. Called about once a second.
  std::optional<RestartLock> Overdue(const Facts& facts);

 private:
  struct Request {
    bool unknown_reason = false;
    absl::Duration at;
  };
  struct Tracked {
    RestartLock lock;
    absl::Duration since;
  };

  bool AllStopForUnknownReason(const Facts& facts) const;
  void Update(const Facts& facts);

  std::map<MemberId, Request> requests_;
  std::optional<Tracked> tracked_;  // The current lock, and when this leader first saw it.
};

}  // namespace kv::cluster
