// ShutdownPolicy decides what a member does after SIGTERM: leave the cluster, wait for the restart
// lock, or stop immediately.
//
// An orchestrator does not say why it stops a process, so the policy infers the reason from the
// desired member count. If the count excludes this member's ordinal, the member drains its clients,
// asks to be removed and keeps voting until it is. Draining comes first because a removed member
// never learns the outcome of the writes that it has forwarded. If the count includes the member or
// is unknown, the policy assumes a restart, and the leader removes any surplus member later. The
// count is polled until exit, because it may change after the signal arrives.
//
// It is a pure state machine. Every input carries the time since SIGTERM, and the owner executes
// the outputs.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/time/time.h"
#include "server/member/cluster/join.h"
#include "server/member/cluster/platform.h"

namespace kv::cluster {

struct ShutdownOptions {
  // This member's pod ordinal. It is unset if the platform provides no desired count, in which case
  // the member never asks to be removed.
  std::optional<uint64_t> ordinal{};
  // How long to serve clients while reporting "not ready", so that they move to other members.
  absl::Duration delay{};
  absl::Duration guard_max_wait{};  // Timeout for the restart lock. Zero skips the lock.
  absl::Duration grace_period{};    // Time from SIGTERM to SIGKILL, or zero if unknown.
  absl::Duration leaderless_max{};  // Skip all waits after this long without a leader.
  // Whether the member has to wait for anything before it stops.
  bool waits() const {
    return ordinal || guard_max_wait > absl::ZeroDuration() || delay > absl::ZeroDuration();
  }
};

class ShutdownPolicy {
 public:
  // The current state of the member.
  struct Facts {
    bool member = false;
    absl::Duration leaderless;  // The time without a leader, or zero if one is known.
    bool drained = false;       // Output::drain_clients has completed.
  };

  // The actions for the owner, in this order.
  struct Output {
    std::vector<std::string> lines{};  // Write these lines to the log.
    // Whether to read the desired count, and which request to send to the leader (kLeave asks for
    // removal instead of the lock). Pass the results to DesiredRead and OnLeaderResponse.
    bool read_desired = false;
    std::optional<StopReason> request_restart_lock{};
    bool stop_being_ready = false;  // Report "not ready" from now on.
    bool drain_clients = false;     // Close the client port, and finish requests in flight.
    bool shut_down = false;         // Transfer leadership, finish requests in flight, and exit.
  };

  explicit ShutdownPolicy(ShutdownOptions options);

  // Call Tick several times a second. The other inputs may arrive late or never.
  Output Tick(absl::Duration now, const Facts& facts);
  Output DesiredRead(absl::Duration now, const DesiredCount& count);
  // `answer` is the leader's response: OK if the lock was granted or the member was removed, and
  // FAILED_PRECONDITION if the request was rejected. Any other error means that no leader
  // responded.
  Output OnLeaderResponse(absl::Duration now, StopReason asked, const absl::Status& answer);
  // Stops without further waits, after a second signal.
  Output SkipWaits();

  // The reason why the member waits, as text for users.
  std::string_view waits_for() const { return waits_for_; }

 private:
  // A restart goes through kRestartLock and kDelay, and a scale-down through kDelay, kDrain and
  // kLeave.
  enum class Step { kBegin, kReadCount, kRestartLock, kDelay, kDrain, kLeave, kDone };

  void AwaitCount(absl::Duration now, Output& output);
  void Begin(absl::Duration now, StopReason plan, Output& output);
  void Ask(absl::Duration now, Output& output);
  void CheckTimeouts(absl::Duration now, Output& output);
  void BeginDelay(absl::Duration now, std::string_view why, Output& output);
  void EndDelay(absl::Duration now, Output& output);
  void Enter(Step step, absl::Duration now, std::string_view waits_for);
  void Finish(std::string_view why, Output& output);
  absl::Duration LeaveDeadline() const;

  const ShutdownOptions options_;
  Step step_ = Step::kBegin;
  StopReason plan_ = StopReason::kRestart;
  absl::Duration step_began_;
  std::optional<absl::Duration> last_request_at_;     // Time of the last request in this step.
  std::optional<absl::Duration> last_count_read_at_;  // Time of the last read of the desired count.
  bool removal_rejected_ = false;  // The leader rejected the last request to remove this member.
  std::optional<absl::Duration> last_logged_at_;
  std::string waits_for_;
};

}  // namespace kv::cluster
