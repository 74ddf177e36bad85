// The admin port, an HTTP/1 server for /livez, /readyz, /startupz, /health, /version, /metrics and
// the console. The response bodies are compatible with etcd's.
//
// It starts before the process has joined a cluster, so /readyz can report what it is waiting for.
#pragma once

#include <atomic>
#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "base/runtime/runtime.h"
#include "server/api/admin/metrics.h"
#include "server/api/admin/probes.h"
#include "server/net/http/routes.h"
#include "server/net/http/server.h"

namespace kv::api {

struct AdminOptions {
  std::vector<std::string> urls = {};     // --listen-metrics-urls. Empty if the port is off.
  const tls::Credentials* tls = nullptr;  // Needed for https://. Must outlive the server.
  size_t connections_max = 256;           // At the limit, a new connection evicts another.
  // How long a client may take to send a request or to read the response.
  absl::Duration request_timeout = absl::Seconds(5);
  // How long a handler may take before the response is 503. It is shorter than a typical health
  // checker's timeout.
  absl::Duration probe_timeout = absl::Seconds(4);
  std::shared_ptr<MemoryBudget> budget = nullptr;  // Shared with the process's other ports.
  // The functions below are optional, and run on any thread.
  //
  // Whether the process is waiting for the other initial members, a leader or an operator. In that
  // case /startupz succeeds, because a restart would not help.
  std::function<bool()> idle = {};
  // What the process is waiting for before it can serve clients. Shown by /readyz.
  std::function<std::string()> waits_for = {};
  // What is delaying the shutdown, or empty if nothing is. Shown by /readyz?verbose.
  std::function<std::string()> stopping = {};
  // Returns the console's routes below the URL path `folder`. Unset if the console is off.
  std::function<HttpRoutes(const std::string& folder)> console = {};
};

class AdminServer {
 public:
  AdminServer(Runtime* runtime, AdminOptions options, Metrics* metrics)
      : runtime_(runtime), options_(std::move(options)), metrics_(metrics) {}

  absl::Status Start();
  void Stop();

  // Returns the admin routes for use on the client port, even if the admin port is off. They run on
  // their own thread, because /metrics takes milliseconds and may wait for the disk.
  HttpRoutes RoutesForClientPort();

  // Makes /startupz succeed. Call it once the storage is open and the ports listen. Thread-safe.
  void SetStarted() { started_ = true; }
  Probes& probes() { return probes_; }

  int port() const { return server_.port(); }  // The port of the first URL.

 private:
  HttpRoutes Routes(const std::string& console_folder);
  HttpHandler OnRoutesThread(HttpHandler handler);
  void AnswerProbes(ProbeKind kind, const HttpRequest& request, HttpRespond respond);
  void AnswerHealth(const HttpRequest& request, HttpRespond respond);

  Runtime* const runtime_;
  const AdminOptions options_;
  Metrics* const metrics_;
  std::atomic<bool> started_ = false;
  Probes probes_{options_.waits_for};
  const std::unique_ptr<Loop> routes_loop_ = runtime_->NewSequence("routes");
  HttpServer server_;  // Destroyed first, because its handlers use the other fields.
};

}  // namespace kv::api
