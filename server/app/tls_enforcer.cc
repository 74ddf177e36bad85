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

// The request is the target member's ID in decimal. The response is empty.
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
  if (parts_.machine->store().maintenance()->tls_required_cluster_id() ==
      parts_.replica->cluster_id()) {
    return parts_.require_tls();
  }
  if (polling_ || (parts_.tls_required() && !parts_.replica->leading())) return;
  const raft::Members members = parts_.replica->Status().core.members;
  PeerRequests requests;
  for (const MemberId id : members.All()) {
    const std::optional<MemberRecord> record = RecordOf(members, id);
    // Skip a member that has never started. It will need the secret to join.
    if (id == parts_.replica->id() || !record || record->node_uuid.empty()) continue;
    PeerRequest& request = requests[id];
    request.body = std::to_string(id);
    // A call to a TLS URL never falls back to plain text.
    for (const std::string& url : record->peer_urls)
      request.urls.push_back(ParseUrlOrSocket(url).value_or(Url()).WithTls(true).Text());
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
  if (!missing_.empty() || !replica.leading() || replica.Status().core.members != asked) return;
  // If the entry is lost, the next round proposes it again.
  replica.Propose(RequireTlsCommand(replica.cluster_id()), kTlsCheckTimeout, [](ProposalResult) {});
}

}  // namespace kv
