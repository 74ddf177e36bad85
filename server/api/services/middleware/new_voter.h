// Avoids spurious rejections on a learner that has just been promoted but doesn't know it yet.
//
// A learner rejects most requests, but `member promote` returns before the promoted member has
// applied the change. A learner therefore catches up with the leader before rejecting a request,
// and serves it if it turns out to be a voter. A member that was added as a voter also starts as a
// learner; once it has caught up, its requests wait a few seconds for the promotion.
#pragma once

#include "server/api/services/common/context.h"
#include "server/net/http/call.h"

namespace kv::api {

// Wraps `method` so that a learner catches up, and retries as a voter, before it rejects a call.
RpcMethod RetryAfterPromotion(ServiceContext* context, RpcMethod method);

}  // namespace kv::api
