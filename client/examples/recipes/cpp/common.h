// The connection and the retries of all recipes.
#pragma once

#include <absl/time/clock.h>
#include <kvd/lock.h>

#include <iostream>
#include <random>

[[noreturn]] inline void Exit(const absl::Status& error) {
  std::cerr << error << "\n";
  std::quick_exit(1);
}

inline kvd::Client Connect() {
  std::cout << std::unitbuf;  // Also a pipe gets the output at once.
  const auto client = kvd::Client::FromEnvironment();
  if (!client.ok()) Exit(client.status());
  return *client;
}

// Logs the error. Exits if another attempt cannot help, and pauses otherwise.
inline void PauseOrExit(const absl::Status& error) {
  if (absl::IsInvalidArgument(error) || absl::IsPermissionDenied(error)) Exit(error);
  std::cerr << error << "\n";
  absl::SleepFor(absl::Milliseconds(std::random_device()() % 1000));
}

// Calls `attempt` until it returns a value.
// A failed write may have been applied, so `attempt` must be safe to repeat.
auto Retry(const auto& attempt) {
  while (true) {
    auto result = attempt();
    if (result.ok()) return *std::move(result);
    PauseOrExit(result.status());
  }
}
