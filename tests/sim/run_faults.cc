// The faults of a random run, and the membership changes that its operators request from replicas.
#include <fmt/format.h>

#include <algorithm>
#include <set>
#include <utility>

#include "tests/sim/run.h"
#include "tests/unit/raft/describe.h"

namespace kv::sim {

using kv::Describe;

namespace {

constexpr size_t kMembersMax = 9;

}  // namespace

void Run::NextFault() {
  scheduler_.After(scheduler_.Draw(swarm_.between_faults), [this] {
    if (!faulty_) return;
    uint64_t total = 0;
    for (const uint64_t weight : swarm_.weights) total += weight;
    uint64_t drawn = scheduler_.Below(total);
    size_t fault = 0;
    while (drawn >= swarm_.weights[fault]) drawn -= swarm_.weights[fault++];
    ++faults_;
    Do(static_cast<Fault>(fault));
    NextFault();
  });
}

Host* Run::DrawUp() {
  Host& host = cluster_.hosts()[scheduler_.Below(cluster_.hosts().size())];
  return host.up() ? &host : nullptr;
}

Host* Run::DrawServing() {
  Host* host = DrawUp();
  return host != nullptr && host->serving() ? host : nullptr;
}

Host* Run::DrawVictim() {
  const bool any = scheduler_.Below(2) == 0;
  Host* leader = any ? nullptr : cluster_.Leader();
  return leader != nullptr ? leader : DrawServing();
}

void Run::RestartLater(Host& host) {
  const Time after = scheduler_.Draw({.least = 10 * kMillisecond,
                                      .spread = 2 * kSecond,
                                      .tail_permille = 100,
                                      .tail = 8 * kSecond});
  scheduler_.After(after, [this, number = host.number] {
    Host& down = cluster_.host(number);
    if (faulty_ && !down.up() && !down.retired) cluster_.Start(down);
  });
}

void Run::Do(Fault fault) {
  switch (fault) {
    case Fault::kCrash:
      return Down(/*power_lost=*/false);
    case Fault::kPowerLoss:
      return Down(/*power_lost=*/true);
    case Fault::kPowerLossOfAll:
      return LosePowerEverywhere();
    case Fault::kRestart:
      return StartSome();
    case Fault::kPause:
      return Pause();
    case Fault::kHoldLog:
      return HoldLoop();
    case Fault::kSlowDisk:
      return SlowDisk();
    case Fault::kStarve:
      return Starve();
    case Fault::kDieAhead:
      return DieAhead();
    case Fault::kClockRate:
      return ChangeClockRate();
    case Fault::kIsolate:
    case Fault::kCutOneWay:
    case Fault::kPartition:
    case Fault::kFlap:
    case Fault::kClog:
    case Fault::kSlowLink:
      return Cut(fault);
    case Fault::kReject:
      return Reject();
    case Fault::kHealWire:
      if (cluster_.tracing()) cluster_.Note(nullptr, "all links are healed");
      return cluster_.wire().Heal();
    case Fault::kFailSync:
      return FailSync();
    case Fault::kFullDisk:
      return FillDisk();
    case Fault::kRot:
      return Rot();
    case Fault::kWipe:
      return Wipe();
    case Fault::kAddMember:
      return AddMember();
    case Fault::kChangeMember:
      return ChangeMember();
    case Fault::kReplace:
      return Replace();
    case Fault::kTransfer:
      return HandOver();
    case Fault::kStop:
      return Stop();
    case Fault::kDieInstalling:
      cluster_.hosts()[scheduler_.Below(cluster_.hosts().size())].dies_installing = true;
      return;
    case Fault::kTransferToNewborn:
      return TransferToNewborn();
    case Fault::kLonelyWriter:
      return LeaveWriterAlone();
    case Fault::kAskMembers:
      return AskMembers();
    case Fault::kQuota:
      return SetQuota();
    case Fault::kBurstOfReads:
      return BurstOfReads();
  }
}

void Run::Down(bool power_lost) {
  Host* host = DrawVictim();
  if (host == nullptr) return;
  const Index last = host->serving() ? host->core().log().last_index() : 0;
  bool alone = host->serving() && host->machine().members().IsSoleVoter(host->id);
  power_lost ? cluster_.LosePower(*host) : cluster_.Crash(*host);
  if (last > 0 && !swarm_.cluster.real_rocksdb && !old_disks_.contains(host->number)) {
    for (const std::string& bytes : host->disk->DurableConfigurations()) {
      const std::optional<raft::Members> members = raft::DecodeMembers(bytes);
      alone = alone || (members && members->IsSoleVoter(host->id));
    }
    old_disks_[host->number] = {.last = last, .alone = alone, .disk = host->disk->Copy()};
  }
  if (scheduler_.Below(3) > 0) RestartLater(*host);
}

void Run::LosePowerEverywhere() {
  for (Host& host : cluster_.hosts()) {
    if (host.retired) continue;
    cluster_.LosePower(host);
    RestartLater(host);
  }
}

void Run::StartSome() {
  for (Host& host : cluster_.hosts()) {
    if (!host.up() && !host.retired && scheduler_.Below(2) == 0) cluster_.Start(host);
  }
}

void Run::Pause() {
  Host* host = DrawVictim();
  if (host == nullptr || host->process->runtime->paused()) return;
  host->process->runtime->Pause();
  if (cluster_.tracing()) cluster_.Note(host, "is paused");
  const Time span = scheduler_.Draw(
      {.least = 0, .spread = 3 * kSecond, .tail_permille = 100, .tail = 8 * kSecond});
  scheduler_.After(span, [this, number = host->number, life = host->process->number] {
    Host& paused = cluster_.host(number);
    if (paused.up() && paused.process->number == life) paused.process->runtime->Continue();
  });
}

void Run::HoldLoop() {
  Host* host = DrawVictim();
  if (host == nullptr) return;
  const auto kind = scheduler_.Below(4) == 0 ? LoopKind::kApply : LoopKind::kLog;
  host->process->runtime->Hold(kind);
  if (cluster_.tracing()) cluster_.Note(host, "has a hanging disk");
  const Time span = scheduler_.Draw({.least = kMillisecond, .spread = 4 * kSecond});
  const bool then_dies = scheduler_.Below(4) == 0;
  scheduler_.After(span,
                   [this, then_dies, kind, number = host->number, life = host->process->number] {
                     Host& held = cluster_.host(number);
                     if (!held.up() || held.process->number != life) return;
                     if (then_dies) {
                       cluster_.LosePower(held);
                       RestartLater(held);
                     } else {
                       held.process->runtime->Release(kind);
                     }
                   });
}

void Run::SlowDisk() {
  Host* host = DrawVictim();
  if (host == nullptr) return;
  Delay& delay = host->process->runtime->delay(LoopKind::kLog);
  const bool was_fast = delay.spread < 20 * kMillisecond;
  delay.spread = was_fast ? 200 * kMillisecond : kMillisecond;
  if (was_fast) delay.at_once_permille = 0;
  if (cluster_.tracing()) cluster_.Note(host, was_fast ? "has a slow disk" : "has a fast disk");
}

void Run::Starve() {
  Host* host = DrawVictim();
  if (host == nullptr || host->process->starved) return;
  if (cluster_.tracing()) cluster_.Note(host, "is starved");
  const Time waits = scheduler_.Draw({.least = 50 * kMillisecond, .spread = 400 * kMillisecond});
  cluster_.Starve(*host, waits, 20 * kMillisecond);
  const Time span = static_cast<Time>(1 + scheduler_.Below(12)) * kSecond;
  cluster_.AfterIfAlive(*host, span, [](Host& same) { same.process->starved = false; });
}

// The log of a member hangs while the cluster commits. Then its state reaches the disk, as it does
// when a memtable is full, and the member dies.
void Run::DieAhead() {
  Host* host = DrawVictim();
  if (host == nullptr) return;
  host->process->runtime->Hold(LoopKind::kLog);
  if (cluster_.tracing()) cluster_.Note(host, "has a hanging log");
  const Time span = scheduler_.Draw({.least = 20 * kMillisecond,
                                     .spread = 500 * kMillisecond,
                                     .tail_permille = 300,
                                     .tail = 4 * kSecond});
  cluster_.AfterIfAlive(*host, span, [this](Host& same) {
    if (!faulty_) return;
    if (cluster_.tracing()) cluster_.Note(&same, "flushes its state");
    if (!same.disk->full() && !same.process->stopping) same.machine().Flush().IgnoreError();
    const uint64_t how = scheduler_.Below(8);
    if (how == 0) return LosePowerEverywhere();
    how < 4 ? cluster_.Crash(same) : cluster_.LosePower(same);
    RestartLater(same);
  });
}

// Restarts the founders with the new release, one after the other.
void Run::Upgrade() {
  const auto old =
      std::ranges::find(cluster_.hosts(), kMaxClusterVersion, &Host::max_cluster_version);
  if (!faulty_ || old == cluster_.hosts().end()) return;
  if (cluster_.tracing()) cluster_.Note(&*old, "is upgraded");
  old->max_cluster_version = 0;
  if (old->up()) {
    cluster_.Crash(*old);
    cluster_.Start(*old);
  }
  scheduler_.After(300 * kMillisecond, [this] { Upgrade(); });
}

void Run::ChangeClockRate() {
  Host* host = DrawServing();
  if (host == nullptr) return;
  host->process->runtime->SetClockRate(800 + static_cast<int64_t>(scheduler_.Below(451)));
}

void Run::FailSync() {
  Host* host = DrawVictim();
  if (host == nullptr) return;
  const bool unheard = scheduler_.Below(2) == 0;
  host->disk->FailNextSync(unheard ? SyncFault::kUnheard : SyncFault::kLost);
  if (cluster_.tracing()) cluster_.Note(host, "will fail its next sync");
  RestartLater(*host);
}

void Run::FillDisk() {
  Host* host = DrawVictim();
  if (host == nullptr) return;
  host->disk->SetFull(true);
  if (cluster_.tracing()) cluster_.Note(host, "has a full disk");
  const Time span = scheduler_.Draw({.least = 100 * kMillisecond, .spread = 4 * kSecond});
  scheduler_.After(span, [this, number = host->number] {
    Host& full = cluster_.host(number);
    full.disk->SetFull(false);
    RestartLater(full);
  });
}

void Run::Rot() {
  Host& host = cluster_.hosts()[scheduler_.Below(cluster_.hosts().size())];
  if (host.rotten || host.retired || !MayLose(host)) return;
  if (!host.disk->RotLog()) return;
  host.rotten = true;
  if (cluster_.tracing()) cluster_.Note(&host, "gets a damaged log");
  if (host.up()) cluster_.Crash(host);
}

void Run::HandOver() {
  Host* host = DrawVictim();
  Host* to = DrawServing();
  if (host == nullptr || to == nullptr) return;
  if (cluster_.tracing()) cluster_.Note(host, "must transfer leadership to " + to->name);
  host->replica().TransferLeadership(to->id, absl::Seconds(3), [](ReplicaError) {});
}

void Run::Stop() {
  Host* host = DrawVictim();
  if (host == nullptr) return;
  const Time drain = scheduler_.Draw({.least = 0, .spread = 2 * kSecond});
  cluster_.Stop(*host, absl::Nanoseconds(drain));
  RestartLater(*host);
}

// Transfers leadership to a follower that has just restarted and not yet heard from its leader.
void Run::TransferToNewborn() {
  Host* leader = cluster_.Leader();
  Host* host = DrawServing();
  if (leader == nullptr || host == nullptr || host == leader) return;
  cluster_.Crash(*host);
  cluster_.Start(*host);
  TransferOnce(*host, 300);
}

void Run::TransferOnce(const Host& newborn, int tries) {
  Host* leader = cluster_.Leader();
  if (leader == nullptr || tries == 0) return;
  if (newborn.serving()) {
    if (cluster_.tracing()) cluster_.Note(leader, "must transfer leadership to " + newborn.name);
    leader->replica().TransferLeadership(newborn.id, absl::Seconds(3), [](ReplicaError) {});
    return;
  }
  scheduler_.After(200 * kMicrosecond, [this, number = newborn.number, tries] {
    TransferOnce(cluster_.host(number), tries - 1);
  });
}

// Isolates the leader while its disk hangs, and sends it writes and a membership change. The next
// leader overwrites them with entries or with a snapshot, before or after the disk recovers.
void Run::LeaveWriterAlone() {
  Host* leader = cluster_.Leader();
  if (leader == nullptr) return;
  cluster_.Isolate(*leader);
  leader->process->runtime->Hold(LoopKind::kLog);
  if (cluster_.tracing()) cluster_.Note(leader, "is isolated with a hanging disk");
  // The change only adds a client URL. It must not move any vote.
  raft::MemberChange change;
  change.from = leader->core().members();
  if (change.from->IsVoter(leader->id)) {
    std::optional<MemberRecord> record = DecodeMemberRecord(change.from->records.at(leader->id));
    record->client_urls.emplace_back("http://elsewhere:2379");
    change.targets.push_back(
        {.id = leader->id, .role = raft::TargetRole::kVoter, .record = Encode(*record)});
    leader->replica().ChangeMembers(std::move(change), absl::Seconds(3), [](MembersResult) {});
  }
  const Time timeout = cluster_.election_timeout();
  const Time apart = scheduler_.Draw({.least = 2 * timeout, .spread = 4 * timeout});
  const Time hangs = scheduler_.Draw({.least = 0, .spread = 2 * timeout});
  for (int i = 0; i < 4; ++i) {
    const Time when = scheduler_.Draw({.least = 0, .spread = timeout});
    cluster_.AfterIfAlive(*leader, when, [this](Host& host) {
      if (!host.serving()) return;
      history_.Issue(host, {.kind = Kind::kPut, .key = "lonely", .value = "l"}, absl::Seconds(8));
    });
  }
  cluster_.AfterIfAlive(*leader, apart, [this](Host&) { cluster_.wire().Heal(); });
  cluster_.AfterIfAlive(*leader, apart + hangs,
                        [](Host& host) { host.process->runtime->Release(LoopKind::kLog); });
}

// A firewall makes a living member look dead to most or all others.
void Run::Reject() {
  Host* victim = DrawVictim();
  if (victim == nullptr) return;
  for (const Host& other : cluster_.hosts()) {
    if (other.url == victim->url || scheduler_.Below(4) == 0) continue;
    if (cluster_.tracing()) cluster_.Note(victim, "rejects connections with " + other.name);
    cluster_.wire().Reject(victim->url, other.url);
  }
  // There may be two leaders now, too briefly for the other clients to find a stale read.
  for (Time after = 0; after < kSecond; after += 30 * kMillisecond) {
    scheduler_.After(after, [this, victim] {
      Host* next = cluster_.Leader();
      if (!faulty_ || next == nullptr || next == victim) return;
      if (!victim->serving() || !victim->replica().leading()) return;
      const std::string value = std::to_string(scheduler_.now());
      history_.Issue(*next, {.kind = Kind::kPut, .key = "rejected", .value = value},
                     absl::Seconds(1));
      history_.Issue(*victim, {.kind = Kind::kRange, .key = "rejected"}, absl::Seconds(1));
    });
  }
}

void Run::Cut(Fault fault) {
  std::deque<Host>& hosts = cluster_.hosts();
  Host* victim = DrawVictim();
  if (victim == nullptr || hosts.size() < 2) return;
  const Host& other = hosts[scheduler_.Below(hosts.size())];
  Wire& wire = cluster_.wire();
  if (cluster_.tracing()) {
    cluster_.Note(victim,
                  fmt::format("gets link fault {} with {}", static_cast<int>(fault), other.name));
  }
  switch (fault) {
    case Fault::kIsolate:
      cluster_.Isolate(*victim);
      return;
    case Fault::kCutOneWay: {
      const bool out = scheduler_.Below(2) == 0;
      const bool all = scheduler_.Below(3) == 0;
      for (const Host& each : hosts) {
        if (!all && &each != &other) continue;
        out ? wire.Cut(victim->url, each.url) : wire.Cut(each.url, victim->url);
      }
      return;
    }
    case Fault::kPartition: {
      const uint64_t sides = scheduler_.Draw();
      for (const Host& a : hosts) {
        for (const Host& b : hosts) {
          if ((sides >> a.number & 1) != (sides >> b.number & 1)) wire.Cut(a.url, b.url);
        }
      }
      return;
    }
    case Fault::kFlap: {
      const uint64_t times = 4 + scheduler_.Below(20);
      Time at = 0;
      for (uint64_t i = 0; i < times; ++i) {
        at += scheduler_.Draw({.least = kMillisecond, .spread = 200 * kMillisecond});
        scheduler_.After(at, [this, i, a = victim->url, b = other.url] {
          if (!faulty_) return;
          i % 2 == 0 ? cluster_.wire().Cut(a, b) : cluster_.wire().Join(a, b);
        });
      }
      return;
    }
    case Fault::kClog: {
      const Time until =
          scheduler_.now() + scheduler_.Draw({.least = kMillisecond, .spread = 3 * kSecond});
      wire.Clog(victim->url, other.url, until);
      return;
    }
    case Fault::kSlowLink: {
      const Time extra = scheduler_.Draw({.least = kMillisecond, .spread = 300 * kMillisecond});
      wire.Slow(victim->url, other.url, extra);
      return;
    }
    default:
      return;
  }
}

// Whether the change is safe to request: no other change is pending, and the result keeps a quorum
// of intact disks, whichever of the configurations that may be in force it is applied to.
bool Run::KeepsQuorum(const raft::MemberChange& change) {
  if (scheduler_.now() < changing_until_) return false;
  std::vector<raft::Members> from = {cluster_.invariants().committed_members()};
  for (const Host& host : cluster_.hosts()) {
    if (host.retired || host.rotten) continue;
    if (host.serving()) from.push_back(host.core().members());
    for (const std::string& bytes : host.disk->DurableConfigurations()) {
      if (auto members = raft::DecodeMembers(bytes)) from.push_back(*std::move(members));
    }
  }
  const auto whole = [this](MemberId id) {
    const Host* host = cluster_.HostOf(id);
    return host != nullptr && !host->rotten && !host->retired;
  };
  bool first = true;
  for (const raft::Members& members : from) {
    const raft::ChangeOutcome outcome =
        raft::PlanChange(members.IsJoint() ? raft::LeaveJoint(members) : members, change);
    if (outcome.refusal != raft::ChangeRefusal::kNone) {
      if (std::exchange(first, false)) return false;
      continue;
    }
    first = false;
    const raft::Members next =
        outcome.next.IsJoint() ? raft::LeaveJoint(outcome.next) : outcome.next;
    if (next.voters.size() > 7 || next.All().size() > kMembersMax) return false;
    if (!raft::IsQuorum(next, whole)) return false;
  }
  return true;
}

// Whether the disk may be lost. Not while a pending membership change could count on it.
bool Run::MayLose(const Host& host) {
  return scheduler_.now() >= changing_until_ && cluster_.SurvivesWithout({&host});
}

void Run::Change(raft::MemberChange change, const std::function<void(const MembersResult&)>& done) {
  Host* host = DrawServing();
  if (host == nullptr) return;
  if (cluster_.tracing()) {
    std::string text;
    for (const raft::MemberTarget& target : change.targets) {
      text += fmt::format(" {:x} {}", target.id, static_cast<int>(target.role));
    }
    cluster_.Note(host, "gets a membership change:" + text);
  }
  changing_until_ = scheduler_.now() + 3 * kChangeDeadline;
  host->replica().ChangeMembers(
      std::move(change), absl::Nanoseconds(kChangeDeadline),
      [this, done, number = ++changes_](const MembersResult& result) {
        // After an unknown outcome the change may still take effect until its time is over.
        if (number == changes_ && result.error != ReplicaError::kUnknown) changing_until_ = 0;
        if (cluster_.tracing()) {
          cluster_.Note(nullptr, fmt::format("the membership change: {} {}", Describe(result.error),
                                             raft::Describe(result.refusal)));
        }
        if (done) done(result);
      });
}

void Run::AddMember() {
  if (cluster_.hosts().size() >= kHostsMax) return;
  Host* any = DrawServing();
  if (any == nullptr || any->machine().members().voters.empty()) return;
  Host& host = cluster_.AddHost();
  cluster_.MakeMember(host);
  cluster_.Start(host);
  const bool as_voter = scheduler_.Below(4) == 0;
  raft::MemberChange change;
  change.targets.push_back(
      cluster_.TargetFor(host, as_voter ? raft::TargetRole::kVoter : raft::TargetRole::kLearner));
  // One more learner never affects the quorum.
  if (as_voter && !KeepsQuorum(change)) return;
  Change(std::move(change), {});
}

void Run::ChangeMember() {
  Host* leader = cluster_.Leader();
  if (leader == nullptr) return;
  const raft::Members& members = leader->core().members();
  const std::vector<MemberId> all = members.All();
  raft::MemberChange change;
  const uint64_t count = 1 + scheduler_.Below(3);
  std::set<MemberId> named;
  for (uint64_t i = 0; i < count; ++i) {
    const MemberId id = all[scheduler_.Below(all.size())];
    if (!named.insert(id).second) continue;
    const uint64_t role = scheduler_.Below(4);
    raft::MemberTarget target{.id = id, .role = raft::TargetRole::kVoter, .record = {}};
    if (role == 0) target.role = raft::TargetRole::kRemoved;
    if (role == 1) target.role = raft::TargetRole::kLearner;
    // Do not promote a member that is down: the quorum would count on it.
    const Host* host = cluster_.HostOf(id);
    if (target.role == raft::TargetRole::kVoter && (host == nullptr || !host->serving())) continue;
    change.targets.push_back(target);
  }
  if (change.targets.empty() || !KeepsQuorum(change)) return;
  Change(std::move(change), {});
}

// Replaces a voter by a new member in a single change.
void Run::Replace() {
  if (cluster_.hosts().size() >= kHostsMax) return;
  Host* leader = cluster_.Leader();
  if (leader == nullptr) return;
  const std::vector<MemberId>& voters = leader->core().members().voters;
  const MemberId leaves = voters[scheduler_.Below(voters.size())];
  Host& host = cluster_.AddHost();
  cluster_.MakeMember(host);
  cluster_.Start(host);
  raft::MemberChange change;
  change.targets.push_back({.id = leaves, .role = raft::TargetRole::kRemoved, .record = {}});
  change.targets.push_back(cluster_.TargetFor(host, raft::TargetRole::kVoter));
  if (!KeepsQuorum(change)) return;
  Change(std::move(change), {});
}

// Loses a disk. A new member with an empty disk takes over the address, and the old member
// is removed.
void Run::Wipe() {
  if (cluster_.hosts().size() >= kHostsMax) return;
  Host* victim = DrawVictim();
  if (victim == nullptr || !MayLose(*victim)) return;
  if (cluster_.tracing()) cluster_.Note(victim, "loses its disk");
  cluster_.LosePower(*victim);
  victim->retired = true;
  Host* any = nullptr;
  for (Host& host : cluster_.hosts()) {
    if (host.serving()) any = &host;
  }
  if (any == nullptr) return;
  Host& host = cluster_.AddHost(victim);
  cluster_.MakeMember(host);
  cluster_.Start(host);
  raft::MemberChange change;
  change.targets.push_back({.id = victim->id, .role = raft::TargetRole::kRemoved, .record = {}});
  change.targets.push_back(cluster_.TargetFor(host, raft::TargetRole::kLearner));
  if (!KeepsQuorum(change)) return;
  Change(std::move(change), {});
}

}  // namespace kv::sim
