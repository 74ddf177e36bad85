// Executes a ShutdownPolicy: reads the desired member count, sends the policy's requests to the
// leader, and tells the owner when to shut down.
//
// It runs on its own loop. The owner may destroy it at any time, and later responses are dropped.
#pragma once

#include <functional>
#include <string>
#include <string_view>

#include "absl/base/thread_annotations.h"
#include "absl/functional/any_invocable.h"
#include "absl/time/time.h"
#include "base/mutex.h"
#include "base/runtime/actor.h"
#include "base/runtime/runtime.h"
#include "server/member/cluster/platform.h"
#include "server/member/cluster/shutdown_policy.h"

namespace kv::cluster {

class ShutdownDriver {
 public:
  // Receives the leader's response. ShutdownPolicy::OnLeaderResponse explains the status codes.
  using Answered = absl::AnyInvocable<void(absl::Status) &&>;
  // Dependencies, which must outlive the driver. The driver calls them on its loop, and they may
  // respond on any thread.
  struct Parts {
    Runtime* runtime = nullptr;
    DesiredCountSource* desired = nullptr;  // Null if ShutdownOptions::ordinal is unset.
    std::function<ShutdownPolicy::Facts()> facts;
    std::function<void(StopReason reason, Answered done)> request_restart_lock;
    std::function<void(std::string_view line)> log;
    std::function<void()> stop_being_ready;
    std::function<void()> drain_clients;  // Reports completion through `facts`.
    std::function<void()> shut_down;      // Called once.
  };

  ShutdownDriver(Parts parts, ShutdownOptions options);

  void Start();  // Begins the shutdown. Call it once.
  // Skips the remaining waits and shuts down now. Thread-safe.
  void SkipWaits();
  // Describes what the member waits for, if anything. Thread-safe.
  std::string waits_for() const;

 private:
  Task<> TickPeriodically();
  void Perform(ShutdownPolicy::Output output);
  absl::Duration Now() const;

  const Parts parts_;
  const absl::Duration began_;
  ShutdownPolicy policy_;
  bool ready_ = true;
  mutable Mutex waits_mutex_;
  std::string waits_for_ ABSL_GUARDED_BY(waits_mutex_);
  Actor actor_;
};

}  // namespace kv::cluster
