// Repair of corrupt members. A corrupt member avoids becoming leader, and a snapshot replaces its
// state machine while it keeps its log. The idea of recovering corrupt data from other members is
// from Alagappan et al., "Protocol-Aware Recovery for Consensus-Based Storage" (FAST 2018).
#include <utility>

#include "base/check.h"
#include "base/coverage.h"
#include "server/raft/core.h"

namespace kv::raft {
namespace {

bool IsResponsive(const Progress& follower) {
  return follower.responsive && (follower.active || follower.was_active);
}

}  // namespace

void Core::SetHealth(Health health, bool wants_repair) {
  wants_repair_ = wants_repair;
  if (health_ == health) return;
  health_ = health;
  if (health != Health::kHealthy) early_election_ticks_ = 0;
  RefreshStatus();
}

// Whether this follower must stop applying entries, so that the repair snapshot that it is waiting
// for won't be older than its own state.
bool Core::IsPausedForRepair() const { return wants_repair_ && repair_offer_ == RepairOffer::kNow; }

bool Core::ReplacesOnlyState(const SnapshotOffer& offer) const {
  return wants_repair_ && !installing_ && log_.Contains(offer.at) && offer.at.index >= applying_;
}

void Core::StateReplaced(Position at, Members members) {
  KV_CHECK(snapshot_submitted_ && replacing_->at == at,
           "the core did not request this snapshot installation");
  replacing_.reset();
  applying_ = applied_ = flushed_ = at.index;
  // Corruption may have destroyed the configuration at the log's base. If so, use the snapshot's,
  // which is safe because it is committed.
  if (log_.MembersAt(log_.base().index).voters.empty()) log_.SetBaseMembers(std::move(members));
  RefreshStatus();
}

// Picks the one corrupt follower whose turn it is to be repaired.
void Core::TickRepairs(Leader& leader) {
  // Voters go first, even if that interrupts a learner's repair, which may be slow.
  const auto rank = [&](MemberId id) {
    return std::pair(log_.members().IsVoter(id), id == leader.repairing);
  };
  MemberId next = 0;
  for (auto& [id, follower] : leader.followers) {
    if (follower.repair_cooldown > 0) --follower.repair_cooldown;
    if (health_ != Health::kHealthy || !follower.wants_repair || !IsResponsive(follower)) continue;
    if (id != leader.repairing && follower.repair_requested) continue;
    if (next == 0 || rank(id) > rank(next)) next = id;
  }
  leader.repairing = next;
}

RepairOffer Core::OfferFor(MemberId follower) const {
  if (health_ != Health::kHealthy) return RepairOffer::kNone;
  return std::get<Leader>(role_).repairing == follower ? RepairOffer::kNow : RepairOffer::kLater;
}

void Core::UpdateFollowerHealth(MemberId from, Leader& leader, const HeartbeatReply& reply) {
  if (reply.round == 0) return;  // Such a reply only reports a newer term, and has no health.
  Progress& follower = leader.followers.at(from);
  follower.health = reply.health;
  follower.wants_repair = reply.wants_repair;
  // Request a snapshot once the chosen follower has paused at an index that this leader has
  // applied.
  if (from != leader.repairing || reply.paused_at == 0 || reply.paused_at > applied_) return;
  if (follower.repair_requested || follower.repair_cooldown > 0) return;
  follower.repair_requested = true;
  // If the follower needs compacted entries, this snapshot also serves to catch it up.
  if (follower.next() <= log_.base().index) follower.BecomeSnapshot(applied_);
  need_snapshot_.push_back(from);
}

void Core::SnapshotFailed(MemberId to) {
  auto* leader = std::get_if<Leader>(&role_);
  if (leader != nullptr && leader->repairing == to) leader->repairing = 0;
}

}  // namespace kv::raft
