// The load generator of `kvctl check`: sends many puts and measures their latency.
#pragma once

#include <chrono>
#include <cstdint>
#include <functional>
#include <map>
#include <string>

#include "client/rpc_client.h"

namespace kv::kvctl {

// The result of a run. Latencies are in seconds and include only successful puts.
struct LoadReport {
  int64_t done = 0;    // Successful puts.
  double elapsed = 0;  // Duration of the whole run.
  double slowest = 0;
  double mean = 0;
  double squares = 0;                     // Sum of squared distances from the mean.
  std::map<std::string, int64_t> errors;  // Number of failed puts, by error message.

  double rate() const;    // Successful puts per second.
  double stddev() const;  // Population standard deviation of the latency.
  void Add(double seconds);
};

struct LoadPlan {
  std::string prefix = {};
  size_t key_bytes = 0;  // The length of a key without the prefix.
  size_t value_bytes = 0;
  size_t clients = 0;  // Puts in flight at the same time.
  int64_t puts_max = INT64_MAX;
  double rate = 0;  // Puts per second, or 0 for no limit.
  std::chrono::nanoseconds time_max = std::chrono::hours(24 * 365);
  client::CallOptions call = {};
};

// Puts random keys under a prefix. Every key is new. Memory use does not depend on the number of
// puts.
//
// Returns when all puts are answered. Calls `tick` about once a second with the number of responses
// so far; if it returns false, no more puts are sent.
LoadReport RunLoad(client::RpcClient& client, const LoadPlan& plan,
                   const std::function<bool(int64_t answered)>& tick);

}  // namespace kv::kvctl
