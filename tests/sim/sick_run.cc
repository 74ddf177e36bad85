#include "tests/sim/sick_run.h"

#include <fmt/format.h>

#include <algorithm>
#include <array>
#include <string>
#include <utility>

namespace kv::sim {
namespace {

// By Sickness.
constexpr std::array<std::string_view, 8> kSicknessNames = {
    "has a slow disk",
    "has a hanging disk",
    "is starved",
    "has slow links",
    "is killed",
    "is silent",
    "has a slow disk, like all members",
    "is overloaded whenever it leads, like all members"};

constexpr Time kHealthyFor = 2 * kSecond;
constexpr Time kRecoveryTime = 10 * kSecond;
constexpr Time kOverloadDelay = 70 * kMillisecond;  // Of each task of the raft loop.
constexpr Time kSickFor = 20 * kSecond;

ClusterOptions DrawSickCluster(uint64_t seed, bool trace, bool trace_wire) {
  raft::SplitMix64 chance(seed * 0x9e3779b97f4a7c15 + 59);
  ClusterOptions options;
  options.seed = chance.Next();
  options.voters = chance.Below(4) == 0 ? 5 : 3;
  options.real_links = true;
  options.raft.lease_reads = chance.Below(4) == 0;
  options.wire.ordered = true;
  if (chance.Below(4) == 0) options.wire.delay.least = 10 * kMillisecond;
  options.delays[static_cast<size_t>(LoopKind::kLog)].spread = kMillisecond;
  options.flush_by_itself_one_in = 100;
  options.thorough = 1024;
  if (chance.Below(2) == 0) options.leader_priorities.resize(static_cast<size_t>(options.voters));
  for (uint32_t& priority : options.leader_priorities) {
    priority = static_cast<uint32_t>(chance.Below(4));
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
      sickness_(static_cast<Sickness>(seed % kSicknessNames.size())) {
  cluster_.configure = [](const Host& host, NodeConfig& config) {
    config.processor_load = [&host] {
      const bool busy = host.process->runtime->delay(LoopKind::kRaft).least == kOverloadDelay;
      return ProcessorLoad{.use = busy ? 1.0 : 0.01};
    };
  };
}

RunResult SickRun::Execute() {
  cluster_.Found();
  const auto has_risen = [](const Host& host) {
    return host.machine().cluster_version() >= kQuorumVersion;
  };
  cluster_.Await(
      "the machine version to rise",
      [&] { return std::ranges::all_of(cluster_.hosts(), has_risen); }, 60 * kSecond);
  AwaitPreferredLeader();
  Host* const leader = cluster_.Leader();
  victim_ = scheduler_.Below(2) == 0 ? leader : cluster_.DrawServing();
  for (Host& host : cluster_.hosts()) Send(host, Kind::kPut, /*repeats=*/true);
  MustKeepLeader(kHealthyFor + scheduler_.Draw({.spread = kSecond}), "before the fault");

  if (sickness_ == Sickness::kKilled || sickness_ == Sickness::kSilent) SendBurst();
  const Time sick_since = scheduler_.now();
  MakeSick();
  if (sickness_ == Sickness::kOverload) {
    Overload();
  } else if (victim_ == leader && sickness_ != Sickness::kAllDisksSlow) {
    scheduler_.RunFor(kRecoveryTime);
    if (&cluster_.AwaitLeader() == victim_) Fail("it is still the leader after 10 s");
    MustKeepLeader(kSickFor - kRecoveryTime, "again, more than 10 s after the fault");
  } else {
    MustKeepLeader(kSickFor, "although no member is better");
  }
  if (sickness_ < Sickness::kAllDisksSlow) CheckLatency(sick_since);

  pause_ = kSecond;  // Latency is not measured any more, and requests take most of a run's time.
  Cure();
  AwaitPreferredLeader();
  MustKeepLeader(30 * kSecond, "after the cure");
  stopped_ = true;
  cluster_.Await(
      "a response to every request", [this] { return history_.open() == 0; }, 10 * kSecond);
  if (const auto fault = CheckHistory(history_.operations(), cluster_.invariants().Log())) {
    Fail(*fault);
  }
  return ResultOf(cluster_, history_, 1);
}

void SickRun::Send(Host& host, Kind kind, bool repeats) {
  if (stopped_ || !host.serving()) return;
  Request request{.kind = kind, .key = fmt::format("k{}", scheduler_.Below(4))};
  if (kind == Kind::kPut) request.value = std::to_string(history_.operations().size());
  const auto done = [this, &host, repeats](const Operation& operation) {
    const bool may_fail =
        &host == victim_ && (sickness_ == Sickness::kHangingDisk ||
                             sickness_ == Sickness::kKilled || sickness_ == Sickness::kSilent);
    if (operation.outcome != Outcome::kAnswered && !may_fail) {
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
    case Sickness::kOverload:
      return;
  }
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
  victim_->process->runtime->Release(LoopKind::kLog);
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
  for (Time from = slow_disk ? 0 : kRecoveryTime; from < kSickFor; from += kSecond) {
    check(/*at_victim=*/false, from, from + kSecond, 3);
  }
  if (slow_disk) check(/*at_victim=*/true, kRecoveryTime, kSickFor, 10);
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
