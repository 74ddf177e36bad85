// Authenticates each call before it reaches its service, and enforces access.h. Thread-safe.
//
// The client may know of an auth change that this member has not applied yet. The member therefore
// catches up before it rejects a call, and before it accepts a token newer than its own state.
#pragma once

#include <functional>
#include <memory>
#include <string>

#include "absl/status/status.h"
#include "server/api/auth/tokens.h"
#include "server/api/rpc/call.h"
#include "server/api/services/common/context.h"
#include "server/api/services/middleware/access.h"
#include "server/api/services/middleware/audit_log.h"
#include "server/net/http/call.h"

namespace kv::api {

// After a successful login, attributes the connection to `user` so that it is no longer anonymous.
void OnLoggedIn(const Call& call, const std::string& user);

class Authenticator {
 public:
  struct Parts : CommonParts {
    const auth::Sources& sources;
    auth::TokenProvider& tokens;
    AuditLog& audit;
  };
  explicit Authenticator(const Parts& parts) : parts_(parts) {}

  // Wraps `method` with authentication. The wrapper sets Call::principal, and starts the method
  // only if the client has the permissions that `rule` requires and ServiceContext::Admit accepts
  // the call.
  RpcMethod Guard(const Method& rule, RpcMetrics* metrics, RpcMethod method) const;

  // Returns a predicate that tells a stream whether its token has expired. For a principal without
  // Principal::expires_with_token, the predicate always returns false.
  std::function<bool()> TokenEnded(const Call& call) const;

 private:
  struct AuthResult {
    absl::Status status;
    bool behind = false;     // The token has an auth revision that this member has not applied.
    bool undecided = false;  // This member lacks the key or the state to verify the token.
  };
  AuthResult Authenticate(Call& call, Need need) const;
  absl::Status Reauthenticate(Call& call, Need need, const absl::Status& caught_up) const;
  void CheckLargeRequest(const Method& rule, const std::shared_ptr<RpcCall>& call,
                         RpcMethod::Checked done) const;
  bool MayHaveMissedToken(const Call& call) const;

  const Parts parts_;
};

}  // namespace kv::api
