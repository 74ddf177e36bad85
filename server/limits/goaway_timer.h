// Decides when a member that cannot keep up sends its one GOAWAY to its clients. Pure.
#pragma once

#include <utility>

#include "absl/time/time.h"

namespace kv::api {

class GoAwayTimer {
 public:
  // Call it about once a second. Returns true if the GOAWAY is due now.
  bool Due(bool keeps_up, absl::Duration now) {
    if (std::exchange(keeps_up_, keeps_up) != keeps_up) since_ = now;
    if (keeps_up && now - since_ >= kRecovery) sent_ = false;
    return !keeps_up && now - since_ >= kDelay && !std::exchange(sent_, true);
  }

 private:
  // The chart's probe takes 15 s to drop a pod from the Service. Until then, clients would return.
  static constexpr absl::Duration kDelay = absl::Seconds(20);
  static constexpr absl::Duration kRecovery = absl::Minutes(1);

  bool keeps_up_ = true;
  bool sent_ = false;
  absl::Duration since_;
};

}  // namespace kv::api
