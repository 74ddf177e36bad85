// The part of Bootstrap that implements discovery: a process without data joins the cluster that it
// finds, or bootstraps one together with the other empty processes.
//
// The process sends a Hello to every --join entry or desired pod. If one of them is a member, the
// process asks it for admission. If all of them respond and are empty, the first few run the
// protocol in bootstrap.h and the rest join later. On an inconsistency the process never exits, but
// stays up as HALTED and reports the reason.
//
// The optional bootstrap marker (platform.h) is a record kept by the platform, so it survives the
// loss of all disks. The coordinator sets it to "forming" with the new cluster's ID before becoming
// a member, and once it says "formed", no second cluster is bootstrapped. Without that protection,
// a member could be overlooked because its pod is beyond the desired replica count. So if the
// marker is absent or ignored, every pod with a DNS record must respond as well.
#include <fmt/format.h>

#include <algorithm>
#include <utility>

#include "base/status.h"
#include "server/member/cluster/bootstrap.h"
#include "server/member/cluster/fork.h"
#include "server/member/cluster/hello.h"
#include "storage/mvcc/lineage.h"

namespace kv::cluster {
namespace {

// The marker, the pod names and the desired count are read every kPlatformRounds rounds.
constexpr uint64_t kPlatformRounds = 5;

// Returns the members that are best asked for admission. It leaves out members of a cluster that a
// forced recovery has replaced (force.h), because they will soon stop. If any of the remaining
// members knows a leader, it also leaves out those that don't.
std::vector<const NodeStatus*> PreferredJoinTargets(std::vector<const NodeStatus*> members) {
  std::erase_if(members, [all = members](const NodeStatus* member) {
    return std::ranges::any_of(
        all, [member](const NodeStatus* other) { return Replaces(*other, member->cluster_id()); });
  });
  const auto leaderless = [](const NodeStatus* member) { return member->leader_id() == 0; };
  if (!std::ranges::all_of(members, leaderless)) std::erase_if(members, leaderless);
  return members;
}

absl::Status CheckCount(const DesiredCount& desired) {
  switch (desired.kind) {
    case DesiredCount::Kind::kUnknown:
      return FailedPrecondition("the desired member count is unknown: {}", desired.reason);
    case DesiredCount::Kind::kDenied:
      return FailedPrecondition("cannot read the desired member count: permission denied: {}",
                                desired.reason);
    case DesiredCount::Kind::kEnding:
      return FailedPrecondition("the platform is deleting all members");
    case DesiredCount::Kind::kCount:
      break;
  }
  if (desired.count == 0) return FailedPrecondition("the desired member count is 0 (suspended)");
  if (desired.count <= raft::kMembersMax && desired.first <= UINT32_MAX) return absl::OkStatus();
  return FailedPrecondition(
      "the desired member count is {}, but a cluster can have at most {} members", desired.count,
      raft::kMembersMax);
}

}  // namespace

void Bootstrap::StartDiscovery() {
  if (discovery_->in_stateful_set())
    waits_.desired = "the desired member count has not been read yet";
  if (discovery_->has_marker) waits_.marker = "the bootstrap marker has not been read yet";
  waits_.names = "the peer Service's DNS records have not been read yet";
  SetDiscoveryPeers(discovery_->join_list,
                    discovery_->in_stateful_set()
                        ? discovery_->Pods(0, discovery_->max_initial_members)
                        : discovery_->join_list);
}

void Bootstrap::SetDiscoveryPeers(std::vector<ListedMember> required,
                                  std::vector<ListedMember> candidates) {
  const size_t initial_members = std::min(required.size(), discovery_->max_initial_members);
  std::string hash =
      required.empty() ? "" : HashDiscoverySettings(options_.token_hash, required, initial_members);
  for (const std::string& name : names_.value_or(std::vector<std::string>())) {
    candidates.push_back(discovery_->Pod(name));
  }
  SetRequired(std::move(required), initial_members, std::move(hash), candidates);
  for (auto& [name, peer] : peers_) peer.named = IsNamed(name);
}

void Bootstrap::TickDiscovery(Output& output) {
  const bool due = (round_ - 1) % kPlatformRounds == 0;
  output.read_names = MustKnowNames() && (due || !names_);
  output.read_desired = due && discovery_->in_stateful_set();
  output.read_marker = due && discovery_->has_marker;
  if (identity_.state == State::kRemoved) {
    // Reset and rejoin if the StatefulSet wants this pod again. With --join, an operator has to
    // empty the data directory instead.
    output.begin_anew = discovery_->in_stateful_set() && IsRequired(options_.name);
    return;
  }
  SayHello(output);
  if (!JoinMembers(output) && identity_.state != State::kStale && !IsTotalLoss()) {
    ContinueBootstrap(output);
  }
}

// The platform: desired count, pod names and bootstrap marker.

Bootstrap::Output Bootstrap::OnDesiredCount(const DesiredCount& desired) {
  if (IsMember() || !discovery_ || !discovery_->in_stateful_set()) return {};
  const absl::Status count_status = CheckCount(desired);
  waits_.desired = Message(count_status);
  waits_.finish_update = desired.finish_update;
  std::vector<ListedMember> required;
  if (count_status.ok()) required = discovery_->Pods(desired.first, desired.count);
  if (required == required_) return {};
  const uint64_t pods_to_ask = std::max<uint64_t>(desired.count, discovery_->max_initial_members);
  SetDiscoveryPeers(std::move(required),
                    count_status.ok() ? discovery_->Pods(desired.first, pods_to_ask) : peers());
  return {};
}

bool Bootstrap::IsNamed(std::string_view name) const {
  return names_ && std::ranges::find(*names_, name) != names_->end();
}

// Whether bootstrapping must wait for the pod names from DNS. If the marker is absent or ignored,
// only those names reveal existing members beyond the desired count.
bool Bootstrap::MustKnowNames() const {
  if (!discovery_->in_stateful_set() || !IsCoordinator()) return false;
  return !discovery_->has_marker || (MayReplaceMarked() && IsMarkedAsFormed());
}

Bootstrap::Output Bootstrap::OnNames(const absl::StatusOr<std::vector<std::string>>& names) {
  if (IsMember() || !discovery_) return {};
  names_.reset();
  if (names.ok()) names_ = *names;
  if (!names.ok()) {
    waits_.names =
        fmt::format("cannot list the pods of the peer Service: {}", Message(names.status()));
  } else if (!IsNamed(options_.name)) {
    // Discard a list that lacks this process: it is outdated or belongs to another Service.
    names_.reset();
    waits_.names = fmt::format("\"{}\" is not in {} yet", options_.name, Source());
  }
  for (const std::string& name : names_.value_or(std::vector<std::string>())) {
    if (name == options_.name) continue;
    peers_.try_emplace(name).first->second.listed = discovery_->Pod(name);
  }
  for (auto& [name, peer] : peers_) peer.named = IsNamed(name);
  return {};
}

// Joining.

std::vector<const NodeStatus*> Bootstrap::Members() const {
  std::vector<const NodeStatus*> members;
  for (const auto& [name, peer] : peers_) {
    if (peer.member) members.push_back(&*peer.member);
  }
  return members;
}

bool Bootstrap::JoinMembers(Output& output) {
  const std::vector<const NodeStatus*> members = PreferredJoinTargets(Members());
  if (members.empty()) {
    join_wait_.clear();
    return false;
  }
  total_loss_ = false;
  halt_error_ = absl::OkStatus();
  if (!options_.backup.empty() && !CheckRestore().ok()) return true;
  halt_error_ = CheckMembersAgree(members);
  if (!halt_error_.ok() || joining_) return true;
  if (const absl::Status allowed = CheckMayJoin(*members.front()); !allowed.ok()) {
    join_wait_ = Message(allowed);
    return true;
  }
  std::vector<std::string> names;
  for (const NodeStatus* member : members) names.push_back(member->name());
  AskToJoin(names, output);
  if (join_wait_.empty()) {
    join_wait_ = fmt::format("\"{}\" to accept the join request", output.requests.back().to);
  }
  return true;
}

absl::Status Bootstrap::CheckMembersAgree(const std::vector<const NodeStatus*>& members) const {
  const NodeStatus& first = *members.front();
  for (const NodeStatus* member : members) {
    if (member->cluster_id() != first.cluster_id()) {
      return FailedPrecondition(
          "\"{}\" is a member of cluster {:x} and \"{}\" of cluster {:x}: two clusters use the "
          "same member names. Next: find out which one has the data, stop the other's members, and "
          "restart this member",
          first.name(), first.cluster_id(), member->name(), member->cluster_id());
    }
    if (member->node_uuid() == identity_.uuid()) {
      return FailedPrecondition(
          "the data directory of \"{}\" is a copy of this member's; empty this one",
          member->name());
    }
  }
  if (identity_.state == State::kMember && identity_.cluster_id != first.cluster_id()) {
    return FailedPrecondition(
        "this process joined cluster {:x}, but \"{}\" is a member of cluster {:x}; if the first "
        "cluster no longer exists, empty this data directory",
        identity_.cluster_id, first.name(), first.cluster_id());
  }
  if (identity_.state != State::kPromised) return absl::OkStatus();
  // This process has promised to bootstrap a different cluster. If the proposer of that cluster is
  // now among `members`, the promised cluster can never form, so it is safe to join this one.
  const std::string& proposer = identity_.record->initial_members(0).node_uuid();
  const bool promise_is_void = std::ranges::any_of(
      members, [&proposer](const NodeStatus* member) { return member->node_uuid() == proposer; });
  return promise_is_void ? absl::OkStatus() : ContradictionWith(first);
}

absl::Status Bootstrap::CheckMayJoin(const NodeStatus& member) const {
  const bool is_corrupt = identity_.state == State::kStale && options_.log_corrupt;
  // A corrupt log may hold the only copy of some writes, so don't discard it to join an unrelated
  // cluster. (The message is printed after "waiting for:".)
  if (is_corrupt && identity_.superseded_by == 0 && member.cluster_id() != identity_.cluster_id) {
    return FailedPrecondition("an operator, because \"{}\" is a member of another cluster, {:x}",
                              member.name(), member.cluster_id());
  }
  if (discovery_->in_stateful_set() && waits_.desired.empty() && !IsRequired(options_.name)) {
    return FailedPrecondition("\"{}\" is outside the desired member count of {} (\"{}\" to \"{}\")",
                              options_.name, required_.size(), required_.front().name,
                              required_.back().name);
  }
  if (IsMarkedAsFormed() && marker_->cluster_id != member.cluster_id()) {
    return FailedPrecondition(
        "\"{}\" is a member of cluster {:x}, but the bootstrap marker names cluster {:x}; correct "
        "the marker, or stop the members of the wrong cluster",
        member.name(), member.cluster_id(), marker_->cluster_id);
  }
  return absl::OkStatus();
}

// Bootstrapping.

bool Bootstrap::MayPropose(const InitialMembers& initial_members) {
  if (!discovery_) return true;
  if (!halt_error_.ok() || !Members().empty() || joining_) return false;
  if (MustKnowNames() && !names_) return false;
  if (discovery_->has_marker) return MarkerAllowsBootstrap();
  // Bootstrapping alone needs the operator's consent: --initial-cluster-state=new, or a backup.
  if (initial_member_count_ > 1 || discovery_->may_bootstrap_alone ||
      HoldsBackup(initial_members) || backup_verdict_.restore != 0)
    return true;
  waits_.alone = fmt::format(
      "\"{}\" would bootstrap a cluster alone, and there is no bootstrap marker to rule out an "
      "earlier one; if this is a new cluster, start it once with --initial-cluster-state=new",
      options_.name);
  return false;
}

// The cluster in the marker may be replaced if its pods had no persistent volumes, or if the new
// cluster is restored from its backup.
bool Bootstrap::MayReplaceMarked() const {
  if (!marker_) return false;
  if (marker_->ephemeral && discovery_->replaces_ephemeral) return true;
  return backup_verdict_.restore != 0 &&
         IsSameCluster(marker_->cluster_id, backup_verdict_.restore);
}

bool Bootstrap::MarkerAllowsBootstrap() const {
  if (!marker_) return false;
  return !IsMarkedAsFormed() || MayReplaceMarked();
}

// Halts the process if the marker names a cluster, but all desired pods respond as non-members.
// Returns true if the process is halted, for this or any other reason.
bool Bootstrap::IsTotalLoss() {
  if (!halt_error_.ok() && !total_loss_) return true;
  const std::optional<InitialMembers> initial_members = AnsweringInitialMembers();
  total_loss_ = discovery_->has_marker && IsMarkedAsFormed() && !MayReplaceMarked() &&
                IsRequired(options_.name) && initial_members;
  halt_error_ = absl::OkStatus();
  if (total_loss_ && HoldsBackup(*initial_members)) {
    halt_error_ = FailedPrecondition(
        "a backup has been restored, but the bootstrap marker still names cluster {:x}. Next: run "
        "\"kvctl recover forget {:x}\" to bootstrap a new cluster from the backup",
        marker_->cluster_id, marker_->cluster_id);
  } else if (total_loss_) {
    halt_error_ = FailedPrecondition(
        "all members are empty, but cluster {:x} existed, so its data is lost. Next: restore a "
        "backup, or run \"kvctl recover forget {:x}\" to bootstrap a new cluster",
        marker_->cluster_id, marker_->cluster_id);
  }
  return total_loss_;
}

void Bootstrap::OnAllPromised(Output& output) {
  const BootstrapRecord& record = proposal_->record;
  // With a bootstrap marker, this runs twice: first to write "forming" to the marker, and again to
  // become a member once that write has succeeded.
  if (!HasMarker()) return BecomeInitialMember(record, output);
  if (writing_marker_ || !marker_) return;
  const bool marker_has_record = marker_->cluster_id == record.cluster_id();
  if (marker_has_record && marker_->phase == BootstrapMarker::Phase::kForming)
    return BecomeInitialMember(record, output);
  if (!MarkerAllowsBootstrap() || (marker_has_record && IsMarkedAsFormed()))
    return proposal_.reset();
  if (IsMarkedAsFormed() && !HoldsBackup(record.initial_members())) {
    output.warning = fmt::format(
        "all pods have lost their data, so a new cluster replaces cluster {:x}; to keep the "
        "data next time, use persistent volumes or set --backup-url",
        marker_->cluster_id);
  }
  writing_marker_ = marker_->Naming(record.cluster_id(), BootstrapMarker::Phase::kForming);
  output.write_marker = writing_marker_;
}

Bootstrap::Output Bootstrap::OnMarkerRead(const absl::StatusOr<BootstrapMarker>& marker) {
  Output output;
  if (IsMember() || !discovery_ || writing_marker_) return output;
  if (!marker.ok()) {
    marker_.reset();
    waits_.marker = fmt::format("cannot read the bootstrap marker: {}", Message(marker.status()));
    return output;
  }
  marker_ = *marker;
  waits_.marker.clear();
  if (proposal_) BootstrapIfAllPromised(output);
  return output;
}

Bootstrap::Output Bootstrap::OnMarkerWritten(const absl::Status& status) {
  Output output;
  const std::optional<BootstrapMarker> written = std::exchange(writing_marker_, std::nullopt);
  if (IsMember() || !written) return output;
  if (status.ok()) {
    marker_ = written;
    if (proposal_) BootstrapIfAllPromised(output);
    if (output.persist) return output;
  } else {
    waits_.marker = fmt::format("cannot write the bootstrap marker: {}", Message(status));
  }
  // Read the marker again, because the write may have changed its version.
  marker_.reset();
  output.read_marker = true;
  return output;
}

// Requests and status for operators.

absl::Status Bootstrap::Forget(uint64_t cluster_id, Output& output) {
  if (!HasMarker()) {
    return FailedPrecondition(
        "there is no bootstrap marker, so nothing prevents empty members from bootstrapping a "
        "cluster");
  }
  if (writing_marker_ || !marker_)
    return FailedPrecondition("the bootstrap marker is being read or written; try again");
  if (!total_loss_) {
    if (!IsMarkedAsFormed())
      return FailedPrecondition("the bootstrap marker does not name a lost cluster");
    return FailedPrecondition(
        "cluster {:x} may still have data; it cannot be forgotten until every desired pod has "
        "reported an empty data directory",
        marker_->cluster_id);
  }
  // A backup that has forked stores each of its histories (timelines) under a variant of the
  // cluster ID. Accept those variants too, because `kvctl recover plan` may know no other ID.
  if (!IsSameCluster(marker_->cluster_id, cluster_id)) {
    return FailedPrecondition("the lost cluster is {:x}, not {:x}", marker_->cluster_id,
                              cluster_id);
  }
  writing_marker_ = marker_->Naming(0, BootstrapMarker::Phase::kNone);
  output.write_marker = writing_marker_;
  return absl::OkStatus();
}

std::string Bootstrap::WhyRemoved() const {
  const std::string was = fmt::format("member {:x} was removed from cluster {:x}",
                                      identity_.member_id, identity_.cluster_id);
  if (!discovery_->in_stateful_set()) {
    return fmt::format("{}; to rejoin, start with an empty data directory", was);
  }
  if (!waits_.desired.empty()) return fmt::format("{}; {}", was, waits_.desired);
  return fmt::format("{}; \"{}\" will rejoin when the cluster is scaled above {} members", was,
                     options_.name, required_.size());
}

std::string Bootstrap::WhyStale() const {
  if (identity_.superseded_by != 0) {
    return fmt::format(
        "the leader of cluster {:x}, which replaced cluster {:x}, to accept the join request; the "
        "data of member {:x} is kept until then",
        identity_.superseded_by, identity_.cluster_id, identity_.member_id);
  }
  return fmt::format(
      "a leader to accept this process as a new member, because it may lack writes that member "
      "{:x} of cluster {:x} acknowledged; its data is kept until then",
      identity_.member_id, identity_.cluster_id);
}

std::vector<std::string> Bootstrap::MissingUnderDiscovery() const {
  std::vector<std::string> missing;
  const auto add = [&missing](const std::string& wait) {
    if (!wait.empty()) missing.push_back(wait);
  };
  if (identity_.state == State::kStale) add(WhyStale());
  add(waits_.desired);
  add(join_wait_);
  if (!Members().empty()) return missing;
  add(waits_.marker);
  add(waits_.alone);
  if (MustKnowNames() && !names_) add(waits_.names);
  for (const std::string& wait : MissingForBootstrap()) add(wait);
  if (!options_.backup.empty() && !required_.empty() && !IsRequired(options_.name)) {
    add(fmt::format("a cluster to be restored from this backup; \"{}\" is not an initial member",
                    options_.name));
  }
  if (!missing.empty() && !waits_.finish_update.empty()) {
    add("the rolling update of the other pods, which is stuck because no pod is ready; run: " +
        waits_.finish_update);
  }
  if (!IsCoordinator() && missing.empty()) {
    add(fmt::format("\"{}\" to bootstrap the cluster", required_.front().name));
  }
  return missing;
}

}  // namespace kv::cluster
