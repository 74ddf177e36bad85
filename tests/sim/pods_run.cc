#include "tests/sim/pods_run.h"

#include <fmt/format.h>

#include <algorithm>
#include <ranges>

#include "base/check.h"
#include "server/member/cluster/identity.h"
#include "server/member/cluster/membership_rules.h"
#include "server/replica/forward.h"

namespace kv::sim {
namespace {

constexpr uint64_t kSlotsMax = 5;
constexpr Time kPatience = 400 * kSecond;  // For the members to match the count without faults.
constexpr uint64_t kSparing = 3;           // The fewest voters of which one may fail.
// A count that removes a member was read at most this long before.
constexpr Time kCountLasts = 60 * kSecond;

ClusterOptions DrawCluster(uint64_t seed, bool trace, bool trace_wire) {
  raft::SplitMix64 chance(seed * 0x9e3779b97f4a7c15 + 7);
  const auto one_of = [&chance](auto... values) {
    const std::array all = {values...};
    return all[chance.Below(all.size())];
  };
  ClusterOptions options;
  options.seed = chance.Next();
  options.pods = true;
  options.max_initial_members = one_of(1U, 3U, 3U, 3U, 5U);
  options.raft.election_ticks = one_of(5, 10);
  options.raft.max_log_bytes = one_of(6'000U, 20'000U, 1U << 20);
  options.flush_log_bytes = options.raft.max_log_bytes / 4;
  options.acknowledged_interval = one_of(1, 10) * kSecond;
  options.thorough = 256;
  options.wire.delay.spread = one_of(1, 20) * kMillisecond;
  options.wire.loss_permille = one_of(0U, 0U, 30U, 100U);
  options.wire.repeat_permille = one_of(0U, 20U);
  options.wire.lost_answer_permille = one_of(0U, 50U, 150U);
  options.wire.snapshot_cut_permille = one_of(0U, 200U);
  for (Delay& delay : options.delays) delay.at_once_permille = one_of(0U, 500U, 950U);
  options.standbys = options.max_initial_members <= 3 && chance.Below(3) == 0;
  options.trace = trace;
  options.trace_wire = trace_wire;
  return options;
}

WorkloadOptions Work() {
  WorkloadOptions work;
  work.clients = 3;
  work.think = {.least = 50 * kMillisecond, .spread = 500 * kMillisecond};
  return work;
}

// The number of voters that may fail.
size_t Spares(const raft::Members& members) { return (members.voters.size() - 1) / 2; }

// Whether only voters beyond `count` have left, and a standby is there to take their place. The
// leader doesn't wait for a standby that is down, because a voter without a pod adds no safety.
bool AwaitsStandby(const raft::Members& before, const raft::Members& after, uint64_t count) {
  const auto stays_or_is_surplus = [&](MemberId id) {
    return after.IsVoter(id) || cluster::PodOrdinal("kvd", RecordOf(before, id)->name) >= count;
  };
  const auto is_standby = [&](MemberId id) { return RecordOf(after, id)->standby; };
  return std::ranges::all_of(before.voters, stays_or_is_surplus) &&
         std::ranges::any_of(after.learners, is_standby);
}

}  // namespace

PodsRun::PodsRun(uint64_t seed, bool trace, bool trace_wire)
    : cluster_(DrawCluster(seed, trace, trace_wire)),
      scheduler_(cluster_.scheduler()),
      history_(&cluster_),
      workload_(&cluster_, &history_, Work()),
      pods_(&cluster_, 1 + scheduler_.Below(kSlotsMax)) {
  for (uint64_t& weight : weights_) {
    const bool never = scheduler_.Below(3) == 0;
    weight = never ? 0 : 1 + scheduler_.Below(10);
  }
  weights_[static_cast<size_t>(Trouble::kHeal)] = 10 + scheduler_.Below(10);
}

RunResult PodsRun::Execute() {
  Found();
  Grow();
  Live();
  Calm();
  workload_.Stop();
  cluster_.Await(
      "a response to every request", [this] { return history_.open() == 0; }, 60 * kSecond);
  if (const auto fault = CheckHistory(history_.operations(), cluster_.invariants().Log())) {
    FailRun(*fault);
  }
  CheckSpares();
  return ResultOf(cluster_, history_, troubles_);
}

// Founds a cluster while pods crash between any two steps and the platform's answers are late or
// lost.
void PodsRun::Found() {
  const WireOptions wild = cluster_.wire().options();
  cluster_.platform().unreliable = scheduler_.Below(3) > 0;
  workload_.Start();
  const uint64_t steps = scheduler_.Below(60);
  for (uint64_t i = 0; i < steps; ++i) {
    const Time pause = static_cast<Time>(scheduler_.Below(800)) * kMillisecond;
    scheduler_.RunFor(pause);
    const uint64_t slot = scheduler_.Below(pods_.count());
    const uint64_t dice = scheduler_.Below(12);
    ++troubles_;
    if (dice < 4) {
      pods_.Kill(slot);
    } else if (dice < 6) {
      pods_.LosePower(slot);
    } else if (dice == 6) {
      Cut();
    } else if (dice == 7) {
      cluster_.wire().Heal();
    } else if (dice == 8 && MayLoseDuringBootstrap(slot)) {
      pods_.LoseVolume(slot);
    } else if (dice == 9) {
      ReportCount();
    } else if (dice == 10) {
      cluster_.platform().SetCount(pods_.count());
    }
  }
  cluster_.wire().Calm();
  cluster_.platform().unreliable = false;
  AwaitAsWanted(pods_.count());
  cluster_.wire().options() = wild;
}

std::optional<cluster::Identity> PodsRun::IdentityOn(uint64_t slot) {
  Host* host = pods_.Exists(slot) ? pods_.HostOf(slot) : nullptr;
  if (host == nullptr) return std::nullopt;
  const auto identity = cluster::ReadIdentity(host->disk->env(), "/data/identity");
  return identity.ok() ? *identity : std::nullopt;
}

// False if a person would have to repair the loss: of the founder that proposed what others have
// promised, or of a disk without which too few are left.
bool PodsRun::MayLoseDuringBootstrap(uint64_t slot) {
  const std::optional<cluster::Identity> identity = IdentityOn(slot);
  if (!identity) return false;
  const bool somebody_promised =
      std::ranges::any_of(std::views::iota(uint64_t{0}, pods_.count()), [this](uint64_t other) {
        const auto its = IdentityOn(other);
        return its && its->record;
      });
  if (!somebody_promised) return true;
  const bool few = std::min<size_t>(pods_.count(), cluster_.options().max_initial_members) < 3;
  if (slot == 0 || few) return false;
  return !std::exchange(lost_one_during_bootstrap_, true);
}

// Copies the volume of a single voter, adds members, and brings the copy back later. The copy knows
// of no other member that it could ask.
void PodsRun::Grow() {
  if (pods_.count() > 1) return;
  pods_.Kill(0);
  KeepCopy(0);
  AwaitAsWanted(kSparing + scheduler_.Below(kSlotsMax - kSparing + 1));
  scheduler_.RunFor(kCountLasts);
  scheduler_.After(static_cast<Time>(scheduler_.Below(60)) * kSecond, [this] {
    if (troubled_) PutBackOld(0);
  });
}

void PodsRun::Live() {
  troubled_ = true;
  NextTrouble();
  RollOn();
  scheduler_.RunFor(static_cast<Time>(30 + scheduler_.Below(150)) * kSecond);
  troubled_ = false;
}

void PodsRun::NextTrouble() {
  const Time pause = static_cast<Time>(200 + scheduler_.Below(12'000)) * kMillisecond;
  scheduler_.After(pause, [this] {
    if (!troubled_) return;
    uint64_t total = 0;
    for (const uint64_t weight : weights_) total += weight;
    uint64_t drawn = scheduler_.Below(total);
    size_t trouble = 0;
    while (drawn >= weights_[trouble]) drawn -= weights_[trouble++];
    ++troubles_;
    Do(static_cast<Trouble>(trouble));
    NextTrouble();
  });
}

Host* PodsRun::ServingAt(uint64_t slot) {
  Host* host = pods_.Exists(slot) ? pods_.HostOf(slot) : nullptr;
  return host != nullptr && host->serving() ? host : nullptr;
}

// NOLINTNEXTLINE(readability-function-size): one short case for each kind of trouble.
void PodsRun::Do(Trouble trouble) {
  const uint64_t slot = scheduler_.Below(pods_.count());
  Host* const host = ServingAt(slot);
  switch (trouble) {
    case Trouble::kKill:
      pods_.Kill(slot);
      return KeepCopy(slot);
    case Trouble::kLosePower:
      pods_.LosePower(slot);
      return KeepCopy(slot);
    case Trouble::kLosePowerOfAll:
      for (uint64_t each = 0; each < pods_.count(); ++each) pods_.LosePower(each);
      return;
    case Trouble::kPause: {
      if (host == nullptr || host->process->runtime->paused()) return;
      host->process->runtime->Pause();
      const Time span = static_cast<Time>(scheduler_.Below(20'000)) * kMillisecond;
      scheduler_.After(span, [this, number = host->number, life = host->process->number] {
        Host& paused = cluster_.host(number);
        if (paused.up() && paused.process->number == life) paused.process->runtime->Continue();
      });
      return;
    }
    case Trouble::kClockRate:
      if (host == nullptr) return;
      host->process->runtime->SetClockRate(800 + static_cast<int64_t>(scheduler_.Below(451)));
      return;
    case Trouble::kCut:
      return Cut();
    case Trouble::kIsolate:
      if (host != nullptr) cluster_.Isolate(*host);
      return;
    case Trouble::kHeal:
      return cluster_.wire().Heal();
    case Trouble::kTransfer:
      if (host == nullptr) return;
      host->replica().TransferLeadership(host->id, absl::Seconds(3), [](ReplicaError) {});
      return;
    case Trouble::kStorm:
      cluster_.platform().unreliable = !cluster_.platform().unreliable;
      return;
    case Trouble::kMarkerDown:
      cluster_.platform().marker_is_down = !cluster_.platform().marker_is_down;
      return;
    case Trouble::kScale: {
      if (swapped_) return;
      const uint64_t count = 1 + scheduler_.Below(kSlotsMax);
      if (!MayBeSoFew(count)) return;
      pods_.Scale(count);
      // The count that the platform reports may lag behind.
      if (scheduler_.Below(4) > 0) cluster_.platform().SetCount(count);
      return;
    }
    case Trouble::kReportCount:
      return ReportCount();
    case Trouble::kLoseVolume:
      if (MayLose(host)) pods_.LoseVolume(slot);
      return;
    case Trouble::kOldVolume:
      return PutBackOld(slot);
    case Trouble::kSwapVolumes: {
      if (swapped_) return SwapBack();
      const uint64_t other = scheduler_.Below(pods_.count());
      if (host == nullptr || ServingAt(other) == nullptr || other == slot) return;
      swapped_ = {slot, other};
      return pods_.SwapVolumes(slot, other);
    }
    case Trouble::kGiveUp: {
      if (!MayLose(host, /*keeps_running=*/true)) return;
      const Time lives = static_cast<Time>(scheduler_.Below(60)) * kSecond;
      return pods_.GiveUp(slot, lives);
    }
    case Trouble::kRestart:
      return pods_.Restart(slot);
    case Trouble::kRollOut:
      if (!rolling_) rolling_ = pods_.count();
      return;
    case Trouble::kRestartAll:
      for (uint64_t each = 0; each < pods_.count(); ++each) pods_.Restart(each);
      return;
    case Trouble::kHoldDown: {
      pods_.KeepDown(slot, true);
      pods_.Kill(slot);
      const Time span = static_cast<Time>(scheduler_.Below(90)) * kSecond;
      scheduler_.After(span, [this, slot] { pods_.KeepDown(slot, false); });
      return;
    }
  }
}

// Makes the platform report the right count (in half of the cases), a wrong one, or none.
void PodsRun::ReportCount() {
  SimPlatform& platform = cluster_.platform();
  const uint64_t dice = scheduler_.Below(10);
  if (dice < 5) return platform.SetCount(pods_.count());
  if (dice < 7) {
    const uint64_t count = scheduler_.Below(kSlotsMax + 1);
    if (MayBeSoFew(count)) platform.SetCount(count);
    return;
  }
  using enum cluster::DesiredCount::Kind;
  cluster::DesiredCount desired;
  desired.kind = dice == 7 ? kUnknown : dice == 8 ? kDenied : kEnding;
  platform.SetDesired(desired);
}

void PodsRun::Cut() {
  const std::string one = fmt::format("http://kvd-{}:2380", scheduler_.Below(pods_.count()));
  const std::string other = fmt::format("http://kvd-{}:2380", scheduler_.Below(pods_.count()));
  cluster_.wire().Cut(one, other);
  if (scheduler_.Below(2) == 0) cluster_.wire().Cut(other, one);
}

// A rolling restart from the highest slot down. Each pod waits until the previous one serves.
void PodsRun::RollOn() {
  scheduler_.After(kSecond, [this] {
    if (!troubled_) return;
    if (rolling_ && (*rolling_ >= pods_.count() || ServingAt(*rolling_) != nullptr)) {
      if (*rolling_ == 0) {
        rolling_.reset();
      } else {
        rolling_ = std::min(*rolling_, pods_.count()) - 1;
        pods_.Restart(*rolling_);
      }
    }
    RollOn();
  });
}

void PodsRun::SwapBack() {
  if (!swapped_) return;
  pods_.SwapVolumes(swapped_->first, swapped_->second);
  swapped_.reset();
}

// Copies the volume of a member that is down.
void PodsRun::KeepCopy(uint64_t slot) {
  Host* const host = pods_.HostOf(slot);
  if (host == nullptr || host->up() || host->id == 0 || copies_.contains(slot) || swapped_) return;
  const Index last = cluster_.invariants().last_committed();
  copies_[slot] = {.id = host->id, .last = last, .disk = host->disk->Copy()};
}

// Only if the members have recorded that this one acknowledged more than the copy holds. Without a
// leader they cannot recognize a copy that is newer than the last record
// (server/member/cluster/README.md).
void PodsRun::PutBackOld(uint64_t slot) {
  const auto copy = copies_.find(slot);
  Host* const host = ServingAt(slot);
  Host* const leader = cluster_.Leader();
  if (copy == copies_.end() || !MayLose(host) || leader == host) return;
  const bool known = std::ranges::all_of(cluster_.hosts(), [&](Host& other) {
    if (!other.serving() || &other == host) return true;
    return AcknowledgedIndex(*other.store().maintenance(), copy->second.id) > copy->second.last;
  });
  if (!known || host->id != copy->second.id) return;
  pods_.PutBack(slot, std::move(copy->second.disk));
  copies_.erase(copy);
}

// A cluster of one or two voters cannot lose any. If a volume was lost just before the others were
// removed, a person would have to help. A count of 0 removes no member.
bool PodsRun::MayBeSoFew(uint64_t count) {
  return count == 0 || count >= kSparing || pods_.AreAsWanted();
}

// Whether the cluster can lose this disk: the configuration is committed, and a quorum keeps its
// disks, even after all members that exceed the count have left.
bool PodsRun::MayLose(const Host* host, bool keeps_running) {
  const Host* const leader = cluster_.Leader();
  if (host == nullptr || leader == nullptr || swapped_) return false;
  const raft::CoreStatus& core = leader->core().status();
  if (!core.members_committed || core.members.IsJoint()) return false;
  const uint64_t least = cluster_.platform().LeastCountSince(scheduler_.now() - kCountLasts);
  if (least < kSparing) return false;
  const auto is_whole = [&](MemberId id) {
    const Host* other = cluster_.HostOf(id);
    return other != nullptr && other != host && !other->rotten && !other->retired;
  };
  // The leader takes an abandoned process for a healthy voter, and may remove others in its favour.
  const bool misleads = keeps_running || std::ranges::any_of(cluster_.hosts(), [&](Host& other) {
                          return other.retired && other.up() && core.members.IsVoter(other.id);
                        });
  const auto is_lost = [&](MemberId id) { return id != host->id && !is_whole(id); };
  if (misleads && std::ranges::any_of(core.members.voters, is_lost)) return false;
  // Each count is checked, because an even one needs as many voters as the next odd one.
  uint64_t staying = 0;
  for (uint64_t count = 1; count <= std::max(least, core.members.voters.size()); ++count) {
    const uint64_t slot = count - 1;
    const Host* other = slot < kSlotsMax && pods_.Exists(slot) ? pods_.HostOf(slot) : nullptr;
    if (other != nullptr && core.members.IsVoter(other->id) && is_whole(other->id)) ++staying;
    if (count >= least && staying * 2 <= count) return false;
  }
  return raft::IsQuorum(core.members, is_whole);
}

void PodsRun::Calm() {
  if (cluster_.tracing()) cluster_.Note(nullptr, "the faults end");
  SwapBack();
  for (Host& host : cluster_.hosts()) {
    if (!host.up()) continue;
    host.process->runtime->SetClockRate(1000);
    if (host.process->runtime->paused()) host.process->runtime->Continue();
  }
  for (uint64_t slot = 0; slot < kSlotsMax; ++slot) pods_.KeepDown(slot, false);
  cluster_.CalmLoops();
  cluster_.wire().Calm();
  cluster_.platform().unreliable = cluster_.platform().marker_is_down = false;
  const uint64_t count = pods_.count();
  // Start all slots first. A member that stopped without a permit may be needed for the quorum.
  AwaitAsWanted(kSlotsMax);
  AwaitAsWanted(count);
}

void PodsRun::AwaitAsWanted(uint64_t count) {
  cluster_.platform().SetCount(count);
  pods_.Scale(count);
  cluster_.Await(
      "the members to match the wanted count", [this] { return pods_.AreAsWanted(); }, kPatience);
}

void PodsRun::CheckSpares() {
  const std::vector<Configuration> configurations = cluster_.invariants().Configurations();
  const raft::Members* before = nullptr;
  for (const auto& [at, members] : configurations) {
    if (members.IsJoint()) continue;
    const uint64_t count = cluster_.platform().LeastCountSince(at - kCountLasts);
    if (before != nullptr && Spares(members) < Spares(*before) && members.voters.size() < count &&
        !AwaitsStandby(*before, members, count)) {
      FailRun(fmt::format("{} voters became {} at {} ms although more were wanted",
                          before->voters.size(), members.voters.size(), at / kMillisecond));
    }
    before = &members;
  }
}

}  // namespace kv::sim
