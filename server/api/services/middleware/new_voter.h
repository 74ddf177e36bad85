// Serves requests on a member that has just become a voter, and does not know it yet.
//
// A learner refuses most requests. But `member promote` returns before the promoted member has
// applied the change. So a member catches up with the leader before it sends that refusal. If it
// is a voter then, it serves the request. A member that joins to become a voter starts as a
// learner, too. Once it has caught up, its requests wait a few seconds for its promotion.
#pragma once

#include "server/api/services/common/context.h"
#include "server/net/http/call.h"

namespace kv::api {

// Wraps `method` so that a learner catches up, and retries as a voter, before it refuses a call.
RpcMethod ServeAsNewVoter(ServiceContext* context, RpcMethod method);

}  // namespace kv::api
