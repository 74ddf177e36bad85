// Measures how much processor time this process uses, and how long a CPU limit stops it.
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
  // Call it once a second, on a sequence, because it reads files. It looks the control group up
  // again, because a process can be moved; without a CPU limit, only at every fifth call.
  void Measure(absl::Duration now) {
    Sample next{now, std::clock(), {}};
    if (calls_++ % 5 == 0 || last_->group.throttled_us)
      next.group = ReadCgroupLimits(ReadWholeFile);
    const std::optional<Sample> last = std::exchange(last_, next);
    if (!last) return;
    const double us = absl::ToDoubleMicroseconds(now - last->time);
    MutexLock lock(mutex_);
    load_ = {.use = static_cast<double>(next.used_us - last->used_us) / us};
    if (!last->group.throttled_us || next.group.throttled_us < last->group.throttled_us) return;
    // The kernel does not report the true time. Each of its two counters is an upper bound.
    const uint64_t stopped =
        std::min(*next.group.throttled_us - *last->group.throttled_us,
                 next.group.throttled_periods_us - last->group.throttled_periods_us);
    load_.throttled = std::min(1.0, static_cast<double>(stopped) / us);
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
