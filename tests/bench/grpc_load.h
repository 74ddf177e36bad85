// Sends independent gRPC requests in an open or a closed loop, and times their responses.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <vector>

namespace kv::bench {

struct Request {
  const char* path = nullptr;  // "/package.Service/Method"; it must outlive the load.
  std::string message;         // Serialized protobuf.
};

struct Response {
  int grpc_status = -1;  // -1: the stream ended without a status (connection lost, or reset).
  std::string message;   // Serialized protobuf. Empty unless LoadPlan::keep_messages is set.
};

// Watchers that are created before the load begins and stay open until it ends.
struct WatchPlan {
  int watchers = 0;
  int streams = 1;      // Watch RPCs, over which the watchers are distributed evenly.
  int connections = 1;  // Connections for these RPCs alone.
  std::function<std::string(int watcher)> key;
  bool all_keys = false;  // Ignore `key`, and watch all keys with prev_kv, as Kubernetes does.
};

struct Credentials {
  std::string ca_file;  // Not empty: use TLS. The host name of the server is not checked.
  std::string token;    // Not empty: sent with every request.
};

// One measurement.
struct LoadPlan {
  std::vector<std::string> endpoints;  // host:port. Connections are distributed evenly.
  int connections = 1;
  int streams = 1;       // Concurrent requests on each connection.
  double rate = 0;       // Total requests per second (open loop). 0: as fast as possible (closed).
  bool poisson = false;  // Open loop: exponentially distributed gaps instead of equal ones.
  double duration = 0;   // Seconds, including the warm-up. 0: until `total`.
  double warmup = 0;     // Seconds at the beginning that are not measured.
  uint64_t total = 0;    // Number of requests. 0: until `duration`.
  uint64_t seed = 1;
  bool keep_messages = false;
  WatchPlan watch = {};
  Credentials credentials = {};

  // The most requests that can be in flight.
  size_t slots() const { return static_cast<size_t>(connections) * static_cast<size_t>(streams); }
};

struct LoadOutcome {
  uint64_t issued = 0;
  uint64_t unanswered = 0;  // Requests without a response 30 s after the last request.
  double seconds = 0;       // From the end of the warm-up to the last request.
  uint64_t events = 0;      // Events that the watchers received in that time.
  std::string error;        // Why the load could not run. Empty: it did.
};

// Creates the next request. Each request in flight occupies a slot below LoadPlan::slots(), so the
// previous request in this slot has ended.
using NextRequest = std::function<Request(size_t slot)>;

// Called for each response after the warm-up. `latency` is in nanoseconds and starts when the
// request was due, not when a stream became free. So a server that stalls is charged for all
// waiting requests.
using OnAnswer = std::function<void(uint64_t latency, const Response& response)>;

// Called when the warm-up ends, and after the last response while all connections and watchers are
// still open. For sampling the servers.
struct LoadMoments {
  std::function<void()> warm = [] {};
  std::function<void()> done = [] {};
};

LoadOutcome RunLoad(const LoadPlan& plan, const NextRequest& next, const OnAnswer& answered,
                    const LoadMoments& moments);

// Sends one request and waits for its response.
Response CallOnce(const std::string& endpoint, const Credentials& credentials,
                  const Request& request);

}  // namespace kv::bench
