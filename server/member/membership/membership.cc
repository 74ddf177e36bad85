#include "server/member/membership/membership.h"

#include <fmt/format.h>

#include <algorithm>
#include <limits>
#include <utility>
#include <vector>

#include "base/failpoint.h"
#include "server/member/cluster/hello.h"
#include "server/member/peer_watch.h"
#include "server/member/relocation.h"
#include "server/replica/forward.h"

namespace kv {
namespace {

using kvd::internal::MemberResponse;

constexpr absl::Duration kTickInterval = absl::Seconds(1);
constexpr absl::Duration kFormingTickInterval = absl::Milliseconds(200);
constexpr absl::Duration kAskTimeout = absl::Seconds(3);
constexpr absl::Duration kProposalTimeout = absl::Seconds(5);
constexpr absl::Duration kLeaderlessWarningDelay = absl::Seconds(10);
// How often a member asks its peers whether it was removed. It switches to the shorter interval
// once it has had no leader for kLeaderlessAskDelay.
constexpr absl::Duration kAskInterval = absl::Seconds(30);
constexpr absl::Duration kAskIntervalLeaderless = absl::Seconds(1);
constexpr absl::Duration kLeaderlessAskDelay = absl::Seconds(5);
// The RPC by which a learner tells the sole voter its address. The request is a Hello, and the
// response is empty.
constexpr char kIntroduceCall[] = "introduce";
constexpr int kCallerChecksMax = 8;

// Returns a completion that decodes the leader's answer and passes it to `done`. It also calls
// `done` if the loop stops first.
PeerCompletion DecodeFor(Membership::Answered done) {
  return {
      [done = std::move(done)](const absl::StatusOr<std::string>& bytes) mutable {
        // PERMISSION_DENIED means that this member was removed. Report OK, because a removed member
        // is free to stop.
        if (absl::IsPermissionDenied(bytes.status())) return std::move(done)(absl::OkStatus());
        if (!bytes.ok()) return std::move(done)(absl::UnavailableError(bytes.status().message()));
        const std::optional<MemberResponse> answer = ParseMessage<MemberResponse>(*bytes);
        if (!answer)
          return std::move(done)(absl::InvalidArgumentError("malformed response from the leader"));
        std::move(done)(answer->done() ? absl::OkStatus()
                                       : absl::FailedPreconditionError(answer->reason()));
      },
      absl::UnavailableError("the member is stopping")};
}

// Sends this learner's address to the sole voter. The voter may not know it if the learner moved
// while the two were out of contact, or if the voter runs on a copy of its disk from before the
// learner joined.
void IntroduceToVoter(NodeContext& context, const DataDirectory& disk,
                      const raft::Members& members) {
  const MemberRecord voter = RecordOf(members, members.voters.front()).value_or(MemberRecord());
  cluster::NodeStatus self = cluster::BlankStatus();
  self.set_name(context.config.name);
  self.mutable_peer_urls()->Assign(disk.peer_urls().begin(), disk.peer_urls().end());
  for (const std::string& url : voter.peer_urls) {
    context.network.Call(url, kIntroduceCall, cluster::EncodeHello(self), kAskTimeout,
                         [](const absl::StatusOr<std::string>&) {});  // The next tick repeats it.
  }
}

}  // namespace

Membership::Membership(NodeContext& context, const MembershipOptions& options, DataDirectory& disk,
                       Replica& replica, KvStateMachine& machine, const cluster::NodeStatus& self)
    : context_(context),
      options_(options),
      disk_(disk),
      replica_(replica),
      machine_(machine),
      leader_(context, options, replica, machine, self) {
  request_.set_member_id(self.member_id());
  request_.set_node_uuid(self.node_uuid());
  request_.set_boot_epoch(self.boot_epoch());
}

void Membership::Start(std::function<void(absl::Status)> formed,
                       std::function<void(uint64_t)> superseded) {
  on_formed_ = std::move(formed);
  on_superseded_ = std::move(superseded);
  last_members_ = replica_.Status().core.members;
  leader_.Start([this] { return !marker_protocol_ || marker_protocol_->formed(); });
  for (const MemberId other : machine_.members().All()) {
    if (other != replica_.id()) AskWhetherRemoved(other);
  }
  context_.After(kTickInterval, [this] { Tick(); });
  if (context_.config.discovery && context_.config.marker != nullptr) {
    const cluster::Identity& identity = disk_.identity();
    marker_protocol_.emplace(identity.cluster_id, identity.formed, identity.supersedes);
    // Use up the rate limit, so that waiting for the marker is logged only if it takes a while.
    marker_log_limit_.Allow(context_.runtime.Uptime());
    TickMarker();
  }
  if (!marker_protocol_ || marker_protocol_->formed()) on_formed_(absl::OkStatus());
}

void Membership::Tick() {
  const ReplicaStatus status = replica_.Status();
  if (status.core.removed) return disk_.RetireAsRemoved();
  if (!publishing_ && status.core.leader != 0) Publish(status.core);
  if (!publishing_) leader_.Tick();
  ReuseAddresses(status.core.members);
  ReleaseOwnRestartLock();
  AskWhetherRemoved(status);
  LogMissingLeader(status);
  const raft::Members& members = status.core.members;
  const bool another_is_sole_voter = members.voters.size() == 1 && !members.IsVoter(replica_.id());
  if (another_is_sole_voter && status.leaderless >= kTickInterval)
    IntroduceToVoter(context_, disk_, members);
  if (members.IsVoter(replica_.id()) || IsStandby(members, replica_.id())) disk_.RemoveOldCopies();
  context_.After(kTickInterval, [this] { Tick(); });
}

void Membership::LogMissingLeader(const ReplicaStatus& status) {
  if (status.leaderless < kLeaderlessWarningDelay) return;
  if (!leaderless_log_limit_.Allow(context_.runtime.Uptime())) return;
  context_.Warn(
      fmt::format("no leader for {} s; quorum needs {}", absl::ToInt64Seconds(status.leaderless),
                  cluster::DescribeQuorum(options_.reconciler.pod_prefix, status.core.members)));
}

// Proposes an update of this member's record if its name, URLs or voter limit have changed.
void Membership::Publish(const raft::CoreStatus& core) {
  if (!core.members.IsMember(replica_.id()) || core.members.IsJoint()) return;
  const std::optional<MemberRecord> known = RecordOf(core.members, replica_.id());
  MemberRecord record = known.value_or(MemberRecord());
  record.name = context_.config.name;
  record.client_urls = context_.config.client_urls;
  record.node_uuid = disk_.identity().node_uuid;
  if (record.managed) record.limit = options_.reconciler.limit();
  // Overwrite the record's peer URLs only if the configured URLs have changed. Otherwise this would
  // undo an operator's `member update`.
  const bool moved = disk_.identity().published_urls != disk_.peer_urls();
  if (moved) record.peer_urls = disk_.peer_urls();
  if (record == known) {
    // Nothing to propose. Once the new URLs are committed, remember that they were published.
    if (!moved || !core.members_committed) return;
    cluster::Identity identity = disk_.identity();
    identity.name = record.name;
    identity.published_urls = disk_.peer_urls();
    return disk_.Write(std::move(identity)).IgnoreError();  // The next tick tries again.
  }
  publishing_ = true;
  const auto done = [this](const MembersResult& result) {
    publishing_ = false;
    if (result.error != ReplicaError::kNone) return;  // The next tick tries again.
    context_.Info(fmt::format("published this member's addresses and settings: name={}",
                              context_.config.name));
  };
  replica_.ChangeMembers(cluster::RecordChange(core.members, replica_.id(), record),
                         kProposalTimeout, OnLoop(context_.actor.handle(), done));
}

// After a move, this member stops dialing its peers' former addresses (relocation.h). This function
// unblocks such an address when the cluster newly assigns it to a member.
void Membership::ReuseAddresses(const raft::Members& members) {
  if (disk_.identity().replaced_urls.empty()) return;
  cluster::Identity identity = disk_.identity();
  for (const MemberId id : members.All()) {
    const MemberRecord now = RecordOf(members, id).value_or(MemberRecord());
    const MemberRecord before = RecordOf(last_members_, id).value_or(MemberRecord());
    std::erase_if(identity.replaced_urls, [&](const std::string& url) {
      return HasAddress(now.peer_urls, url) && !HasAddress(before.peer_urls, url);
    });
  }
  if (identity != disk_.identity() && !disk_.Write(identity).ok())
    return;  // The next tick retries.
  context_.network.SetReplacedUrls(identity.replaced_urls);
  last_members_ = members;
}

// The following functions check whether a running sole voter was started from an old copy of its
// data directory (lone_voter.h).

void Membership::Confirm(cluster::Unconfirmed unconfirmed) {
  if (!context_.config.discovery) return;
  unconfirmed_ = std::move(unconfirmed);
  context_.network.Handle(
      kIntroduceCall, [this, handle = context_.actor.handle()](std::string request, absl::Duration,
                                                               Network::Answer answer) {
        std::move(answer)(std::string());
        handle->Post([this, request = std::move(request)] { AskCaller(request); });
      });
  AskUnconfirmed();
}

// Polls the peers, at both their recorded and their configured addresses, until every member has
// confirmed that this data directory is not an old copy.
void Membership::AskUnconfirmed() {
  if (unconfirmed_.members.empty()) return;
  SurveyAll(context_, {}, cluster::OthersOf(replica_.Status().core.members, replica_.id()),
            std::bind_front(&Membership::OnUnconfirmedStatus, this));
}

// Requests the status of the peer that introduced itself with `request`.
void Membership::AskCaller(const std::string& request) {
  const absl::StatusOr<cluster::Hello> hello = cluster::DecodeHello(request);
  if (!hello.ok() || hello->self().peer_urls().empty() || caller_checks_ >= kCallerChecksMax)
    return;
  ++caller_checks_;
  // Try only one random URL, to limit the calls that an attacker can trigger. Learners retry.
  const std::vector<std::string> urls = cluster::ToVector(hello->self().peer_urls());
  const cluster::ListedMember who{.name = hello->self().name(),
                                  .peer_urls = {urls[context_.runtime.Random() % urls.size()]}};
  SurveyPeers(context_, cluster::BlankStatus(), {who}, [this](const PeerStatuses& seen) {
    --caller_checks_;
    OnCallerStatus(seen);
  });
}

// Handles the status of a peer that introduced itself. If it shows that this data directory is an
// old copy, the member stops, but only if the peer's address is a configured one. Any other address
// could belong to an attacker, so it only causes a warning.
void Membership::OnCallerStatus(const PeerStatuses& seen) {
  const std::string evidence = FindEvidence(seen);
  if (evidence.empty()) return;
  const cluster::ListedMember& caller = seen.front().who;
  const std::string& url = caller.peer_urls.front();
  const auto has_url = [&url](const cluster::ListedMember& listed) {
    return HasAddress(listed.peer_urls, url);
  };
  if (std::ranges::any_of(ListedPeers(context_.config, {caller}), has_url))
    return disk_.RetireAsStale(evidence);
  if (!quarantine_log_limit_.Allow(context_.runtime.Uptime())) return;
  context_.Warn(
      fmt::format("the data directory may be an old copy: {}. kvd keeps serving, because that "
                  "response came from {}, which is not a configured peer. If that is one of your "
                  "members, add it to --join and restart this member",
                  evidence, url));
}

void Membership::OnUnconfirmedStatus(const PeerStatuses& seen) {
  if (const std::string evidence = FindEvidence(seen); !evidence.empty())
    return disk_.RetireAsStale(evidence);
  if (!context_.active() || unconfirmed_.members.empty()) return;
  if (quarantine_log_limit_.Allow(context_.runtime.Uptime())) {
    context_.Warn(fmt::format(
        "not replicating to {} until it confirms that this data directory is not an old copy; "
        "start it, or remove it with \"kvctl member remove\". If its peer URL has changed, set it "
        "with \"kvctl member update\"",
        cluster::NameOf(replica_.Status().core.members, *unconfirmed_.members.begin())));
  }
  context_.After(kTickInterval, [this] { AskUnconfirmed(); });
}

// Returns the evidence in `seen` that this data directory is an old copy. If there is none, returns
// an empty string and resumes replication to the members that have confirmed the data.
std::string Membership::FindEvidence(const PeerStatuses& seen) {
  if (!context_.active()) return {};
  // The log has grown since startup, so pass the maximum index to disable the comparison with the
  // peers' commit indexes. `unconfirmed_.Check` compares them with the last index at startup
  // instead.
  const cluster::LoneVoter voter{.cluster_id = replica_.cluster_id(),
                                 .members = replica_.Status().core.members,
                                 .last_index = std::numeric_limits<Index>::max()};
  // Once there is a second voter, another leader may have committed entries or added members, so a
  // peer's longer log or unknown member no longer proves that this copy is old.
  const bool alone = voter.members.IsSoleVoter(replica_.id());
  std::erase_if(unconfirmed_.members,
                [&](MemberId id) { return !alone || !voter.members.IsMember(id); });
  const cluster::LoneDecision decision = cluster::DecideMayLeadAlone(voter, {}, seen, {});
  if (alone && decision.kind == cluster::LoneDecision::Kind::kStale) return decision.reason;
  std::string evidence = unconfirmed_.Check(seen);
  if (evidence.empty()) replica_.Quarantine(unconfirmed_.members);
  return evidence;
}

// Removal and restart.

// Asks the other members, round-robin, whether this member was removed while it was down. A learner
// cannot find out otherwise, because it never requests votes. Asks even if there is a leader,
// because the whole cluster may have been replaced (force.h).
void Membership::AskWhetherRemoved(const ReplicaStatus& status) {
  const absl::Duration now = context_.runtime.Uptime();
  const bool leaderless = status.leaderless >= kLeaderlessAskDelay;
  if (now - last_removal_check_at_ < (leaderless ? kAskIntervalLeaderless : kAskInterval)) return;
  std::vector<MemberId> others = machine_.members().All();
  std::erase(others, replica_.id());
  if (!others.empty()) AskWhetherRemoved(others[removal_checks_++ % others.size()]);
}

void Membership::AskWhetherRemoved(MemberId other) {
  const auto record = RecordOf(machine_.members(), other);
  if (removed_ || !record || record->peer_urls.empty()) return;
  last_removal_check_at_ = context_.runtime.Uptime();
  const auto done = [this](const absl::StatusOr<std::string>& bytes) {
    const auto answer = ParseAnswer<MemberResponse>(bytes);
    if (!answer || !answer->done()) return;
    removed_ = true;
    const uint64_t by = answer->cluster_id();
    if (by == 0 || by == replica_.cluster_id()) return disk_.RetireAsRemoved();
    on_superseded_(by);
  };
  // Pick a random URL. The call is periodic, so it eventually uses a URL that works.
  const std::vector<std::string>& urls = record->peer_urls;
  context_.network.Call(urls[context_.runtime.Random() % urls.size()], cluster::kRemovedCall,
                        request_.SerializeAsString(), kAskTimeout,
                        OnLoop(context_.actor.handle(), done));
}

void Membership::RequestRestartLock(cluster::StopReason reason, Answered done) {
  context_.actor.Post([this, reason, caller = DecodeFor(std::move(done))]() mutable {
    // A member that wants to leave and is already removed is done. DecodeFor turns the
    // PERMISSION_DENIED below into OK.
    const bool leaves = reason == cluster::StopReason::kLeave;
    if (leaves && (removed_ || replica_.Status().core.removed))
      return caller.Answer(absl::PermissionDeniedError("this member was removed"));
    kvd::internal::MemberRequest request = request_;
    request.set_unknown_reason(reason == cluster::StopReason::kUnknown);
    leader_.Ask(leaves ? cluster::kLeaveCall : cluster::kRestartLockCall,
                request.SerializeAsString(), kAskTimeout, std::move(caller));
  });
}

// Releases the restart lock that this member acquired before it restarted, after a linearizable
// read has shown that the member has caught up.
void Membership::ReleaseOwnRestartLock() {
  const std::optional<RestartLock> held_lock = HeldRestartLock(*machine_.store().maintenance());
  if (!held_lock || held_lock->member_id() != replica_.id() ||
      held_lock->boot_epoch() >= request_.boot_epoch())
    return;
  if (releasing_lock_) return;
  releasing_lock_ = true;
  const auto caught_up = [this, held_lock](ReadResult read) {
    if (read.error != ReplicaError::kNone) {
      releasing_lock_ = false;  // The next tick retries.
      return;
    }
    replica_.Propose(RestartLockCommand(*held_lock, /*given_back=*/true), kProposalTimeout,
                     OnLoop(context_.actor.handle(),
                            [this](const ProposalResult&) { releasing_lock_ = false; }));
  };
  replica_.Read(kProposalTimeout, OnLoop(context_.actor.handle(), caught_up));
}

// Updating the bootstrap marker.

void Membership::TickMarker() {
  const raft::CoreStatus core = replica_.Status().core;
  CarryOut(marker_protocol_->Tick(core.role == raft::Role::kLeader && core.established));
  context_.After(marker_protocol_->formed() ? kTickInterval : kFormingTickInterval,
                 [this] { TickMarker(); });
}

void Membership::CarryOut(const cluster::BootstrapMarkerProtocol::Output& output) {
  if (!context_.active()) return;
  if (!output.halt.ok()) return on_formed_(output.halt);
  if (output.superseded_by != 0) return on_superseded_(output.superseded_by);
  if (!output.warning.empty()) context_.Warn(output.warning);
  if (output.formed) {
    cluster::Identity identity = disk_.identity();
    identity.formed = true;
    const absl::Status written = disk_.Write(std::move(identity));
    if (!written.ok()) return context_.Fail(written);
    FAILPOINT("forming.formed", true);
    on_formed_(written);
  }
  if (output.read) {
    context_.config.marker->Read(OnLoop(
        context_.actor.handle(), [this](const absl::StatusOr<cluster::BootstrapMarker>& marker) {
          CarryOut(marker_protocol_->OnMarkerRead(marker));
        }));
  }
  if (output.write) {
    context_.config.marker->Write(
        *output.write, [this, handle = context_.actor.handle()](const absl::Status& status) {
          FAILPOINT("forming.marked", status.ok());
          handle->Post([this, status] { CarryOut(marker_protocol_->OnMarkerWritten(status)); });
        });
  }
  if (marker_protocol_->formed()) return;
  context_.Report(cluster::State::kMember, {marker_protocol_->Waits()});
  if (!marker_log_limit_.Allow(context_.runtime.Uptime())) return;
  context_.Info(fmt::format("not serving clients yet; waiting for: {}", marker_protocol_->Waits()));
}

}  // namespace kv
