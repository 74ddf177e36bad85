#include "server/api/services/maintenance/auto_compactor.h"

#include <algorithm>

namespace kv::api {
namespace {

constexpr absl::Duration kPeriodMax = absl::Hours(1);  // The longest time between compactions.
constexpr int kSamplesPerPeriod = 10;
constexpr absl::Duration kRevisionModeInterval = absl::Minutes(5);

}  // namespace

// Returns the oldest revision to keep, or nullopt if the samples don't cover a full period yet.
std::optional<int64_t> AutoCompactor::Target(absl::Duration now, int64_t revision) {
  if (policy_.period <= absl::ZeroDuration()) return revision - policy_.revisions;
  const absl::Duration sample_interval = std::min(policy_.period, kPeriodMax) / kSamplesPerPeriod;
  if (samples_.empty() || now - samples_.back().at >= sample_interval) {
    samples_.push_back({.at = now, .revision = revision});
  }
  while (samples_.size() > 1 && now - samples_[1].at >= policy_.period) samples_.pop_front();
  if (now - samples_.front().at < policy_.period) return std::nullopt;
  return samples_.front().revision;
}

std::optional<int64_t> AutoCompactor::Next(absl::Duration now, Role role, int64_t revision,
                                           int64_t compacted) {
  if (policy_.period <= absl::ZeroDuration() && policy_.revisions <= 0) return std::nullopt;
  if (!last_due_at_) last_due_at_ = now;
  const std::optional<int64_t> target = Target(now, revision);
  const absl::Duration interval = policy_.period > absl::ZeroDuration()
                                      ? std::min(policy_.period, kPeriodMax)
                                      : kRevisionModeInterval;
  if (!target || now - *last_due_at_ < interval) return std::nullopt;
  last_due_at_ = now;
  if (role != Role::kLeader || *target <= compacted || *target <= 0) return std::nullopt;
  return target;
}

}  // namespace kv::api
