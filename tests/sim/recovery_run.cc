#include "tests/sim/recovery_run.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <optional>
#include <vector>

#include "base/check.h"
#include "base/coverage.h"
#include "base/text.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"
#include "server/ops/backup/node_backup.h"
#include "server/ops/backup/restore.h"
#include "tests/sim/backup_checker.h"

namespace kv::sim {
namespace {

constexpr Time kOperatorTimeout = 300 * kSecond;  // A single voter waits two minutes at its start.

ClusterOptions DrawRecoveryCluster(uint64_t seed, bool trace, bool trace_wire) {
  raft::SplitMix64 chance(seed * 0x9e3779b97f4a7c15 + 11);
  ClusterOptions options;
  options.seed = chance.Next();
  options.recoveries = true;
  options.voters = chance.Below(2) == 0 ? 3 : 2 + static_cast<int>(chance.Below(4));
  options.max_initial_members = 5;
  options.join = chance.Below(3) != 0;
  options.real_links = true;
  options.raft.max_log_bytes = chance.Below(3) == 0 ? 6'000 : 1 << 20;
  options.flush_log_bytes = options.raft.max_log_bytes / 4;
  options.wire.delay.spread = chance.Below(2) == 0 ? kMillisecond : 20 * kMillisecond;
  options.thorough = 256;
  options.trace = trace;
  options.trace_wire = trace_wire;
  return options;
}

// The word that follows `prefix` in the first of these texts that has it. Otherwise empty.
std::string WordAfter(const std::vector<std::string>& texts, std::string_view prefix) {
  for (const std::string& text : texts) {
    const size_t at = text.find(prefix);
    if (at == std::string::npos) continue;
    const std::string rest = text.substr(at + prefix.size());
    return rest.substr(0, rest.find_first_of(" :\""));
  }
  return "";
}

// If the plan offers several backups, keeps only the steps for the one with the highest revision.
// The simulation runs no drills, so that is the cluster that the operator created last.
kvctl::RecoveryPlan ChooseLatestBackup(kvctl::RecoveryPlan plan) {
  const auto offered = [](const std::string& step) {
    if (!step.starts_with("to keep cluster ")) return Revision{0};
    return ParseNumber<Revision>(WordAfter({step}, "(revision ")).value_or(0);
  };
  plan.steps.erase(plan.steps.begin(), std::ranges::max_element(plan.steps, {}, offered));
  if (plan.steps.empty() || offered(plan.steps.front()) == 0) return plan;
  plan.steps.erase(std::find_if(plan.steps.begin() + 1, plan.steps.end(), offered),
                   plan.steps.end());
  return plan;
}

uint64_t ParseId(std::string_view text) { return ParseNumber<uint64_t>(text, 16).value_or(0); }

cluster::Identity IdentityOf(const Host& host) {
  return cluster::ReadIdentity(host.disk->env(), "/data/identity")
      .value()
      .value_or(cluster::Identity());
}

bool HasHalted(const Host& host) {
  return host.up() && host.process->node->membership_status().state == cluster::State::kHalted;
}

bool RunsAsMember(const Host& host) {
  return host.serving() && !host.process->stopping && !HasHalted(host);
}

void CheckIncludes(const std::set<std::string>& held, const std::set<std::string>& wanted,
                   std::string_view failure) {
  for (const std::string& key : wanted) {
    if (!held.contains(key)) FailRun(fmt::format("{} the acknowledged write of {}", failure, key));
  }
}

}  // namespace

recovery::Facts AsKvctlSees(const cluster::RecoveryFacts& gathered, const ClusterOptions& options) {
  recovery::Facts facts = kvctl::WithoutDuplicates(cluster::ToApi(gathered));
  facts.mutable_self()->set_name("any");
  facts.mutable_deployment()->set_data_dir("/data");
  facts.mutable_deployment()->set_discovers(options.join);
  return facts;
}

RecoveryRun::RecoveryRun(uint64_t seed, bool trace, bool trace_wire)
    : cluster_(DrawRecoveryCluster(seed, trace, trace_wire)),
      scheduler_(cluster_.scheduler()),
      has_backup_(scheduler_.Below(2) == 0),
      has_marker_(cluster_.options().join && scheduler_.Below(3) == 0) {
  cluster_.configure = std::bind_front(&RecoveryRun::Configure, this);
}

void RecoveryRun::Configure(const Host& host, NodeConfig& config) {
  config.force.cluster_id = SiteOf(host).force;
  config.force.request = SiteOf(host).order;
  if (has_marker_) config.member.marker = cluster_.platform().marker();
  if (!has_backup_) return;
  config.force.discards_newer = store_is_away_;  // As the plan advises.
  backup::Options member;
  member.store = &store_;
  member.url = "mem";
  member.read_keys = [this]() -> absl::StatusOr<backup::Keyring> {
    if (store_is_away_) return absl::UnavailableError("the store is away");
    return backup::Keyring();
  };
  member.now = [this] { return TimeOfDay(scheduler_.now()); };
  member.spare_bytes = [] { return uint64_t{1} << 30; };
  member.interval = absl::Seconds(2);
  member.verify_interval = absl::ZeroDuration();
  backup::AddToNode(member, config);
}

RunResult RecoveryRun::Execute() {
  cluster_.Found();
  current_ = cluster_.id();
  Write();
  for (uint64_t left = 1 + scheduler_.Below(2); left > 0; --left) {
    MakeMembersLag();
    Strike();
    if (!Recover()) break;
    Reconnect();
    ResolveFork();
    Rejoin();
    Keys all = writes_[current_].inherited;
    for (const auto& [key, position] : writes_[current_].own) all.insert(key);
    CheckHas(all);
  }
  return {.digest = scheduler_.digest(),
          .virtual_time = scheduler_.now(),
          .operations = acknowledged_.size(),
          .events = scheduler_.events(),
          .faults = disasters_};
}

void RecoveryRun::Write() {
  scheduler_.After(
      scheduler_.Draw({.spread = 500 * kMillisecond, .tail_permille = 30, .tail = 20 * kSecond}),
      [this] { Write(); });
  if (Host& host = DrawHost(); RunsAsMember(host)) Put(host);
}

void RecoveryRun::Put(Host& host) {
  etcdserverpb::PutRequest put;
  put.set_key(fmt::format("k{}", ++last_key_));
  host.replica().Propose(
      EncodeCommand(kvd::internal::PUT, put.SerializeAsString()), absl::Seconds(2),
      [this, key = put.key(), id = host.replica().cluster_id()](const ProposalResult& result) {
        if (result.error != ReplicaError::kNone) return;
        writes_[id].own[key] = result.position;
        acknowledged_.insert(key);
        const auto response = Parsed<etcdserverpb::PutResponse>(result.reply.body);
        highest_revision_ = std::max(highest_revision_, response.header().revision());
      });
}

// The disaster.

void RecoveryRun::MakeMembersLag() {
  for (uint64_t left = scheduler_.Below(3);; --left) {
    scheduler_.RunFor(scheduler_.Draw({.spread = 8 * kSecond}));
    if (left == 0) return;
    Host& host = DrawHost();
    if (!RunsAsMember(host)) continue;
    cluster_.Note(&host, "is isolated");
    cluster_.Isolate(host);
    // A leader gets a long log of entries that are never committed.
    for (uint64_t puts = scheduler_.Below(60); puts > 0; --puts) Put(host);
    if (scheduler_.Below(2) == 0) RestartAlone(host);
  }
}

// Without a leader, the member must serve what it had at its shutdown, or a second before its
// crash.
void RecoveryRun::RestartAlone(Host& host) {
  const Index applied = host.machine().applied().index;
  if (scheduler_.Below(2) == 0) {
    cluster_.Stop(host, absl::Seconds(1));
    cluster_.Await("a shutdown", [&] { return !host.up(); }, kOperatorTimeout);
  } else {
    scheduler_.RunFor(kSecond);
    cluster_.LosePower(host);
  }
  cluster_.Start(host);
  cluster_.Await("a start", [&] { return host.serving(); }, kOperatorTimeout);
  host.process->node->AwaitData([&host, applied] {
    if (host.machine().applied().index >= applied) return;
    FailRun(fmt::format("{} serves an older state than before its restart", host.name));
  });
}

void RecoveryRun::Strike() {
  ++disasters_;
  moved_ = scheduler_.Below(4) == 0;
  const bool renames = scheduler_.Below(2) == 0;
  store_is_away_ = scheduler_.Below(4) == 0;
  const uint64_t lost_permille = 300 * scheduler_.Below(3);
  const uint64_t cut_permille = 400 * scheduler_.Below(3);
  const Host& reachable = DrawHost();
  for (Host& host : cluster_.hosts()) {
    SiteOf(host).cut_off = &host != &reachable && scheduler_.Permille(cut_permille);
    if (SiteOf(host).cut_off) {
      cluster_.Note(&host, "is cut off");
      continue;
    }
    if (scheduler_.Permille(lost_permille)) Wipe(host);
    if (moved_ || scheduler_.Below(2) == 0) SwitchOff(host);
    if (!moved_) continue;
    const std::string address = fmt::format("m{}-{}", host.number, disasters_);
    host.url = fmt::format("http://{}:2380", address);
    if (renames) host.name = address;
    cluster_.Note(&host, "moves to " + address);
  }
  cluster_.wire().Heal();
  for (Host& host : cluster_.hosts()) {
    if (SiteOf(host).cut_off) continue;
    for (const Host& other : cluster_.hosts()) {
      if (SiteOf(other).cut_off) cluster_.CutBetween(host, other);
    }
    if (!host.up() && host.id != 0) cluster_.Start(host);
  }
  // One new machine starts. If all did, they would create an empty cluster.
  const auto answers = [this](const Host& host) { return host.up() && !SiteOf(host).cut_off; };
  if (!reachable.up() &&
      (cluster_.options().join || std::ranges::none_of(cluster_.hosts(), answers))) {
    cluster_.Start(cluster_.host(reachable.number));
  }
}

void RecoveryRun::Reconnect() {
  scheduler_.RunFor(scheduler_.Draw({.spread = 5 * kSecond}));
  cluster_.Note(nullptr, "all links work again");
  store_is_away_ = false;
  cluster_.wire().Heal();
  for (Host& host : cluster_.hosts()) {
    if (!std::exchange(SiteOf(host).cut_off, false)) continue;
    if (moved_) SwitchOff(host);  // It needs the new list.
    if (!host.up() && host.refusal.empty()) cluster_.Start(host);
  }
}

// The operator.

bool RecoveryRun::Recover() {
  for (int attempt = 0; attempt < 10; ++attempt) {
    scheduler_.RunFor(5 * kSecond);
    const Keys wanted = Reachable(current_);
    const kvctl::RecoveryPlan plan = ChooseLatestBackup(AskForPlan());
    if (plan.verdict.ends_with("needs no recovery")) {
      CheckHas(wanted);
      return true;
    }
    if (plan.verdict.ends_with("can elect a leader")) continue;
    if (plan.loss.empty()) {
      CheckIncludes({}, wanted, "the plan does not find");
      return false;
    }
    const bool careful = scheduler_.Below(2) == 0;
    for (Host& host : cluster_.hosts()) {
      if (!SiteOf(host).cut_off) continue;
      if (WordAfter(plan.not_asked, host.name + " (").empty())
        FailRun("the plan does not name " + host.name);
      if (careful) SwitchOff(host);
    }
    Keys promised = wanted;
    if (plan.loss.starts_with("nothing")) {
      for (const auto& [key, position] : writes_[current_].own) promised.insert(key);
    }
    if (FollowCommands(plan, promised)) return true;
  }
  FailRun("ten plans have not led to a leader");
}

// As kvctl does, with a random set of endpoints.
kvctl::RecoveryPlan RecoveryRun::AskForPlan() {
  cluster::RecoveryFacts all;
  while (all.processes.empty() || scheduler_.Below(3) == 0) {
    Host& host = DrawHost();
    if (!host.up() || SiteOf(host).cut_off) continue;
    bool answered = false;
    host.process->node->GatherFacts(
        BackupSurvey::kTimeout, [&](const cluster::RecoveryFacts& facts) {
          all.processes.insert(all.processes.end(), facts.processes.begin(), facts.processes.end());
          all.backups.insert(all.backups.end(), facts.backups.begin(), facts.backups.end());
          answered = true;
        });
    cluster_.Await("a plan", [&] { return answered || !host.up(); }, kOperatorTimeout);
  }
  kvctl::RecoveryPlan plan = kvctl::PlanRecovery(AsKvctlSees(all, cluster_.options()));
  cluster_.Note(nullptr, fmt::format("plan: {}: {}", plan.verdict, fmt::join(plan.steps, " | ")));
  return plan;
}

// Returns false if kvd refuses the command, because the backup has advanced since the plan.
bool RecoveryRun::FollowCommands(const kvctl::RecoveryPlan& plan, const Keys& wanted) {
  const Revision seen = highest_revision_;
  const std::string flag = WordAfter(plan.steps, "--force-new-cluster=");
  if (flag.empty()) {
    COVER("recovery.operator_restores");
    Restore(ParseId(WordAfter(plan.steps, "kvctl backup restore mem --cluster-id ")),
            {.revision = ParseNumber<Revision>(WordAfter(plan.steps, "--to-revision "))});
  } else {
    const std::vector<std::string> parts = Split(flag, '=');
    Host& host = *std::ranges::find(cluster_.hosts(), parts[0], &Host::name);
    SiteOf(host).order = flag;
    if (!Force(host, ParseId(Split(parts[1], ':')[0]))) return false;
  }
  cluster_.Await("the new cluster", [this] { return Leader() != nullptr; }, kOperatorTimeout);
  const KvStore& store = Leader()->store();
  writes_[current_].inherited = Acknowledged(store);
  for (const auto& [key, position] : writes_[current_].own) writes_[current_].inherited.erase(key);
  if (!flag.empty() && store.applied_state().revision <= seen)
    FailRun("a recovery has lowered the revision");
  CheckHas(wanted);
  return true;
}

bool RecoveryRun::Force(Host& host, uint64_t given_up) {
  SwitchOff(host);
  SiteOf(host).force = given_up;
  host.rotten = true;  // It may refuse to start.
  cluster_.Start(host);
  cluster_.Await(
      "a forced start", [&] { return !host.up() || host.serving() || HasHalted(host); },
      kOperatorTimeout);
  host.rotten = false;
  if (host.serving()) {
    current_ = host.replica().cluster_id();
    return true;
  }
  const std::string why =
      host.up() ? host.process->node->membership_status().waits[0] : host.refusal;
  if (why.find("would lose writes: the backup") == std::string::npos)
    FailRun("kvd refuses its own advice: " + why);
  SwitchOff(host);
  cluster_.Start(host);  // The refused order stays set.
  return false;
}

void RecoveryRun::Restore(uint64_t cluster_id, const backup::Target& target) {
  for (Host& host : cluster_.hosts()) Wipe(host);
  cluster_.wire().Heal();
  Host& first = DrawHost();
  auto planner = backup::Planner::Open({&store_, cluster_id, {}}).value();
  const backup::ReplayOptions options{.env = first.disk->env(),
                                      .target = target,
                                      .max_cluster_version = cluster_.options().max_cluster_version,
                                      .open_database = first.disk->opener()};
  RestoreOptions order{.bump = kRevisionBump, .mark_compacted = true, .from_clock = true};
  KV_CHECK(backup::BeginAboveClusters(store_, order).ok());
  const auto restored =
      PrepareRestore(options.env, backup::ReadRepository(planner, options), "/data", order);
  if (!restored.ok())
    FailRun(fmt::format("the plan's restore fails: {}", Message(restored.status())));
  for (Host& host : cluster_.hosts()) cluster_.Start(host);
  Await("the restored cluster", [&] {
    Node& node = *first.process->node;
    const uint64_t lost = ParseId(WordAfter(node.membership_status().waits, "recover forget "));
    if (lost != 0) node.ForgetCluster(lost, [](const absl::Status&) {});
    return first.serving();
  });
  current_ = first.replica().cluster_id();
}

void RecoveryRun::ResolveFork() {
  for (int attempt = 0; attempt < 10; ++attempt) {
    Await("all other clusters to stop serving", [this] {
      return std::ranges::none_of(cluster_.hosts(), [this](const Host& host) {
        return host.up() && host.id != 0 && !HasHalted(host) &&
               IdentityOf(host).state == cluster::State::kMember &&
               IdentityOf(host).cluster_id != current_;
      });
    });
    if (std::ranges::none_of(cluster_.hosts(), HasHalted)) return;
    if (Host& host = DrawHost(); HasHalted(host)) {
      SwitchOff(host);
      cluster_.Start(host);
    }
    const Time settled = scheduler_.now() + 15 * kSecond;
    Await("the comparison of the logs",
          [&] { return scheduler_.now() > settled && Leader() != nullptr; });
    const auto halted = std::ranges::find_if(cluster_.hosts(), HasHalted);
    if (halted == cluster_.hosts().end()) return;
    if (Leader()->process->node->membership_status().warnings.empty())
      FailRun("the new cluster does not report the fork");
    const kvctl::RecoveryPlan plan = AskForPlan();
    const uint64_t old = ParseId(WordAfter({plan.verdict}, "has replaced cluster "));
    if (old == 0) FailRun("the plan does not report the fork");
    if (attempt == 0 && scheduler_.Below(4) == 0) {
      LoseSuccessor(old);
    } else if (attempt < 2 && scheduler_.Below(2) == 0) {
      COVER("recovery.operator_keeps_old_history");
      FollowCommands(plan, Reachable(old));
    } else {
      GiveUp(old);
    }
  }
  FailRun("ten plans have not ended the fork");
}

// The operator takes the plan's first choice if it has a command, and otherwise the second.
void RecoveryRun::LoseSuccessor(uint64_t old) {
  COVER("recovery.successor_is_lost");
  for (Host& host : cluster_.hosts()) {
    if (!HasHalted(host)) Wipe(host);
  }
  const kvctl::RecoveryPlan plan = AskForPlan();
  kvctl::RecoveryPlan first = plan;
  const auto is_second = [](const std::string& step) { return step.starts_with("or keep"); };
  first.steps.erase(std::ranges::find_if(first.steps, is_second), first.steps.end());
  if (!WordAfter(first.steps, "kvctl backup restore ").empty()) {
    FollowCommands(first, Reachable(current_));
    return;
  }
  if (!WordAfter(first.steps, " move ").empty()) FailRun("the plan empties the last disks");
  CheckIncludes({}, Reachable(current_), "the plan does not find");
  FollowCommands(plan, Reachable(old));
}

void RecoveryRun::GiveUp(uint64_t cluster_id) {
  for (Host& host : cluster_.hosts()) {
    if (!HasHalted(host) || IdentityOf(host).cluster_id != cluster_id) continue;
    if (has_marker_) {
      SiteOf(host).given_up = true;
      host.process->node->ForgetCluster(cluster_id,
                                        [](const absl::Status& status) { KV_CHECK(status.ok()); });
    } else {
      Wipe(host);
    }
  }
  scheduler_.RunFor(100 * kMillisecond);  // The operator waits for the responses.
}

void RecoveryRun::Rejoin() {
  Await("all hosts to be voters of one cluster", [this] {
    Host* leader = Leader();
    if (leader == nullptr) return false;
    AddOrRemoveMember(*leader);
    return std::ranges::all_of(cluster_.hosts(), [&](const Host& host) {
      if (!RunsAsMember(host) || host.replica().cluster_id() != current_) return false;
      const raft::Members members = host.machine().members();
      return members == leader->core().members() && !members.IsJoint() &&
             members.IsVoter(host.id) && members.All().size() == cluster_.hosts().size() &&
             RecordOf(members, host.id)->peer_urls == std::vector{host.url} &&
             host.process->node->membership_status().warnings.empty();
    });
  });
}

// Takes one step: removes a member whose disk is lost, or else starts a blank disk.
void RecoveryRun::AddOrRemoveMember(Host& leader) {
  const raft::Members members = leader.core().members();
  const auto change = [&](raft::MemberTarget target) {
    leader.replica().ChangeMembers({.targets = {std::move(target)}, .from = members},
                                   absl::Seconds(1), [](const MembersResult&) {});
  };
  std::set<std::string> added;
  for (const MemberId id : members.All()) {
    if (lost_members_.contains(id))
      return change({.id = id, .role = raft::TargetRole::kRemoved, .record = {}});
    added.insert(RecordOf(members, id)->peer_urls[0]);
  }
  for (Host& host : cluster_.hosts()) {
    if (host.up() || members != leader.machine().members()) continue;
    host.joins = !cluster_.options().join;
    if (!host.joins || added.contains(host.url)) return cluster_.Start(host);
    MemberRecord record;
    record.peer_urls = {host.url};
    record.joins_as_voter = true;
    return change({.id = scheduler_.Draw() | 1,
                   .role = raft::TargetRole::kLearner,
                   .record = Encode(record)});
  }
}

void RecoveryRun::SwitchOff(Host& host) {
  if (host.up()) cluster_.LosePower(host);
}

void RecoveryRun::Wipe(Host& host) {
  SwitchOff(host);
  lost_members_.insert(host.id);
  cluster_.ReplaceDisk(host);
  host.refusal.clear();
  host.joins = false;
  SiteOf(host).cut_off = SiteOf(host).given_up = false;
}

void RecoveryRun::RestartExited() {
  for (Host& host : cluster_.hosts()) {
    if (host.up() || host.refusal.empty()) continue;
    const uint64_t successor = IdentityOf(host).superseded_by;
    if (successor == 0) FailRun(fmt::format("{} has exited: {}", host.name, host.refusal));
    if (!std::exchange(SiteOf(host).given_up, false)) {
      CheckIncludes(writes_[successor].inherited, OnDisk(host),
                    "without an operator, a disk gives up");
    }
    cluster_.options().join ? cluster_.Start(host) : Wipe(host);
  }
}

void RecoveryRun::Await(std::string_view what, const std::function<bool()>& happened) {
  for (const Time limit = scheduler_.now() + kOperatorTimeout; scheduler_.now() < limit;) {
    RestartExited();
    if (happened()) return;
    scheduler_.RunFor(500 * kMillisecond);
  }
  cluster_.Await(what, [] { return false; }, 0);  // Fails with the state of all hosts.
}

// The properties.

Host* RecoveryRun::Leader() {
  for (Host& host : cluster_.hosts()) {
    if (!RunsAsMember(host) || SiteOf(host).cut_off || host.replica().cluster_id() != current_)
      continue;
    if (host.core().status().established && host.machine().applied().index == host.core().commit())
      return &host;
  }
  return nullptr;
}

// Reads the disk directly, without the code under test.
RecoveryRun::Keys RecoveryRun::OnDisk(const Host& host) {
  const auto holds = [&host](Position position) {
    const std::optional<SimDisk::Held> held = host.disk->DurableEntry(position.index);
    return held && (held->base.index >= position.index || held->term == position.term);
  };
  const Writes& writes = writes_[IdentityOf(host).cluster_id];
  Keys keys = holds(cluster::kRestoredPosition) ? writes.inherited : Keys();
  for (const auto& [key, position] : writes.own) {
    if (holds(position)) keys.insert(key);
  }
  return keys;
}

RecoveryRun::Keys RecoveryRun::Reachable(uint64_t cluster_id) {
  Keys keys;
  for (const Host& host : cluster_.hosts()) {
    if (!SiteOf(host).cut_off && IdentityOf(host).cluster_id == cluster_id)
      keys.merge(OnDisk(host));
  }
  auto planner = backup::Planner::Open({&store_, cluster_id, {}}).value();
  if (store_is_away_ || planner.Chains().empty()) return keys;
  ScratchDisk scratch;
  backup::ReplayOptions options = scratch.ForReplay(cluster_);
  options.target.revision = planner.Chains().back().end.revision;
  keys.merge(Acknowledged(backup::Replay::Run(planner, options).value()->store()));
  return keys;
}

RecoveryRun::Keys RecoveryRun::Acknowledged(const KvStore& store) const {
  Keys keys;
  for (const Row& row : RowsIn(store)) {
    if (acknowledged_.contains(row.key)) keys.insert(row.key);
  }
  return keys;
}

void RecoveryRun::CheckHas(const Keys& wanted) {
  Await("a leader", [this] { return Leader() != nullptr; });
  CheckIncludes(Acknowledged(Leader()->store()), wanted, "the recovered cluster lacks");
}

}  // namespace kv::sim
