// Adapts an RPC handler to run on an event loop.
#pragma once

#include <memory>
#include <string>
#include <utility>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "base/runtime/loop_handle.h"
#include "server/replica/network.h"

namespace kv {

// Returns a handler for Network::Handle and Replica::AnswerAsLeader. It runs `serve(request,
// timeout, caller)` on the handle's loop. If the loop stops before that, the caller gets the error
// "the member is stopping".
template <typename Function>
Network::Serve ServeOnLoop(std::shared_ptr<LoopHandle> handle, Function serve) {
  return [handle = std::move(handle), serve = std::move(serve)](
             std::string request, absl::Duration timeout, Network::Answer answer) {
    PeerCompletion caller(std::move(answer), absl::UnavailableError("the member is stopping"));
    handle->Post(
        [serve, timeout, request = std::move(request), caller = std::move(caller)]() mutable {
          serve(std::move(request), timeout, std::move(caller));
        });
  };
}

}  // namespace kv
