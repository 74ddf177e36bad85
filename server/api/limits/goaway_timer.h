// Decides when a slow or leaderless member sends GOAWAY to move its clients elsewhere. Does no I/O.
#pragma once

#include <cstdint>
#include <utility>

#include "absl/time/time.h"

namespace kv::api {

class GoAwayTimer {
 public:
  // Returns true once for each period of slowness, when the GOAWAY is due. Call about once a
  // second.
  bool Due(bool keeps_up, absl::Duration now) {
    if (std::exchange(keeps_up_, keeps_up) != keeps_up) since_ = now;
    if (keeps_up && now - since_ >= kRecovery) sent_ = false;
    return !keeps_up && now - since_ >= kDelay && !std::exchange(sent_, true);
  }

  // Like Due, for a member that has had no leader for `leaderless`. This GOAWAY is repeated,
  // because a client that reconnected to the same member could not write at all.
  bool DueWithoutLeader(absl::Duration leaderless) {
    const int64_t delays = leaderless / kDelay;
    return delays > std::exchange(leaderless_delays_, delays);
  }

 private:
  // Exceeds the 15 s that the readiness probe takes to remove the pod from the Kubernetes Service.
  // Any sooner, and clients could reconnect to this member.
  static constexpr absl::Duration kDelay = absl::Seconds(20);
  static constexpr absl::Duration kRecovery = absl::Minutes(1);

  bool keeps_up_ = true;
  bool sent_ = false;
  absl::Duration since_;
  int64_t leaderless_delays_ = 0;
};

}  // namespace kv::api
