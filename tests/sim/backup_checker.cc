#include "tests/sim/backup_checker.h"

#include <fmt/format.h>

#include <algorithm>

#include "base/check.h"
#include "proto/kvd/v1/admin.pb.h"
#include "server/ops/backup/uploader.h"

namespace kv::sim {
namespace {

template <typename Value>
Value OrFailRun(absl::StatusOr<Value> value) {
  if (!value.ok()) FailRun(Message(value.status()));
  return *std::move(value);
}

}  // namespace

absl::Time TimeOfDay(Time time) {
  return absl::FromUnixSeconds(1'800'000'000) + absl::Nanoseconds(time);
}

backup::ReplayOptions ScratchDisk::ForReplay(const Cluster& cluster) {
  return {.env = disk.env(),
          .directory = "/replay",
          .max_cluster_version = cluster.options().max_cluster_version,
          .open_database = disk.opener()};
}

std::unique_ptr<KvStateMachine> ScratchDisk::NewMachine(Cluster& cluster) {
  KvStateMachineOptions options;
  options.env = disk.env();
  options.data_dir = "/reference";
  options.max_cluster_version = cluster.options().max_cluster_version;
  options.record_cache_bytes = size_t{64} << 10;
  options.work = [](absl::AnyInvocable<void()&&>) {};
  options.on_background_error = [](const absl::Status& error) { FailRun(Message(error)); };
  options.open_database = disk.opener();
  options.session_limits = SessionLimitsOf(cluster.options());
  KV_CHECK(CreateDirectory(options.env, options.data_dir).ok());
  KV_CHECK(KvStateMachine::Create(options, cluster::kBootstrapPosition,
                                  cluster.invariants().Configurations().front().members)
               .ok());
  return OrFailRun(KvStateMachine::Open(options));
}

void BackupChecker::AllowClockError(absl::Duration error) {
  clock_error_ = std::max(clock_error_, absl::AbsDuration(error));
}

void BackupChecker::Change(const std::string& object, std::optional<std::string> bytes) {
  folder_ = fmt::format("{:016x}/", cluster_.id());
  if (!object.starts_with(folder_)) FailRun("a member changed the foreign object " + object);
  const std::string name = object.substr(folder_.size());
  if (tampered_) {
    if (bytes) store_.objects[object] = *std::move(bytes);
    if (name != backup::kHeadObject) return;
    const backup::BackupHead head = OrFailRun(Open().ReadHead()).head.value();
    const absl::Time latest = TimeOfDay(cluster_.scheduler().now() + kSecond) + clock_error_;
    if (std::max(head.verified, head.last.time) > latest) FailRun("a member sealed a forged time");
    return;
  }
  if (!bytes) {
    if (store_.objects.erase(object) > 0) OnDeleted(name);
    return;
  }
  store_.objects[object] = *std::move(bytes);
  if (name == backup::kHeadObject) return OnHead();
  if (name.starts_with(backup::kVerifiedFolder)) return OnVerification(name);
  if (name.starts_with(backup::kLogFolder)) OnSegment(name);
  if (name.starts_with(backup::kBasesFolder)) OnBase(name);
}

// When the client has sent the last write up to this entry.
Time BackupChecker::LastSent(Index index) const {
  for (; index > cluster::kBootstrapPosition.index; --index) {
    const Entry& entry = *log_.Committed(index);
    const OperationId id = entry.kind == EntryKind::kCommand ? OperationOf(entry.data) : 0;
    if (id != 0) return history_[id - 1].invoked;
  }
  return 0;
}

void BackupChecker::CheckComplete(Index index, absl::Time time, std::string_view what) const {
  time -= clock_error_ + absl::Milliseconds(1);
  while (++index <= log_.last_committed()) {
    if (TimeOfDay(log_.CommittedAt(index)) >= time) return;
    if (log_.Committed(index)->kind != EntryKind::kCommand) continue;
    // A read under the leader's lease may miss a command that no member has applied yet.
    const std::vector<CommittedCommand> log = log_.Log();
    if (TimeOfDay(std::ranges::find(log, index, &CommittedCommand::index)->applied_at) >= time) {
      return;
    }
    FailRun(fmt::format("{} hides entry {}, which was applied before {}", what, index,
                        backup::TimeText(time)));
  }
}

void BackupChecker::CheckPoint(const backup::Point& point, std::optional<uint64_t> digest) {
  if (point.index > log_.last_committed()) FailRun("the backup has an uncommitted entry");
  if (point.time + clock_error_ < TimeOfDay(LastSent(point.index))) {
    FailRun(fmt::format("the state after entry {} has a write that was sent after {}", point.index,
                        PointText(point)));
  }
  revisions_[point.index].insert(point.revision);
  if (digest) digests_[point.index].insert(*digest);
}

void BackupChecker::OnSegment(const std::string& name) {
  const backup::Segment& segment = segments_[name] = backup::Segment::Parse(name).value();
  const absl::StatusOr<std::string> bytes = Open().ReadSegment(segment);
  if (!bytes.ok()) FailRun("a member uploaded an invalid segment: " + kv::Describe(bytes.status()));
  last_upload_ = cluster_.scheduler().now();
  CheckPoint(segment.from);
  absl::Time time = segment.from.time;
  std::string_view rest = *bytes;
  while (const std::optional<backup::LoggedEntry> entry = backup::TakeEntry(rest)) {
    CheckPoint(entry->at, entry->digest);
    const Entry& real = *log_.Committed(entry->at.index);
    if (entry->term != real.term || entry->kind != real.kind || entry->data != real.data) {
      FailRun(fmt::format("entry {} in {} is not the committed one", real.index, name));
    }
    if (entry->at.time < time) FailRun("the time goes back within " + name);
    time = entry->at.time;
    CheckComplete(real.index, time, "the time of an entry");
    entry_indexes_.insert(real.index);
  }
}

bool BackupChecker::IsExpired(Time time) const {
  const absl::Duration slack = 2 * clock_error_ + absl::Milliseconds(1);
  return absl::Nanoseconds(cluster_.scheduler().now() - time) + slack >= retention_;
}

void BackupChecker::OnBase(const std::string& name) {
  const backup::Base base = backup::Base::Parse(name).value();
  CheckPoint(base.at);
  CheckComplete(base.at.index, base.at.time, "the time of a base");
  // An idle cluster renews its base once in each retention.
  if (bases_.empty() || base.created - bases_.rbegin()->second.base.created < retention_) {
    last_upload_ = cluster_.scheduler().now();
  }
  const bool overdue = std::ranges::any_of(bases_, [&](const auto& other) {
    return other.second.base.serial >= base.serial && IsExpired(other.second.since);
  });
  const StoredBase& stored =
      bases_[name] = {.base = base,
                      .files = OrFailRun(Open().ReadManifest(base)).objects,
                      .since = absl::ToInt64Nanoseconds(base.created - TimeOfDay(0)),
                      .overdue = overdue};
  base_indexes_.insert(base.at.index);
  for (const std::string& file : stored.files) {
    if (overdue || store_.objects.contains(folder_ + backup::kFilesFolder + file)) continue;
    FailRun(fmt::format("a new base lacks a file: {} lists {}", name, file));
  }
}

void BackupChecker::OnVerification(const std::string& name) {
  if (name < verified_.Name()) return;
  verified_ = backup::Verification::Parse(name).value();
  const StoredBase& newest = bases_.rbegin()->second;
  verified_in_time_ = verified_.IsOf(newest.base) && !newest.overdue;
}

// A head may arrive after its objects have expired. OnDeleted checks that they stay long enough.
void BackupChecker::OnHead() {
  head_ = OrFailRun(Open().ReadHead()).head.value();
  const Index last = head_.last.index;
  if (cluster_.tracing()) {
    cluster_.Note(nullptr, fmt::format("head: last={} gap={}..{} restorable={}", last,
                                       head_.gap_after, head_.gap_through, head_.restorable.index));
  }
  CheckPoint(head_.last, head_.digest);
  const auto require = [this](Index index) {
    if (entry_indexes_.contains(index)) return;
    FailRun(fmt::format("the head claims entry {}, which was never stored", index));
  };
  for (Index index = last; index > head_.gap_through; --index) require(index);
  for (Index index = head_.restorable.index; index > 0 && !base_indexes_.contains(index); --index) {
    require(index);
  }
  CheckComplete(last, head_.last.time, "the time of the head");
}

// Does not use FindChains, which it checks.
BackupChecker::Indexes BackupChecker::Restorable() const {
  Indexes logged(log_.last_committed() + 2);
  Indexes states(logged.size());
  for (const auto& [name, segment] : segments_) {
    for (Index at = segment.to.index; at > segment.from.index; --at) logged[at] = true;
  }
  for (const auto& [name, stored] : bases_) {
    if (stored.overdue) continue;
    Index at = stored.base.at.index;
    for (states[at++] = true; logged[at] && !states[at]; ++at) states[at] = true;
  }
  return states;
}

void BackupChecker::OnDeleted(const std::string& name) {
  const auto refuse = [&name](std::string_view what) {
    FailRun(fmt::format("the retention deleted {}: {}", what, name));
  };
  if (name.starts_with(backup::kFilesFolder)) {
    const std::string file = name.substr(name.find('/') + 1);
    for (const auto& [base, stored] : bases_) {
      if (!stored.overdue && std::ranges::count(stored.files, file) > 0) refuse("a listed file");
    }
    return;
  }
  if (verified_in_time_ && name == verified_.Name()) refuse("the newest verification");
  if (verified_in_time_ && segments_.contains(name) && segments_[name].to.index > verified_.base) {
    refuse("entries after the verified base");
  }
  const Indexes before = Restorable();
  bases_.erase(name);
  segments_.erase(name);
  const Indexes after = Restorable();
  bool has_newer = false;
  for (Index at = log_.last_committed(); at > 0; --at) {
    has_newer = has_newer || after[at];
    if (!before[at] || after[at]) continue;
    if (!has_newer) refuse("the newest state");
    if (!IsExpired(log_.CommittedAt(at + 1))) refuse("a state that has not expired");
    if (verified_in_time_ && verified_.base <= at && at <= verified_.through) {
      refuse("the newest verified chain");
    }
  }
}

void BackupChecker::Tamper() {
  tampered_ = true;
  Scheduler& chance = cluster_.scheduler();
  const backup::Repository forger(&store_, cluster_.id(),
                                  backup::Keyring::Parse(NewSecretKey()).value());
  const backup::Point last = head_.last;
  const backup::Point future{last.index + chance.Below(2), last.revision + 1000,
                             last.time + absl::Hours(9000)};
  for (uint64_t count = 1 + chance.Below(4); count > 0 && !store_.objects.empty(); --count) {
    const auto some = std::next(store_.objects.begin(),
                                static_cast<ptrdiff_t>(chance.Below(store_.objects.size())));
    const backup::Base& newest = bases_.rbegin()->second.base;
    const std::vector<std::string> forged = {
        backup::Verification{newest.serial, newest.at.index, newest.at.index, future.time}.Name(),
        backup::Base{newest.serial + 1, future}.Name(), backup::Segment{last, future}.Name(),
        some->first.substr(folder_.size())};
    switch (chance.Below(6)) {
      case 0:
        store_.objects.erase(some);
        break;
      case 1:
        some->second.clear();
        break;
      case 2:
        store_.objects[folder_ + forged[chance.Below(3)]];
        break;
      default:
        if (!keys_.encrypts()) break;
        forger.Put(forged[chance.Below(4)], std::string()).IgnoreError();
        if (chance.Below(2) == 0) break;
        backup::BackupHead head = OrFailRun(Open().ReadHead()).head.value_or(head_);
        head.last.time = future.time;
        forger.WriteHead(head).IgnoreError();
    }
  }
}

void BackupChecker::CheckStatus(const Host& host) {
  const kvd::v1::ContinuousBackup status = host.BackupStatus();
  if (status.first_revision() == 0) FailRun("the status has no range: " + status.error());
  const Revision first = status.first_revision();
  const Revision last = status.restorable_revision();
  for (const Revision revision : {first, (first + last) / 2, last}) {
    backup::Planner planner = OrFailRun(backup::Planner::Open(Open()));
    ScratchDisk scratch;
    backup::ReplayOptions options = scratch.ForReplay(cluster_);
    options.target.revision = revision;
    const absl::Status restored = backup::Replay::Run(planner, options).status();
    if (restored.ok() || Message(restored).find("several leases") != std::string::npos) continue;
    FailRun(
        fmt::format("the status calls revision {} restorable: {}", revision, Message(restored)));
  }
}

void BackupChecker::RestoreSomePoint() {
  const backup::Planner planner = OrFailRun(backup::Planner::Open(Open()));
  const std::vector<backup::Chain> chains = planner.Chains();
  if (std::ranges::none_of(bases_, [](const auto& base) { return base.second.overdue; })) {
    const Indexes stored = Restorable();
    Indexes listed(stored.size());
    for (const backup::Chain& chain : chains) {
      for (Index at = chain.begin.index; at <= chain.end.index; ++at) listed[at] = true;
    }
    if (listed != stored) FailRun("the chains have other states than the objects can restore");
  }
  if (chains.empty()) return;
  Scheduler& scheduler = cluster_.scheduler();
  const auto& [bases, segments, begin, end] = chains[scheduler.Below(chains.size())];
  const auto percent = static_cast<int64_t>(scheduler.Below(101));
  if (scheduler.Below(2) == 0 && begin.time <= end.time) {
    return Restore(planner, {.time = begin.time + (end.time - begin.time) * percent / 100});
  }
  Restore(planner, {.revision = begin.revision + (end.revision - begin.revision) * percent / 100});
}

void BackupChecker::RestoreAllEnds() {
  const backup::Planner planner = OrFailRun(backup::Planner::Open(Open()));
  const std::vector<backup::Chain> chains = planner.Chains();
  for (size_t i = 0; i + 1 < chains.size(); ++i) {
    Restore(planner, {.revision = chains[i].end.revision});
  }
  Restore(planner, {});
}

void BackupChecker::Restore(backup::Planner planner, const backup::Target& target) {
  ScratchDisk scratch;
  backup::ReplayOptions options = scratch.ForReplay(cluster_);
  options.target = target;
  const auto replay = backup::Replay::Run(planner, options);
  const bool corrupt = !planner.corruption().empty();
  if (corrupt && std::ranges::none_of(bases_, [](const auto& b) { return b.second.overdue; })) {
    FailRun("a restore found damage: " + planner.corruption().front());
  }
  if (!replay.ok()) {
    const std::string error(Message(replay.status()));
    if (corrupt && (target.time || target.revision)) return;
    if (error.find("expired several leases") != std::string::npos) return;
    if (clock_error_ != absl::ZeroDuration() && error.find("ambiguous") != std::string::npos)
      return;
    FailRun("a listed state cannot be restored: " + error);
  }
  const KvStore& state = (*replay)->store();
  const AppliedState head = state.applied_state();
  if (!target.time && !target.revision && head.applied.index < head_.last.index) {
    FailRun("a restore of the newest state ends before the head");
  }
  CheckPoint({head.applied.index, target.revision.value_or(head.revision),
              target.time.value_or(absl::InfiniteFuture())},
             head.digest);
  if (target.time) CheckComplete(head.applied.index, *target.time, "a restore to a time");
  restored_[head.applied.index].push_back(
      {.rows = RowsIn(state), .hash = OrFailRun(state.Latest().HashState())});
}

// The model knows the keys. Digests, leases and users come from a machine that gets the whole log,
// entry by entry, and never a snapshot.
void BackupChecker::CompareWithLog() {
  ScratchDisk scratch;
  const std::unique_ptr<KvStateMachine> machine = scratch.NewMachine(cluster_);
  const Position first = cluster::kBootstrapPosition;
  const std::vector<CommittedCommand> commands = log_.Log();
  auto command = commands.begin();
  Model model;
  for (Index at = first.index; at <= log_.last_committed(); ++at) {
    if (at > first.index) machine->Apply(std::array{Committed{.entry = log_.Committed(at)}});
    if (command != commands.end() && command->index == at) {
      model.ApplyOwn(*command);
      if (command->id != 0) model.Apply(history_[command->id - 1].request, at);
      ++command;
    }
    const auto require = [at](bool equal, std::string_view what) {
      if (!equal) FailRun(fmt::format("the backup has the wrong {} after entry {}", what, at));
    };
    for (const Revision each : revisions_[at]) require(each == model.revision(), "revision");
    for (const uint64_t each : digests_[at])
      require(each == machine->store().applied_state().digest, "digest");
    for (const Restored& state : restored_[at]) {
      require(state.rows == model.Rows(), "keys");
      require(state.hash == OrFailRun(machine->store().Latest().HashState()),
              "history, leases or users");
    }
  }
}

}  // namespace kv::sim
