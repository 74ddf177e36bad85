// The membership duties of a running member: it publishes its name and addresses,
// and ends when it is no longer a member.
#include <fmt/format.h>

#include <utility>

#include "base/mark.h"
#include "base/status.h"
#include "server/cluster/slots.h"
#include "server/node/node.h"
#include "server/raft/describe.h"
#include "server/replica/forward.h"

namespace kv {
namespace {

constexpr absl::Duration kMembershipTick = absl::Seconds(1);
constexpr absl::Duration kLeaderlessReport = absl::Seconds(10);
constexpr absl::Duration kChangeDeadline = absl::Seconds(5);

}  // namespace

void Node::TickMembershipLater() {
  loop_->PostAfter(kMembershipTick, [this] {
    loop_->AssertCurrent();
    TickMembership();
  });
}

void Node::TickMembership() {
  if (stopping_) return;
  const ReplicaStatus status = replica_->Status();
  if (status.core.removed) return EndAsRemoved();
  if (!changing_ && status.core.leader != 0) Publish(status.core);
  if (!changing_) keeper_->Tick();
  LogMissingLeader(status);
  TickMembershipLater();
}

void Node::LogMissingLeader(const ReplicaStatus& status) {
  const absl::Duration now = runtime_.Uptime();
  if (status.leaderless < kLeaderlessReport || now - leaderless_logged_ < kLeaderlessReport) return;
  leaderless_logged_ = now;
  Log(LineLevel::kWarn,
      fmt::format("no leader for {} s; quorum needs {}", absl::ToInt64Seconds(status.leaderless),
                  cluster::DescribeQuorum(config_.reconciler.slot_prefix, status.core.members)));
}

// Name and URLs may have changed since the last start. The other members learn it from the log.
void Node::Publish(const raft::CoreStatus& core) {
  const raft::Members& members = core.members;
  const MemberId self = identity_.member_id;
  if (!members.IsMember(self) || members.IsJoint()) return;
  const auto known = members.records.find(self);
  std::string record = OwnRecord(members);
  if (known != members.records.end() && known->second == record) {
    if (core.members_committed) NotePublished();
    return;
  }
  const raft::MemberFate fate =
      members.IsVoter(self) ? raft::MemberFate::kVoter : raft::MemberFate::kLearner;
  raft::MemberChange change;
  change.targets.push_back({.id = self, .fate = fate, .record = std::move(record)});
  // If this member's role changes at the same time, this change must fail and not revert it.
  change.from = members;
  Change(std::move(change),
         fmt::format("publishing this member's name and addresses: name={}", config_.name));
}

void Node::NotePublished() {
  if (identity_.published_urls == config_.peer_urls) return;
  cluster::Identity noted = identity_;
  noted.published_urls = config_.peer_urls;
  // If this fails, the next tick tries again.
  if (cluster::WriteIdentity(env_, Path("identity"), noted).ok()) identity_ = std::move(noted);
}

// This member's record. It gets the peer URLs of the settings only if they have changed. Otherwise
// the record may have newer ones, which an operator wrote before moving this member.
std::string Node::OwnRecord(const raft::Members& members) const {
  std::optional<MemberRecord> record = RecordOf(members, identity_.member_id);
  if (!record) record.emplace();
  record->name = config_.name;
  record->client_urls = config_.client_urls;
  record->node_uuid = identity_.node_uuid;
  bool moved = identity_.published_urls != config_.peer_urls;
  if (MUTANT("node.old_address_comes_back")) moved = true;
  if (moved) record->peer_urls = config_.peer_urls;
  return Encode(*record);
}

void Node::Change(raft::MemberChange change, std::string_view what) {
  changing_ = true;
  const auto done = [this, what = std::string(what)](const MembersResult& result) {
    loop_->AssertCurrent();
    changing_ = false;
    if (result.error == ReplicaError::kNone) return Log(LineLevel::kInfo, what);
    const std::string_view reason = result.error == ReplicaError::kNotAccepted
                                        ? raft::Describe(result.refusal)
                                        : Describe(result.error);
    Log(LineLevel::kDebug, fmt::format("{} reason={}; trying again", what, reason));
  };
  replica_->ChangeMembers(std::move(change), kChangeDeadline, OnLoop(handle_, done));
}

void Node::EndAsRemoved() {
  MARK("node.ends_as_removed");
  EndAs(cluster::State::kRemoved,
        fmt::format("this member was removed from its cluster: member={:x} cluster={:x}; it will "
                    "not start again {}{}",
                    identity_.member_id, identity_.cluster_id,
                    config_.discovery ? "as this one in " : "from ", config_.data_dir));
}

void Node::EndAsStale(std::string_view evidence) {
  MARK("node.ends_as_stale");
  EndAs(cluster::State::kStale,
        fmt::format("this disk is older than what its member acknowledged: {}; {}", evidence,
                    StaleNextStep()));
}

// The cluster was given up for another one while this member was away or unreachable.
void Node::EndAsSuperseded(uint64_t by) {
  if (identity_.state != cluster::State::kMember) return;
  identity_.superseded_by = by;
  EndAs(
      cluster::State::kStale,
      fmt::format("cluster {:x} was given up, and cluster {:x} replaces it: this member stops; {}",
                  identity_.cluster_id, by, StaleNextStep()));
}

std::string Node::StaleNextStep() const {
  if (identity_.superseded_by != 0) {
    if (!config_.discovery) {
      return fmt::format(
          "to join the new cluster, run \"kvctl member add {}\" on one of its members and start "
          "with an empty data directory; keep {} if you may still need its data",
          config_.name, config_.data_dir);
    }
    return fmt::format(
        "its next start asks to join the new cluster as a new member; the old data is kept in {}",
        Path(fmt::format("superseded-{:x}", identity_.member_id)));
  }
  if (config_.discovery) {
    return fmt::format(
        "an old copy of it was restored, or it lost synced data. This member stops. Its next start "
        "asks to join as a new member. The old data in {} is kept until a leader accepts it",
        config_.data_dir);
  }
  return fmt::format(
      "an old copy of it was restored, or it lost synced data. It must not vote any more: on a "
      "live member \"kvctl member remove {:x}\" and \"kvctl member add {}\", then start with an "
      "empty data directory instead of {}",
      identity_.member_id, config_.name, config_.data_dir);
}

void Node::EndAs(cluster::State state, std::string sentence) {
  if (stopping_ || halted_ || identity_.state != cluster::State::kMember) return;
  identity_.state = state;
  identity_.formed = false;
  if (config_.discovery) ChooseNextUuid();
  const absl::Status written = cluster::WriteIdentity(env_, Path("identity"), identity_);
  if (!written.ok()) sentence += fmt::format(" (which could not be noted: {})", Message(written));
  const bool in_order = state == cluster::State::kRemoved && written.ok() && config_.removed;
  (in_order ? config_.removed : config_.fatal)(sentence);
}

}  // namespace kv
