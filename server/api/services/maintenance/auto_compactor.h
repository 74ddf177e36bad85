// Decides when the leader compacts automatically, and at which revision (--auto-compaction-*).
//
// The decision depends only on the times and revisions passed in. Every member samples them, so a
// new leader can continue where its predecessor left off.
#pragma once

#include <cstdint>
#include <deque>
#include <optional>

#include "absl/time/time.h"

namespace kv::api {

// At most one field may be set. If neither is, nothing is compacted automatically.
struct AutoCompaction {
  // How long history is retained. A compaction runs every min(period, 1 hour).
  absl::Duration period = absl::ZeroDuration();
  // How many revisions are retained. A compaction runs every five minutes.
  int64_t revisions = 0;
};

class AutoCompactor {
 public:
  explicit AutoCompactor(AutoCompaction policy) : policy_(policy) {}

  enum class Role { kLeader, kOther };
  // Returns the revision to compact at, if it is time to compact and this member is the leader.
  // Call it about once a second, with Runtime::Uptime() as `now`.
  std::optional<int64_t> Next(absl::Duration now, Role role, int64_t revision, int64_t compacted);

 private:
  struct Sample {
    absl::Duration at;
    int64_t revision = 0;
  };
  std::optional<int64_t> Target(absl::Duration now, int64_t revision);

  const AutoCompaction policy_;
  std::optional<absl::Duration> last_due_at_;  // When a compaction was last due, or Next first ran.
  std::deque<Sample> samples_;  // Oldest first. At most one sample is older than `period`.
};

}  // namespace kv::api
