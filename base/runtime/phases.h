// The latency breakdown of a request, filled in by the replica and the services for the slow
// request log. The phases don't overlap, and any time not accounted for was spent in queues.
#pragma once

#include "absl/time/time.h"

namespace kv {

inline float Millis(absl::Duration time) {
  return static_cast<float>(absl::ToDoubleMilliseconds(time));
}

// The fields are floats to keep the struct small, because each request copies it several times.
struct Phases {
  float log_ms = 0;  // The time from the leader's append until its disk has synced the entry.
  // The additional time until a quorum has stored the entry. For a read, it is the time until a
  // quorum has confirmed the leader.
  float followers_ms = 0;
  float apply_ms = 0;  // The additional time until the entry or read index is applied locally.
  float read_ms = 0;   // The time spent on a reader thread.

  void Add(const Phases& other) {
    log_ms += other.log_ms;
    followers_ms += other.followers_ms;
    apply_ms += other.apply_ms;
    read_ms += other.read_ms;
  }
};

}  // namespace kv
