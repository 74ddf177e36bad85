// The HTTP server behind the client port (gRPC, JSON and plain routes) and the admin port (routes
// only). Methods and routes are passed in; the server doesn't define any.
//
//   HttpServer      opens the listening sockets and distributes connections over its loops
//   tls::Handshaker for https:// URLs: the TLS handshake, before a loop gets the connection
//   HttpLoop        the connections of one event loop; a connection stays on its loop
//   HttpConnection  one socket, its buffers and its time limit, whatever the protocol
//   CallSession     the calls of a connection, whatever the version of HTTP
//   Http2Session    adds HTTP/2: a call on each stream, and keepalive
//   Http2Endpoint   frames, flow control and floods; the peer port uses it, too
//   Http1Session    adds HTTP/1: one call at a time
//   HttpCall        one request and its response; its service may answer from any thread
//   MemoryBudget    limits the memory held on behalf of clients
//
// The client port doesn't use the gRPC library's server, because that costs 16-60 us of CPU time
// per call compared with 3-6 us here, and because the distribution's version has known CVEs.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "base/descriptor.h"
#include "base/runtime/runtime.h"
#include "server/net/http/call.h"
#include "server/net/http/recent_rejections.h"
#include "server/net/http/routes.h"

namespace kv::tls {
class Credentials;
class Handshaker;
}  // namespace kv::tls

namespace kv::api {

// Which kinds of requests a listening socket accepts.
enum class Serves { kAll, kOnlyGrpc, kOnlyHttp };

// Server counters that are exported as metrics.
struct HttpStats {
  std::atomic<int64_t> connections = 0;  // The connections that are open now.
  std::atomic<uint64_t> shed = 0;        // Calls and connections that were ended to free memory.
  std::atomic<uint64_t> too_large = 0;   // Calls with a message beyond `message_bytes_max`.
  RecentRejections rejections;
};

struct HttpOptions {
  // An address that is listed with both http:// and https:// accepts plaintext and TLS.
  std::vector<std::string> listen_urls = {};
  // If not empty, these URLs serve everything except gRPC, and `listen_urls` serve only gRPC.
  std::vector<std::string> listen_http_urls = {};
  const tls::Credentials* tls = nullptr;  // Needed for https://. Must outlive the server.
  std::string thread_name = "front";
  int loops = 1;
  // The connection limit per loop. At the limit, a new connection evicts an anonymous or idle one.
  size_t connections_max = SIZE_MAX;
  // How long a new connection has to send its HTTP/2 settings or HTTP/1 headers. For later HTTP/1
  // requests, the timeout starts at the first byte of the request.
  absl::Duration handshake_timeout = absl::Seconds(10);
  // How long a client may take to send each 64 KiB of a request.
  absl::Duration idle_call_timeout = absl::Minutes(1);
  // How long a client may take to read each 64 KiB of a server stream. There is no such limit for
  // other responses, or while the stream has nothing to send.
  absl::Duration unread_stream_timeout = absl::Minutes(5);

  // How long a route's handler may take before the client gets status 503.
  absl::Duration handler_timeout = absl::Minutes(1);

  // The next six options apply to requests that are not gRPC.
  bool reuse_connections = false;                 // Enables HTTP/1 keep-alive.
  std::vector<std::string> allowed_origins = {};  // The origins for CORS. "*" allows all.
  // If not empty, the Host header of a non-TLS request must match one of these names.
  std::vector<std::string> allowed_hosts = {};
  // If false, the Origin header is checked only on connections with a client certificate.
  bool checks_origin = false;
  // Allows requests from this server's own pages, even if `allowed_origins` doesn't list them.
  bool serves_pages = false;
  // This server's own host names. To prevent DNS rebinding, a page that was loaded without TLS
  // counts as the server's own only if its host is listed here or in `allowed_hosts`, or is an IP
  // address.
  std::vector<std::string> own_hosts = {"localhost"};

  size_t message_bytes_max = size_t{2} << 20;  // The size limit of a received message.
  size_t message_fields_max = 20'000;          // Parsing this many fields takes up to 10 ms.
  uint32_t concurrent_streams_max = 1024;      // The limit for one connection.
  // The memory limit for all clients together, and the budget that enforces it (client_memory.h).
  // The ports of a process share one budget. If `budget` is null, the server creates its own.
  size_t memory_bytes_max = size_t{512} << 20;
  std::shared_ptr<MemoryBudget> budget = nullptr;
  // The shortest ping interval that a client may use.
  absl::Duration keepalive_min_time = absl::Seconds(5);
  absl::Duration keepalive_interval = absl::Hours(2);    // Idle time before the server pings.
  absl::Duration keepalive_timeout = absl::Seconds(20);  // How long the server awaits a pong.

  std::shared_ptr<HttpStats> counts = std::make_shared<HttpStats>();
};

// How often a new connection found the process short of file descriptors, across all ports.
uint64_t DescriptorShortages();

class HttpLoop;

class HttpServer {
 public:
  HttpServer();
  ~HttpServer();  // Stops at once if Stop was not called.

  // Serves methods and routes. A server without methods speaks only HTTP/1. Fails if a URL is
  // invalid or cannot be listened on.
  absl::Status Start(Runtime* runtime, const HttpOptions& options, RpcMethods methods,
                     HttpRoutes routes = {});

  // Sends GOAWAY on every HTTP/2 connection, without blocking. Running calls continue and new
  // connections are accepted. HTTP/1 connections stay open, because closing one can fail a request.
  void AskClientsToReconnect();

  // Stops accepting calls, lets running calls finish for at most `grace`, and cancels the rest.
  // Blocks until the services have completed every call.
  void Stop(absl::Duration grace);

  int port() const { return port_; }  // The port of the first URL.
  uint64_t client_bytes() const;      // The memory that clients use. Call Start first.

 private:
  HttpLoop& NextLoop();
  std::function<void(Descriptor)> Acceptor(bool with_tls, bool plaintext_ok, Serves serves);

  RpcMethods methods_;
  HttpRoutes routes_;
  std::shared_ptr<MemoryBudget> budget_;
  std::vector<std::unique_ptr<HttpLoop>> loops_;
  std::atomic<size_t> next_loop_ = 0;
  std::unique_ptr<tls::Handshaker> handshaker_;  // Null without TLS.
  int port_ = 0;
};

// The number of event loops for the client port: half the CPUs, from 1 to 8. The other half is left
// for the storage and Raft threads.
int ClientLoopCount(uint64_t processors);

}  // namespace kv::api
