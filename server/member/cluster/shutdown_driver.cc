#include "server/member/cluster/shutdown_driver.h"

#include <utility>

namespace kv::cluster {
namespace {

constexpr absl::Duration kTickInterval = absl::Milliseconds(200);

}  // namespace

ShutdownDriver::ShutdownDriver(Parts parts, ShutdownOptions options)
    : parts_(std::move(parts)),
      began_(parts_.runtime->Uptime()),
      handle_(std::make_shared<LoopHandle>()),
      policy_(options),
      loop_(parts_.runtime->NewSequence("kvd-stopping")) {
  handle_->Open(loop_.get());
}

ShutdownDriver::~ShutdownDriver() {
  handle_->Close();
  loop_->Stop();
}

absl::Duration ShutdownDriver::Now() const { return parts_.runtime->Uptime() - began_; }

void ShutdownDriver::Start() {
  loop_->Post([this] {
    loop_->AssertCurrent();
    Tick();
  });
}

void ShutdownDriver::SkipWaits() {
  loop_->Post([this] {
    loop_->AssertCurrent();
    Perform(policy_.SkipWaits());
  });
}

void ShutdownDriver::Tick() {
  Perform(policy_.Tick(Now(), parts_.facts()));
  loop_->PostAfter(kTickInterval, [this] {
    loop_->AssertCurrent();
    Tick();
  });
}

std::string ShutdownDriver::waits_for() const {
  const MutexLock held(waits_mutex_);
  return waits_for_;
}

void ShutdownDriver::Perform(ShutdownPolicy::Output output) {
  {
    const MutexLock held(waits_mutex_);
    waits_for_ = output.shut_down ? "" : policy_.waits_for();
  }
  for (const std::string& line : output.lines) parts_.log(line);
  if (output.stop_being_ready && std::exchange(ready_, false)) parts_.stop_being_ready();
  if (output.drain_clients) parts_.drain_clients();
  if (output.read_desired) {
    parts_.desired->Read(OnLoop(handle_, [this](const DesiredCount& count) {
      loop_->AssertCurrent();
      Perform(policy_.DesiredRead(Now(), count));
    }));
  }
  if (const std::optional<StopReason> reason = output.request_restart_lock) {
    parts_.request_restart_lock(*reason,
                                OnLoop(handle_, [this, reason](const absl::Status& answer) {
                                  loop_->AssertCurrent();
                                  Perform(policy_.OnLeaderResponse(Now(), *reason, answer));
                                }));
  }
  if (output.shut_down) parts_.shut_down();
}

}  // namespace kv::cluster
