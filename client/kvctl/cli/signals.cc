#include "client/kvctl/cli/signals.h"

#include <csignal>
#include <thread>
#include <utility>

namespace kv::kvctl {
namespace {

std::atomic<bool> interrupted = false;

}  // namespace

void OnInterrupt(std::function<void()> then) {
  sigset_t stop_signals;
  sigemptyset(&stop_signals);
  sigaddset(&stop_signals, SIGINT);
  sigaddset(&stop_signals, SIGTERM);
  pthread_sigmask(SIG_BLOCK, &stop_signals, nullptr);
  std::thread([stop_signals, then = std::move(then)] {
    int signal = 0;
    while (sigwait(&stop_signals, &signal) != 0) {
    }
    then();
  }).detach();
}

void CatchInterrupts() {
  struct sigaction action{};
  action.sa_handler = [](int) { interrupted = true; };
  sigaction(SIGINT, &action, nullptr);
  sigaction(SIGTERM, &action, nullptr);
}

bool Interrupted() { return interrupted; }
const std::atomic<bool>& InterruptFlag() { return interrupted; }

}  // namespace kv::kvctl
