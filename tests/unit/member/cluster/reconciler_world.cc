#include "tests/unit/member/cluster/reconciler_world.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <utility>

namespace kv::cluster {
namespace {

constexpr Index kCommit = 100000;
constexpr uint64_t kPollEvery = 10;

// Returns "kvd-1" for the disk "kvd-1''".
std::string SlotOf(const std::string& disk) { return disk.substr(0, disk.find('\'')); }

size_t Spare(size_t up, size_t voters) {
  const size_t quorum = voters / 2 + 1;
  return up < quorum ? 0 : up - quorum;
}

}  // namespace

void ReconcilerWorld::Break(const std::string& why) {
  if (broken_.empty()) broken_ = fmt::format("{} s: {}", seconds_, why);
}

void ReconcilerWorld::Add(const std::string& disk, bool voter, bool managed) {
  Disk& added = disks_[disk];
  added = {.slot = SlotOf(disk), .uuid = "uuid of " + disk, .id = next_id_++, .managed = managed};
  (voter ? members_.voters : members_.learners).push_back(added.id);
  members_.records[added.id] =
      Encode(MemberRecord{.name = added.slot,
                          .peer_urls = {"http://" + added.slot},
                          .client_urls = {},
                          .node_uuid = added.uuid,
                          .managed = managed,
                          .limit = managed ? options_.limit() : VoterLimit()});
}

ReconcilerWorld::Disk& ReconcilerWorld::FindOrCreate(const std::string& name) {
  return disks_.try_emplace(name, Disk{.slot = SlotOf(name), .uuid = "uuid of " + name})
      .first->second;
}

void ReconcilerWorld::SetFlags(const std::string& name, VoterLimit flags) {
  Disk& disk = FindOrCreate(name);
  disk.flags = flags;
  if (disk.id != 0 && disk.id == leader_) leader_ = 0;  // It has restarted.
  std::optional<MemberRecord> record = RecordOf(members_, disk.id);
  if (!record || !record->managed) return;
  record->limit = FlagsOf(disk);
  members_.records[disk.id] = Encode(*record);
}

ReconcilerOptions ReconcilerWorld::LeaderOptions() const {
  ReconcilerOptions options = options_;
  options.max_voters = FlagsOf(*leader()).max_voters;
  options.standby_learners = FlagsOf(*leader()).standbys;
  return options;
}

// Returns the number of managed members whose flags allow so many voters.
size_t ReconcilerWorld::CountAllowing(size_t voters) const {
  return static_cast<size_t>(std::ranges::count_if(members_.All(), [&](MemberId id) {
    const Disk& disk = disks_.at(DiskOf(id));
    return disk.managed && FlagsOf(disk).max_voters >= voters;
  }));
}

void ReconcilerWorld::Crash(const std::string& disk) { disks_.at(disk).up = false; }

void ReconcilerWorld::Start(const std::string& name) {
  Disk& disk = disks_.at(name);
  disk.up = true;
  ++disk.boot_epoch;
  disk.back_at = 0;
  stopping_.erase(disk.id);
  // A member returns its permit once it has caught up.
  if (permit_ && permit_->member_id() == disk.id) permit_.reset();
}

std::string ReconcilerWorld::DiskOf(MemberId id) const {
  for (const auto& [name, disk] : disks_) {
    if (disk.id == id) return name;
  }
  return fmt::format("member {:x}", id);
}

const ReconcilerWorld::Disk* ReconcilerWorld::leader() const {
  return leader_ == 0 ? nullptr : &disks_.at(DiskOf(leader_));
}

bool ReconcilerWorld::IsUp(MemberId id) const {
  return std::ranges::any_of(
      disks_, [id](const auto& entry) { return entry.second.id == id && entry.second.up; });
}

size_t ReconcilerWorld::CountUp(const std::vector<MemberId>& ids) const {
  return static_cast<size_t>(std::ranges::count_if(ids, [this](MemberId id) { return IsUp(id); }));
}

bool ReconcilerWorld::HasQuorum() const {
  return IsMajority(CountUp(members_.voters), members_.voters);
}

bool ReconcilerWorld::CanLose(const std::set<std::string>& gone) const {
  const auto stays = [&](MemberId id) { return !gone.contains(DiskOf(id)); };
  return IsMajority(static_cast<size_t>(std::ranges::count_if(members_.voters, stays)),
                    members_.voters);
}

void ReconcilerWorld::Elect() {
  if (leader_ != 0 && members_.IsVoter(leader_) && IsUp(leader_) && HasQuorum()) return;
  leader_ = 0;
  reconciler_.reset();
  permits_.reset();
  polled_.reset();
  polled_at_.reset();
  if (!HasQuorum()) return;
  for (const MemberId id : members_.voters) {
    if (IsUp(id) && !disks_.at(DiskOf(id)).lags) leader_ = id;
  }
  if (leader_ == 0) return;
  reconciler_.emplace(LeaderOptions());
  permits_.emplace();
  events_.push_back(fmt::format("{} s: {} leads", seconds_, DiskOf(leader_)));
}

void ReconcilerWorld::Poll() {
  if (!counted_) return;
  const bool due = !polled_at_ || seconds_ - *polled_at_ >= kPollEvery;
  if (!due && !reconciler_->WantsCount()) return;
  polled_at_ = seconds_;
  const DesiredCount desired{.kind = answers_, .count = count_, .first = 0, .reason = {}};
  polled_.reset();
  if (answers_ == DesiredCount::Kind::kCount) polled_ = desired;
  reconciler_->CountRead(absl::Seconds(seconds_), desired);
}

Reconciler::Facts ReconcilerWorld::FactsNow() const {
  Reconciler::Facts facts{.now = absl::Seconds(seconds_),
                          .self = leader_,
                          .members = members_,
                          .settled = true,
                          .commit = kCommit,
                          .followers = {},
                          .restart_lock_holder = permit_ ? permit_->member_id() : 0};
  for (const MemberId id : members_.All()) {
    if (id == leader_) continue;
    const Disk& disk = disks_.at(DiskOf(id));
    const bool heard = disk.up && !disk.cut;
    facts.followers.push_back(
        {.id = id,
         .state = heard ? raft::Progress::State::kReplicate : raft::Progress::State::kProbe,
         .match = disk.lags ? kCommit / 2 : kCommit,
         .active = heard});
    // The new member has received no entry yet.
    if (!heard && members_.IsLearner(id)) facts.followers.back().match = 0;
  }
  return facts;
}

void ReconcilerWorld::Tick() {
  ++seconds_;
  std::vector<std::string> back;
  for (const auto& [name, disk] : disks_) {
    if (disk.back_at != 0 && seconds_ >= disk.back_at) back.push_back(name);
  }
  for (const std::string& name : back) Start(name);
  Elect();
  if (leader_ == 0) return;
  Poll();
  seen_.clear();
  for (const MemberId id : members_.All()) {
    if (IsUp(id)) seen_.insert(id);
  }
  const Reconciler::Output output = reconciler_->Tick(FactsNow());
  for (const std::string& sentence : output.messages) {
    if (std::ranges::find(said_, sentence) != said_.end()) continue;
    events_.push_back(fmt::format("{} s: {}", seconds_, sentence));
  }
  said_ = output.messages;
  if (output.change) Apply(*output.change, output.description);
  if (!output.successors.empty()) {
    for (const MemberId id : output.successors) {
      if (!members_.IsVoter(id) || !IsUp(id)) Break("leadership goes to nobody");
    }
    leader_ = std::ranges::min(output.successors, {}, [this](MemberId id) { return DiskOf(id); });
    events_.push_back(fmt::format("{} s: {} leads now", seconds_, DiskOf(leader_)));
    reconciler_.emplace(LeaderOptions());
    permits_.emplace();
    polled_.reset();
    polled_at_.reset();
  }
  const std::optional<RestartLock> overdue =
      permits_->Overdue({.now = absl::Seconds(seconds_),
                         .members = members_,
                         .activities = reconciler_->activities(),
                         .held = permit_});
  if (overdue) {
    events_.push_back(
        fmt::format("{} s: the permit of {} is over", seconds_, DiskOf(overdue->member_id())));
    stopping_.erase(overdue->member_id());
    permit_.reset();
  }
}

void ReconcilerWorld::Apply(const raft::MemberChange& change, const std::string& what) {
  const raft::ChangeOutcome outcome = raft::PlanChange(members_, change);
  if (outcome.refusal != raft::ChangeRefusal::kNone) return Break("a change that cannot be made");
  const raft::Members next = outcome.next.IsJoint() ? raft::LeaveJoint(outcome.next) : outcome.next;
  JudgeChange(change, next);
  members_ = next;
  events_.push_back(fmt::format("{} s: {}", seconds_, what));
  for (auto& [name, disk] : disks_) {
    if (disk.id == 0 || !members_.IsRemoved(disk.id)) continue;
    disk.up = false;
    disk.back_at = 0;
    stopping_.erase(disk.id);
  }
}

void ReconcilerWorld::JudgeChange(const raft::MemberChange& change, const raft::Members& next) {
  const size_t before = members_.voters.size();
  const size_t after = next.voters.size();
  bool fell = false;  // A member loses its vote because the desired count or the limit fell.
  for (const raft::MemberTarget& target : change.targets) {
    const std::optional<MemberRecord> record = RecordOf(members_, target.id);
    if (record && !record->managed) Break("a member that a person added is touched");
    if (target.role == raft::TargetRole::kVoter) JudgePromoted(target.id);
    if (target.role == raft::TargetRole::kLearner && members_.IsVoter(target.id)) {
      if (CountAllowing(after + 1) > 0) Break("a voter is demoted although a member allows more");
      fell = true;
    }
    if (target.role == raft::TargetRole::kRemoved) {
      JudgeRemoved(change, target.id);
      if (polled_ && polled_->count > 0 && !IsWanted(options_, *polled_, record->name)) fell = true;
    }
  }
  if (after > before && CountAllowing(after) < 2) Break("more voters than two members allow");
  const size_t up = CountUp(next.voters);
  if (!IsMajority(up, next.voters)) Break("the change leaves no majority that answers");
  const bool lower = Spare(up, after) < Spare(CountUp(members_.voters), before) ||
                     (after - 1) / 2 < (before - 1) / 2;
  if (lower && !fell) Break("the change lowers the losses that can be survived");
}

void ReconcilerWorld::JudgeRemoved(const raft::MemberChange& change, MemberId id) {
  const std::string slot = RecordOf(members_, id)->name;
  if (id == leader_) Break("the leader removes itself");
  if (polled_ && polled_->count > 0 && !IsWanted(options_, *polled_, slot)) return;
  if (IsUp(id)) return Break("a member that answers is taken for lost");
  const auto votes = [this](MemberId holder) { return members_.IsVoter(holder) && IsUp(holder); };
  if (members_.IsLearner(id) && std::ranges::any_of(ManagedMembersNamed(members_, slot), votes))
    return;
  const bool replaced = std::ranges::any_of(change.targets, [&](const raft::MemberTarget& target) {
    if (target.role == raft::TargetRole::kRemoved || target.id == id) return false;
    const std::optional<MemberRecord> record =
        target.record ? DecodeMemberRecord(*target.record) : RecordOf(members_, target.id);
    return record && record->name == slot &&
           (target.role == raft::TargetRole::kVoter || members_.IsLearner(id));
  });
  if (!replaced) Break("a member is removed whose slot is wanted, and nobody takes its place");
}

void ReconcilerWorld::JudgePromoted(MemberId id) {
  const Disk& disk = disks_.at(DiskOf(id));
  if (!disk.up || disk.lags) Break("a vote for one that lags or does not answer");
  for (const MemberId holder : ManagedMembersNamed(members_, disk.slot)) {
    if (holder != id && IsUp(holder)) Break("two living members of one slot");
  }
}

JoinDecision ReconcilerWorld::Join(const std::string& name, const std::string& token,
                                   uint32_t max_cluster_version) {
  Disk& disk = FindOrCreate(name);
  if (leader_ == 0 || !IsUp(leader_) || !HasQuorum()) {
    return {.kind = JoinAnswer::RETRY, .reason = "no leader", .member_id = 0, .change = {}};
  }
  JoinRequest request;
  request.set_name(disk.slot);
  request.set_node_uuid(disk.uuid);
  request.add_peer_urls("http://" + disk.slot);
  request.set_version("1");
  request.set_max_cluster_version(max_cluster_version);
  request.set_token_hash(token);
  const VoterLimit limit = FlagsOf(disk);
  request.set_max_voters(static_cast<uint32_t>(limit.max_voters));
  request.set_standby_learners(limit.standbys);
  JoinFacts facts{.cluster_version = 3,
                  .token_hash = "token",
                  .counted = counted_,
                  .desired = reconciler_->desired(),
                  .activities = reconciler_->activities(),
                  .answering = {},
                  .fresh_id = next_id_++,
                  .discovers = true};
  for (const MemberRecord& rival : MembersToReplace(members_, request)) {
    for (const auto& [other, at] : disks_) {
      if (at.uuid == rival.node_uuid && at.up && !at.deaf) facts.answering.insert(at.uuid);
    }
  }
  JoinDecision decision = DecideJoin(LeaderOptions(), members_, request, facts);
  if (decision.kind == JoinAnswer::REFUSED) disk.refused = true;
  if (decision.kind != JoinAnswer::GRANTED) return decision;
  if (token != "token") Break("a stranger joins");
  if (!decision.change && members_.IsVoter(decision.member_id))
    Break("a voter that forgot comes back");
  disk.id = decision.member_id;
  if (decision.change) Apply(*decision.change, name + " joins");
  size_t fresh = 0;
  for (const MemberId id : members_.learners) {
    // Neither a standby nor, with standbys, the replacement of a voter counts for the limit.
    const bool replaces = ManagedMembersNamed(members_, RecordOf(members_, id)->name).size() > 1;
    if (IsStandby(members_, id) || (replaces && options_.standby_learners)) continue;
    if (IsUp(id) && disks_.at(DiskOf(id)).lags) ++fresh;
  }
  if (fresh > kCatchingUpMax) Break("too many catch up at a time");
  return decision;
}

void ReconcilerWorld::Leave(const std::string& disk) {
  if (!reconciler_) return;
  reconciler_->RequestLeave(absl::Seconds(seconds_) + absl::Milliseconds(500), disks_.at(disk).id);
}

std::string ReconcilerWorld::WhyNotRemoved(const std::string& disk) const {
  return reconciler_ ? reconciler_->WhyNotRemoved(disks_.at(disk).id) : "no leader";
}

void ReconcilerWorld::JudgePermit(const Disk& disk) {
  std::vector<MemberId> rest = members_.voters;
  std::erase(rest, disk.id);
  const auto stays = [this](MemberId id) { return seen_.contains(id) && !stopping_.contains(id); };
  const auto up = static_cast<size_t>(std::ranges::count_if(rest, stays));
  if (members_.voters.size() > 2 && !IsMajority(up, members_.voters)) {
    Break("a permit leaves no majority");
  }
  if (permit_ && permit_->member_id() != disk.id) Break("two have the permit");
}

RestartLockManager::Decision ReconcilerWorld::RequestRestartLock(const std::string& name,
                                                                 StopReason reason) {
  Disk& disk = disks_.at(name);
  if (leader_ == 0) return {.verdict = RestartLockManager::Verdict::kWait, .reason = "no leader"};
  RestartLock wanted;
  wanted.set_member_id(disk.id);
  wanted.set_boot_epoch(disk.boot_epoch);
  wanted.set_unknown_reason(reason == StopReason::kUnknown);
  RestartLockManager::Decision decision =
      permits_->DecideRequest(wanted, {.now = absl::Seconds(seconds_),
                                       .members = members_,
                                       .activities = reconciler_->activities(),
                                       .held = permit_});
  if (decision.verdict != RestartLockManager::Verdict::kRecord) return decision;
  JudgePermit(disk);
  permit_ = wanted;
  stopping_.insert(disk.id);
  return decision;
}

std::string ReconcilerWorld::Describe() const {
  const auto names = [this](const std::vector<MemberId>& ids) {
    std::vector<std::string> out;
    for (const MemberId id : ids) out.push_back(DiskOf(id) + (IsUp(id) ? "" : " (down)"));
    std::ranges::sort(out);
    return fmt::format("{}", fmt::join(out, " "));
  };
  return fmt::format("voters: {}\nlearners: {}\n", names(members_.voters),
                     names(members_.learners));
}

}  // namespace kv::cluster
