#include "server/replica/pacer.h"

#include <algorithm>

namespace kv {
namespace {

// Limits bursts: the token bucket (`credit_`) holds at most this many seconds of the allowed rate.
constexpr double kCreditSeconds = 0.02;
constexpr double kMinSeconds = 0.001;
// Until a flush is measured, the pacer assumes that flushing a whole log takes this long. On a fast
// disk the first flush is short, so the wrong guess costs little.
constexpr double kFirstGuessSeconds = 8;

}  // namespace

Pacer::Pacer(uint64_t log_bytes_max)
    : log_bytes_max_(log_bytes_max),
      flush_rate_(static_cast<double>(log_bytes_max) / kFirstGuessSeconds) {}

void Pacer::FlushBegins(uint64_t bytes, absl::Duration now) {
  flushing_ = true;
  flush_bytes_ = bytes;
  flush_began_ = credit_updated_at_ = now;
  credit_ = 0;
}

void Pacer::FlushEnds(absl::Duration now) {
  flushing_ = false;
  // Ignore a small flush, because it says little about the disk's speed.
  if (flush_bytes_ < log_bytes_max_ / 16) return;
  const double seconds = std::max(absl::ToDoubleSeconds(now - flush_began_), kMinSeconds);
  flush_rate_ = static_cast<double>(flush_bytes_) / seconds;
}

bool Pacer::Allows(uint64_t log_bytes, absl::Duration now) {
  if (!flushing_ || log_bytes >= log_bytes_max_) return true;
  const double expected_seconds = static_cast<double>(flush_bytes_) / flush_rate_;
  // Estimate how long the flush will still take. Assume at least a quarter of its expected
  // duration, so that the rate stays limited when the flush is overdue.
  const double seconds_left =
      std::max({expected_seconds - absl::ToDoubleSeconds(now - flush_began_), expected_seconds / 4,
                kMinSeconds});
  // Refill the token bucket at the rate that would fill the log just as the flush ends.
  const double rate = static_cast<double>(log_bytes_max_ - log_bytes) / seconds_left;
  credit_ = std::min(credit_ + rate * absl::ToDoubleSeconds(now - credit_updated_at_),
                     rate * kCreditSeconds);
  credit_updated_at_ = now;
  return credit_ >= 0;
}

}  // namespace kv
