// Runs a program that must not outlive a deadline or kvctl itself, for `kvctl lock`.
//
// A supervisor process sits between kvctl and the program, so the program is stopped on time even
// if kvctl is suspended or killed. The supervisor adopts the program's orphans, which lets it find
// every descendant. The program stays in kvctl's process group and therefore keeps the terminal,
// while the supervisor leaves the group, so that signals for the whole group don't affect it.
#pragma once

#include <sys/types.h>

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "base/descriptor.h"
#include "client/kvctl/keys/program.h"

namespace kv::kvctl {

class Supervisor {
 public:
  // Creates the supervisor process, which waits for Start. Call it before any thread starts.
  //
  // From then on, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1 and SIGUSR2 are forwarded to the
  // program, or prevent its start. Each of them also calls `on_signal`, on a dedicated thread.
  static absl::StatusOr<Supervisor> Create(const std::vector<std::string>& program,
                                           std::function<void()> on_signal);

  // Sets when the program and its descendants get SIGTERM and SIGKILL, counted from `now`, which is
  // a result of Now(). Replaces the earlier deadlines. Initially there are none.
  void SetDeadlines(absl::Duration now, absl::Duration terminate, absl::Duration kill) const;
  static absl::Duration Now();

  // Starts the program with kvctl's environment plus `variables` ("NAME=value").
  void Start(const std::vector<std::string>& variables) const;

  // Waits up to `timeout` for the program to exit. If it was interrupted by a signal or a deadline,
  // its remaining descendants get SIGTERM and must exit too. Otherwise they are left running.
  std::optional<ProgramResult> Await(absl::Duration timeout);
  // Whether a deadline has interrupted the program, as of the last call of Await.
  bool missed_deadline() const { return missed_deadline_; }

 private:
  Supervisor() = default;

  std::string name_;
  std::shared_ptr<const Descriptor> socket_;  // Shared with the thread that forwards signals.
  std::vector<pid_t> unrelated_;              // Descendants that kvctl had before the supervisor.
  bool missed_deadline_ = false;
};

}  // namespace kv::kvctl
