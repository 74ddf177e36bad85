#include "client/kvctl/cli/periodic.h"

#include <condition_variable>
#include <mutex>
#include <utility>

namespace kv::kvctl {

std::jthread RunEvery(absl::Duration period, std::function<void()> task) {
  return std::jthread([period, task = std::move(task)](const std::stop_token& stop) {
    std::mutex mutex;
    std::unique_lock lock(mutex);
    std::condition_variable_any timer;
    const auto stopped = [&stop] { return stop.stop_requested(); };
    while (!timer.wait_for(lock, stop, absl::ToChronoNanoseconds(period), stopped)) task();
  });
}

}  // namespace kv::kvctl
