// Lets a thread poll for a short time before it sleeps in epoll_wait.
//
// On a virtual machine, a thread on an idle processor takes 30 to 200 µs to wake up. That is most
// of the latency for a client that waits for each response. Polling avoids it, but takes processor
// time. So a thread polls only while its waits are short (PollBalance), and it yields its processor
// while it polls. At most three threads of a process poll at a time.
#pragma once

#include <sys/epoll.h>

#include <span>

#include "absl/time/time.h"

namespace kv {

// Decides whether a wait begins with a poll.
//
// Each short wait adds limit / 8 to a balance. Each poll that reaches the time limit subtracts the
// time that it took. The thread polls while the balance is positive. So it never polls if its waits
// are long, and seldom if other threads need the processor. A wait of 20 ms or more makes the
// balance negative.
class PollBalance {
 public:
  bool polls() const { return balance_ > absl::ZeroDuration(); }
  // Records a wait that took `waited`. The thread polled for `polled` of that time.
  void Record(absl::Duration limit, absl::Duration waited, absl::Duration polled);

 private:
  absl::Duration balance_;
};

// Each thread needs its own BusyPoll.
class BusyPoll {
 public:
  // Like epoll_wait. `timeout` is in milliseconds. Polling may make the wait up to 1 ms longer.
  int Wait(int epoll, std::span<epoll_event> events, int timeout, bool may_poll);

 private:
  PollBalance balance_;
};

}  // namespace kv
