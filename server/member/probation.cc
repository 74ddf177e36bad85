#include "server/member/probation.h"

#include <fmt/format.h>

#include <algorithm>
#include <functional>

#include "base/status.h"
#include "base/url.h"
#include "server/member/peer_watch.h"
#include "server/member/start_plan.h"
#include "server/replica/forward.h"

namespace kv {
namespace {

constexpr absl::Duration kProbationPeriod = absl::Minutes(1);
// How long a member on probation makes clients wait. This is long enough for its former peers to
// connect, since they redial three times a second. It is also shorter than the two seconds that
// kvctl and etcdctl wait for a connection.
constexpr absl::Duration kClientDelay = absl::Seconds(1);
// These limit the connections that a flood of forged calls can make this member open.
constexpr int kOpenChecksMax = 8;
constexpr size_t kCallerUrlsMax = 8;

bool IsLocalUrl(const std::string& text) {
  const absl::StatusOr<Url> url = ParseUrlOrSocket(text, /*port_min=*/0);
  return url.ok() && url->IsLocal();
}

// Returns the member that has one of `urls`, or 0 if none matches. Falls back to matching `name`,
// but only if no member was ever removed, because a replacement may have reused the name.
MemberId FindClaimedMember(const raft::Members& members, const std::string& name,
                           const std::vector<std::string>& urls) {
  MemberId named = 0;
  for (const MemberId id : members.All()) {
    const MemberRecord record = RecordOf(members, id).value_or(MemberRecord());
    if (std::ranges::any_of(record.peer_urls, std::bind_front(HasAddress, urls))) return id;
    if (record.name == name && members.removed.empty()) named = id;
  }
  return named;
}

}  // namespace

void Probation::Start() {
  started_ = context_.runtime.Uptime();
  const cluster::Identity& identity = disk_.identity();
  // Another cluster has claimed this member. Startup gets this far only if the operator has
  // overridden the claim with --force-new-cluster.
  if (identity.claimed_by != 0) {
    context_.Warn(
        fmt::format("keeping the new cluster because of --force-new-cluster, although cluster {:x} "
                    "contacted this process as one of its members; you can now remove the flag",
                    identity.claimed_by));
    End();
  } else if (identity.on_probation) {
    context_.After(kProbationPeriod, [this] { End(); });
  }
}

bool Probation::IsActive() const {
  if (!context_.active() || !disk_.identity().on_probation) return false;
  const raft::Members members = machine_.members();
  const cluster::Identity& identity = disk_.identity();
  if (!identity.record || !members.removed.empty()) return false;
  // The remaining entries of a long --join list join by themselves right after the bootstrap, so
  // they don't show that an operator wants this cluster.
  return std::ranges::all_of(members.All(), [&](MemberId id) {
    return std::ranges::count(identity.record->initial_members(), id,
                              &cluster::InitialMember::member_id) > 0 ||
           (!identity.bootstrapped_alone() &&
            RecordOf(members, id).value_or(MemberRecord()).managed);
  });
}

bool Probation::DelaysClients() const {
  if (!IsActive()) return false;
  if (disk_.identity().claimed_by != 0) return true;  // The process is exiting.
  return context_.runtime.Uptime() - started_ < kClientDelay &&
         (open_checks_ > 0 || !std::ranges::all_of(disk_.peer_urls(), IsLocalUrl));
}

void Probation::OnForeignCall(const LocalIdentity& caller) {
  if (!IsActive() || open_checks_ >= kOpenChecksMax) return;
  ++open_checks_;
  cluster::ListedMember who{.name = caller.name, .peer_urls = caller.peer_urls};
  who.peer_urls.resize(std::min(who.peer_urls.size(), kCallerUrlsMax));
  SurveyPeers(context_, cluster::BlankStatus(), {who},
              std::bind_front(&Probation::OnCallerStatus, this));
}

void Probation::OnCallerStatus(const PeerStatuses& seen) {
  --open_checks_;
  const absl::StatusOr<cluster::NodeStatus>& caller = seen.front().node_status;
  cluster::Identity identity = disk_.identity();
  if (!IsActive() || identity.claimed_by != 0 || !caller.ok() || !caller->has_holds()) return;
  const uint64_t other = caller->cluster_id();
  if (other == 0 || other == identity.cluster_id || OverridesClaim(force_, identity, other)) return;
  // If both clusters were just created by members with the same names, nothing shows which of them
  // is the mistake, and each would stop the other.
  if (caller->on_probation() && !identity.bootstrapped_alone() &&
      std::ranges::count(identity.record->initial_members(), caller->name(),
                         &cluster::InitialMember::name) > 0) {
    return;
  }
  // Check that the caller still counts this process as a member. It might only be dialing a removed
  // member to notify it of the removal.
  const raft::Members members = cluster::MembersOf(*caller);
  const MemberId claimed = FindClaimedMember(members, context_.config.name, disk_.peer_urls());
  if (claimed == 0 || claimed == caller->member_id()) return;

  identity.claimed_by = other;
  // A member that was added but never started has no UUID, and its ID need not be replaced.
  const bool had_disk = !RecordOf(members, claimed).value_or(MemberRecord()).node_uuid.empty();
  identity.claimed_as = had_disk ? claimed : 0;
  std::string message = DescribeClaim(identity, context_.config, disk_.storage());
  if (const absl::Status written = disk_.Write(std::move(identity)); !written.ok())
    message += fmt::format(" (cannot record this on disk: {})", Message(written));
  context_.process.Fatal(message);
}

void Probation::End() {
  cluster::Identity identity = disk_.identity();
  identity.on_probation = false;
  identity.claimed_by = 0;
  identity.claimed_as = 0;
  if (!disk_.Write(std::move(identity)).ok()) context_.After(kProbationPeriod, [this] { End(); });
}

}  // namespace kv
