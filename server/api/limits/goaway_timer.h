// Decides when a member that is slow, or has no leader, sends a GOAWAY to its clients. Pure.
#pragma once

#include <cstdint>
#include <utility>

#include "absl/time/time.h"

namespace kv::api {

class GoAwayTimer {
 public:
  // Call it about once a second. Returns true if the one GOAWAY of a slow member is due now.
  bool Due(bool keeps_up, absl::Duration now) {
    if (std::exchange(keeps_up_, keeps_up) != keeps_up) since_ = now;
    if (keeps_up && now - since_ >= kRecovery) sent_ = false;
    return !keeps_up && now - since_ >= kDelay && !std::exchange(sent_, true);
  }

  // The same for a member that has had no leader for `leaderless`. It repeats its GOAWAY, because a
  // client that was sent back to it could not write at all.
  bool DueWithoutLeader(absl::Duration leaderless) {
    const int64_t delays = leaderless / kDelay;
    return delays > std::exchange(leaderless_delays_, delays);
  }

 private:
  // The chart's probe takes 15 s to drop a pod from the Service. Until then, clients would return.
  static constexpr absl::Duration kDelay = absl::Seconds(20);
  static constexpr absl::Duration kRecovery = absl::Minutes(1);

  bool keeps_up_ = true;
  bool sent_ = false;
  absl::Duration since_;
  int64_t leaderless_delays_ = 0;
};

}  // namespace kv::api
