// Decides when a slow or leaderless member sends GOAWAY to move its clients elsewhere. Does no I/O.
#pragma once

#include <algorithm>

#include "absl/time/time.h"

namespace kv::api {

class GoAwayTimer {
 public:
  explicit GoAwayTimer(absl::Duration election_timeout)
      : leaderless_delay_(kLeaderlessTimeouts * std::max(election_timeout, absl::Seconds(1))) {}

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
  // GOAWAY is repeated, because a client that reconnects to the same member still can't write. The
  // interval doubles up to kGoAwayDelay, which limits reconnects while the whole cluster is down.
  bool DueWithoutLeader(absl::Duration leaderless) {
    if (leaderless < leaderless_delay_) next_due_ = leaderless_delay_;
    if (leaderless < next_due_) return false;
    next_due_ = leaderless + std::min(leaderless, kGoAwayDelay);
    return true;
  }

 private:
  // Both delays must outlast the readiness probe, or clients could reconnect to this member. The
  // chart's probe removes a pod from its Service at most 5 s after the member has lost its leader.
  // Six election timeouts also leave time for an election with two split votes.
  static constexpr int kLeaderlessTimeouts = 6;
  static constexpr absl::Duration kGoAwayDelay = absl::Seconds(20);
  static constexpr absl::Duration kRearmDelay = absl::Minutes(1);

  const absl::Duration leaderless_delay_;
  bool keeps_up_ = true;
  bool sent_ = false;
  absl::Duration last_change_at_;
  absl::Duration next_due_ = leaderless_delay_;  // In time without a leader.
};

}  // namespace kv::api
