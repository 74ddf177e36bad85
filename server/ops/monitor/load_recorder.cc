#include "server/ops/monitor/load_recorder.h"

#include <cmath>
#include <map>
#include <utility>

namespace kv::api {
namespace {

constexpr int kIntervals = 180;

// Estimates a quantile like Prometheus' histogram_quantile; `share` is 0.99 for the p99. `within`
// is a cumulative histogram, which maps each bucket's upper bound to its count.
double Quantile(const std::map<double, double>& within, double share) {
  const double rank = within.empty() ? 0 : share * within.rbegin()->second;
  double lower = 0;
  double below = 0;
  for (const auto& [upper, count] : within) {
    if (rank == 0 || std::isinf(upper)) break;
    if (count >= rank) return std::lerp(lower, upper, (rank - below) / (count - below));
    lower = upper;
    below = count;
  }
  return lower;
}

template <typename Number>
void Append(google::protobuf::RepeatedField<Number>* series, auto value) {
  if (series->size() == kIntervals) series->erase(series->begin());
  series->Add(static_cast<Number>(value));
}

int64_t EndOfInterval(absl::Time time) {
  return absl::ToInt64Seconds(absl::Floor(time - absl::UnixEpoch(), LoadRecorder::kInterval));
}

}  // namespace

void LoadRecorder::Add(Reading now) {
  if (last_ && EndOfInterval(now.time) == EndOfInterval(last_->time)) return;
  const std::optional<Reading> before = std::exchange(last_, now);
  // Start a new series on the first reading, or if the wall clock was set back.
  if (!before || now.time < before->time) return series_.Clear();
  const double seconds = absl::ToDoubleSeconds(now.uptime - before->uptime);
  // Subtract the previous histogram, which leaves only the requests of this interval.
  for (const auto& [bound, count] : before->requests.within) now.requests.within[bound] -= count;
  Append(series_.mutable_time(), EndOfInterval(now.time));
  Append(series_.mutable_reads(), (now.requests.reads - before->requests.reads) / seconds);
  Append(series_.mutable_writes(), (now.requests.writes - before->requests.writes) / seconds);
  Append(series_.mutable_failures(), (now.requests.failures - before->requests.failures) / seconds);
  Append(series_.mutable_latency_p50(), Quantile(now.requests.within, 0.5));
  Append(series_.mutable_latency_p99(), Quantile(now.requests.within, 0.99));
  Append(series_.mutable_watchers(), now.watch.watchers);
  Append(series_.mutable_events(),
         static_cast<double>(now.watch.events_sent - before->watch.events_sent) / seconds);
}

}  // namespace kv::api
