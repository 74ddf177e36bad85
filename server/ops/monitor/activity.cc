#include "server/ops/monitor/activity.h"

#include <algorithm>
#include <functional>
#include <utility>

#include "proto/internal/report.pb.h"

namespace kv::api {
namespace {

constexpr size_t kWindows = 5;
constexpr size_t kSampleItemsMax = 256;

// The n-th number of SplitMix64 (Steele, Lea and Flood, 2014), scaled to (0, 1].
double Uniform(uint64_t n) {
  n *= 0x9e3779b97f4a7c15;
  n = (n ^ (n >> 30)) * 0xbf58476d1ce4e5b9;
  n = (n ^ (n >> 27)) * 0x94d049bb133111eb;
  return static_cast<double>(((n ^ (n >> 31)) >> 11) + 1) * 0x1.0p-53;
}

}  // namespace

void Activity::Count(Kind kind, const ClientName& client, std::string_view key, size_t count,
                     size_t bytes) {
  const auto index = static_cast<size_t>(kind);
  const double priority =
      LoadOf(static_cast<double>(count), static_cast<double>(bytes)) / Uniform(++draws_);
  if (priority <= thresholds_[index].load(std::memory_order_relaxed)) return;
  const MutexLock lock(mutex_);
  Sample& sample = windows_.back().samples[index];
  sample.items.push_back({.priority = priority,
                          .count = static_cast<double>(count),
                          .bytes = static_cast<double>(bytes),
                          .key = std::string(key.substr(0, kActivityNameBytesMax)),
                          .address = std::string(client.address),
                          .port = client.port,
                          .user = std::string(client.user.substr(0, kActivityNameBytesMax))});
  std::ranges::push_heap(sample.items, std::greater(), &Item::priority);
  if (sample.items.size() < kSampleItemsMax) return;
  std::ranges::pop_heap(sample.items, std::greater(), &Item::priority);
  sample.threshold = std::max(sample.threshold, sample.items.back().priority);
  thresholds_[index] = sample.threshold;
  sample.items.pop_back();
}

void Activity::AddSlowRequest(kvd::v1::SlowRequest request) {
  const MutexLock lock(mutex_);
  slow_requests_.push_back(std::move(request));
  if (slow_requests_.size() > kSlowRequestsMax) slow_requests_.pop_front();
}

void Activity::Tick(absl::Duration now) {
  const MutexLock lock(mutex_);
  if (now < windows_.back().began + kWindow) return;
  windows_.push_back({now});
  if (windows_.size() > kWindows) windows_.pop_front();
  for (std::atomic<double>& threshold : thresholds_) threshold = 0;
}

void Activity::AddTo(kvd::internal::Report& report, absl::Duration now) const {
  std::deque<Window> windows;  // Copy, so that the Raft loop never waits long for `mutex_`.
  {
    const MutexLock lock(mutex_);
    windows = windows_;
    report.mutable_slow_requests()->Add(slow_requests_.begin(), slow_requests_.end());
  }
  const double seconds =
      absl::ToDoubleSeconds(std::max(now - windows.front().began, absl::Seconds(1)));
  constexpr std::array kSetRate = {&kvd::v1::Rates::set_reads, &kvd::v1::Rates::set_writes,
                                   &kvd::v1::Rates::set_events};
  for (const Window& window : windows) {
    for (size_t kind = 0; kind < kKinds; ++kind) {
      const Sample& sample = window.samples[kind];
      for (const Item& item : sample.items) {
        // A sampled item also represents the items that were left out. Priority sampling estimates
        // its weight as the larger of its own weight and the threshold.
        const double stands_for = std::max(1.0, sample.threshold / LoadOf(item.count, item.bytes));
        kvd::internal::Report::Sample& wire = *report.add_samples();
        wire.set_key(item.key);
        *wire.mutable_client() = ToWire(ClientName{item.address, item.port, item.user});
        std::invoke(kSetRate[kind], wire.mutable_rates(), stands_for * item.count / seconds);
        wire.mutable_rates()->set_bytes(stands_for * item.bytes / seconds);
      }
    }
  }
}

}  // namespace kv::api
