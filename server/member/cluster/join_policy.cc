#include "server/member/cluster/join_policy.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <functional>
#include <utility>

#include "base/status.h"

namespace kv::cluster {
namespace {

JoinDecision Refused(std::string reason) {
  return {.kind = JoinAnswer::REFUSED, .reason = std::move(reason)};
}

JoinDecision Retry(std::string reason) {
  return {.kind = JoinAnswer::RETRY, .reason = std::move(reason)};
}

JoinDecision Granted(MemberId id, std::optional<raft::MemberChange> change) {
  return {.kind = JoinAnswer::GRANTED, .member_id = id, .change = std::move(change)};
}

// Fails if the process wants to join without a prior `member add`. That is allowed only if the
// cluster was created with discovery and still uses it. A valid TLS certificate is not enough to
// join, because with a shared CA, the peer port also accepts client certificates.
absl::Status CheckOpenToJoin(const raft::Members& members, const JoinRequest& request,
                             const JoinFacts& facts) {
  if (request.added()) return absl::OkStatus();
  const bool created_by_discovery = std::ranges::any_of(members.All(), [&members](MemberId id) {
    const std::optional<MemberRecord> record = RecordOf(members, id);
    return record && record->managed;
  });
  if (created_by_discovery && facts.discovers) return absl::OkStatus();
  return FailedPrecondition(
      "the cluster uses --initial-cluster, so members must be added before they can join; run "
      "\"kvctl member add {} --peer-urls={}\", and start this member with the settings that it "
      "prints",
      request.name(), fmt::join(request.peer_urls(), ","));
}

absl::Status CheckCompatible(const JoinRequest& request, const JoinFacts& facts) {
  // As in etcd, a member that was added needs no token.
  if (!request.added() && request.token_hash() != facts.token_hash) {
    return FailedPrecondition(
        "its --initial-cluster-token differs from the cluster's; use the same token");
  }
  if (request.max_cluster_version() < facts.cluster_version) {
    return FailedPrecondition(
        "its release ({}) only supports cluster version {}, but the cluster uses {}; install a "
        "newer release",
        request.version(), request.max_cluster_version(), facts.cluster_version);
  }
  if (request.min_cluster_version() > facts.cluster_version) {
    return FailedPrecondition(
        "its release ({}) requires cluster version {} or later, but the cluster uses {}; install "
        "the same release as the other members",
        request.version(), request.min_cluster_version(), facts.cluster_version);
  }
  return absl::OkStatus();
}

// Tells a process to retry because it has the same name, address or disk as member `id`, which is
// still connected. The rejection is not final, because that member may have just died.
JoinDecision RetryWhileConnected(const raft::Members& members, MemberId id) {
  return Retry(fmt::format(
      "{} is still connected, and has the same name, address or disk as this process; if both keep "
      "running, give this one its own name, peer URL and empty data directory",
      NameOf(members, id)));
}

// Grants the same ID to a process that retries its join request. If that member is already a voter
// or has acknowledged entries, the process must have lost data, so it is rejected.
JoinDecision GrantAgain(const raft::Members& members, MemberId id, const JoinRequest& request,
                        const JoinFacts& facts) {
  const bool relied_on = members.IsVoter(id) || ActivityOf(facts.activities, id).acknowledged;
  if (!relied_on) return Granted(id, {});
  if (request.added() && ActivityOf(facts.activities, id).active)
    return RetryWhileConnected(members, id);
  return Refused(fmt::format(
      "the data directory belongs to {}, but has lost data, as if it was restored from an old "
      "copy; {}move the data directory away to join as a new member",
      NameOf(members, id),
      request.added() ? "run \"kvctl member remove\" and \"kvctl member add\", then " : ""));
}

absl::Status CheckPodDesired(const ReconcilerOptions& options, const JoinRequest& request,
                             const JoinFacts& facts) {
  if (options.pod_prefix.empty() || !facts.counted) return absl::OkStatus();
  if (!PodOrdinal(options.pod_prefix, request.name())) {
    return FailedPrecondition("the name \"{}\" does not match the pod names ({}-0, {}-1, ...)",
                              request.name(), options.pod_prefix, options.pod_prefix);
  }
  if (!facts.desired) return FailedPrecondition("the desired member count is not known yet");
  if (facts.desired->count == 0)
    return FailedPrecondition("the desired member count is 0 (suspended)");
  if (IsWanted(options, *facts.desired, request.name())) return absl::OkStatus();
  return FailedPrecondition("the desired member count is {}, which excludes {}",
                            facts.desired->count, request.name());
}

// Fails if another member already has the requested address or name. A managed member with the same
// name doesn't count, because the process may replace it (see CheckReplaceable).
absl::Status CheckNotTaken(const raft::Members& members, const JoinRequest& request,
                           const JoinFacts& facts) {
  for (const MemberId id : members.All()) {
    const std::optional<MemberRecord> record = RecordOf(members, id);
    if (!record || (record->managed && record->name == request.name())) continue;
    const bool shares_address = ShareAny(ToVector(request.peer_urls()), record->peer_urls);
    if (!shares_address && record->name != request.name()) continue;
    if (ActivityOf(facts.activities, id).active)
      return absl::FailedPreconditionError(RetryWhileConnected(members, id).reason);
    return FailedPrecondition(
        "the {} belongs to {}, which was not added automatically; if that member is lost, run "
        "\"kvctl member remove {:x}\"",
        shares_address ? "address" : "name", NameOf(members, id), id);
  }
  return absl::OkStatus();
}

// Fails unless `existing`, the current member with this name, is lost and can be replaced now.
absl::Status CheckReplaceable(const ReconcilerOptions& options, const raft::Members& members,
                              MemberId existing, const JoinFacts& facts) {
  const MemberActivity& activity = ActivityOf(facts.activities, existing);
  const std::optional<MemberRecord> record = RecordOf(members, existing);
  const bool answers = record && facts.answering.contains(record->node_uuid);
  if (activity.active || answers) {
    return FailedPrecondition(
        "SLOT_IN_USE: {} is still running with another data directory; stop that process",
        NameOf(members, existing));
  }
  if (activity.silent_for < options.membership_timeout) {
    return FailedPrecondition("waiting until {} has been unreachable for {}",
                              NameOf(members, existing),
                              absl::FormatDuration(options.membership_timeout));
  }
  if (!members.IsVoter(existing)) return absl::OkStatus();
  std::vector<MemberId> other_voters = members.voters;
  std::erase(other_voters, existing);
  const size_t reachable = CountActive(other_voters, facts.activities);
  if (IsMajority(reachable, members.voters)) return absl::OkStatus();
  return FailedPrecondition(
      "{} is lost, but only {} of {} voters are reachable, and a replacement needs a majority; "
      "start the others, or run \"kvctl recover plan\"",
      NameOf(members, existing), reachable, members.voters.size());
}

size_t CountCatchingUp(const ReconcilerOptions& options, const raft::Members& members,
                       const MemberActivities& activities) {
  return static_cast<size_t>(std::ranges::count_if(members.learners, [&](MemberId id) {
    const std::optional<MemberRecord> record = RecordOf(members, id);
    const MemberActivity& activity = ActivityOf(activities, id);
    // Do not count unreachable learners, because they would block other joins forever.
    return record && record->managed && !record->standby && !activity.caught_up &&
           activity.silent_for < options.membership_timeout;
  }));
}

absl::Status CheckMemberLimits(const ReconcilerOptions& options, const raft::Members& members,
                               const MemberRecord& record, const JoinFacts& facts) {
  const std::vector<MemberId> same_name_ids = ManagedMembersNamed(members, record.name);
  const VoterLimit limit = LimitFor(options, members, record);
  const size_t catching_up = CountCatchingUp(options, members, facts.activities);
  // If standbys are enabled, the learners that are catching up may never get a vote, so they must
  // not delay the replacement of a lost voter.
  const bool replaces_voter =
      limit.standbys &&
      std::ranges::any_of(same_name_ids, std::bind_front(&raft::Members::IsVoter, &members));
  if (catching_up >= kCatchingUpMax && !replaces_voter) {
    return FailedPrecondition("waiting for {} learners to catch up", catching_up);
  }
  const size_t others = members.voters.size() + catching_up;
  if (same_name_ids.empty() && others >= limit.max_voters && !limit.standbys) {
    return FailedPrecondition(
        "the cluster has {} voters, and --max-voters is {} on the new member or on most voters; "
        "raise it, set --standby-learners, or scale down",
        members.voters.size(), limit.max_voters);
  }
  return absl::OkStatus();
}

// With discovery, adds the process as a learner with a new ID, or tells it to retry.
JoinDecision AddManagedMember(const ReconcilerOptions& options, const raft::Members& members,
                              const JoinRequest& request, const JoinFacts& facts) {
  const std::vector<MemberId> same_name_ids = ManagedMembersNamed(members, request.name());
  const MemberRecord record = ManagedRecord(request);
  absl::Status status = CheckPodDesired(options, request, facts);
  if (status.ok()) status = CheckNotTaken(members, request, facts);
  for (const MemberId existing : same_name_ids) {
    if (status.ok()) status = CheckReplaceable(options, members, existing, facts);
  }
  if (status.ok()) status = CheckMemberLimits(options, members, record, facts);
  if (!status.ok()) return Retry(std::string(Message(status)));
  const MemberId id = facts.fresh_id;
  if (id == 0 || members.IsMember(id) || members.IsRemoved(id))
    return Retry("retrying with another member ID");
  raft::MemberChange change;
  change.targets.push_back(
      {.id = id, .role = raft::TargetRole::kLearner, .record = Encode(record)});
  // Remove a lost learner at once. A lost voter stays until its replacement is promoted.
  for (const MemberId existing : same_name_ids) {
    if (members.IsVoter(existing)) continue;
    change.targets.push_back({.id = existing, .role = raft::TargetRole::kRemoved, .record = {}});
  }
  change.from = members;
  return Granted(id, std::move(change));
}

// Assigns the process to the record that `member add` created for one of its peer URLs.
JoinDecision BindAddedMember(const raft::Members& members, const JoinRequest& request,
                             const JoinFacts& facts) {
  const std::string urls = fmt::format("{}", fmt::join(request.peer_urls(), ","));
  std::string reason = fmt::format(
      "no member with the peer URL {0} was added to the cluster; run \"kvctl member add {1} "
      "--peer-urls={0}\" first",
      urls, request.name());
  for (const MemberId id : members.All()) {
    std::optional<MemberRecord> record = RecordOf(members, id);
    if (!record || !ShareAny(record->peer_urls, ToVector(request.peer_urls()))) continue;
    if (!record->node_uuid.empty()) {
      if (ActivityOf(facts.activities, id).active) return RetryWhileConnected(members, id);
      reason = fmt::format(
          "the peer URL {} belongs to another disk, used by {}; a member that lost its data cannot "
          "rejoin under its old ID, so run \"kvctl member remove {:x}\", then \"kvctl member add "
          "{}\"",
          urls, NameOf(members, id), id, request.name());
      continue;
    }
    record->node_uuid = request.node_uuid();
    record->name = request.name();
    record->client_urls = ToVector(request.client_urls());
    return Granted(id, RecordChange(members, id, *record));
  }
  return Refused(std::move(reason));
}

}  // namespace

JoinDecision DecideJoin(const ReconcilerOptions& options, const raft::Members& members,
                        const JoinRequest& request, const JoinFacts& facts) {
  if (members.IsJoint()) return Retry("a membership change is in progress");
  absl::Status status = CheckOpenToJoin(members, request, facts);
  if (status.ok()) status = CheckCompatible(request, facts);
  if (!status.ok()) return Refused(std::string(Message(status)));
  for (const MemberId id : members.All()) {
    const std::optional<MemberRecord> record = RecordOf(members, id);
    if (record && record->node_uuid == request.node_uuid())
      return GrantAgain(members, id, request, facts);
  }
  return request.added() ? BindAddedMember(members, request, facts)
                         : AddManagedMember(options, members, request, facts);
}

std::vector<MemberRecord> MembersToReplace(const raft::Members& members,
                                           const JoinRequest& request) {
  std::vector<MemberRecord> replaced;
  if (request.added()) return replaced;
  for (const MemberId id : ManagedMembersNamed(members, request.name())) {
    std::optional<MemberRecord> record = RecordOf(members, id);
    if (record->node_uuid != request.node_uuid()) replaced.push_back(*std::move(record));
  }
  return replaced;
}

}  // namespace kv::cluster
