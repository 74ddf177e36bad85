#include "client/kvctl/remote/load.h"

#include <fmt/format.h>

#include <algorithm>
#include <cmath>
#include <condition_variable>
#include <mutex>
#include <random>
#include <thread>

#include "client/kvctl/cli/session.h"

namespace kv::kvctl {
namespace {

using Clock = std::chrono::steady_clock;

// The sender makes up for at most this much oversleep, so that it can reach high rates.
constexpr std::chrono::milliseconds kCatchUp(10);

}  // namespace

double LoadReport::rate() const { return elapsed > 0 ? static_cast<double>(done) / elapsed : 0; }

double LoadReport::stddev() const {
  return done > 0 ? std::sqrt(squares / static_cast<double>(done)) : 0;
}

void LoadReport::Add(double seconds) {
  ++done;
  slowest = std::max(slowest, seconds);
  const double from_mean = seconds - mean;
  mean += from_mean / static_cast<double>(done);
  squares += from_mean * (seconds - mean);
}

LoadReport RunLoad(client::RpcClient& client, const LoadPlan& plan,
                   const std::function<bool(int64_t answered)>& tick) {
  std::mutex mutex;  // Guards `answered` and `report`.
  std::condition_variable changed;
  int64_t answered = 0;
  LoadReport report;
  const auto done = [&](Clock::time_point sent_at, const client::Answer<pb::PutResponse>& answer) {
    const std::lock_guard lock(mutex);
    if (answer.ok()) {
      report.Add(std::chrono::duration<double>(Clock::now() - sent_at).count());
    } else {
      ++report.errors[Text(answer.status)];
    }
    ++answered;
    changed.notify_all();
  };
  int64_t sent = 0;
  // Waits until at most `most` puts are in flight, and returns the number of responses.
  const auto await = [&](size_t most) {
    std::unique_lock lock(mutex);
    changed.wait(lock, [&] { return static_cast<size_t>(sent - answered) <= most; });
    return answered;
  };

  std::mt19937_64 random(std::random_device{}());
  pb::PutRequest request;
  request.set_value(std::string(plan.value_bytes, '\0'));
  const std::chrono::nanoseconds step(plan.rate > 0 ? static_cast<int64_t>(1e9 / plan.rate) : 0);
  const Clock::time_point begin = Clock::now();
  Clock::time_point next_tick = begin + std::chrono::seconds(1);
  for (Clock::time_point due = begin; sent < plan.puts_max;) {
    std::this_thread::sleep_until(due);
    const Clock::time_point now = Clock::now();
    if (now - begin >= plan.time_max) break;
    due = std::max(due + step, now - kCatchUp);
    const int64_t responses = await(plan.clients - 1);
    std::string key = fmt::format("{:016x}{:016x}", random(), sent++);
    key.resize(plan.key_bytes, '0');
    request.set_key(plan.prefix + key);
    client.Call(client::kPut, request, plan.call, std::bind_front(done, Clock::now()));
    if (now < next_tick) continue;
    next_tick = now + std::chrono::seconds(1);
    if (!tick(responses)) break;
  }
  await(0);
  report.elapsed = std::chrono::duration<double>(Clock::now() - begin).count();
  return report;
}

}  // namespace kv::kvctl
