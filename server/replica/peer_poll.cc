#include "server/replica/peer_poll.h"

#include <utility>

#include "base/runtime/loop_handle.h"

namespace kv {
namespace {

struct PollState {
  PeerAnswers answers;
  // The number of unfinished calls to each peer. A peer is erased once its answer is final.
  std::map<uint64_t, size_t> pending_calls;
  absl::AnyInvocable<void(PeerAnswers) &&> done;

  void OnAnswer(uint64_t peer, const absl::StatusOr<std::string>& answer) {
    const auto pending = pending_calls.find(peer);
    if (pending == pending_calls.end()) return;
    answers.at(peer) = answer;
    --pending->second;
    if (answer.ok() || pending->second == 0) pending_calls.erase(pending);
    if (pending_calls.empty()) Finish();
  }
  void Finish() { std::move(done)(std::move(answers)); }
};

}  // namespace

void PollPeers(Network* network, const std::shared_ptr<LoopHandle>& loop, const std::string& method,
               const PeerRequests& requests, absl::Duration timeout,
               absl::AnyInvocable<void(PeerAnswers) &&> done) {
  const auto state = std::make_shared<PollState>();
  state->done = std::move(done);
  for (const auto& [key, request] : requests) {
    if (!request.urls.empty()) state->pending_calls[key] = request.urls.size();
    state->answers.emplace(key, absl::UnavailableError("no peer URL is known"));
  }
  if (state->pending_calls.empty()) return loop->Post([state] { state->Finish(); });
  for (const auto& [key, request] : requests) {
    const auto answered = [state, peer = key](const absl::StatusOr<std::string>& answer) {
      state->OnAnswer(peer, answer);
    };
    for (const std::string& url : request.urls)
      network->Call(url, method, request.body, timeout, OnLoop(loop, answered));
  }
}

}  // namespace kv
