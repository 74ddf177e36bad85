// Makes the same call to several peers in parallel, and collects their answers.
// proto/internal/peer.proto lists the calls.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/functional/any_invocable.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "server/replica/forward.h"
#include "server/replica/network.h"

namespace kv {

struct PeerRequest {
  std::vector<std::string> urls{};
  std::string body{};
};
// The caller chooses the keys, which are usually member IDs. Each answer has its request's key.
using PeerRequests = std::map<uint64_t, PeerRequest>;
using PeerAnswers = std::map<uint64_t, absl::StatusOr<std::string>>;

// Sends each request to all of its URLs. A peer's answer is the first successful response, or the
// last error if all of its URLs fail.
//
// `done` runs on `loop` once every peer has responded or failed, which takes at most `timeout`, and
// is dropped if the loop closes first. `network` may be null if there are no requests.
void PollPeers(Network* network, const std::shared_ptr<LoopHandle>& loop, const std::string& method,
               const PeerRequests& requests, absl::Duration timeout,
               absl::AnyInvocable<void(PeerAnswers) &&> done);

// Builds a copy of `request` for each member other than `self`, with the ForwardHeader filled in.
template <typename Request>
PeerRequests RequestsToOthers(const raft::Members& members, const LocalIdentity& self,
                              const Request& request) {
  PeerRequests requests;
  for (const MemberId id : members.All()) {
    const std::optional<MemberRecord> record = RecordOf(members, id);
    if (id == self.member_id || !record) continue;
    auto addressed = NewForward<Request>(self, id);
    addressed.MergeFrom(request);
    requests[id] = {.urls = record->peer_urls, .body = addressed.SerializeAsString()};
  }
  return requests;
}

}  // namespace kv
