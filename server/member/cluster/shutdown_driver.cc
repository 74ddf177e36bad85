#include "server/member/cluster/shutdown_driver.h"

#include <utility>

namespace kv::cluster {
namespace {

constexpr absl::Duration kTickInterval = absl::Milliseconds(200);

}  // namespace

ShutdownDriver::ShutdownDriver(Parts parts, ShutdownOptions options)
    : parts_(std::move(parts)),
      began_(parts_.runtime->Uptime()),
      policy_(options),
      actor_(*parts_.runtime, "kvd-stopping") {}

absl::Duration ShutdownDriver::Now() const { return parts_.runtime->Uptime() - began_; }

void ShutdownDriver::Start() { actor_.Spawn(TickPeriodically()); }

void ShutdownDriver::SkipWaits() {
  actor_.Post([this] { Perform(policy_.SkipWaits()); });
}

Task<> ShutdownDriver::TickPeriodically() {
  while (true) {
    Perform(policy_.Tick(Now(), parts_.facts()));
    co_await actor_.Sleep(kTickInterval);
  }
}

std::string ShutdownDriver::waits_for() const {
  const MutexLock held(waits_mutex_);
  return waits_for_;
}

void ShutdownDriver::Perform(ShutdownPolicy::Output output) {
  actor_.loop().AssertCurrent();
  {
    const MutexLock held(waits_mutex_);
    waits_for_ = output.shut_down ? "" : policy_.waits_for();
  }
  for (const std::string& line : output.lines) parts_.log(line);
  if (output.stop_being_ready && std::exchange(ready_, false)) parts_.stop_being_ready();
  if (output.drain_clients) parts_.drain_clients();
  if (output.read_desired) {
    parts_.desired->Read(OnLoop(actor_.handle(), [this](const DesiredCount& count) {
      Perform(policy_.DesiredRead(Now(), count));
    }));
  }
  if (const std::optional<StopReason> reason = output.request_restart_lock) {
    parts_.request_restart_lock(*reason,
                                OnLoop(actor_.handle(), [this, reason](const absl::Status& answer) {
                                  Perform(policy_.OnLeaderResponse(Now(), *reason, answer));
                                }));
  }
  if (output.shut_down) parts_.shut_down();
}

}  // namespace kv::cluster
