// Samples this member's requests and watch events over the last ten seconds, and keeps its most
// recent slow requests. Thread-safe. Uses at most 3 MiB regardless of the load.
//
// It uses priority sampling (Duffield, Lund and Thorup, "Priority sampling for estimation of
// arbitrary subset sums", 2007). Each item gets the priority weight / u, with u random in (0, 1],
// and the items with the highest priorities stay. The sum over any subset of the sample, such as a
// prefix or a client, is an unbiased estimate. It is exact while the load is low. Under a high
// load, nearly all items are rejected by one comparison, without a lock.
#pragma once

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <string>
#include <string_view>
#include <vector>

#include "absl/time/time.h"
#include "base/mutex.h"
#include "proto/kvd/v1/admin.pb.h"
#include "server/api/admin/activity_recorder.h"
#include "server/net/http/call_context.h"

namespace kvd::internal {
class Report;
}

namespace kv::api {

inline constexpr int kSlowRequestsMax = 50;

// The load of `count` requests or events with `bytes` in total. Every 4 KiB counts as one more
// request.
inline double LoadOf(double count, double bytes) { return count + bytes / 4096; }

class Activity final : public ActivityRecorder {
 public:
  static constexpr absl::Duration kWindow = absl::Seconds(2);

  // All times are values of Runtime::Uptime.
  explicit Activity(absl::Duration now) { windows_.push_back({now}); }

  // Each kind is sampled separately, so that heavy reads don't hide occasional writes.
  void Count(Kind kind, const ClientName& client, std::string_view key, size_t count,
             size_t bytes) override;
  void AddSlowRequest(kvd::v1::SlowRequest request) override;

  void Tick(absl::Duration now) override;
  void AddTo(kvd::internal::Report& report, absl::Duration now) const;

 private:
  static constexpr size_t kKinds = 3;
  struct Item {
    double priority;
    double count;
    double bytes;
    std::string key;
    std::string address;
    uint16_t port;
    std::string user;
  };
  struct Sample {
    std::vector<Item> items;  // A heap with the lowest priority in front.
    double threshold = 0;     // The highest priority that was rejected.
  };
  struct Window {
    absl::Duration began;
    std::array<Sample, kKinds> samples = {};
  };

  std::atomic<uint64_t> draws_ = 0;
  // The newest window's thresholds, copied so that Count can read them without the lock.
  std::array<std::atomic<double>, kKinds> thresholds_ = {};
  mutable Mutex mutex_;
  std::deque<Window> windows_ ABSL_GUARDED_BY(mutex_);  // The oldest comes first.
  std::deque<kvd::v1::SlowRequest> slow_requests_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv::api
