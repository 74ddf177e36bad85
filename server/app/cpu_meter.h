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
  // Call once a second from a sequence, because it reads files. Since a process can be moved, the
  // cgroup is looked up again on every call, or on every fifth call if there is no CPU limit.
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
    if (!last->group.throttled_us || next.group.throttled_us < last->group.throttled_us) return;
    // The kernel doesn't report the exact throttled time. Both of its counters are upper bounds, so
    // use the smaller one.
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
