// Lets a thread poll for a short time before it sleeps in epoll_wait.
//
// On a virtual machine, waking a thread on an idle CPU takes 30 to 200 µs, which dominates the
// latency of a client that sends one request at a time. Polling avoids the wakeup but costs CPU
// time, so a thread only polls while its waits tend to be short (PollBalance), and yields the CPU
// between polls. At most three threads per process poll at once.
#pragma once

#include <sys/epoll.h>

#include <span>

#include "absl/time/time.h"

namespace kv {

// Decides from recent waits whether polling is worthwhile.
//
// The thread polls while its balance is positive. Each short wait adds 1/8 of the time limit for a
// poll, and each poll that runs into that limit subtracts its duration. So a thread with long waits
// never polls, and one that competes for the CPU rarely does. A wait of 20 ms or more makes the
// balance negative.
class PollBalance {
 public:
  bool polls() const { return balance_ > absl::ZeroDuration(); }
  // Records a wait of length `waited`, of which the thread spent `polled` polling. `limit` is the
  // time limit for a poll.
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
