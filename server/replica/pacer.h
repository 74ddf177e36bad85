// Slows the growth of the log down before it is full.
//
// The log can only drop entries that the machine has flushed. If the load is higher than the disk
// can take, the log fills up during a flush, and every proposal waits until the flush ends. So
// while a flush runs, a member takes entries at such a rate that the free part of its log lasts
// until the end: a leader delays proposals, and a follower tells the leader to hold. A client then
// waits only until the disk has taken the requests before its own. On a disk that is fast enough,
// this rate is higher than the load.
//
// The time of a flush is the only measure of the disk that is needed. RocksDB delays a flush while
// its compactions are behind, and entries that wait to be applied fill the log, too.
//
// The class reads no clock; its owner passes the time. Not thread-safe.
#pragma once

#include <cstdint>

#include "absl/time/time.h"

namespace kv {

class Pacer {
 public:
  // After Admits has refused, ask again after this time.
  static constexpr absl::Duration kInterval = absl::Milliseconds(5);

  explicit Pacer(uint64_t log_bytes_max);

  // Records the start of a flush that covers `bytes` of the log.
  void FlushBegins(uint64_t bytes, absl::Duration now);
  void FlushEnds(absl::Duration now);
  bool flushing() const { return flushing_; }
  absl::Duration flush_began() const { return flush_began_; }

  // Whether an entry may be appended now, to a log of this size.
  bool Admits(uint64_t log_bytes, absl::Duration now);
  // Charges an appended entry of `bytes` against the rate limit.
  void Took(uint64_t bytes) { credit_ -= static_cast<double>(bytes); }

 private:
  const uint64_t log_bytes_max_;
  double flush_rate_;  // Bytes per second of the last large flush.

  // The current flush, if there is one.
  bool flushing_ = false;
  uint64_t flush_bytes_ = 0;
  absl::Duration flush_began_ = absl::ZeroDuration();

  double credit_ = 0;                         // The bytes that may be appended. It can be negative.
  absl::Duration at_ = absl::ZeroDuration();  // When credit_ was computed.
};

}  // namespace kv
