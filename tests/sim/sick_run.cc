#include "tests/sim/sick_run.h"

#include <fmt/format.h>

#include <algorithm>
#include <array>
#include <string>
#include <utility>

namespace kv::sim {
namespace {

// By Sickness.
constexpr std::array<std::string_view, 9> kSicknessNames = {
    "has a slow disk",
    "has a hanging disk",
    "is starved",
    "has slow links",
    "is killed",
    "is silent",
    "has a slow disk, like all members",
    "is overloaded whenever it leads, like all members",
    "has a bad disk"};

constexpr Time kHealthyFor = 2 * kSecond;
constexpr Time kOverloadDelay = 70 * kMillisecond;  // Of each task of the raft loop.
constexpr Time kSickFor = 20 * kSecond;
constexpr int64_t kKeptLeaseSeconds = 10;

bool HasBadDisk(uint64_t seed) { return seed % 2 == 1; }

ClusterOptions DrawSickCluster(uint64_t seed, bool trace, bool trace_wire) {
  raft::SplitMix64 chance(seed * 0x9e3779b97f4a7c15 + 59);
  ClusterOptions options;
  options.seed = chance.Next();
  options.voters = chance.Below(4) == 0 ? 5 : 3;
  options.real_links = true;
  options.wire.ordered = true;
  if (chance.Below(4) == 0) options.wire.delay.least = 10 * kMillisecond;
  options.delays[static_cast<size_t>(LoopKind::kLog)].spread = kMillisecond;
  options.flush_by_itself_one_in = 100;
  options.thorough = 1024;
  if (chance.Below(2) == 0) options.leader_priorities.resize(static_cast<size_t>(options.voters));
  for (uint32_t& priority : options.leader_priorities) {
    priority = static_cast<uint32_t>(chance.Below(4));
  }
  if (HasBadDisk(seed)) {
    // The load fills such a log within seconds if the member cannot apply or flush.
    options.raft.max_log_bytes = uint64_t{32} << (10 + chance.Below(3));
    options.flush_log_bytes = options.raft.max_log_bytes / 4;
  }
  options.trace = trace;
  options.trace_wire = trace_wire;
  return options;
}

}  // namespace

SickRun::SickRun(uint64_t seed, bool trace, bool trace_wire)
    : cluster_(DrawSickCluster(seed, trace, trace_wire)),
      scheduler_(cluster_.scheduler()),
      history_(&cluster_),
      sickness_(HasBadDisk(seed) ? Sickness::kBadDisk
                                 : static_cast<Sickness>(seed / 2 % (kSicknessNames.size() - 1))) {
  cluster_.configure = [](const Host& host, NodeConfig& config) {
    config.storage.disk_was_full = host.disk->full();
    config.storage.measure_disk = [&host] {
      return DiskSpace{.free = host.disk->full() ? 0 : uint64_t{1} << 40};
    };
    config.cpu_load = [&host] {
      const bool busy = host.process->runtime->delay(LoopKind::kRaft).least == kOverloadDelay;
      return CpuLoad{.use = busy ? 1.0 : 0.01};
    };
  };
}

RunResult SickRun::Execute() {
  cluster_.Found();
  const auto has_risen = [](const Host& host) {
    return host.machine().cluster_version() >= kApplyAheadVersion;
  };
  cluster_.Await(
      "the machine version to rise",
      [&] { return std::ranges::all_of(cluster_.hosts(), has_risen); }, 60 * kSecond);
  AwaitPreferredLeader();
  Host* const leader = cluster_.Leader();
  victim_ = scheduler_.Below(2) == 0 ? leader : cluster_.DrawServing();
  for (Host& host : cluster_.hosts()) Send(host, Kind::kPut, /*repeats=*/true);
  for (Host& host : cluster_.hosts()) {
    if (&host == victim_) continue;
    history_.Issue(host, {.kind = Kind::kGrant, .lease = host.number, .ttl = kKeptLeaseSeconds},
                   absl::Seconds(7), [this, &host](const Operation&) { KeepLease(host); });
  }
  MustKeepLeader(kHealthyFor + scheduler_.Draw({.spread = kSecond}), "before the fault");

  if (sickness_ == Sickness::kKilled || sickness_ == Sickness::kSilent) SendBurst();
  const Time sick_since = scheduler_.now();
  MakeSick();
  if (sickness_ == Sickness::kOverload) {
    Overload();
  } else if (sickness_ == Sickness::kBadDisk) {
    RunWithBadDisk();
  } else if (victim_ == leader && sickness_ != Sickness::kAllDisksSlow) {
    scheduler_.RunFor(RecoveryTime());
    if (&cluster_.AwaitLeader() == victim_) Fail("it is still the leader");
    MustKeepLeader(kSickFor - RecoveryTime(), "again, more than 10 s after the fault");
  } else {
    MustKeepLeader(kSickFor, "although no member is better");
  }
  if (sickness_ < Sickness::kAllDisksSlow) CheckLatency(sick_since);

  pause_ = kSecond;  // Latency is not measured any more, and requests take most of a run's time.
  Cure();
  AwaitPreferredLeader();
  // Damage that no read has met yet may still move the leadership.
  if (!victim_->disk->HasRottenDatabase()) MustKeepLeader(30 * kSecond, "after the cure");
  stopped_ = true;
  cluster_.Await(
      "a response to every request", [this] { return history_.open() == 0; }, 10 * kSecond);
  const Operations& operations = history_.operations();
  const std::vector<CommittedCommand> log = cluster_.invariants().Log();
  for (const auto& fault :
       {CheckHistory(operations, log),
        CheckLeases(operations, log, history_.renewals(), scheduler_.fastest_clock()),
        lockers_.Check(Replayed(operations, log))}) {
    if (fault) Fail(*fault);
  }
  return ResultOf(cluster_, history_, 1);
}

void SickRun::Send(Host& host, Kind kind, bool repeats) {
  if (stopped_ || !host.serving()) return;
  Request request{.kind = kind, .key = fmt::format("k{}", scheduler_.Below(4))};
  if (kind == Kind::kPut) request.value = std::to_string(history_.operations().size());
  const auto done = [this, &host, repeats](const Operation& operation) {
    const bool may_fail = &host == victim_ &&
                          (sickness_ == Sickness::kHangingDisk || sickness_ == Sickness::kBadDisk ||
                           sickness_ == Sickness::kKilled || sickness_ == Sickness::kSilent);
    const bool served =
        operation.outcome == Outcome::kAnswered && operation.answer.refusal == Refusal::kNone;
    if (!served && !may_fail) {
      Fail(fmt::format("request {} to {} failed: {}", operation.id, host.name,
                       Describe(operation.request)));
    }
    if (!repeats) return;
    const bool is_put = operation.request.kind == Kind::kPut;
    const Time took = *operation.returned - operation.invoked;
    if (is_put) puts_.push_back({.host = &host, .sent = operation.invoked, .took = took});
    scheduler_.After(scheduler_.Draw({.spread = pause_}), [this, &host, is_put] {
      Send(host, is_put ? Kind::kRange : Kind::kPut, /*repeats=*/true);
    });
  };
  history_.Issue(host, std::move(request), absl::Seconds(7), done);
}

// Like etcd's client, renews after a third of the TTL, and gives up after a TTL without a response.
void SickRun::KeepLease(Host& host) {
  constexpr Time kTtl = kKeptLeaseSeconds * kSecond;
  if (stopped_) return;
  const auto renewed = std::make_shared<bool>(false);
  scheduler_.After(kTtl / 3, [this, &host, renewed] {
    history_.Renew(host, {host.number}, [this, &host, renewed](bool alive) {
      *renewed = alive;
      if (alive) KeepLease(host);
    });
  });
  scheduler_.After(kTtl, [this, &host, renewed] {
    if (!*renewed) Fail(fmt::format("the client of {} lost its lease", host.name));
  });
}

// Afterwards there are writes at each stage: queued, forwarded, appended and committed.
void SickRun::SendBurst() {
  const Delay& hop = cluster_.options().wire.delay;
  for (int i = 0; i < 50; ++i) {
    Send(*cluster_.DrawServing(), Kind::kPut, /*repeats=*/false);
    scheduler_.RunFor((hop.least + hop.spread) / 10);
  }
}

void SickRun::MakeSick() {
  if (cluster_.tracing()) {
    cluster_.Note(victim_, std::string(kSicknessNames[static_cast<size_t>(sickness_)]));
  }
  const Time delay = scheduler_.Draw({.least = 200 * kMillisecond, .spread = 200 * kMillisecond});
  const auto slow_down_disk = [delay](Host& host) {
    host.process->runtime->delay(LoopKind::kLog).least = delay;
  };
  switch (sickness_) {
    case Sickness::kSlowDisk:
      return slow_down_disk(*victim_);
    case Sickness::kHangingDisk:
      return victim_->process->runtime->Hold(LoopKind::kLog);
    case Sickness::kStarved:
      return cluster_.Starve(*victim_, delay, 20 * kMillisecond);
    case Sickness::kSlowLinks:
      for (const Host& other : cluster_.hosts()) {
        cluster_.wire().Slow(victim_->url, other.url, delay * 3 / 4);
        cluster_.wire().Slow(other.url, victim_->url, delay * 3 / 4);
      }
      return;
    case Sickness::kKilled:
      return cluster_.Crash(*victim_);
    case Sickness::kSilent:
      cluster_.Isolate(*victim_);
      return cluster_.LosePower(*victim_);
    case Sickness::kAllDisksSlow:
      std::ranges::for_each(cluster_.hosts(), slow_down_disk);
      return;
    case Sickness::kBadDisk:
      return DrawDiskFaults();
    case Sickness::kOverload:
      return;
  }
}

void SickRun::DrawDiskFaults() {
  const auto add = [this](LoopKind loop, uint64_t effect) {
    const Time from = scheduler_.now() + scheduler_.Draw({.spread = 5 * kSecond});
    const Time delay = scheduler_.Draw({.least = 20 * kMillisecond, .spread = kSecond});
    disk_faults_.push_back({loop, static_cast<DiskFault::Effect>(effect), from, delay});
    if (!cluster_.tracing()) return;
    cluster_.Note(victim_,
                  fmt::format("gets effect {} on loop {} at {} ms, with a delay of {} ms", effect,
                              static_cast<int>(loop), from / kMillisecond, delay / kMillisecond));
  };
  while (disk_faults_.empty()) {
    for (const LoopKind loop : {LoopKind::kApply, LoopKind::kFiles, LoopKind::kLog}) {
      if (scheduler_.Below(2) == 0) add(loop, scheduler_.Below(3));
    }
    if (scheduler_.Below(4) == 0) add(LoopKind::kFiles, 3 + scheduler_.Below(2));
  }
}

void SickRun::Inflict(const DiskFault& fault) {
  SimDisk& disk = *victim_->disk;
  switch (fault.effect) {
    case DiskFault::Effect::kSlow:
      victim_->process->runtime->delay(fault.loop).least = fault.delay;
      return;
    case DiskFault::Effect::kHangs:
      return victim_->process->runtime->Hold(fault.loop);
    case DiskFault::Effect::kFails:
      if (fault.loop == LoopKind::kLog) return disk.FailNextSync(SyncFault::kLost);
      if (fault.loop == LoopKind::kFiles) return disk.FailFlushes(true);
      // Only once, because a disk that is damaged again and again needs an operator.
      if (!std::exchange(victim_->corrupt, true)) disk.RotDatabase(/*log=*/false, Rot::kRows);
      return;
    case DiskFault::Effect::kShort:
      victim_->disk_bytes = 1000;
      return;
    case DiskFault::Effect::kFull:
      return disk.SetFull(true);
  }
}

// Starts the victim whenever it has exited, as an init system does. Each process meets the faults.
void SickRun::RunWithBadDisk() {
  lockers_.Start(2);
  bool awaits_space = false;
  for (const Time end = scheduler_.now() + 2 * kSickFor; scheduler_.now() < end;) {
    if (!victim_->up()) {
      if (std::exchange(awaits_space, victim_->disk->full()))
        Fail("it does not wait for free space");
      scheduler_.RunFor(scheduler_.Draw({.spread = 3 * kSecond}));
      CureFailures();
      cluster_.Start(*victim_);
    }
    for (const DiskFault& fault : disk_faults_) {
      if (victim_->serving() && scheduler_.now() >= fault.from) Inflict(fault);
    }
    scheduler_.RunFor(100 * kMillisecond);
  }
  lockers_.Stop();
  CureFailures();
  victim_->disk->SetFull(false);
  victim_->disk_bytes = 0;
}

void SickRun::CureFailures() {
  victim_->disk->FailNextSync(SyncFault::kNone);
  victim_->disk->FailFlushes(false);
}

// Over slow links, the transfer itself takes several slow round trips.
Time SickRun::RecoveryTime() const {
  return (sickness_ == Sickness::kSlowLinks ? 12 : 10) * kSecond;
}

void SickRun::Overload() {
  pause_ = 4 * kSecond;
  const Term term = NewestTerm();
  for (int second = 0; second < 600; ++second) {
    cluster_.CalmLoops();
    cluster_.AwaitLeader().process->runtime->delay(LoopKind::kRaft).least = kOverloadDelay;
    scheduler_.RunFor(kSecond);
    if (NewestTerm() > term + 1) Fail(fmt::format("the leader changed twice in {} s", second));
  }
}

void SickRun::Cure() {
  if (cluster_.tracing()) cluster_.Note(victim_, "is cured");
  cluster_.wire().Heal();
  cluster_.CalmLoops();
  if (!victim_->up()) cluster_.Start(*victim_);
  victim_->process->starved = false;
  for (const LoopKind loop : {LoopKind::kApply, LoopKind::kFiles, LoopKind::kLog}) {
    victim_->process->runtime->Release(loop);
  }
  cluster_.Await("the cured member to serve", [this] { return victim_->serving(); }, 30 * kSecond);
}

void SickRun::AwaitPreferredLeader() {
  cluster_.Await(
      "the voter with the highest priority to become leader",
      [this] { return HasPreferredLeader(cluster_); }, kPreferredLeaderTimeout);
}

Term SickRun::NewestTerm() {
  Term term = 0;
  for (const Host& host : cluster_.hosts()) {
    if (host.serving()) term = std::max(term, host.core().term());
  }
  return term;
}

void SickRun::MustKeepLeader(Time duration, std::string_view when) {
  const Term term = NewestTerm();
  if (scheduler_.RunUntil([&] { return NewestTerm() != term; }, duration)) {
    Fail(fmt::format("the leader changed {}", when));
  }
}

Time SickRun::MeanPut(bool at_victim, Time from, Time to) const {
  Time sum = 0;
  Time count = 0;
  for (const Put& put : puts_) {
    if ((put.host == victim_) != at_victim || put.sent < from || put.sent >= to) continue;
    sum += put.took;
    ++count;
  }
  if (count == 0) Fail(fmt::format("the clients were stuck at {} ms", from / kMillisecond));
  return sum / count;
}

void SickRun::CheckLatency(Time sick_since) const {
  const Time healthy = MeanPut(/*at_victim=*/false, 0, sick_since - 500 * kMillisecond);
  const auto check = [&](bool at_victim, Time from, Time to, Time factor) {
    const Time mean = MeanPut(at_victim, sick_since + from, sick_since + to);
    if (mean <= factor * healthy) return;
    Fail(fmt::format("{} s later, puts to {} take {} us instead of {} us", from / kSecond,
                     at_victim ? "it" : "other members", mean / kMicrosecond,
                     healthy / kMicrosecond));
  };
  const bool slow_disk = sickness_ == Sickness::kSlowDisk;
  for (Time from = slow_disk ? 0 : RecoveryTime(); from < kSickFor; from += kSecond) {
    check(/*at_victim=*/false, from, from + kSecond, 3);
  }
  if (slow_disk) check(/*at_victim=*/true, RecoveryTime(), kSickFor, 10);
  if (sickness_ != Sickness::kHangingDisk) return;
  for (const Put& put : puts_) {
    if (put.host == victim_ || put.took <= 500 * kMillisecond) continue;
    Fail(fmt::format("a put to {} at {} ms took {} ms", put.host->name, put.sent / kMillisecond,
                     put.took / kMillisecond));
  }
}

void SickRun::Fail(std::string_view violation) const {
  FailRun(fmt::format("{} {}: {}", victim_->name, kSicknessNames[static_cast<size_t>(sickness_)],
                      violation));
}

}  // namespace kv::sim
