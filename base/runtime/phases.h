// The latency breakdown of a request. The replica and the services fill it in, and the log of slow
// requests prints it. The phases do not overlap. The request spent the rest of its time in queues.
#pragma once

#include "absl/time/time.h"

namespace kv {

inline float Millis(absl::Duration time) {
  return static_cast<float>(absl::ToDoubleMilliseconds(time));
}

// The fields are floats to keep the struct small, because each request copies it several times.
struct Phases {
  float log_ms = 0;  // The time from the leader's append until its disk has synced the entry.
  // The further time until a quorum has the entry or, for a read, has confirmed the leader.
  float followers_ms = 0;
  float apply_ms = 0;  // The further time until this member has applied the entry or read index.
  float read_ms = 0;   // The time on a reading thread.

  void Add(const Phases& other) {
    log_ms += other.log_ms;
    followers_ms += other.followers_ms;
    apply_ms += other.apply_ms;
    read_ms += other.read_ms;
  }
};

}  // namespace kv
