// Decides which member may stop for a restart. A member that receives SIGTERM asks the leader for a
// permit. The leader grants one at a time, and only if the other members still have a majority.
//
// The permit is an entry in the log, so the next leader knows it. A member returns its permit after
// the restart, once it has caught up. The leader revokes a permit that it has seen for a minute, or
// whose member was removed. Pure.
#pragma once

#include <map>
#include <optional>
#include <string>

#include "absl/time/time.h"
#include "server/kv/maintenance.h"
#include "server/member/cluster/slots.h"

namespace kv::cluster {

// Each leader creates a new instance when it is elected.
class Permits {
 public:
  struct Facts {
    absl::Duration now;  // The uptime of the process.
    raft::Members members;
    MemberActivities activities;
    std::optional<StopPermit> held;  // The current permit in the log.
  };
  enum class Verdict {
    kWait,
    kGranted,  // Granted without an entry in the log.
    kRecord,   // Granted once the permit is committed to the log.
  };
  struct Decision {
    Verdict verdict = Verdict::kWait;
    std::string reason{};  // Why the member must wait.
  };

  Decision DecidePermit(const StopPermit& wanted, const Facts& facts);
  // Returns a permit that the leader must revoke. Called about once a second.
  std::optional<StopPermit> Overdue(const Facts& facts);

 private:
  struct Request {
    bool unknown_reason = false;
    absl::Duration at;
  };
  struct Tracked {
    StopPermit permit;
    absl::Duration since;
  };

  bool AllStopForUnknownReason(const Facts& facts) const;
  void Update(const Facts& facts);

  std::map<MemberId, Request> requests_;
  std::optional<Tracked> tracked_;  // The permit in the log, and when this leader first saw it.
};

}  // namespace kv::cluster
