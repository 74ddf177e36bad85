// Measures the CPU usage of this process, and how long its CPU limit throttles it.
#pragma once

#include <algorithm>
#include <ctime>
#include <utility>

#include "base/file.h"
#include "base/mutex.h"
#include "server/app/config/cgroup.h"
#include "server/replica/health_stats.h"

namespace kv {

class CpuMeter {
 public:
  // Takes a sample. Call it once a second, from a loop that may block on reading files. The process
  // can be moved to another cgroup, so its cgroup is looked up on every call, or on every fifth
  // call while there is no CPU limit.
  void Measure(absl::Duration now) {
    Sample next{now, std::clock(), {}};
    const bool lookup_is_due = calls_ % 5 == 0;
    ++calls_;
    if (lookup_is_due || last_->group.throttled_us) next.group = ReadCgroupLimits(ReadWholeFile);
    const std::optional<Sample> last = std::exchange(last_, next);
    if (!last) return;
    const double elapsed_us = absl::ToDoubleMicroseconds(now - last->time);
    MutexLock lock(mutex_);
    load_ = {.use = static_cast<double>(next.used_us - last->used_us) / elapsed_us};
    // Throttling can only be computed if both samples have the counter and it was not reset.
    if (!last->group.throttled_us || next.group.throttled_us < last->group.throttled_us) return;
    // The kernel reports the throttled time summed over all cores, and the number of periods with
    // any throttling. Both overestimate the wall-clock time, so use the smaller one.
    const uint64_t throttled_delta_us =
        std::min(*next.group.throttled_us - *last->group.throttled_us,
                 next.group.throttled_periods_us - last->group.throttled_periods_us);
    load_.throttled = std::min(1.0, static_cast<double>(throttled_delta_us) / elapsed_us);
  }
  CpuLoad load() const {  // Thread-safe.
    MutexLock lock(mutex_);
    return load_;
  }

 private:
  struct Sample {
    absl::Duration time;
    std::clock_t used_us;
    CgroupLimits group;
  };
  uint64_t calls_ = 0;
  std::optional<Sample> last_;
  mutable Mutex mutex_;
  CpuLoad load_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv
