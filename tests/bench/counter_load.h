// `kvbench counter`: clients that increment one key, and retry blindly until they succeed.
//
// Each client has its own connections and one increment in flight. After any error or timeout, it
// sends the same request to the next member. It doesn't cancel an attempt that has timed out, so
// that attempt can still reach the log much later.
//
// A test controls the load through standard input, which lets it pace faults by progress:
//
//   allow N   Let the clients start increments until they have started N in total. Initially 0.
//   spread    Distribute the clients evenly over the members again.
//   cut       Close all connections, right after the next requests have been sent.
//   status    Do nothing.
//
// The response to each line is a JSON object with the counts so far. At the end of the input, the
// load writes the value that each increment returned to `values_file`, one per line.
#pragma once

#include <string>
#include <vector>

namespace kv::bench {

struct CounterPlan {
  std::vector<std::string> endpoints;  // host:port
  std::string key = "counter";
  int clients = 32;
  bool identities = true;  // Without them, a retry can count twice.
  std::string values_file;
};

// Throws std::runtime_error if the load can't run.
void RunCounter(const CounterPlan& plan);

}  // namespace kv::bench
