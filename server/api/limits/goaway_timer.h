// Decides when a slow or leaderless member sends GOAWAY to move its clients elsewhere. Does no I/O.
#pragma once

#include <cstdint>

#include "absl/time/time.h"

namespace kv::api {

class GoAwayTimer {
 public:
  // Returns true when a GOAWAY is due, which is once the member has been slow for kGoAwayDelay. It
  // must then keep up for kRearmDelay before another one can be due. Call it about once a second.
  bool Due(bool keeps_up, absl::Duration now) {
    if (keeps_up_ != keeps_up) {
      keeps_up_ = keeps_up;
      last_change_at_ = now;
    }
    if (keeps_up && now - last_change_at_ >= kRearmDelay) sent_ = false;
    if (keeps_up || sent_ || now - last_change_at_ < kGoAwayDelay) return false;
    sent_ = true;
    return true;
  }

  // Like Due, but for a member without a leader; `leaderless` is how long it has had none. This
  // GOAWAY is repeated, because a client that reconnects to the same member still can't write.
  bool DueWithoutLeader(absl::Duration leaderless) {
    const int64_t delays = leaderless / kGoAwayDelay;
    const bool is_due = delays > leaderless_delays_;
    leaderless_delays_ = delays;
    return is_due;
  }

 private:
  // The readiness probe takes 15 s to remove the pod from the Kubernetes Service. The delay must be
  // longer, or clients could reconnect to this member.
  static constexpr absl::Duration kGoAwayDelay = absl::Seconds(20);
  static constexpr absl::Duration kRearmDelay = absl::Minutes(1);

  bool keeps_up_ = true;
  bool sent_ = false;
  absl::Duration last_change_at_;
  int64_t leaderless_delays_ = 0;
};

}  // namespace kv::api
