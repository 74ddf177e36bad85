#include "server/app/tls_enforcer.h"

#include <utility>

#include "base/status.h"
#include "base/url.h"
#include "server/kv/kv_machine.h"
#include "server/replica/forward.h"
#include "server/replica/replica.h"
#include "server/replica/serve_on_loop.h"

namespace kv {
namespace {

// The request is the decimal id of the callee. The answer is empty.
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
  if (awaited_ > 0 || (parts_.tls_required() && !parts_.replica->leading())) return;
  asked_ = parts_.replica->Status().core.members;
  for (const MemberId id : asked_.All()) {
    const std::optional<MemberRecord> record = RecordOf(asked_, id);
    // Skip a member that has never started. It will need the secret to join.
    if (id == parts_.replica->id() || !record || record->node_uuid.empty()) continue;
    failures_[record->name] = "it has no peer URL";
    for (const std::string& text : record->peer_urls) {
      // A call to a TLS URL never falls back to plain text.
      const Url url = ParseUrlOrSocket(text).value_or(Url()).WithTls(true);
      ++awaited_;
      parts_.network->Call(
          url.Text(), kTlsCheckCall, std::to_string(id), kTlsCheckTimeout,
          OnLoop(parts_.loop, std::bind_front(&TlsEnforcer::OnAnswer, this, record->name)));
    }
  }
  if (awaited_ == 0) EndRound();
}

void TlsEnforcer::OnAnswer(const std::string& name, const absl::StatusOr<std::string>& answer) {
  if (answer.ok()) {
    failures_.erase(name);
  } else if (failures_.contains(name)) {
    failures_[name] = Message(answer.status());
  }
  if (--awaited_ == 0) EndRound();
}

void TlsEnforcer::EndRound() {
  missing_.clear();
  for (const auto& [name, why] : std::exchange(failures_, {})) {
    missing_ += fmt::format("{}{} ({})", missing_.empty() ? "" : ", ", name, why);
  }
  Replica& replica = *parts_.replica;
  if (!missing_.empty() || !replica.leading() || replica.Status().core.members != asked_) return;
  // If the entry is lost, the next round proposes it again.
  replica.Propose(RequireTlsCommand(replica.cluster_id()), kTlsCheckTimeout, [](ProposalResult) {});
}

}  // namespace kv
