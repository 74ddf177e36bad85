// A rate limiter that keeps the Raft log from filling up during a state machine flush.
//
// The log can only drop entries that the state machine has flushed. If writes outpace the disk, the
// log would fill up during a flush and stall every proposal until the flush ends. Pacer instead
// spreads the log's free space over the expected duration of the flush: a leader delays proposals,
// and a follower asks the leader to pause. Each request then waits briefly rather than for a whole
// flush. On a fast enough disk, the allowed rate exceeds the load.
//
// Other bottlenecks need no separate input. If RocksDB's compactions are behind, flushes take
// longer, and if applying is behind, the log has less free space. Both lower the allowed rate.
//
// The class reads no clock; its owner passes the time. Not thread-safe.
#pragma once

#include <cstdint>

#include "absl/time/time.h"

namespace kv {

class Pacer {
 public:
  // How long to wait before calling Allows again after it returned false.
  static constexpr absl::Duration kInterval = absl::Milliseconds(5);

  explicit Pacer(uint64_t log_bytes_max);

  // Records the start of a flush that covers `bytes` of the log.
  void FlushBegins(uint64_t bytes, absl::Duration now);
  void FlushEnds(absl::Duration now);
  bool flushing() const { return flushing_; }
  absl::Duration flush_began() const { return flush_began_; }

  // Whether an entry may be appended now, given the log's current size.
  bool Allows(uint64_t log_bytes, absl::Duration now);
  // Charges an appended entry of `bytes` against the rate limit.
  void Charge(uint64_t bytes) { credit_ -= static_cast<double>(bytes); }

 private:
  const uint64_t log_bytes_max_;
  double flush_rate_;  // Bytes per second of the last large flush.

  // The current flush, if there is one.
  bool flushing_ = false;
  uint64_t flush_bytes_ = 0;
  absl::Duration flush_began_ = absl::ZeroDuration();

  double credit_ = 0;  // Bytes that may be appended. Can be negative.
  absl::Duration credit_updated_at_ = absl::ZeroDuration();  // When credit_ was computed.
};

}  // namespace kv
