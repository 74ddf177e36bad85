// Ends this member's watches, election observers and lock waits with UNAVAILABLE while it can't
// apply committed entries, for example because its disk hangs. Their clients would otherwise wait
// for changes that never arrive, although another member could serve them.
//
// A linearizable read decides whether the member is stale, because it completes only once all
// committed entries are applied. So a slow disk alone ends nothing. Neither does a lag that all
// voters share, since clients would then reconnect in a loop. New calls are not rejected but ended
// by the next check, which limits a client that knows no other member to one attempt per second.
#pragma once

#include "absl/time/time.h"
#include "base/log_limit.h"
#include "base/runtime/actor.h"
#include "base/runtime/runtime.h"
#include "server/api/services/common/waiting_calls.h"

namespace kv {
class Replica;
}

namespace kv::api {

class StaleWatchGuard {
 public:
  // `lag_max` is how long the member may take to catch up before it counts as stale.
  StaleWatchGuard(Runtime& runtime, Replica& replica, WaitingCalls& waiting,
                  absl::Duration lag_max);

  void Start() { actor_.Spawn(Guard()); }
  void Stop() { actor_.Stop(); }  // Blocks until no check is running. Idempotent.

 private:
  Task<> Guard();
  bool IsSlowerThanAnotherVoter() const;
  void EndCalls();

  Runtime& runtime_;
  Replica& replica_;
  WaitingCalls& waiting_;
  const absl::Duration lag_max_;
  LogLimit log_limit_{.interval = absl::Minutes(1)};  // Only the loop uses it.
  // Not the services loop, which measures the disk and so can hang along with it.
  Actor actor_;
};

}  // namespace kv::api
