#include "tests/sim/run.h"

#include <fmt/format.h>

#include <algorithm>
#include <utility>

#include "base/check.h"
#include "base/status.h"
#include "proto/etcd/rpc.pb.h"
#include "server/replica/forward.h"
#include "tests/sim/native.h"

namespace kv::sim {

using kv::Describe;

namespace {

// Heartbeats of a dead leader can arrive up to 5 s late, and a stopped member restarts within 2 s.
constexpr Time kSettled = 7 * kSecond;
constexpr Time kDecided = 60 * kSecond;  // Longer than every client's deadline.

}  // namespace

Run::Run(const Swarm& swarm)
    : swarm_(swarm),
      cluster_(swarm.cluster),
      scheduler_(cluster_.scheduler()),
      history_(&cluster_),
      retriers_(&cluster_, &history_, swarm.retries.value_or(RetryOptions())),
      workload_(&cluster_, &history_, swarm.workload, swarm.retries ? &retriers_ : nullptr),
      watchers_(&cluster_, swarm.watchers),
      operators_(&cluster_),
      lockers_(&cluster_, &history_),
      tenants_(&cluster_) {
  if (!swarm.backups) return;
  backups_ = std::make_unique<Backups>(&cluster_, &history_.operations(), *swarm.backups);
}

RunResult ResultOf(Cluster& cluster, const History& history, uint64_t faults) {
  Scheduler& scheduler = cluster.scheduler();
  scheduler.Note(history.answered());
  scheduler.Note(cluster.invariants().last_committed());
  return {.digest = scheduler.digest(),
          .virtual_time = scheduler.now(),
          .operations = history.answered(),
          .events = scheduler.events(),
          .faults = faults};
}

bool HasPreferredLeader(Cluster& cluster) {
  const Host* leader = cluster.Leader();
  return leader != nullptr && std::ranges::none_of(cluster.hosts(), [leader](const Host& host) {
           return host.serving() && host.process->priority > leader->process->priority &&
                  leader->core().members().IsVoter(host.id);
         });
}

RunResult Run::Execute() {
  for (Host& host : cluster_.hosts()) {
    if (swarm_.upgrade_after) host.max_cluster_version = kMaxClusterVersion;
  }
  // No network faults while the cluster is founded: slots_test.cc and tests/unit/member/cluster
  // test that.
  const WireOptions wild = cluster_.wire().options();
  cluster_.wire().Calm();
  cluster_.Found();
  if (swarm_.tenants) tenants_.Start(swarm_.workload.native);
  cluster_.wire().options() = wild;
  workload_.Start();
  watchers_.Start();
  lockers_.Start(swarm_.lockers);
  if (swarm_.hoarder) Hoard();
  if (swarm_.upgrade_after) scheduler_.After(*swarm_.upgrade_after, [this] { Upgrade(); });
  NextFault();
  if (backups_) return ExecuteWithBackups();
  scheduler_.RunFor(swarm_.faults_for);
  Heal();
  CheckProgress();
  CheckRetriesEnd();
  CheckQuota();
  CheckMemberCalls();
  CheckOldDisks();
  CheckLeasesEnd();
  AwaitPreferredLeader();
  CheckRest();
  CheckMemoryIsFreed();
  CheckReads();
  const Model model = CheckContents();
  CheckWatchers(model);
  if (const auto fault = lockers_.Check(model)) FailRun(*fault);
  if (const auto fault = tenants_.Check()) FailRun(*fault);
  CheckRottenState();
  return ResultOf(cluster_, history_, faults_);
}

// Leaves out the last steps of other runs, which take long and do not concern the backup.
RunResult Run::ExecuteWithBackups() {
  const auto start_fallen = [this] { StartFallen(); };
  backups_->Start();
  scheduler_.RunFor(swarm_.faults_for);
  Heal();
  backups_->Heal();
  backups_->checker().RestoreSomePoint();
  CheckProgress();
  backups_->AwaitVerified(start_fallen);
  backups_->checker().RestoreAllEnds();
  if (swarm_.backups->ends_idle) {
    CheckLeasesEnd();
    backups_->CheckIdle(start_fallen);
  }
  backups_->checker().RestoreSomePoint();
  backups_->checker().CompareWithLog();
  CheckContents();
  backups_->CheckTampering();
  return ResultOf(cluster_, history_, faults_);
}

// Whether the member may be about to become a voter. Such a member must not die, because the quorum
// may already count on it.
bool Run::GetsVote(const Host& host) {
  const auto record = RecordOf(cluster_.invariants().committed_members(), host.id);
  return (record && record->joins_as_voter) || (host.joins && !host.serving());
}

// Ends all faults. Some hosts stay dead: a random set that every configuration in force can lose.
void Run::Heal() {
  faulty_ = false;
  if (cluster_.tracing()) cluster_.Note(nullptr, "the faults end");
  // First resume everything and let pending requests finish. Otherwise a membership change could
  // take effect later and count on members that are about to die.
  for (Host& host : cluster_.hosts()) {
    if (host.disk->full()) host.disk->SetFull(false);
    host.disk->FailNextSync(SyncFault::kNone);
    host.disk_bytes = 0;
    if (!host.up()) continue;
    if (host.serving()) cluster_.SetQuota(host, 0);
    SimRuntime& runtime = *host.process->runtime;
    host.process->starved = false;
    runtime.SetClockRate(1000);
    if (runtime.paused()) runtime.Continue();
    for (const LoopKind kind : {LoopKind::kLog, LoopKind::kApply}) {
      if (runtime.held(kind)) runtime.Release(kind);
    }
  }
  cluster_.CalmLoops();
  scheduler_.RunFor(kChangeDeadline + 2 * kSecond);
  cluster_.wire().Calm();
  std::vector<const Host*> dead;
  for (Host& host : cluster_.hosts()) {
    // With RocksDB the log of a stopped member cannot be read for its members, so none dies.
    if (host.retired || host.rotten || swarm_.cluster.real_rocksdb) continue;
    if (GetsVote(host)) continue;
    dead.push_back(&host);
    if (scheduler_.Below(2) > 0 || !cluster_.SurvivesWithout(dead)) dead.pop_back();
  }
  for (Host& host : cluster_.hosts()) {
    if (host.retired || host.rotten) continue;
    if (std::find(dead.begin(), dead.end(), &host) != dead.end()) {
      if (host.up()) cluster_.LosePower(host);
      continue;
    }
    if (!host.up()) cluster_.Start(host);
  }
  for (const Host* host : dead) {
    cluster_.host(host->number).retired = true;
    dead_.insert(host->number);
  }
}

// Restarts hosts that have gone down since, for example by a stop or a failed sync under way.
void Run::StartFallen() {
  for (Host& host : cluster_.hosts()) {
    if (!host.up() && !host.retired && !host.rotten) cluster_.Start(host);
  }
}

void Run::CheckProgress() {
  const Time timeout = cluster_.election_timeout();
  // A new leader must commit an entry of its term, which may need a follower that is far behind.
  cluster_.AwaitCaughtUp(
      "a leader after the faults stopped",
      [&] {
        StartFallen();
        return cluster_.Leader() != nullptr;
      },
      10 * timeout + kSettled);
  workload_.Stop();
  retriers_.Stop();
  lockers_.Stop();
  tenants_.Stop();
  cluster_.Await(
      "a response to every request",
      [&] {
        StartFallen();
        return history_.open() == 0;
      },
      kDecided);
  // The cluster accepts new requests. An alarm whose request has failed may still be committed, and
  // then refuses the write.
  for (int tries = 0; tries < 5; ++tries) {
    LiftAlarms();
    OperationId probe = 0;
    cluster_.AwaitCaughtUp(
        "a write to succeed",
        [&] {
          StartFallen();
          if (probe != 0 && !history_.operation(probe).returned) return false;
          if (probe != 0 && history_.operation(probe).outcome == Outcome::kAnswered) return true;
          Host* leader = cluster_.Leader();
          if (leader == nullptr) return false;
          probe = history_.Issue(*leader, {.kind = Kind::kPut, .key = "probe", .value = "p"},
                                 absl::Nanoseconds(20 * timeout));
          return false;
        },
        100 * timeout);
    if (history_.operation(probe).answer.refusal == Refusal::kNone) return;
  }
  FailRun("the cluster refuses writes after the faults stopped");
}

// Lets all delayed messages arrive. After that, the latest write of each session must get a final
// result, which is the same as before if it had one, unless the session was evicted.
void Run::CheckRetriesEnd() {
  if (!swarm_.retries) return;
  const auto idle = [this] {
    StartFallen();
    return retriers_.idle();
  };
  for (int tries = 0; tries < 20; ++tries) {
    cluster_.Await("all attempts to end", idle, 2 * swarm_.retries->late_max + kDecided);
    LiftAlarms();
    if (!retriers_.ConfirmLatestWrites(cluster_.AwaitLeader())) return;
  }
  FailRun("a retried write gets no final result after the faults stopped");
}

void Run::AwaitPreferredLeader() {
  cluster_.AwaitCaughtUp(
      "the voter with the highest priority to become leader",
      [this] {
        StartFallen();
        return HasPreferredLeader(cluster_);
      },
      kPreferredLeaderTimeout);
}

// Restarts dead members with an old copy of their disk. If all serving members know that the member
// had acknowledged more, they must refuse it. It may also learn that it was removed meanwhile.
void Run::CheckOldDisks() {
  for (auto& [number, old] : old_disks_) {
    Host& host = cluster_.host(number);
    const bool known = std::ranges::all_of(cluster_.hosts(), [&](Host& other) {
      if (!other.serving()) return true;
      return AcknowledgedIndex(*other.store().maintenance(), host.id) > old.last;
    });
    if (!dead_.contains(number) || !known || old.alone) continue;
    host.retired = false;
    cluster_.PutBack(host, std::move(old.disk));
    cluster_.Start(host);
    cluster_.Await(
        "an old disk to be detected",
        [&host] {
          return host.refusal.find("is missing acknowledged writes") != std::string::npos ||
                 host.refusal.find("was removed") != std::string::npos;
        },
        60 * kSecond);
  }
}

// Clears the alarms that clients have raised.
void Run::LiftAlarms() {
  OperationId asked = 0;
  cluster_.Await(
      "the alarms to be cleared",
      [&] {
        StartFallen();
        Host* leader = cluster_.Leader();
        if (leader == nullptr || (asked != 0 && !history_.operation(asked).returned)) return false;
        if (leader->machine().applied().index < cluster_.invariants().last_committed())
          return false;
        const auto alarms = leader->store().maintenance()->alarms();
        if (alarms.empty()) return true;
        Request request{.kind = Kind::kAlarm};
        request.alarm = {.type = static_cast<Alarm::Type>(alarms[0].type()),
                         .member = alarms[0].member_id()};
        request.lifts = true;
        asked = history_.Issue(*leader, std::move(request), absl::Seconds(5));
        return false;
      },
      60 * kSecond);
}

// No client renews its lease any more. Each must end one percent after its TTL at the latest, and
// an election timeout later if the leader is new.
void Run::CheckLeasesEnd() {
  constexpr Time kLongest = 20 * kSecond;
  // Each new leader restarts the countdown, and leadership may still climb through the priorities.
  size_t restarts_left = cluster_.hosts().size();
  Host* timed = cluster_.Leader();
  for (bool ended = false; !ended; --restarts_left) {
    cluster_.Await(
        "every lease to end",
        [&] {
          StartFallen();
          Host* leader = cluster_.Leader();
          if (leader == nullptr) return false;
          ended = leader->store().mvcc()->lease_count() == 0;
          return ended || (restarts_left > 0 && std::exchange(timed, leader) != leader);
        },
        kLongest + kLongest / 100 + 10 * cluster_.election_timeout() + 10 * kSecond);
  }
}

void Run::CheckWatchers(const Model& model) {
  watchers_.Calm();
  cluster_.Await(
      "the watchers to receive all events",
      [&] {
        StartFallen();
        return watchers_.AreCurrent(model.events());
      },
      60 * kSecond);
  if (const auto fault = watchers_.Check(model.events(), model.compactions())) FailRun(*fault);
}

// All members must agree, with empty queues, and then send few messages.
void Run::CheckRest() {
  const Time timeout = cluster_.election_timeout();
  const auto agree = [this] {
    Host* leader = cluster_.Leader();
    if (leader == nullptr) return false;
    const raft::Core& core = leader->core();
    if (core.members().IsJoint() || core.commit() != core.log().last_index()) return false;
    for (const MemberId id : core.members().All()) {
      Host* host = cluster_.HostOf(id);
      if (host == nullptr || !host->serving()) {
        if (host == nullptr || host->retired || host->rotten) continue;
        if (!host->up()) cluster_.Start(*host);
        return false;
      }
      if (host->machine().applied().index != core.commit()) return false;
      const ReplicaStatus status = host->replica().Status();
      if (status.proposals_pending != 0 || status.inflight_bytes != 0) return false;
    }
    for (const raft::FollowerStatus& follower : core.Followers()) {
      const Host* host = cluster_.HostOf(follower.id);
      const bool there = host != nullptr && host->serving();
      if (there && follower.in_flight != 0) return false;
    }
    return true;
  };
  cluster_.AwaitCaughtUp("the members to agree and become idle", agree,
                         100 * timeout + 30 * kSecond);

  // Let messages that are still in transit arrive first.
  scheduler_.RunFor(10 * timeout);
  const uint64_t before = cluster_.wire().messages();
  const auto sent_before = cluster_.invariants().sent();
  const auto led = [this] { return cluster_.Leader() != nullptr; };
  if (!led()) FailRun("an idle cluster lost its leader");
  const uint64_t members = cluster_.Leader()->core().members().All().size();
  const Term term = cluster_.Leader()->core().term();
  scheduler_.RunFor(20 * timeout);
  if (!led() || cluster_.Leader()->core().term() != term) {
    FailRun("the leadership of an idle cluster does not come to rest");
  }
  const uint64_t ticks = 20 * static_cast<uint64_t>(cluster_.options().raft.election_ticks);
  uint64_t others = 0;  // Removed members that nobody has told keep sending vote requests.
  for (const Host& host : cluster_.hosts()) {
    if (host.up()) ++others;
  }
  // Once a second, each member asks each other member for its vitals.
  const uint64_t health_stats =
      others * (members - 1) * static_cast<uint64_t>(20 * timeout / kSecond);
  const uint64_t most = 100 + ticks * 4 * (members + others) + health_stats;
  if (cluster_.wire().messages() - before <= most) return;
  std::string kinds;
  const auto& sent = cluster_.invariants().sent();
  for (size_t kind = 0; kind < sent.size(); ++kind) {
    kinds += fmt::format(" {}", sent[kind] - sent_before[kind]);
  }
  FailRun(fmt::format("an idle cluster sent {} messages in {} ms, expected at most {}; by kind:{}",
                      cluster_.wire().messages() - before, 20 * timeout / kMillisecond, most,
                      kinds));
}

// In an idle cluster, every voter and standby must answer a linearizable read at the first attempt.
void Run::CheckReads() {
  for (const MemberId id : cluster_.AwaitLeader().core().members().All()) {
    Host* host = cluster_.HostOf(id);
    if (host == nullptr || !host->serving()) continue;
    const bool learner =
        host->machine().members().IsLearner(id) && !IsStandby(host->machine().members(), id);
    const OperationId read = history_.Issue(
        *host, {.kind = Kind::kRange, .key = "probe", .serializable = learner}, absl::Seconds(5));
    if (AwaitResponse(read).outcome != Outcome::kAnswered) {
      FailRun(host->name + " does not answer a read although the cluster is idle");
    }
  }
}

// Checks all histories, and that every member has the keys that the log produces.
Model Run::CheckContents() {
  std::vector<CommittedCommand> committed = cluster_.invariants().Log();
  if (swarm_.workload.native) AddExpiredKeys(cluster_, committed);
  const Operations& history = history_.operations();
  if (const auto fault = CheckMemberOperations(
          operators_.operations(), cluster_.invariants().Configurations(), swarm_.members_by_api)) {
    FailRun(*fault);
  }
  if (const auto fault = CheckHistory(history, committed)) FailRun(*fault);
  if (const auto fault =
          CheckLeases(history, committed, history_.renewals(), scheduler_.fastest_clock())) {
    FailRun(*fault);
  }
  Model model = Replayed(history, committed);
  const std::vector<Row> rows = model.Rows();
  for (const Row& row : rows) {
    // CheckLeasesEnd has waited for longer than every TTL.
    if (row.lease == kTtlLease) FailRun(row.key + " has outlived its TTL");
  }
  Host* leader = cluster_.AwaitLeader().up() ? cluster_.Leader() : nullptr;
  std::optional<uint32_t> hash;
  for (const MemberId id : leader->core().members().All()) {
    Host* host = cluster_.HostOf(id);
    if (host == nullptr || !host->serving()) continue;
    if (host->store().applied_state().revision != model.revision()) {
      if (host->machine().applied().index < cluster_.invariants().last_committed()) continue;
      FailRun(fmt::format("{} has revision {} at the end instead of {}", host->name,
                          host->store().applied_state().revision, model.revision()));
    }
    if (RowsIn(host->store()) != rows)
      FailRun(host->name + " has other keys than the log produces");
    const auto hashed = host->store().Latest().Hash();
    KV_CHECK(hashed.ok(), Describe(hashed.status()));
    if (!hash) hash = *hashed;
    if (*hash != *hashed) FailRun(host->name + " has a different hash of its history");
  }
  return model;
}

}  // namespace kv::sim
