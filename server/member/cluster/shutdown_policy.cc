#include "server/member/cluster/shutdown_policy.h"

#include <fmt/format.h>

#include <algorithm>

#include "base/status.h"

namespace kv::cluster {
namespace {

constexpr absl::Duration kAskInterval = absl::Seconds(1);
constexpr absl::Duration kReadInterval = absl::Seconds(2);
constexpr absl::Duration kReportInterval = absl::Seconds(10);
// The timeout of the first read of the desired count. It allows two requests of 2 s each.
constexpr absl::Duration kFirstCountReadTimeout = absl::Seconds(5);
// Part of the grace period that is reserved for transferring leadership and draining requests.
constexpr absl::Duration kGraceMargin = absl::Seconds(15);
// How long a member that is scaled down waits for its removal from the cluster.
constexpr absl::Duration kLeaveTimeout = absl::Seconds(45);

std::string Seconds(absl::Duration duration) {
  return fmt::format("{} s", absl::ToInt64Seconds(duration));
}

}  // namespace

ShutdownPolicy::ShutdownPolicy(ShutdownOptions options) : options_(options) {}

ShutdownPolicy::Output ShutdownPolicy::Tick(absl::Duration now, const Facts& facts) {
  Output output;
  if (step_ == Step::kDone) return output;
  if (step_ != Step::kDelay) {
    if (!facts.member) {
      Finish("this process is not a member of a cluster", output);
      return output;
    }
    if (facts.leaderless >= options_.leaderless_max) {
      Finish(fmt::format("the cluster has had no leader for {} to grant the restart lock",
                         Seconds(facts.leaderless)),
             output);
      return output;
    }
  }
  if (options_.ordinal && (!last_count_read_at_ || now - *last_count_read_at_ >= kReadInterval)) {
    last_count_read_at_ = now;
    output.read_desired = true;
  }
  AwaitCount(now, output);
  if (step_ == Step::kDrain && facts.drained)
    Enter(Step::kLeave, now, "its removal from the cluster");
  Ask(now, output);
  CheckTimeouts(now, output);
  return output;
}

// Waits for the first read of the desired member count, and assumes a restart if it times out.
void ShutdownPolicy::AwaitCount(absl::Duration now, Output& output) {
  if (step_ == Step::kBegin) {
    Enter(Step::kReadCount, now, "the desired member count");
    if (!options_.ordinal) Begin(now, StopReason::kRestart, output);
  } else if (step_ == Step::kReadCount && now - step_began_ >= kFirstCountReadTimeout) {
    output.lines.emplace_back("cannot read the desired member count; assuming a restart");
    Begin(now, StopReason::kUnknown, output);
  }
}

ShutdownPolicy::Output ShutdownPolicy::DesiredRead(absl::Duration now, const DesiredCount& count) {
  Output output;
  if (step_ == Step::kDone || !options_.ordinal) return output;
  if (count.kind == DesiredCount::Kind::kEnding) {
    Finish(fmt::format("all members are being stopped: {}", count.reason), output);
    return output;
  }
  if (count.kind != DesiredCount::Kind::kCount) {
    // The read failed, so keep the current plan; Tick will read again. But if access is denied
    // while we still wait for the first count, assume a restart now, because retries would fail
    // too.
    if (step_ == Step::kReadCount && count.kind == DesiredCount::Kind::kDenied) {
      output.lines.push_back(
          fmt::format("cannot read the desired member count (permission denied, as during an "
                      "uninstall); assuming a restart: {}",
                      count.reason));
      Begin(now, StopReason::kUnknown, output);
    }
    return output;
  }
  if (count.count == 0) {
    Finish("the desired member count is 0, so all pods stop but remain members", output);
    return output;
  }
  const StopReason plan =
      count.Wants(*options_.ordinal) ? StopReason::kRestart : StopReason::kLeave;
  if (step_ != Step::kReadCount && plan == plan_) return output;
  if (plan == StopReason::kLeave) {
    output.lines.push_back(
        fmt::format("leaving the cluster: the desired member count is {}, starting at ordinal {}, "
                    "and this pod has ordinal {}",
                    count.count, count.first, *options_.ordinal));
  }
  Begin(now, plan, output);
  return output;
}

void ShutdownPolicy::Begin(absl::Duration now, StopReason plan, Output& output) {
  const bool is_past_lock = step_ == Step::kDelay && plan_ != StopReason::kLeave;
  plan_ = plan;
  if (plan == StopReason::kLeave) return BeginDelay(now, "draining clients before leaving", output);
  if (is_past_lock) return;
  if (options_.guard_max_wait == absl::ZeroDuration())
    return BeginDelay(now, "keeping the cluster membership", output);
  Enter(Step::kRestartLock, now, "the restart lock");
}

void ShutdownPolicy::Enter(Step step, absl::Duration now, std::string_view waits_for) {
  step_ = step;
  step_began_ = now;
  waits_for_ = waits_for;
  last_request_at_.reset();
  last_logged_at_.reset();
}

void ShutdownPolicy::Ask(absl::Duration now, Output& output) {
  if (step_ != Step::kRestartLock && step_ != Step::kLeave) return;
  if (last_request_at_ && now - *last_request_at_ < kAskInterval) return;
  last_request_at_ = now;
  output.request_restart_lock = plan_;
}

absl::Duration ShutdownPolicy::LeaveDeadline() const {
  // If the leader rejected the removal, keep voting until shortly before the grace period ends.
  if (removal_rejected_ && options_.grace_period > kGraceMargin) {
    return std::max(options_.grace_period - kGraceMargin, step_began_ + kLeaveTimeout);
  }
  return step_began_ + kLeaveTimeout;
}

void ShutdownPolicy::CheckTimeouts(absl::Duration now, Output& output) {
  const bool killed_soon =
      options_.grace_period > kGraceMargin && now >= options_.grace_period - kGraceMargin;
  const absl::Duration waited = now - step_began_;
  if (step_ == Step::kRestartLock && (killed_soon || waited >= options_.guard_max_wait)) {
    BeginDelay(now,
               fmt::format("restart lock not acquired within {}; last reason: {}", Seconds(waited),
                           waits_for_),
               output);
  } else if (step_ == Step::kLeave && (killed_soon || now >= LeaveDeadline())) {
    Finish(fmt::format("not removed within {}; the leader will remove it later; last reason: {}",
                       Seconds(waited), waits_for_),
           output);
  } else if (step_ == Step::kDelay && (killed_soon || waited >= options_.delay)) {
    EndDelay(now, output);
  }
}

ShutdownPolicy::Output ShutdownPolicy::OnLeaderResponse(absl::Duration now, StopReason asked,
                                                        const absl::Status& answer) {
  Output output;
  const bool leaves = asked == StopReason::kLeave;
  if (step_ != (leaves ? Step::kLeave : Step::kRestartLock)) return output;
  if (answer.ok()) {
    if (leaves) {
      Finish("removed from the cluster", output);
    } else {
      BeginDelay(now, "restart lock acquired; keeping the cluster membership", output);
    }
    return output;
  }
  if (leaves) removal_rejected_ = absl::IsFailedPrecondition(answer);
  waits_for_ = Message(answer);
  if (last_logged_at_ && now - *last_logged_at_ < kReportInterval) return output;
  last_logged_at_ = now;
  output.lines.push_back(
      fmt::format("waiting {}: {}",
                  leaves ? "to be removed from the cluster" : "for the restart lock", waits_for_));
  return output;
}

void ShutdownPolicy::BeginDelay(absl::Duration now, std::string_view why, Output& output) {
  output.lines.push_back(options_.delay == absl::ZeroDuration()
                             ? fmt::format("stopping: {}", why)
                             : fmt::format("stopping in {}: {}", Seconds(options_.delay), why));
  output.stop_being_ready = true;
  Enter(Step::kDelay, now, "clients to move to other members");
  if (options_.delay == absl::ZeroDuration()) EndDelay(now, output);
}

void ShutdownPolicy::EndDelay(absl::Duration now, Output& output) {
  if (plan_ != StopReason::kLeave) return Finish("", output);
  // This step needs no timeout of its own, because the owner limits how long requests may take.
  output.drain_clients = true;
  Enter(Step::kDrain, now, "requests in flight");
}

void ShutdownPolicy::Finish(std::string_view why, Output& output) {
  if (!why.empty()) output.lines.push_back(fmt::format("stopping: {}", why));
  step_ = Step::kDone;
  output.stop_being_ready = true;
  output.shut_down = true;
  output.read_desired = false;
  output.request_restart_lock.reset();
}

ShutdownPolicy::Output ShutdownPolicy::SkipWaits() {
  Output output;
  if (step_ != Step::kDone) {
    Finish(fmt::format("second signal; no longer waiting for {}",
                       waits_for_.empty() ? "anything" : waits_for_),
           output);
  }
  return output;
}

}  // namespace kv::cluster
