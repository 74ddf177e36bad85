#include "server/member/cluster/bootstrap.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <utility>

#include "base/check.h"
#include "base/status.h"
#include "proto/internal/protocol.h"
#include "server/member/cluster/hello.h"
#include "storage/snapshot/restore.h"

namespace kv::cluster {
namespace {

// Responses to Hello expire after this many rounds (calls of Tick).
constexpr uint64_t kRoundsKept = 4;

std::string Id(uint64_t id) { return fmt::format("{:x}", id); }

// Compares initial members, ignoring their IDs because each proposal generates new ones.
bool SameInitialMembers(const InitialMembers& left, const InitialMembers& right) {
  return std::ranges::equal(left, right, [](const InitialMember& a, const InitialMember& b) {
    return a.name() == b.name() && a.node_uuid() == b.node_uuid() &&
           std::ranges::equal(a.peer_urls(), b.peer_urls()) &&
           std::ranges::equal(a.client_urls(), b.client_urls()) && a.backup() == b.backup() &&
           a.max_cluster_version() == b.max_cluster_version() &&
           a.restore_above() == b.restore_above();
  });
}

// Fails if `peer`, a NodeStatus or InitialMember, could never connect to this process as a member.
absl::Status CheckRelease(const auto& peer, const BootstrapOptions& options) {
  if (peer.max_cluster_version() >= options.min_cluster_version) return absl::OkStatus();
  return FailedPrecondition(
      "incompatible versions: \"{}\" runs a release that is too old for kvd {} on \"{}\"; install "
      "the same release on all members",
      peer.name(), options.version, options.name);
}

// Several error messages tell the operator to empty the data directory. If the directory holds a
// restored backup, this returns the text that such a message must add.
std::string_view RestoreAgain(std::string_view backup) {
  return backup.empty() ? "" : " and restore the backup there again";
}

// Selects the initial members from the candidates in `disks`: the first `count` of them, plus any
// others that hold a restored backup. At most `count` become voters, and the rest learners. If any
// candidate holds a backup, only those that do become voters.
InitialMembers ChooseInitialMembers(InitialMembers disks, size_t count) {
  const bool restores = HoldsBackup(disks);
  InitialMembers initial_members;
  size_t voters = 0;
  for (InitialMember& disk : disks) {
    if (std::cmp_greater_equal(initial_members.size(), count) && disk.backup().empty()) continue;
    disk.set_learner(voters == count || (restores && disk.backup().empty()));
    if (!disk.learner()) ++voters;
    initial_members.Add(std::move(disk));
  }
  return initial_members;
}

}  // namespace

ListedMember Discovery::Pod(const std::string& name) const {
  return {.name = name, .peer_urls = pod_urls(name)};
}

std::vector<ListedMember> Discovery::Pods(uint64_t first, uint64_t count) const {
  std::vector<ListedMember> pods;
  for (uint64_t ordinal = first; ordinal < first + count; ++ordinal) {
    pods.push_back(Pod(fmt::format("{}-{}", pod_prefix, ordinal)));
  }
  return pods;
}

NodeStatus StatusOf(const BootstrapOptions& options, const Identity& identity) {
  NodeStatus status = BlankStatus();
  status.set_name(options.name);
  status.set_node_uuid(identity.uuid());
  status.set_state(ToWire(identity.state));
  status.set_cluster_id(identity.cluster_id);
  status.set_member_id(identity.member_id);
  status.set_boot_epoch(identity.boot_epoch);
  if (identity.record) *status.mutable_promise() = *identity.record;
  status.set_token_hash(options.token_hash);
  status.set_version(options.version);
  status.mutable_peer_urls()->Assign(options.peer_urls.begin(), options.peer_urls.end());
  status.mutable_client_urls()->Assign(options.client_urls.begin(), options.client_urls.end());
  if (identity.cluster_id == 0) {
    status.set_backup(options.backup);
    status.set_restore_above(options.restore_above);
  }
  status.set_max_cluster_version(options.max_cluster_version);
  return status;
}

InitialMember InitialMemberOf(const NodeStatus& status, const std::vector<std::string>& peer_urls) {
  InitialMember initial_member;
  initial_member.set_name(status.name());
  initial_member.set_node_uuid(status.node_uuid());
  initial_member.mutable_peer_urls()->Assign(peer_urls.begin(), peer_urls.end());
  *initial_member.mutable_client_urls() = status.client_urls();
  initial_member.set_backup(status.backup());
  initial_member.set_restore_above(status.restore_above());
  initial_member.set_max_cluster_version(status.max_cluster_version());
  return initial_member;
}

std::string HowToRunAlone(const std::optional<Discovery>& discovery, const ListedMember& self) {
  if (discovery && discovery->in_stateful_set())
    return "If only one pod can run, scale the StatefulSet to 1 replica";
  std::vector<std::string> entries;
  for (const std::string& url : self.peer_urls) entries.push_back(self.name + "=" + url);
  if (discovery && entries.size() > 1) entries.resize(1);  // --join takes one address per member.
  return fmt::format("If only this machine is left, restart it with {}={}",
                     discovery ? "--join" : "--initial-cluster", fmt::join(entries, ","));
}

Bootstrap::Bootstrap(BootstrapOptions options, const Identity* identity, uint64_t seed)
    : options_(std::move(options)), identity_(*identity), random_(seed) {
  if (discovery_) {
    StartDiscovery();
    return;
  }
  KV_CHECK(std::ranges::is_sorted(options_.list, {}, &ListedMember::name));
  KV_CHECK(std::ranges::find(options_.list, options_.name, &ListedMember::name) !=
           options_.list.end());
  SetRequired(options_.list, options_.list.size(), options_.config_hash, options_.list);
}

void Bootstrap::SetRequired(std::vector<ListedMember> required, size_t initial_members,
                            std::string config_hash, const std::vector<ListedMember>& candidates) {
  required_ = std::move(required);
  initial_member_count_ = initial_members;
  config_hash_ = std::move(config_hash);
  // Rebuild `peers_`. Remember which peers are already members of a cluster, but drop their other
  // Hello responses, because those were validated against the old list.
  std::map<std::string, Peer, std::less<>> old_peers = std::exchange(peers_, {});
  for (const ListedMember& listed : candidates) {
    if (listed.name == options_.name || peers_.contains(listed.name)) continue;
    Peer& peer = peers_[listed.name];
    if (const auto at = old_peers.find(listed.name); at != old_peers.end())
      peer = std::move(at->second);
    peer.answers.clear();
    peer.listed = listed;
    peer.required = IsRequired(listed.name);
  }
  proposal_.reset();
}

bool Bootstrap::IsRequired(std::string_view name) const {
  return std::ranges::find(required_, name, &ListedMember::name) != required_.end();
}

std::string_view Bootstrap::Source() const {
  if (!discovery_) return "--initial-cluster";
  return discovery_->in_stateful_set() ? "the peer Service's DNS records" : "--join";
}

// A process that joined but crashed before creating its log and state is not a member yet. It has
// lost the member list, so it must ask to join again.
bool Bootstrap::IsMember() const {
  return identity_.state == State::kMember &&
         (identity_.record || identity_.initialized || joined_);
}

bool Bootstrap::JoinsAsAdded() const {
  return !discovery_ && !IsMember() && options_.backup.empty() &&
         (options_.cluster_exists || identity_.state == State::kMember);
}

std::vector<ListedMember> Bootstrap::peers() const {
  std::vector<ListedMember> peers;
  for (const auto& [name, peer] : peers_) peers.push_back(peer.listed);
  return peers;
}

Bootstrap::Output Bootstrap::Tick() {
  Output output;
  if (IsMember() || (!halt_error_.ok() && !total_loss_)) return output;
  ++round_;
  if (discovery_) {
    TickDiscovery(output);
  } else if (!JoinsAsAdded()) {
    SayHello(output);
    ContinueBootstrap(output);
  } else if (peers_.empty()) {
    output.halt = FailedPrecondition(
        "--initial-cluster-state=existing, but --initial-cluster lists no other member. Next: list "
        "at least one running member");
  } else {
    std::vector<std::string> names;
    for (const auto& [name, peer] : peers_) names.push_back(name);
    AskToJoin(names, output);
  }
  return output;
}

void Bootstrap::SayHello(Output& output) {
  for (auto& [name, peer] : peers_) {
    std::erase_if(peer.answers,
                  [this](const auto& answer) { return answer.first + kRoundsKept <= round_; });
    if (peer.member && peer.member_round + kRoundsKept <= round_) peer.member.reset();
    output.requests.push_back({.kind = Request::Kind::kHello, .to = name, .round = round_});
  }
}

// Joining.

// Sends a join request to one of `names`, round-robin, unless a request is outstanding.
void Bootstrap::AskToJoin(const std::vector<std::string>& names, Output& output) {
  if (joining_) return;
  joining_ = true;
  const std::string& target = names[join_requests_ % names.size()];
  ++join_requests_;
  output.requests.push_back({.kind = Request::Kind::kJoin, .to = target});
}

JoinRequest Bootstrap::MakeJoinRequest() const {
  JoinRequest request;
  request.set_protocol_min(kProtocolMin);
  request.set_protocol_max(kProtocolMax);
  request.set_name(options_.name);
  request.set_node_uuid(identity_.uuid());
  request.mutable_peer_urls()->Assign(options_.peer_urls.begin(), options_.peer_urls.end());
  request.mutable_client_urls()->Assign(options_.client_urls.begin(), options_.client_urls.end());
  request.set_version(options_.version);
  request.set_max_cluster_version(options_.max_cluster_version);
  request.set_min_cluster_version(options_.min_cluster_version);
  request.set_token_hash(options_.token_hash);
  request.set_added(!discovery_);
  if (!discovery_) return request;
  request.set_max_voters(static_cast<uint32_t>(discovery_->limit.max_voters));
  request.set_standby_learners(discovery_->limit.standbys);
  return request;
}

Bootstrap::Output Bootstrap::OnJoinResponse(const std::string& name,
                                            const absl::StatusOr<JoinAnswer>& response) {
  Output output;
  joining_ = false;
  if (IsMember() || !halt_error_.ok()) return output;
  if (!response.ok() || response->kind() != JoinAnswer::GRANTED) {
    const std::string reason(response.ok() ? response->reason() : Message(response.status()));
    join_wait_ = fmt::format("\"{}\": {}", name, reason);
    if (!JoinsAsAdded()) return output;
    peers_.at(name).reason = reason;
    if (response.ok() && response->kind() == JoinAnswer::REFUSED)
      output.halt = absl::FailedPreconditionError(reason);
    return output;
  }
  if (identity_.state == State::kMember && (identity_.cluster_id != response->cluster_id() ||
                                            identity_.member_id != response->member_id())) {
    absl::Status& error = discovery_ ? halt_error_ : output.halt;
    error = FailedPrecondition(
        "this process joined as member {} of cluster {}, but has now been accepted as member {} of "
        "cluster {}. Next: check {}; if the first cluster no longer exists, empty this data "
        "directory",
        Id(identity_.member_id), Id(identity_.cluster_id), Id(response->member_id()),
        Id(response->cluster_id()), Source());
    return output;
  }
  if (identity_.state == State::kStale) {
    // This disk's data is outdated, and the leader has accepted the process as a new member under a
    // fresh UUID (Identity::next_uuid). Reset the data directory and join again with that UUID.
    output.begin_anew = true;
    return output;
  }
  joined_ = MembersIn(*response);
  output.persist = identity_.Joined(options_.name, response->cluster_id(), response->member_id());
  return output;
}

// Bootstrapping: collecting the responses to Hello.

Bootstrap::Output Bootstrap::OnHelloResponse(const std::string& name, uint64_t round,
                                             const absl::StatusOr<NodeStatus>& response) {
  Output output;
  const auto at = peers_.find(name);
  if (IsMember() || at == peers_.end()) return output;
  Peer& peer = at->second;
  if (!response.ok()) {
    peer.reason = std::string(Message(response.status()));
    return output;
  }
  if (StateOf(*response) == State::kMember && response->name() == name) {
    OnMemberMet(*response, output);
    return output;
  }
  peer.member.reset();
  const absl::Status usable = CheckPeer(peer, *response);
  peer.reason = Message(usable);
  if (!usable.ok()) {
    peer.answers.clear();
    return output;
  }
  if (round + kRoundsKept > round_) peer.answers[round] = *response;
  // Try to propose if there is no proposal yet, or if the initial members have changed since.
  const std::optional<InitialMembers> initial_members = AnsweringInitialMembers();
  if (!proposal_ || (initial_members &&
                     !SameInitialMembers(*initial_members, proposal_->record.initial_members()))) {
    ProposeIfAllAnswered(output);
  }
  return output;
}

Bootstrap::Output Bootstrap::OnHelloRequest(const NodeStatus& from) {
  Output output;
  if (!halt_error_.ok() && !total_loss_) return output;
  if (!IsMember() && !JoinsAsAdded() && StateOf(from) == State::kMember &&
      peers_.contains(from.name())) {
    OnMemberMet(from, output);
  }
  // Remember a sender that holds a restored backup but is not among the required processes, so that
  // no cluster is created without that backup (see CheckNoUnlistedBackup).
  if (!from.backup().empty() && from.token_hash() == options_.token_hash && !required_.empty() &&
      !IsRequired(from.name())) {
    unlisted_peer_ = from;
    unlisted_round_ = round_;
  }
  return output;
}

void Bootstrap::OnMemberMet(const NodeStatus& member, Output& output) {
  Peer& peer = peers_.at(member.name());
  // If the peer belongs to the cluster that this process promised to create, the coordinator has
  // committed that record, and this process can become a member too.
  const bool missed_commit = identity_.state == State::kPromised &&
                             identity_.record->cluster_id() == member.cluster_id() &&
                             (halt_error_.ok() || total_loss_);
  if (discovery_ && member.token_hash() != options_.token_hash) {
    peer.answers.clear();
    peer.reason = "has a different --initial-cluster-token";
  } else if (missed_commit) {
    BecomeInitialMember(*identity_.record, output);
  } else if (discovery_ || !options_.backup.empty()) {
    // Only record the member. Under discovery, the next Tick decides whether to join its cluster.
    // If this process holds a backup, CheckRestore reports any conflict.
    peer.answers.clear();
    peer.reason.clear();
    peer.member = member;
    peer.member_round = round_;
  } else {
    output.halt = ContradictionWith(member);
  }
}

// Builds the error for a process that has found a running cluster of which it can't be a member.
absl::Status Bootstrap::ContradictionWith(const NodeStatus& member) const {
  if (identity_.state == State::kPromised) {
    return FailedPrecondition(
        "this member agreed to bootstrap cluster {}, but \"{}\" is a member of cluster {}, so an "
        "initial member's disk was replaced. Next: empty this data directory, then run \"kvctl "
        "member add {}\" on a running member of the cluster that you want to keep",
        Id(identity_.record->cluster_id()), member.name(), Id(member.cluster_id()), options_.name);
  }
  const InitialMember* lost = FindInitialMember(member.promise(), options_.name);
  return FailedPrecondition(
      "the data directory is empty, but \"{0}\" is a member of cluster {1}. Either this member's "
      "data is lost or it never belonged to that cluster, and it cannot rejoin under its old ID. "
      "Next: check that the data directory is mounted. Otherwise, on a running member, run \"kvctl "
      "member remove {2}\" if \"kvctl status\" shows \"{3}\" as down, then \"kvctl member add "
      "{3}\"",
      member.name(), Id(member.cluster_id()),
      lost != nullptr ? Id(lost->member_id()) : options_.name, options_.name);
}

absl::Status Bootstrap::CheckPeer(const Peer& peer, const NodeStatus& node_status) const {
  if (node_status.name() != peer.listed.name) {
    return FailedPrecondition("the address belongs to \"{}\"; check {}", node_status.name(),
                              Source());
  }
  RETURN_IF_ERROR(CheckProtocol(node_status.protocol_min(), node_status.protocol_max()));
  RETURN_IF_ERROR(CheckRelease(node_status, options_));
  if (StateOf(node_status) == State::kHalted)
    return FailedPrecondition("is HALTED; see its log for the reason");
  if (StateOf(node_status) == State::kRemoved) {
    return FailedPrecondition(
        "was removed from cluster {}{}", Id(node_status.cluster_id()),
        discovery_ ? " and has not been reset yet" : "; empty its data directory to use it again");
  }
  if (node_status.token_hash() != options_.token_hash)
    return FailedPrecondition("has a different --initial-cluster-token");
  if (peer.required) RETURN_IF_ERROR(CheckPeerConfig(node_status));
  if (node_status.node_uuid() == identity_.node_uuid) {
    return FailedPrecondition("its data directory is a copy of this member's; empty one of them");
  }
  for (const auto& [name, other] : peers_) {
    if (name != node_status.name() && !other.answers.empty() &&
        other.answers.rbegin()->second.node_uuid() == node_status.node_uuid()) {
      return FailedPrecondition(
          "its data directory is a copy of the one on \"{}\"; empty one of them", name);
    }
  }
  // A peer that has promised a third process's record can't accept one from this coordinator.
  if (IsCoordinator() && node_status.has_promise() && !IsMarkedAsFormed()) {
    const InitialMember& proposer = node_status.promise().initial_members(0);
    if (proposer.node_uuid() != identity_.node_uuid &&
        proposer.node_uuid() != node_status.node_uuid()) {
      return FailedPrecondition(
          "has agreed to bootstrap cluster {} with another disk ({}) of \"{}\"; if that disk is "
          "lost and the cluster never served clients, empty the data directory of \"{}\"{}",
          Id(node_status.promise().cluster_id()), proposer.node_uuid(), proposer.name(),
          node_status.name(), RestoreAgain(node_status.backup()));
    }
  }
  return absl::OkStatus();
}

absl::Status Bootstrap::CheckPeerConfig(const NodeStatus& node_status) const {
  if (node_status.config_hash() == config_hash_ && !config_hash_.empty()) return absl::OkStatus();
  const bool in_stateful_set = discovery_ && discovery_->in_stateful_set();
  if (!in_stateful_set && !node_status.list().empty()) {
    if (const std::string own = ListText(required_); node_status.list() != own) {
      return FailedPrecondition(
          "has a different {}: it lists {}, but this member lists {}; use the same list on all "
          "members",
          Source(), node_status.list(), own);
    }
    return absl::FailedPreconditionError(
        discovery_ ? "lists the same members, but in --initial-cluster, or with a different "
                     "--max-voters or --restore-from"
                   : "lists the same members, but not in --initial-cluster");
  }
  if (!discovery_) return FailedPrecondition("has a different --initial-cluster");
  if (node_status.config_hash().empty())
    return FailedPrecondition("has not read the desired member count yet");
  return absl::FailedPreconditionError(
      in_stateful_set ? "has a different desired member count or number of initial members"
                      : "has a different --join, --max-voters or --restore-from");
}

std::optional<InitialMembers> Bootstrap::AnsweringInitialMembers() const {
  // This process's entry needs its current UUID and its backup. StatusOf may report the future UUID
  // of a stale disk, and omits the backup after a join, so override both fields.
  NodeStatus self = StatusOf(options_, identity_);
  self.set_node_uuid(identity_.node_uuid);
  self.set_backup(options_.backup);
  // Also try the previous round, because responses to the current one may still be in flight.
  for (const uint64_t round : {round_, round_ - 1}) {
    const bool all_answered = std::ranges::all_of(peers_, [round](const auto& entry) {
      const Peer& peer = entry.second;
      if (!peer.required && !peer.named) return true;
      const auto current = peer.answers.find(round);
      const auto previous = peer.answers.find(round - 1);
      return current != peer.answers.end() && previous != peer.answers.end() &&
             current->second.node_uuid() == previous->second.node_uuid();
    });
    if (!all_answered || required_.empty()) continue;
    InitialMembers initial_members;
    std::set<std::string> uuids;
    std::set<std::string> backups;
    for (const ListedMember& listed : required_) {
      const Peer* peer = listed.name == options_.name ? nullptr : &peers_.at(listed.name);
      if (peer != nullptr && !peer->answers.contains(round)) continue;
      InitialMember& initial_member = *initial_members.Add();
      initial_member =
          InitialMemberOf(peer == nullptr ? self : peer->answers.at(round), listed.peer_urls);
      uuids.insert(initial_member.node_uuid());
      if (!initial_member.backup().empty()) backups.insert(initial_member.backup());
    }
    // Every process must have its own disk UUID, and all restored backups must be identical.
    if (std::ssize(uuids) != initial_members.size() || backups.size() > 1) continue;
    return ChooseInitialMembers(std::move(initial_members), initial_member_count_);
  }
  return std::nullopt;
}

// Bootstrapping: backups.

Bootstrap::Output Bootstrap::OnBackup(BackupVerdict verdict) {
  Output output;
  backup_verdict_ = std::move(verdict);
  // Withdraw the proposal if the backup that kvd restored automatically may no longer be used.
  if (options_.automatic_restore && backup_verdict_.restore == 0) proposal_.reset();
  if (!proposal_ && !JoinsAsAdded()) ProposeIfAllAnswered(output);
  return output;
}

// Whether `member` belongs to a cluster that was bootstrapped from the same backup that this
// process holds. Requires `options_.backup` to be set.
bool Bootstrap::BeganWithOwnBackup(const NodeStatus& member) const {
  return std::ranges::count(member.promise().initial_members(), options_.backup,
                            &InitialMember::backup) > 0;
}

bool Bootstrap::KeepsBackupFrom(const NodeStatus& member) const {
  if (options_.backup.empty()) return false;
  // The only exception is an unlisted process whose backup the cluster already started from.
  const bool unlisted = !required_.empty() && !IsRequired(options_.name);
  return !unlisted || !BeganWithOwnBackup(member);
}

absl::Status Bootstrap::CheckRestore() const {
  if (IsMember()) return absl::OkStatus();
  absl::Status conflict;
  for (const auto& [name, peer] : peers_) {
    if (!peer.member) continue;
    if (!KeepsBackupFrom(*peer.member)) return absl::OkStatus();
    conflict.Update(BackupBesideCluster(*peer.member));
  }
  conflict.Update(CheckNoUnlistedBackup());
  return conflict.ok() ? CheckBackupsEqual() : conflict;
}

absl::Status Bootstrap::BackupBesideCluster(const NodeStatus& member) const {
  return FailedPrecondition(
      "the data directory contains a restored backup ({}), but \"{}\" is a member of cluster {}{}. "
      "Next: to keep that cluster and its data, {}start this member with an empty data directory. "
      "To replace that cluster with the backup, stop all its members first; then restore the "
      "backup on them or empty their data directories, and start them with the same list as this "
      "member",
      options_.backup, member.name(), Id(member.cluster_id()),
      BeganWithOwnBackup(member) ? ", which was restored from the same backup" : "",
      discovery_ ? ""
                 : "run \"kvctl member remove\" if \"kvctl status\" shows this member as "
                   "down, run \"kvctl member add\", and ");
}

std::map<std::string, std::vector<std::string>> Bootstrap::RequiredBackups() const {
  std::map<std::string, std::vector<std::string>> backups = {{options_.backup, {options_.name}}};
  for (const auto& [name, peer] : peers_) {
    if (!peer.required || peer.answers.empty()) continue;
    backups[peer.answers.rbegin()->second.backup()].push_back(name);
  }
  backups.erase("");
  return backups;
}

absl::Status Bootstrap::CheckNoUnlistedBackup() const {
  if (!unlisted_peer_ || unlisted_round_ + kRoundsKept <= round_) return absl::OkStatus();
  if (RequiredBackups().contains(unlisted_peer_->backup())) return absl::OkStatus();
  return FailedPrecondition(
      "\"{0}\" has a restored backup ({1}), but is not an initial member. Next: restore that "
      "backup on \"{2}\", or stop \"{0}\"",
      unlisted_peer_->name(), unlisted_peer_->backup(), options_.name);
}

absl::Status Bootstrap::CheckBackupsEqual() const {
  const auto backups = RequiredBackups();
  if (backups.size() < 2) return absl::OkStatus();
  std::vector<std::string> held;
  for (const auto& [backup, names] : backups) {
    held.push_back(fmt::format("\"{}\" ({})", fmt::join(names, "\" and \""), backup));
  }
  return FailedPrecondition(
      "the members have different backups: {}. Next: stop the members with the wrong backup, empty "
      "their data directories, and start them again",
      fmt::join(held, "; "));
}

// Bootstrapping: the coordinator.

void Bootstrap::ContinueBootstrap(Output& output) {
  if (!proposal_) return ProposeIfAllAnswered(output);
  AskPromises(output);
  BootstrapIfAllPromised(output);
}

void Bootstrap::ProposeIfAllAnswered(Output& output) {
  const bool may_bootstrap =
      identity_.state == State::kBlank || identity_.state == State::kPromised;
  if (!may_bootstrap || !IsCoordinator() || !CheckNoOtherPromise(identity_.node_uuid).ok()) return;
  std::optional<InitialMembers> initial_members = AnsweringInitialMembers();
  if (!initial_members || !MayPropose(*initial_members) || !CheckNoUnlistedBackup().ok()) return;
  // If a backup is needed but no initial member has one, restore it first, or keep waiting.
  if ((options_.needs_backup || !backup_verdict_.wait.empty()) && !HoldsBackup(*initial_members)) {
    const bool restores_own = backup_verdict_.restore != 0 && identity_.state == State::kBlank;
    if (backup_verdict_.wait.empty() || restores_own) output.restore = backup_verdict_.restore;
    return;
  }
  // Also wait if the backup that kvd restored automatically is not currently approved for use.
  if (options_.automatic_restore && !backup_verdict_.wait.empty() && backup_verdict_.restore == 0)
    return;
  // If a record is already stored, for example from before a crash, reuse it as long as it still
  // applies.
  const bool reuses_record =
      identity_.state == State::kPromised &&
      identity_.record->token_hash() == options_.token_hash &&
      SameInitialMembers(identity_.record->initial_members(), *initial_members) &&
      !IsMarkedAsFormed();
  proposal_ = {.record =
                   reuses_record ? *identity_.record : MakeRecord(*std::move(initial_members))};
  if (!reuses_record) output.persist = identity_.Promised(options_.name, proposal_->record);
  AskPromises(output);
  BootstrapIfAllPromised(output);
}

BootstrapRecord Bootstrap::MakeRecord(InitialMembers initial_members) {
  const auto random_id = [this](const std::set<uint64_t>& taken) {
    uint64_t id = random_.Next();
    while (id == 0 || taken.contains(id)) id = random_.Next();
    return id;
  };
  BootstrapRecord record;
  record.set_cluster_id(random_id({}));
  record.set_attempt(identity_.record ? identity_.record->attempt() + 1 : 1);
  record.set_token_hash(options_.token_hash);
  std::set<uint64_t> taken;
  Revision above = 0;
  for (InitialMember& initial_member : initial_members) {
    above = std::max(above, initial_member.restore_above());
    initial_member.set_member_id(random_id(taken));
    taken.insert(initial_member.member_id());
  }
  if (above != 0) record.set_first_revision(FirstRevisionAt(options_.now(), above));
  *record.mutable_initial_members() = std::move(initial_members);
  return record;
}

void Bootstrap::AskPromises(Output& output) {
  for (const InitialMember& initial_member : proposal_->record.initial_members()) {
    if (initial_member.name() == options_.name ||
        proposal_->promised.contains(initial_member.name()))
      continue;
    output.requests.push_back({.kind = Request::Kind::kPrepare,
                               .to = initial_member.name(),
                               .record = proposal_->record});
  }
}

Bootstrap::Output Bootstrap::OnPrepareResponse(const std::string& name,
                                               const BootstrapRecord& record,
                                               const absl::Status& verdict) {
  Output output;
  const auto at = peers_.find(name);
  if (IsMember() || !proposal_ || proposal_->record != record || at == peers_.end()) return output;
  if (!verdict.ok()) {
    at->second.reason = Message(verdict);
    if (!absl::IsFailedPrecondition(verdict)) return output;
    // The peer rejected the record, so its Hello responses are outdated. Start over without them.
    at->second.answers.clear();
    proposal_.reset();
    return output;
  }
  proposal_->promised.insert(name);
  BootstrapIfAllPromised(output);
  return output;
}

void Bootstrap::BootstrapIfAllPromised(Output& output) {
  const auto others = static_cast<size_t>(proposal_->record.initial_members_size() - 1);
  if (proposal_->promised.size() >= others) OnAllPromised(output);
}

void Bootstrap::BecomeInitialMember(const BootstrapRecord& record, Output& output) {
  output.persist = identity_.Bootstrapped(options_.name, record);
  output.requests.clear();
  // The coordinator sends a Hello to the other initial members, which tells them of the commit.
  if (!proposal_) return;
  for (const InitialMember& initial_member : record.initial_members()) {
    if (initial_member.name() == options_.name) continue;
    output.requests.push_back({.kind = Request::Kind::kHello, .to = initial_member.name()});
  }
  proposal_.reset();
}

// Bootstrapping: the other initial members.

Bootstrap::Output Bootstrap::OnPrepareRequest(const BootstrapRecord& record) {
  Output output;
  output.verdict = CheckRecord(record);
  if (output.verdict.ok() && identity_.record != record)
    output.persist = identity_.Promised(options_.name, record);
  return output;
}

absl::Status Bootstrap::CheckRecord(const BootstrapRecord& record) const {
  if (identity_.cluster_id != 0) {
    std::string_view role = "a former member";
    if (identity_.state == State::kMember) role = "a member";
    if (identity_.state == State::kRemoved) role = "a removed member";
    return FailedPrecondition("\"{}\" is {} of cluster {}", options_.name, role,
                              Id(identity_.cluster_id));
  }
  if (!halt_error_.ok())
    return FailedPrecondition("\"{}\" has halted: {}", options_.name, Message(halt_error_));
  if (JoinsAsAdded()) {
    return FailedPrecondition(
        "\"{}\" is joining an existing cluster (--initial-cluster-state=existing)", options_.name);
  }
  if (discovery_ && (joining_ || !Members().empty())) {
    return FailedPrecondition("\"{}\" has found an existing cluster and is joining it",
                              options_.name);
  }
  if (required_.empty())
    return FailedPrecondition("\"{}\" is waiting: {}", options_.name, waits_.desired);
  if (!backup_verdict_.wait.empty() && !HoldsBackup(record.initial_members()))
    return FailedPrecondition("\"{}\" is waiting: {}", options_.name, backup_verdict_.wait);
  if (record.token_hash() != options_.token_hash)
    return FailedPrecondition("a different --initial-cluster-token");
  if (!HasExpectedInitialMembers(record)) {
    if (!discovery_) return FailedPrecondition("a different --initial-cluster");
    return FailedPrecondition("\"{}\" expects different initial members", options_.name);
  }
  std::set<uint64_t> ids;
  std::set<std::string> uuids;
  for (const InitialMember& initial_member : record.initial_members()) {
    RETURN_IF_ERROR(CheckRelease(initial_member, options_));
    ids.insert(initial_member.member_id());
    uuids.insert(initial_member.node_uuid());
  }
  if (record.cluster_id() == 0 || ids.contains(0) ||
      std::ssize(ids) != record.initial_members_size() ||
      std::ssize(uuids) != record.initial_members_size()) {
    return FailedPrecondition("the bootstrap record has a duplicate ID or disk, or an ID of 0");
  }
  if (options_.restore_above != 0 && record.first_revision() <= options_.restore_above) {
    return FailedPrecondition(
        "\"{}\" has not chosen a revision for the restored cluster; upgrade it to kvd {}",
        record.initial_members(0).name(), options_.version);
  }
  const InitialMember& self = *FindInitialMember(record, options_.name);
  if (self.node_uuid() != identity_.node_uuid || self.backup() != options_.backup) {
    return FailedPrecondition("the disk of \"{}\" was replaced", options_.name);
  }
  const InitialMember& proposer = record.initial_members(0);
  RETURN_IF_ERROR(CheckNoOtherPromise(proposer.node_uuid()));
  if (identity_.state == State::kPromised && *identity_.record != record &&
      identity_.record->initial_members(0).node_uuid() == proposer.node_uuid() &&
      record.attempt() <= identity_.record->attempt()) {
    return FailedPrecondition("already agreed to a newer bootstrap record");
  }
  return absl::OkStatus();
}

// Whether `record` includes this process and has the initial members that this process would have
// chosen itself.
bool Bootstrap::HasExpectedInitialMembers(const BootstrapRecord& record) const {
  InitialMembers disks;
  for (const ListedMember& listed : required_) {
    const InitialMember* initial_member = FindInitialMember(record, listed.name);
    InitialMember& disk = *disks.Add();
    if (initial_member != nullptr) disk = *initial_member;
    disk.set_name(listed.name);
    disk.mutable_peer_urls()->Assign(listed.peer_urls.begin(), listed.peer_urls.end());
  }
  return FindInitialMember(record, options_.name) != nullptr &&
         std::ranges::equal(record.initial_members(),
                            ChooseInitialMembers(std::move(disks), initial_member_count_));
}

absl::Status Bootstrap::CheckNoOtherPromise(std::string_view proposer_uuid) const {
  if (identity_.state != State::kPromised) return absl::OkStatus();
  const InitialMember& promised = identity_.record->initial_members(0);
  // The promise is no obstacle if the new record comes from the same proposer, or if this process
  // proposed the old one itself. Only the proposer knows that its record was never committed.
  if (promised.node_uuid() == proposer_uuid || promised.node_uuid() == identity_.node_uuid)
    return absl::OkStatus();
  return FailedPrecondition(
      "\"{}\" has agreed to bootstrap cluster {} with disk {} of \"{}\"; if that disk is lost and "
      "the cluster never served clients, empty the data directory of \"{}\"{}",
      options_.name, Id(identity_.record->cluster_id()), promised.node_uuid(), promised.name(),
      options_.name, RestoreAgain(options_.backup));
}

// Requests and status for operators.

Bootstrap::Output Bootstrap::OnForgetRequest(uint64_t cluster_id) {
  Output output;
  if (IsMember()) {
    output.verdict = FailedPrecondition("\"{}\" is a member of cluster {} and still has its data",
                                        options_.name, Id(identity_.cluster_id));
  } else {
    output.verdict = Forget(cluster_id, output);
  }
  return output;
}

NodeStatus Bootstrap::node_status() const {
  NodeStatus node_status = StatusOf(options_, identity_);
  // A process that halted because all members lost their data still looks for members and can
  // resume, so it does not report HALTED to its peers.
  if (!halt_error_.ok() && !total_loss_) node_status.set_state(ToWire(State::kHalted));
  node_status.set_config_hash(config_hash_);
  node_status.set_list(ListText(required_));
  return node_status;
}

std::vector<std::string> Bootstrap::Missing() const {
  if (total_loss_ && !backup_verdict_.wait.empty())
    return {std::string(Message(halt_error_)), backup_verdict_.wait};
  if (!halt_error_.ok()) return {std::string(Message(halt_error_))};
  if (IsMember()) return {};
  if (discovery_ && identity_.state == State::kRemoved) return {WhyRemoved()};
  if (absl::Status restore = CheckRestore(); !restore.ok()) return {std::string(Message(restore))};
  return discovery_ ? MissingUnderDiscovery() : MissingForBootstrap();
}

std::vector<std::string> Bootstrap::MissingForBootstrap() const {
  std::vector<std::string> missing;
  if (!backup_verdict_.wait.empty() && identity_.cluster_id == 0 && !JoinsAsAdded() &&
      (options_.automatic_restore || RequiredBackups().empty()))
    missing.push_back(backup_verdict_.wait);
  for (const auto& [name, peer] : peers_) {
    if (peer.reason.empty() || (!peer.required && !peer.named && !required_.empty())) continue;
    missing.push_back(
        fmt::format("{} ({}): {}", name, fmt::join(peer.listed.peer_urls, ","), peer.reason));
  }
  const auto is_silent = [](const auto& entry) {
    return entry.second.answers.empty() && !entry.second.member;
  };
  const bool restores = !options_.backup.empty() || options_.needs_backup;
  if (restores && !missing.empty() && required_.size() > 1 &&
      std::ranges::all_of(peers_, is_silent))
    missing.back() += ". " + HowToRunAlone(discovery_, {options_.name, options_.peer_urls});
  if (!IsCoordinator()) {
    if (missing.empty() && !options_.backup.empty() && !discovery_) {
      missing.push_back(
          fmt::format("\"{}\" to bootstrap the cluster; empty members need "
                      "--initial-cluster-state=new to take part",
                      required_.front().name));
    }
    return missing;
  }
  const absl::Status unbound = CheckNoOtherPromise(identity_.node_uuid);
  if (!unbound.ok()) missing.emplace_back(Message(unbound));
  return missing;
}

}  // namespace kv::cluster
