#include "server/app/tls_enforcer.h"

#include <fmt/ranges.h>

#include <algorithm>
#include <utility>
#include <vector>

#include "base/status.h"
#include "base/url.h"
#include "server/kv/kv_state_machine.h"
#include "server/replica/forward.h"
#include "server/replica/replica.h"
#include "server/replica/serve_on_loop.h"

namespace kv {
namespace {

// The peer RPC that tests whether a member is reachable over TLS. The request is that member's ID
// in decimal, and the response is empty.
constexpr char kTlsCheckCall[] = "tls-check";
constexpr absl::Duration kTlsCheckTimeout = absl::Seconds(5);

}  // namespace

TlsEnforcer::TlsEnforcer(Parts parts) : parts_(std::move(parts)) {
  const auto serve = [this](const std::string& request, absl::Duration, PeerCompletion caller) {
    if (request != std::to_string(parts_.replica->id())) {
      return caller.Answer(absl::NotFoundError("another member answers at its address"));
    }
    caller.Answer(std::string());
  };
  parts_.network->Handle(kTlsCheckCall, ServeOnLoop(parts_.loop, serve));
}

void TlsEnforcer::Tick() {
  // Once this cluster's REQUIRE_TLS command has been applied, enforce it locally and stop probing.
  if (parts_.machine->store().maintenance()->tls_required_cluster_id() ==
      parts_.replica->cluster_id()) {
    return parts_.require_tls();
  }
  // A follower that already requires TLS has nothing to report, so it does not probe.
  if (polling_ || (parts_.tls_required() && !parts_.replica->leading())) return;
  const raft::Members members = parts_.replica->Status().core.members;
  PeerRequests requests;
  for (const MemberId id : members.All()) {
    const std::optional<MemberRecord> record = RecordOf(members, id);
    // Skip a member that has never started. It will need the secret to join.
    if (id == parts_.replica->id() || !record || record->node_uuid.empty()) continue;
    PeerRequest& request = requests[id];
    request.body = std::to_string(id);
    // Use the TLS form of each URL, so that the call cannot fall back to plaintext.
    for (const std::string& url : record->peer_urls) {
      request.urls.push_back(ParseUrlOrSocket(url).value_or(Url()).WithTls(true).Text());
    }
  }
  polling_ = true;
  PollPeers(parts_.network, parts_.loop, kTlsCheckCall, requests, kTlsCheckTimeout,
            [this, members](const PeerAnswers& answers) { EndRound(members, answers); });
}

void TlsEnforcer::EndRound(const raft::Members& asked, const PeerAnswers& answers) {
  polling_ = false;
  std::vector<std::string> failures;
  for (const auto& [id, answer] : answers) {
    if (answer.ok()) continue;
    const std::string name = RecordOf(asked, id).value_or(MemberRecord()).name;
    failures.push_back(fmt::format("{} ({})", name, Message(answer.status())));
  }
  std::ranges::sort(failures);
  missing_ = fmt::format("{}", fmt::join(failures, ", "));
  Replica& replica = *parts_.replica;
  // The leader requires TLS only if every member answered and the membership has not changed since.
  if (!missing_.empty() || !replica.leading() || replica.Status().core.members != asked) return;
  // Ignore the result. If the proposal fails, the next round repeats it.
  replica.Propose(RequireTlsCommand(replica.cluster_id()), kTlsCheckTimeout, [](ProposalResult) {});
}

}  // namespace kv
