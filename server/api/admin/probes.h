// Health probes of a member. The admin port serves their results as /livez, /readyz and /health.
#pragma once

#include <condition_variable>
#include <functional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "base/mutex.h"

namespace kv::api {

// One named check. `ask` must not block; it calls `Done` exactly once, from any thread.
struct Probe {
  using Done = absl::AnyInvocable<void(absl::Status) &&>;
  std::string name;
  std::function<void(Done)> ask;
};

enum class ProbeKind {
  kLive,                // /livez: the process works. Independent of peers, leader and disk space.
  kReady,               // /readyz: the member can serve clients.
  kHealth,              // /health: etcd's older check. Reports the first failure only.
  kHealthSerializable,  // /health?serializable=true
};

// A member's probes, in output order. The set is open only while the member is serving, and closed
// during startup and shutdown. Thread-safe.
class Probes {
 public:
  // `waits_for` describes what startup is waiting for, which Ask reports until the first Open. It
  // may be called from any thread.
  explicit Probes(std::function<std::string()> waits_for = {}) : waits_for_(std::move(waits_for)) {}
  using Set = std::vector<std::pair<ProbeKind, Probe>>;
  void Open(Set set);
  // After this call, Ask runs no probes and reports a failure with `reason` instead. If `reason` is
  // empty, it uses the result of `waits_for`.
  void Close(std::string_view reason);
  void AwaitIdle();  // Blocks until all probes that were started have answered.

  struct Answer {
    std::string name;
    absl::Status status;
  };
  using Answers = std::vector<Answer>;
  using Done = absl::AnyInvocable<void(Answers) &&>;
  // Runs the probes of `kind` that `wanted` selects, in parallel, and passes their results to
  // `done` in order. While the set is closed, the only result is a failure that is named kClosed
  // and says why the member isn't serving.
  static constexpr std::string_view kClosed = "started";
  void Ask(ProbeKind kind, const std::function<bool(std::string_view)>& wanted, Done done);
  bool Has(ProbeKind kind, std::string_view name) const;

 private:
  struct Round;

  void CountDown(Round& round);

  const std::function<std::string()> waits_for_;
  mutable Mutex mutex_;
  bool open_ ABSL_GUARDED_BY(mutex_) = false;
  std::string reason_ ABSL_GUARDED_BY(mutex_);  // The argument of Close.
  int rounds_ ABSL_GUARDED_BY(mutex_) = 0;      // Ask calls in progress.
  std::condition_variable idle_;
  Set set_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv::api
