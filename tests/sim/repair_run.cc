#include "tests/sim/repair_run.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <set>
#include <string>
#include <vector>

#include "client/kvctl/cluster/recovery_plan.h"
#include "tests/sim/recovery_run.h"

namespace kv::sim {
namespace {

constexpr Time kScrubInterval = 8 * kSecond;
constexpr Time kRepairTimeout = 300 * kSecond;

ClusterOptions DrawRepairCluster(uint64_t seed, bool trace, bool trace_wire) {
  raft::SplitMix64 chance(seed * 0x9e3779b97f4a7c15 + 13);
  ClusterOptions options;
  options.seed = chance.Next();
  options.voters = chance.Below(3) == 0 ? 5 : 3;
  options.max_initial_members = 5;
  options.join = chance.Below(4) != 0;
  options.real_links = chance.Below(2) == 0;
  options.raft.max_log_bytes = chance.Below(2) == 0 ? 6'000 : 1 << 20;
  options.flush_log_bytes = 1'500;
  options.wire.delay.spread = chance.Below(2) == 0 ? kMillisecond : 40 * kMillisecond;
  options.wire.loss_permille = chance.Below(3) == 0 ? 20 : 0;
  options.wire.snapshot_cut_permille = chance.Below(3) == 0 ? 300 : 0;
  for (Delay& delay : options.delays)
    delay.spread = chance.Below(4) == 0 ? 20 * kMillisecond : kMillisecond;
  options.state_check_interval = chance.Below(3) == 0 ? 3 * kSecond : 600 * kSecond;
  options.trace = trace;
  options.trace_wire = trace_wire;
  return options;
}

}  // namespace

RepairRun::RepairRun(uint64_t seed, bool trace, bool trace_wire)
    : cluster_(DrawRepairCluster(seed, trace, trace_wire)),
      scheduler_(cluster_.scheduler()),
      history_(&cluster_),
      workload_(&cluster_, &history_,
                {.clients = 3, .think = {.spread = 400 * kMillisecond}, .keys = 16}) {
  if (scheduler_.Below(3) == 0) {
    BackupsOptions options;
    options.member.interval = absl::Seconds(2);
    options.member.retention = absl::Seconds(30);
    options.member.verify_interval = absl::Seconds(20);
    options.member.segment_bytes = 1000;
    backups_ = std::make_unique<Backups>(&cluster_, &history_.operations(), options);
  }
  cluster_.configure = [this, backups = cluster_.configure](const Host& host, NodeConfig& config) {
    if (backups) backups(host, config);
    config.repair.scrub_interval = absl::Nanoseconds(kScrubInterval);
    if (forced_.contains(host.number)) config.force.cluster_id = cluster_.id();
    config.force.request = "order";
  };
}

RunResult RepairRun::Execute() {
  if (scheduler_.Below(4) == 0) {
    FailForAWhile(10 * kSecond, /*writes=*/scheduler_.Below(2) == 0);
    AwaitAllSound();
  } else {
    cluster_.Found();
  }
  workload_.Start();
  RunPassingErrors();
  for (uint64_t rounds = 1 + scheduler_.Below(2); rounds > 0; --rounds) {
    scheduler_.RunFor(scheduler_.Draw({.least = kSecond, .spread = 8 * kSecond}));
    for (const Host& host : cluster_.hosts()) kept_ids_[host.number] = host.id;
    for (uint64_t left = 1 + scheduler_.Below(minority()); left > 0; --left) Corruption(DrawHost());
    for (uint64_t left = scheduler_.Below(8); left > 0; --left) Operate();
    if (scheduler_.Below(3) == 0) FailForAWhile(10 * kSecond, /*writes=*/scheduler_.Below(2) == 0);
    AwaitAllSound();
  }
  workload_.Stop();
  cluster_.Await(
      "a response to every request", [this] { return history_.open() == 0; }, kRepairTimeout);
  if (const auto fault = CheckHistory(history_.operations(), cluster_.invariants().Log()))
    FailRun(*fault);
  CompareStates();
  if (backups_) {
    backups_->AwaitVerified([] {});
    backups_->checker().RestoreAllEnds();
    backups_->checker().CompareWithLog();
  }
  return ResultOf(cluster_, history_, faults_);
}

void RepairRun::Corruption(Host& host) {
  ++faults_;
  host.corrupt = true;
  if (host.up() && scheduler_.Below(3) == 0) cluster_.Crash(host);
  // With a list, only an operator can replace a member.
  // Without both its identity and its FLOOR, a disk does not know its cluster, and needs one too.
  const bool loses_id = cluster_.options().join && scheduler_.Below(5) < 2 && !host.rotten;
  if (loses_id) {
    kept_ids_.erase(host.number);
    host.rotten = true;
  }
  if (scheduler_.Below(4) != 0) {
    const auto rot = scheduler_.Below(2) == 0 ? Rot::kRows : static_cast<Rot>(scheduler_.Below(4));
    cluster_.Note(&host, fmt::format("gets damage {} in its {}", static_cast<int>(rot),
                                     loses_id ? "log" : "state"));
    return host.disk->RotDatabase(loses_id, rot);
  }
  std::vector<std::string> files = host.disk->Files();
  std::erase_if(files, [loses_id](const std::string& file) {
    if (file.ends_with(kRejectedForceRequestsFile)) return true;  // Nothing reveals its deletion.
    // RotDatabase stands for the files of the databases.
    if (file.ends_with("/STORE") || file.find("/state-") != std::string::npos) return true;
    return loses_id != (file.ends_with("/identity") || file.ends_with("/FLOOR"));
  });
  const std::string& file = files[scheduler_.Below(files.size())];
  cluster_.Note(&host, "gets damage in " + file);
  host.disk->RotFile(file);
}

void RepairRun::FailForAWhile(Time longest, bool writes, const std::function<void()>& meanwhile) {
  ++faults_;
  const auto mostly = [this] { return scheduler_.Below(4) != 0; };
  std::map<int, Time> ends;
  for (Host& host : cluster_.hosts()) {
    if (!mostly()) continue;
    const PassingErrors errors{
        .permille = scheduler_.Below(2) == 0 ? 1000 : 1 + scheduler_.Below(60),
        .log = mostly(),
        .state = mostly(),
        .files = mostly(),
        .writes = writes && mostly()};
    cluster_.Note(
        &host, fmt::format("gets I/O errors: permille={} log={} state={} files={} writes={}",
                           errors.permille, errors.log, errors.state, errors.files, errors.writes));
    host.disk->SetPassingErrors(errors);
    ends[host.number] = scheduler_.now() + scheduler_.Draw({.spread = longest});
    if (host.up() && scheduler_.Below(2) == 0) cluster_.Crash(host);
  }
  while (!ends.empty()) {
    StartFallen();
    scheduler_.RunFor(300 * kMillisecond);
    meanwhile();
    std::erase_if(ends, [this](const auto& end) {
      if (scheduler_.now() < end.second) return false;
      cluster_.Note(&cluster_.host(end.first), "has no I/O errors any more");
      cluster_.host(end.first).disk->SetPassingErrors({});
      return true;
    });
  }
}

void RepairRun::RunPassingErrors() {
  scheduler_.RunFor(scheduler_.Draw({.least = kSecond, .spread = 3 * kSecond}));
  // Errors that last count as damage. Under --join, a member may then get a new id.
  const bool lasts = scheduler_.Below(4) == 0;
  for (Host& host : cluster_.hosts()) {
    host.corrupt = lasts;
    host.rotten = lasts && cluster_.options().join;
    if (!host.rotten) kept_ids_[host.number] = host.id;
  }
  const bool writes = scheduler_.Below(3) == 0;
  if (Host& behind = DrawHost(); scheduler_.Below(2) == 0) {
    cluster_.Crash(behind);
    scheduler_.RunFor(3 * kSecond);
    // A member whose writes fail is down, and kvd cannot tell that from a lost one.
    if (!writes && !lasts) forced_.insert(behind.number);
    behind.rotten |= !forced_.empty();  // It refuses to start.
  }
  FailForAWhile((lasts ? 80 : 15) * kSecond, writes, [this] { CheckPlan(DrawHost()); });
  AwaitAllSound();
}

// If all processes answer, no disk is lost. So the plan must not force a member, and it may move
// data away only on the condition that the errors stay.
void RepairRun::CheckPlan(Host& host) {
  if (!host.up() || scheduler_.Below(4) != 0) return;
  host.process->node->GatherFacts(absl::Seconds(1), [this](const cluster::RecoveryFacts& found) {
    const recovery::Facts facts = AsKvctlSees(found, cluster_.options());
    for (const recovery::Process& process : facts.processes()) {
      const kvd::v1::NodeStatusResponse& status = process.node_status();
      if (!status.has_log() && !status.recovery().unreadable()) return;
    }
    const kvctl::RecoveryPlan plan = kvctl::PlanRecovery(facts);
    const std::string steps = fmt::format("{}", fmt::join(plan.steps, " | "));
    const auto says = [&steps](const char* words) { return steps.find(words) != steps.npos; };
    if (says("--force") || says("empty") || says("delete ") ||
        (says(" away") && !steps.starts_with("first check the disks"))) {
      FailRun(
          fmt::format("the plan advises harm during passing errors: {}: {}", plan.verdict, steps));
    }
  });
}

void RepairRun::Operate() {
  ++faults_;
  scheduler_.RunFor(
      scheduler_.Draw({.spread = 500 * kMillisecond, .tail_permille = 400, .tail = 5 * kSecond}));
  if (scheduler_.Below(3) != 0) StartFallen();
  Host& host = DrawHost();
  Host* const leader = cluster_.Leader();
  switch (scheduler_.Below(6)) {
    case 0:
      return cluster_.LosePower(host);
    case 1:
      if (leader != nullptr)
        leader->replica().TransferLeadership(host.id, absl::Seconds(3), [](ReplicaError) {});
      return;
    case 2: {  // A quorum of logs must remain, and a sound state that continues them.
      const auto is_current = [&](const Host& each) {
        return each.serving() && each.core().log().stable() >= leader->core().commit();
      };
      if (!cluster_.options().join || leader == nullptr ||
          !std::ranges::all_of(cluster_.hosts(), is_current))
        return;
      if (cluster_.hosts().size() - kept_ids_.size() >= minority()) return;
      kept_ids_.erase(host.number);
      cluster_.Crash(host);
      return cluster_.ReplaceDisk(host);
    }
    case 3:
      if (backups_) backups_->checker().RestoreSomePoint();
      return;
    case 4: {  // The power fails just as a snapshot has replaced a state.
      const auto is_switching = [](const Host& each) {
        return each.serving() && each.machine().health() == raft::Health::kHealthy &&
               each.core().status().repair &&
               each.machine().applied().index > each.core().applied();
      };
      if (!scheduler_.RunUntil([&] { return std::ranges::any_of(cluster_.hosts(), is_switching); },
                               3 * kSecond))
        return;
      return cluster_.LosePower(*std::ranges::find_if(cluster_.hosts(), is_switching));
    }
    default:
      if (leader != nullptr) cluster_.Crash(*leader);
  }
}

void RepairRun::StartFallen() {
  for (Host& host : cluster_.hosts()) {
    if (host.up() && forced_.contains(host.number)) {  // The operator leaves a refused order set.
      const auto waits = host.process->node->membership_status().waits;
      if (!waits.empty() && waits[0].find("--force-new-cluster") != std::string::npos)
        cluster_.Crash(host);
    }
    if (!host.up()) cluster_.Start(host);
  }
}

bool RepairRun::IsSound(Host& host) {
  if (!host.serving() || host.disk->HasRottenDatabase() || host.core().status().repair)
    return false;
  const raft::Members& members = cluster_.invariants().committed_members();
  return members.IsVoter(host.id) && members.All().size() == cluster_.hosts().size() &&
         host.machine().members() == members &&
         host.process->node->membership_status().disk.damage().empty();
}

// Damage of an ordinary file shows only at the next check, so all must stay sound for that long.
void RepairRun::AwaitAllSound() {
  const Time deadline = scheduler_.now() + kRepairTimeout;
  for (Time since = scheduler_.now(); scheduler_.now() < since + 6 * kSecond;) {
    StartFallen();
    scheduler_.RunFor(200 * kMillisecond);
    for (Host& host : cluster_.hosts()) {
      if (IsSound(host)) continue;
      since = scheduler_.now();
      if (since > deadline) cluster_.Await(host.name + " to be sound", [] { return false; }, 0);
    }
  }
  for (Host& host : cluster_.hosts()) {
    host.corrupt = host.rotten = false;
    if (kept_ids_.contains(host.number) && kept_ids_[host.number] != host.id) {
      FailRun(host.name + " has a new id although its log was sound");
    }
  }
}

// A restart shows damage that the running members have overlooked.
void RepairRun::CompareStates() {
  for (Host& host : cluster_.hosts()) cluster_.LosePower(host);
  StartFallen();
  const auto has_all = [this](const Host& host) {
    return host.serving() &&
           host.machine().applied().index == cluster_.invariants().last_committed();
  };
  cluster_.Await(
      "all members to catch up",
      [&] {
        return cluster_.Leader() != nullptr && std::ranges::all_of(cluster_.hosts(), has_all);
      },
      kRepairTimeout);
  std::set<uint32_t> hashes;
  for (const Host& host : cluster_.hosts()) hashes.insert(host.store().Latest().Hash().value());
  if (hashes.size() > 1) FailRun("the members have different states after the repair");
}

}  // namespace kv::sim
