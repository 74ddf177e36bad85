// Authenticates a call before its service sees it, and enforces access.h. Thread-safe.
//
// This member may not have applied a change of the users that the client already knows of. So it
// catches up before it refuses a call, and before it accepts a token that is newer than its state.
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

// Makes the connection of a successful login count for `user`, so that it is no longer anonymous.
void OnLoggedIn(const Call& call, const std::string& user);

class Authenticator {
 public:
  struct Parts {
    const Options& options;
    ServiceContext& context;
    const KvStore& store;
    const auth::Sources& sources;
    auth::TokenProvider& tokens;
    AuditLog& audit;
  };
  explicit Authenticator(const Parts& parts) : parts_(parts) {}

  // Wraps `method` with authentication. The wrapper sets Call::principal, and refuses the call
  // unless the client has the permissions of `rule` and ServiceContext::Admit accepts it.
  RpcMethod Guard(const Method& rule, RpcMetrics* metrics, RpcMethod method) const;

  // Returns a function that tells a stream whether its token has expired. Unless
  // Principal::expires_with_token is set, that function always returns false.
  std::function<bool()> TokenEnded(const Call& call) const;

 private:
  struct Verdict {
    absl::Status status;
    bool behind = false;     // The token has an auth revision that this member has not applied.
    bool undecided = false;  // This member lacks the key or the state to verify the token.
  };
  Verdict Identify(Call& call, Need need) const;
  absl::Status IdentifyAgain(Call& call, Need need, const absl::Status& caught_up) const;
  void CheckLargeRequest(const Method& rule, const std::shared_ptr<RpcCall>& call,
                         RpcMethod::Checked done) const;
  bool MayHaveMissedToken(const Call& call) const;

  const Parts parts_;
};

}  // namespace kv::api
