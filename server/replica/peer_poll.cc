#include "server/replica/peer_poll.h"

#include <utility>

#include "base/runtime/loop_handle.h"

namespace kv {
namespace {

struct PollState {
  PeerAnswers answers;
  size_t pending = 0;
  absl::AnyInvocable<void(PeerAnswers) &&> done;

  void CountDown() {
    if (--pending == 0) std::move(done)(std::move(answers));
  }
};

}  // namespace

void PollPeers(Network* network, const std::shared_ptr<LoopHandle>& loop, const std::string& method,
               const PeerRequests& requests, absl::Duration timeout,
               absl::AnyInvocable<void(PeerAnswers) &&> done) {
  const auto state = std::make_shared<PollState>();
  state->done = std::move(done);
  state->pending = 1;  // The Post below counts too, so that a poll without calls completes.
  for (const auto& [key, request] : requests) {
    state->pending += request.urls.size();
    state->answers.emplace(key, absl::UnavailableError("it has no address"));
  }
  for (const auto& [key, request] : requests) {
    const auto answered = [state, peer = key](const absl::StatusOr<std::string>& answer) {
      absl::StatusOr<std::string>& stored = state->answers.at(peer);
      if (!stored.ok()) stored = answer;
      state->CountDown();
    };
    for (const std::string& url : request.urls)
      network->Call(url, method, request.body, timeout, OnLoop(loop, answered));
  }
  loop->Post([state] { state->CountDown(); });
}

}  // namespace kv
