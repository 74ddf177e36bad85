#include "server/member/cluster/reconciler.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <tuple>
#include <utility>

namespace kv::cluster {
namespace {

// A learner can be promoted if it lags by at most min(kLagMax, commit index / 100) entries.
constexpr Index kLagMax = 1000;
constexpr absl::Duration kCaughtUpDelay = absl::Seconds(3);
// A promotion that would make the number of voters even waits this long for another learner.
constexpr absl::Duration kPromotionBatchDelay = absl::Seconds(5);
// Removals wait this long, so that members that are scaled down together leave in one change.
constexpr absl::Duration kRemovalBatchDelay = absl::Seconds(2);
constexpr absl::Duration kLeaveRequestLifetime = absl::Seconds(10);
constexpr int kStableReadingsMin = 3;

bool KeepsUp(const raft::FollowerStatus& follower, Index commit) {
  return follower.match + kLagMax >= commit && follower.match >= commit - commit / 100;
}

std::string Names(const raft::Members& members, const std::vector<MemberId>& ids) {
  std::vector<std::string> names;
  for (const MemberId id : ids) names.push_back(NameOf(members, id));
  return fmt::format("{}", fmt::join(names, ", "));
}

// A sort key for choosing voters. The leader comes first, and members that are slow or low on space
// come last. The rest are ordered by pod ordinal, so that kvd-2 comes before kvd-10.
auto VoteRank(const ReconcilerOptions& options, const Reconciler::Facts& facts, MemberId id) {
  const std::string name = RecordOf(facts.members, id)->name;
  return std::tuple(id != facts.self, facts.weak.contains(id),
                    PodOrdinal(options.pod_prefix, name).value_or(UINT64_MAX), name);
}

}  // namespace

Reconciler::Reconciler(ReconcilerOptions options) : options_(std::move(options)) {}

void Reconciler::CountRead(absl::Duration now, const DesiredCount& desired) {
  if (desired.kind != DesiredCount::Kind::kCount) {
    count_reading_.reset();
    return;
  }
  const bool same = count_reading_ && count_reading_->desired.count == desired.count &&
                    count_reading_->desired.first == desired.first;
  if (!same) count_reading_ = Reading{.desired = desired, .first = now, .last = now, .times = 0};
  count_reading_->last = now;
  ++count_reading_->times;
  desired_ = desired;
}

void Reconciler::RequestLeave(absl::Duration now, MemberId id) {
  Request& request =
      leave_requests_.try_emplace(id, Request{.first = now, .last = now}).first->second;
  request.last = now;
}

bool Reconciler::WantsCount() const {
  return std::ranges::any_of(leave_requests_, [this](const auto& entry) {
    return !count_reading_ || count_reading_->last < entry.second.first;
  });
}

std::string Reconciler::WhyNotRemoved(MemberId id) const {
  const auto at = why_not_removed_.find(id);
  return at == why_not_removed_.end() ? "waiting for the leader to check" : at->second;
}

Reconciler::Output Reconciler::Tick(const Facts& facts) {
  Output output;
  ForgetOldRequests(facts);
  Track(facts);
  why_not_removed_.clear();
  Warn(facts, output);
  if (!facts.settled) {
    for (const auto& [id, request] : leave_requests_)
      why_not_removed_[id] = "a membership change is in progress";
    return output;
  }
  const std::vector<MemberId> removable = FindRemovable(facts);
  Promote(facts, removable, output);
  if (!output.change) RemoveSurplus(facts, removable, output);
  if (!output.change) RemoveUnusedLearner(facts, output);
  if (!output.change && output.successors.empty()) AddStandby(facts, output);
  if (!output.change && removable.empty()) DemoteSurplus(facts, output);
  return output;
}

void Reconciler::ForgetOldRequests(const Facts& facts) {
  std::erase_if(leave_requests_, [&facts](const auto& entry) {
    return facts.now - entry.second.last > kLeaveRequestLifetime ||
           !facts.members.IsMember(entry.first);
  });
}

void Reconciler::Track(const Facts& facts) {
  std::erase_if(tracked_,
                [&facts](const auto& entry) { return !facts.members.IsMember(entry.first); });
  activities_.clear();
  for (const raft::FollowerStatus& follower : facts.followers) {
    if (facts.members.IsMember(follower.id)) TrackFollower(facts, follower);
  }
  last_commit_ = facts.commit;
  activities_[facts.self] = {.active = true, .acknowledged = true, .caught_up = true};
  for (auto& [id, activity] : activities_) {
    activity.stopping = id == facts.restart_lock_holder;
    activity.leaving = leave_requests_.contains(id);
    activity.stalled = facts.stalled.contains(id);
  }
}

void Reconciler::TrackFollower(const Facts& facts, const raft::FollowerStatus& follower) {
  Tracked& tracked =
      tracked_.try_emplace(follower.id, Tracked{.last_active = facts.now, .keeps_up_since = {}})
          .first->second;
  const bool active = follower.active && follower.state == raft::Progress::State::kReplicate;
  if (active) tracked.last_active = facts.now;
  // Compare with the commit index of the previous tick, because under load even a healthy follower
  // always lags behind the current one.
  if (!active || !KeepsUp(follower, last_commit_.value_or(facts.commit))) {
    tracked.keeps_up_since.reset();
  } else if (!tracked.keeps_up_since) {
    tracked.keeps_up_since = facts.now;
  }
  activities_[follower.id] = {
      .active = active,
      .acknowledged = follower.match > 0,
      .caught_up = tracked.keeps_up_since && facts.now - *tracked.keeps_up_since >= kCaughtUpDelay,
      .silent_for = facts.now - tracked.last_active};
}

// Whether the desired count includes `name`. Also true if the count is unknown or 0.
bool Reconciler::MayBeDesired(std::string_view name) const {
  return !desired_ || desired_->count == 0 || IsWanted(options_, *desired_, name);
}

std::optional<Reconciler::Candidate> Reconciler::CandidateOf(const Facts& facts, MemberId id,
                                                             Output& output) const {
  std::optional<MemberRecord> record = RecordOf(facts.members, id);
  const MemberActivity& activity = ActivityOf(activities_, id);
  if (!record || id == facts.self || !activity.active || activity.stopping || activity.leaving)
    return std::nullopt;
  const std::optional<absl::Duration> keeps_up_since = tracked_.at(id).keeps_up_since;
  if (!keeps_up_since || facts.unfit.contains(id)) return std::nullopt;
  // If an operator added this member as a voter, clients already see it as one. Promote it without
  // waiting for kCaughtUpDelay, and regardless of the voter limit.
  if (record->joins_as_voter) {
    record->joins_as_voter = false;
    return Candidate{.id = id, .ready_since = *keeps_up_since, .record = Encode(*record)};
  }
  // A standby has caught up before, so a new leader can promote it without waiting for
  // kCaughtUpDelay.
  const bool caught_up = activity.caught_up || record->standby;
  if (!record->managed || !MayBeDesired(record->name) || !caught_up) return std::nullopt;
  Candidate candidate{.id = id,
                      .ready_since = *keeps_up_since + kCaughtUpDelay,
                      .limit = LimitFor(options_, facts.members, *record)};
  // If a voter has the same name, this learner is its replacement. It may take over only if there
  // is just one such voter, and that voter has been unreachable for long enough.
  for (const MemberId same_name_id : ManagedMembersNamed(facts.members, record->name)) {
    if (!facts.members.IsVoter(same_name_id)) continue;
    const MemberActivity& same_name_activity = ActivityOf(activities_, same_name_id);
    const bool is_lost =
        !same_name_activity.active && same_name_activity.silent_for >= options_.membership_timeout;
    if (candidate.replaces != 0 || !is_lost) {
      output.messages.push_back(
          fmt::format("SLOT_IN_USE: {} cannot replace {}, which is still running; stop one of the "
                      "two processes",
                      NameOf(facts.members, id), NameOf(facts.members, same_name_id)));
      return std::nullopt;
    }
    candidate.replaces = same_name_id;
  }
  return candidate;
}

// Returns the learners to promote now, lowest ordinals first, up to the voter limit.
std::vector<Reconciler::Candidate> Reconciler::Candidates(const Facts& facts,
                                                          const std::vector<MemberId>& removable,
                                                          Output& output) const {
  std::vector<Candidate> ready;
  for (const MemberId id : facts.members.learners) {
    if (const auto candidate = CandidateOf(facts, id, output)) ready.push_back(*candidate);
  }
  std::ranges::sort(ready, {},
                    [&](const Candidate& each) { return VoteRank(options_, facts, each.id); });
  // Once the voter limit is reached, a learner can still take the place of a voter that is scaled
  // down. That is needed because a scale-down may remove every voter. The leader is replaced this
  // way only if it is the only voter; otherwise it transfers leadership first.
  std::vector<MemberId> leaving = removable;
  std::erase_if(leaving, [&](MemberId id) {
    return !facts.members.IsVoter(id) || (id == facts.self && !facts.members.IsSoleVoter(id));
  });
  std::vector<Candidate> chosen;
  size_t voters = facts.members.voters.size();
  for (Candidate& candidate : ready) {
    if (candidate.replaces == 0 && !candidate.record && voters >= candidate.limit.max_voters) {
      if (leaving.empty()) {
        if (candidate.limit.standbys) continue;
        output.messages.push_back(
            fmt::format("{} remains a learner: the cluster already has the maximum of {} voters",
                        NameOf(facts.members, candidate.id), voters));
        continue;
      }
      candidate.replaces = leaving.back();
      leaving.pop_back();
    }
    if (candidate.replaces == 0) ++voters;
    chosen.push_back(candidate);
  }
  return chosen;
}

// Whether to delay the promotion for another learner that is about to catch up and would make the
// number of voters odd.
bool Reconciler::ExpectsMoreLearners(const Facts& facts,
                                     const std::vector<Candidate>& chosen) const {
  size_t voters = facts.members.voters.size();
  std::optional<absl::Duration> waiting_since;
  for (const Candidate& candidate : chosen) {
    if (candidate.replaces != 0) continue;
    ++voters;
    waiting_since = std::min(waiting_since.value_or(candidate.ready_since), candidate.ready_since);
  }
  if (!waiting_since || voters % 2 == 1) return false;
  if (facts.now - *waiting_since >= kPromotionBatchDelay) return false;
  // Look for a managed learner that is still catching up and would then become an additional voter:
  // it is staying in the cluster, replaces no other member, and fits within the voter limit.
  return std::ranges::any_of(facts.members.learners, [&](MemberId id) {
    const std::optional<MemberRecord> record = RecordOf(facts.members, id);
    const MemberActivity& activity = ActivityOf(activities_, id);
    return record && record->managed && activity.active && !activity.caught_up &&
           !activity.leaving && MayBeDesired(record->name) &&
           ManagedMembersNamed(facts.members, record->name).size() == 1 &&
           voters < LimitFor(options_, facts.members, *record).max_voters;
  });
}

void Reconciler::Promote(const Facts& facts, const std::vector<MemberId>& removable,
                         Output& output) const {
  std::vector<Candidate> chosen = Candidates(facts, removable, output);
  if (ExpectsMoreLearners(facts, chosen)) {
    // Postpone all promotions except replacements and members that were added as voters.
    std::erase_if(chosen, [](const Candidate& one) { return one.replaces == 0 && !one.record; });
  }
  if (chosen.empty()) return;
  raft::MemberChange change;
  std::vector<MemberId> voters = facts.members.voters;
  std::vector<MemberId> promoted;
  std::vector<MemberId> lost;
  for (const Candidate& candidate : chosen) {
    change.targets.push_back(
        {.id = candidate.id, .role = raft::TargetRole::kVoter, .record = candidate.record});
    voters.push_back(candidate.id);
    promoted.push_back(candidate.id);
    if (candidate.replaces == 0) continue;
    change.targets.push_back(
        {.id = candidate.replaces, .role = raft::TargetRole::kRemoved, .record = {}});
    std::erase(voters, candidate.replaces);
    lost.push_back(candidate.replaces);
  }
  const size_t active = CountActive(voters, activities_);
  const size_t before = CountActive(facts.members.voters, activities_);
  if (!IsMajority(active, voters) || !IsMajority(before, facts.members.voters)) {
    output.messages.push_back(fmt::format("cannot promote {}: only {} of {} voters are active",
                                          Names(facts.members, promoted), before,
                                          facts.members.voters.size()));
    return;
  }
  change.from = facts.members;
  change.guard = raft::MemberGuard::kCaughtUp;
  output.change = std::move(change);
  output.description = fmt::format("promoting to voter: {}", Names(facts.members, promoted));
  if (!lost.empty())
    output.description += fmt::format(", replacing {}", Names(facts.members, lost));
}

// Turns a surplus learner into a standby. A learner that is replacing a voter is skipped, because
// as a standby its pod would report ready and hide that a voter is missing.
void Reconciler::AddStandby(const Facts& facts, Output& output) const {
  const raft::Members& members = facts.members;
  if (!IsMajority(CountActive(members.voters, activities_), members.voters)) return;
  for (const MemberId id : members.learners) {
    std::optional<MemberRecord> record = RecordOf(members, id);
    if (!record || !record->managed || record->standby || !ActivityOf(activities_, id).caught_up ||
        ManagedMembersNamed(members, record->name).size() > 1)
      continue;
    const VoterLimit limit = LimitFor(options_, members, *record);
    if (!limit.standbys || members.voters.size() < limit.max_voters) continue;
    record->standby = true;
    output.change = RecordChange(members, id, *record);
    output.description = fmt::format("converting to standby: {}", NameOf(members, id));
    return;
  }
}

// Demotes surplus voters to standbys if every managed member has set --standby-learners and a
// --max-voters below the current number of voters. Voters that an operator added are neither
// counted nor demoted.
void Reconciler::DemoteSurplus(const Facts& facts, Output& output) const {
  const raft::Members& members = facts.members;
  size_t limit = 1;
  std::vector<MemberId> surplus;
  for (const MemberId id : members.All()) {
    const std::optional<MemberRecord> record = RecordOf(members, id);
    if (!record || !record->managed) continue;
    if (!record->limit.standbys || ManagedMembersNamed(members, record->name).size() > 1) return;
    limit = std::max(limit, record->limit.max_voters);
    if (members.IsVoter(id)) surplus.push_back(id);
  }
  if (surplus.size() <= limit) return;
  // So far `surplus` holds all managed voters. The `limit` best-ranked ones keep their vote.
  std::ranges::sort(surplus, {}, [&](MemberId id) { return VoteRank(options_, facts, id); });
  surplus.erase(surplus.begin(), surplus.begin() + static_cast<ptrdiff_t>(limit));
  for (const MemberId id : members.voters) {
    const MemberActivity& activity = ActivityOf(activities_, id);
    if (activity.caught_up && !activity.stopping && !activity.leaving && !facts.unfit.contains(id))
      continue;
    return output.messages.push_back(
        fmt::format("cannot reduce the voters to --max-voters={} until {} is healthy", limit,
                    NameOf(members, id)));
  }
  output.change = raft::MemberChange{.targets = {}, .from = members};
  for (const MemberId id : surplus) {
    MemberRecord record = *RecordOf(members, id);
    record.standby = true;
    output.change->targets.push_back(
        {.id = id, .role = raft::TargetRole::kLearner, .record = Encode(record)});
  }
  output.description = fmt::format("demoting to standby: {}; no member has a --max-voters above {}",
                                   Names(members, surplus), limit);
}

bool Reconciler::IsCountFresh(absl::Duration now) const {
  if (!count_reading_ || now - count_reading_->last > options_.removal_timeout()) return false;
  return count_reading_->desired.count > 0;
}

bool Reconciler::IsCountStable() const {
  return count_reading_->times >= kStableReadingsMin &&
         count_reading_->last - count_reading_->first >= options_.removal_timeout();
}

// Whether a member can be removed after a scale-down. The desired count must exclude it. In
// addition, either the member has asked to leave and the count was read again after that request,
// or it has been unreachable for removal_timeout() while the count was stable.
bool Reconciler::MayRemove(const Facts& facts, MemberId id) {
  const std::optional<MemberRecord> record = RecordOf(facts.members, id);
  const auto request = leave_requests_.find(id);
  const bool asked = request != leave_requests_.end();
  if (!record || !record->managed || !PodOrdinal(options_.pod_prefix, record->name)) {
    if (asked) why_not_removed_[id] = "it was not added automatically; use \"kvctl member remove\"";
    return false;
  }
  if (!IsCountFresh(facts.now) || (asked && count_reading_->last < request->second.first)) {
    const bool suspended = count_reading_ && count_reading_->desired.count == 0;
    if (asked) {
      why_not_removed_[id] =
          suspended ? "the desired member count is 0 (suspended), so no members are removed"
                    : "the desired member count is unknown";
    }
    return false;
  }
  if (IsWanted(options_, count_reading_->desired, record->name)) {
    if (asked) {
      why_not_removed_[id] = fmt::format("the desired member count is {}, which includes it",
                                         count_reading_->desired.count);
    }
    return false;
  }
  if (asked) return true;
  return ActivityOf(activities_, id).silent_for >= options_.removal_timeout() && IsCountStable();
}

std::vector<MemberId> Reconciler::FindRemovable(const Facts& facts) {
  std::set<MemberId> removable;
  for (const MemberId id : facts.members.All()) {
    if (!MayRemove(facts, id)) continue;
    removable.insert(id);
    if (!leave_requests_.contains(id)) continue;
    // If the leaving member joined to replace a lost voter with the same name, remove that voter
    // too. Otherwise the cluster would keep a dead voter and tolerate fewer failures.
    for (const MemberId same_name_id :
         ManagedMembersNamed(facts.members, RecordOf(facts.members, id)->name)) {
      removable.insert(same_name_id);
    }
  }
  return {removable.begin(), removable.end()};
}

bool Reconciler::ExpectsMoreRequests(const Facts& facts,
                                     const std::vector<MemberId>& removable) const {
  return std::ranges::any_of(removable, [&](MemberId id) {
    const auto request = leave_requests_.find(id);
    return request != leave_requests_.end() &&
           facts.now - request->second.first < kRemovalBatchDelay;
  });
}

void Reconciler::RemoveSurplus(const Facts& facts, const std::vector<MemberId>& removable,
                               Output& output) {
  if (removable.empty()) return;
  const auto wait = [&](std::string why) {
    for (const MemberId id : removable) why_not_removed_[id] = why;
    output.messages.push_back(
        fmt::format("cannot remove {} yet: {}", Names(facts.members, removable), std::move(why)));
  };
  if (ExpectsMoreRequests(facts, removable))
    return wait("waiting for other members that are also leaving");
  std::vector<MemberId> remaining_voters = facts.members.voters;
  for (const MemberId id : removable) std::erase(remaining_voters, id);
  const size_t active = CountActive(remaining_voters, activities_);
  if (!IsMajority(active, remaining_voters)) {
    return wait(fmt::format("only {} of the {} remaining voters would be active", active,
                            remaining_voters.size()));
  }
  const bool removes_leader = std::ranges::count(removable, facts.self) > 0;
  if (removes_leader) {
    for (const MemberId id : remaining_voters) {
      const MemberActivity& activity = ActivityOf(activities_, id);
      if (activity.caught_up && !activity.stopping && !activity.leaving)
        output.successors.insert(id);
    }
    return wait(output.successors.empty()
                    ? "no remaining voter has caught up enough to become leader"
                    : "the leader is one of them and must transfer leadership first");
  }
  raft::MemberChange change;
  for (const MemberId id : removable) {
    change.targets.push_back({.id = id, .role = raft::TargetRole::kRemoved, .record = {}});
  }
  change.from = facts.members;
  change.guard = raft::MemberGuard::kQuorumActive;
  output.change = std::move(change);
  output.description = fmt::format("removing {}: the desired member count is {}",
                                   Names(facts.members, removable), count_reading_->desired.count);
  for (const MemberId id : removable) why_not_removed_[id] = "the removal is in progress";
}

// Removes a learner that was added to replace a voter but never started. This happens if a member
// asks to rejoin because of corruption, and then finds its files intact and resumes under its old
// ID.
void Reconciler::RemoveUnusedLearner(const Facts& facts, Output& output) const {
  const auto is_active_voter = [&](MemberId id) {
    return facts.members.IsVoter(id) && ActivityOf(activities_, id).active;
  };
  if (!IsMajority(CountActive(facts.members.voters, activities_), facts.members.voters)) return;
  for (const MemberId id : facts.members.learners) {
    const std::optional<MemberRecord> record = RecordOf(facts.members, id);
    const MemberActivity& activity = ActivityOf(activities_, id);
    if (!record || !record->managed || activity.acknowledged ||
        activity.silent_for < options_.removal_timeout() ||
        std::ranges::none_of(ManagedMembersNamed(facts.members, record->name), is_active_voter))
      continue;
    output.change.emplace().from = facts.members;
    output.change->targets = {{.id = id, .role = raft::TargetRole::kRemoved, .record = {}}};
    output.description = fmt::format(
        "removing {}: it is unreachable, and the voter that it was meant to replace has recovered",
        NameOf(facts.members, id));
    return;
  }
}

void Reconciler::Warn(const Facts& facts, Output& output) const {
  const size_t voters = facts.members.voters.size();
  if (voters % 2 == 1 || facts.members.IsJoint() || voters == 0) return;
  output.messages.push_back(
      fmt::format("{} voters tolerate no more failures than {}; use an odd number of voters",
                  voters, voters - 1));
}

}  // namespace kv::cluster
