// Records this member's load over the last 15 minutes for the console's charts. It is computed from
// the metrics counters, so it adds no cost to requests. Not thread-safe.
#pragma once

#include <optional>

#include "absl/time/time.h"
#include "proto/kvd/v1/admin.pb.h"
#include "server/api/admin/metrics.h"

namespace kv::api {

class LoadRecorder {
 public:
  static constexpr absl::Duration kInterval = absl::Seconds(5);

  struct Reading {
    absl::Duration uptime;  // Monotonic time, which is used to compute the rates.
    absl::Time time;        // Wall-clock time, which aligns the data points of all members.
    RequestTotals requests = {};
    WatchHub::Counts watch = {};
  };
  // Appends a data point. Call it whenever the wall clock has passed a multiple of kInterval.
  void Add(Reading now);
  const kvd::v1::LoadHistory& series() const { return series_; }

 private:
  std::optional<Reading> last_;
  kvd::v1::LoadHistory series_;
};

}  // namespace kv::api
