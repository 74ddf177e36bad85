#include "client/cpp/lease_keeper.h"

#include <time.h>

#include <algorithm>
#include <condition_variable>
#include <mutex>
#include <utility>

#include "proto/etcd/errors.h"

namespace kv::client {
namespace {

// Minimum time between renewals, and the pause after a failed one.
constexpr absl::Duration kRenewPauseMin = absl::Milliseconds(500);

}  // namespace

CallResult<pb::LeaseKeepAliveResponse> RenewLease(RpcClient* client, int64_t id,
                                                  const CallOptions& options) {
  pb::LeaseKeepAliveRequest request;
  request.set_id(id);
  // Send a hedged request, because a member that is cut off from the leader may not respond before
  // a short TTL runs out.
  return client->HedgeAndWait(kLeaseKeepAlive, request, options);
}

LeaseKeeper::Clock::time_point LeaseKeeper::Clock::now() {
  timespec now{};
  clock_gettime(CLOCK_MONOTONIC_RAW, &now);
  return time_point(absl::ToChronoNanoseconds(absl::DurationFromTimespec(now)));
}

LeaseKeeper::LeaseKeeper(RpcClient* client, int64_t id, Options options)
    : client_(client),
      id_(id),
      options_(std::move(options)),
      earliest_expiry_(Clock::now() + absl::ToChronoNanoseconds(options_.left)),
      ttl_(options_.left),
      thread_([this](const std::stop_token& stop) { Run(stop); }) {}

void LeaseKeeper::Run(const std::stop_token& stop) {
  const absl::Status end = RenewUntilEnd(stop);
  const bool canceled = stop.stop_requested();
  result_promise_.set_value(canceled ? absl::CancelledError("lease renewal was canceled") : end);
  if (!canceled && options_.ended) options_.ended(end);
}

absl::Status LeaseKeeper::RenewUntilEnd(const std::stop_token& stop) {
  // The mutex and condition variable only implement a sleep that `stop` can interrupt.
  std::mutex mutex;
  std::unique_lock lock(mutex);
  std::condition_variable_any timer;
  const auto stopped = [&stop] { return stop.stop_requested(); };
  for (;;) {
    const Clock::time_point sent = Clock::now();
    const auto answer = RenewLease(client_, id_, RenewalOptions());
    if (answer.ok()) {
      if (answer.response.ttl() <= 0) {
        return api::ToStatus(api::Error::kLeaseNotFound);
      }
      ttl_ = absl::Seconds(answer.response.ttl());
      earliest_expiry_ = sent + absl::ToChronoNanoseconds(ttl_);
      if (options_.renewed) options_.renewed(answer.response);
    } else if (ttl_ == absl::ZeroDuration()) {  // The TTL is unknown, so a retry has no deadline.
      return answer.status;
    } else if (Clock::now() >= earliest_expiry_.load()) {
      return absl::DeadlineExceededError("the lease could not be renewed in time: " +
                                         std::string(answer.status.message()));
    }
    const absl::Duration pause = answer.ok() ? std::max(ttl_ / 3, kRenewPauseMin) : kRenewPauseMin;
    if (timer.wait_for(lock, stop, absl::ToChronoNanoseconds(pause), stopped)) {
      return absl::OkStatus();
    }
  }
}

CallOptions LeaseKeeper::RenewalOptions() const {
  CallOptions call = options_.call;
  if (ttl_ == absl::ZeroDuration()) return call;
  // Try all endpoints within TTL / 3, which leaves time for a second round.
  const absl::Duration share = std::max(ttl_ / 3, kRenewPauseMin);
  call.timeout = std::min({call.timeout, share, std::max(left(), kRenewPauseMin)});
  // Don't look for the cause of a failure, because that would delay reporting a lost lease.
  call.diagnose = false;
  return call;
}

}  // namespace kv::client
