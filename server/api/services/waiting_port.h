// The client port of a process that has not joined a cluster yet, or has left it. It serves only
// kvd.v1.Admin. All other calls fail with Unavailable and a reason, so that clients try another
// endpoint and operators see what the process is waiting for.
//
// Such a process has no user database. With --auth-root-password-file, root-only methods require
// the metadata `authorization: Basic base64(root:PASSWORD)` (RFC 7617). The port issues no tokens,
// because clients with several endpoints would present them to members, which would reject them.
//
// Start and Stop must be called on the same thread. Nothing runs after Stop.
#pragma once

#include <functional>
#include <optional>
#include <string>

#include "absl/status/status.h"
#include "base/runtime/runtime.h"
#include "server/api/admin/metrics.h"
#include "server/api/auth/passwords.h"
#include "server/api/auth/settings.h"
#include "server/api/services/cluster/admin_service.h"
#include "server/api/services/middleware/audit_log.h"
#include "server/api/services/middleware/request_tracer.h"
#include "server/net/http/server.h"

namespace kv::api {

class WaitingPort {
 public:
  // `reason` returns what the process is waiting for, and may be called from any thread. `runtime`
  // and `metrics` must outlive the port.
  WaitingPort(Runtime* runtime, Metrics* metrics, AdminHandlers handlers,
              std::function<std::string()> reason, const auth::Settings& settings, AuditFile audit);
  ~WaitingPort();

  // Listens on the URLs of `port`, with its certificate and its memory budget.
  absl::Status Start(const HttpOptions& port);
  // Cancels all calls and blocks until the handlers have responded. Must not be called on a thread
  // that the handlers need.
  void Stop();

  int port() const { return server_.port(); }

 private:
  RpcMethod Guard(const Method& rule, RpcMetrics* metrics, RpcMethod method);
  // Checks the call's Basic credentials against the root password. `done` runs once, on any thread.
  void CheckRoot(const Call& call, absl::AnyInvocable<void(absl::Status) &&> done);

  Runtime* const runtime_;
  Metrics* const metrics_;
  AuditLog audit_;
  RequestTracer tracer_{{runtime_, metrics_, &audit_}, /*slow=*/absl::InfiniteDuration()};
  AdminService admin_;
  const std::function<std::string()> reason_;
  const std::string root_password_file_;
  std::optional<auth::PasswordHasher> passwords_;  // Set only with --auth-root-password-file.
  HttpServer server_;
};

}  // namespace kv::api
