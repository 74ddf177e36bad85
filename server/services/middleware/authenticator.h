// Authenticates a call before its service sees it, and enforces access.h. Thread-safe.
//
// This member may not have applied a change of the users that the client already knows of. So it
// catches up before it refuses a call, and before it accepts a token that is newer than its state.
#pragma once

#include <functional>

#include "absl/status/status.h"
#include "server/auth/tokens.h"
#include "server/http/call.h"
#include "server/rpc/call.h"
#include "server/services/common/context.h"
#include "server/services/middleware/access.h"
#include "server/services/middleware/audit_log.h"

namespace kv::api {

class Authenticator {
 public:
  struct Parts {
    const Options& options;
    ServiceContext& context;
    KvMachine& machine;
    const auth::Sources& sources;
    auth::Tokens& tokens;
    AuditLog& audit;
  };
  explicit Authenticator(const Parts& parts) : parts_(parts) {}

  // Returns a method that sets Call::principal. It starts `method` if the client has the required
  // permissions and ServiceContext::Admit accepts the call.
  RpcMethod Guard(const Method& rule, RpcMetrics* metrics, RpcMethod method) const;

  // Returns a function with which a stream checks whether its token has expired. A token that kvd
  // has recorded stays valid as long as the stream.
  std::function<bool()> TokenEnded(const Call& call) const;

 private:
  struct Verdict {
    absl::Status status;
    bool behind = false;  // The token is newer than the users of this member.
  };
  Verdict Identify(Call& call, Need need) const;

  const Parts parts_;
};

}  // namespace kv::api
