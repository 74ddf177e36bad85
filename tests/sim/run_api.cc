// The parts of a run that test the limits of the services: operators who change the members,
// members with a quota, greedy clients, and the detection of a damaged state.
#include <fmt/format.h>

#include <algorithm>
#include <utility>

#include "proto/etcd/election.pb.h"
#include "proto/etcd/rpc.pb.h"
#include "server/api/limits/space_guard.h"
#include "server/kv/maintenance.h"
#include "server/replica/forward.h"
#include "tests/sim/run.h"

namespace kv::sim {
namespace {

using MemberKind = MemberRequest::Kind;

constexpr absl::Duration kDeadline = absl::Seconds(4);
constexpr Time kAskAgain = 200 * kMillisecond;

}  // namespace

void Run::AskMembers() {
  Host* host = DrawServing();
  if (host == nullptr) return;
  operators_.AskAnything(*host, kDeadline);
  // A second operator may send a request at the same time.
  Host* other = scheduler_.Below(3) == 0 ? DrawServing() : nullptr;
  if (other != nullptr) operators_.AskAnything(*other, kDeadline);
}

void Run::SetQuota() {
  Host* host = DrawServing();
  if (host == nullptr) return;
  const uint64_t room = scheduler_.Below(5'000);
  const uint64_t bytes = host->machine().data_bytes() + room;
  const bool small_disk = scheduler_.Below(2) == 0;
  if (cluster_.tracing()) {
    cluster_.Note(host, fmt::format("gets a {}: room for {} more bytes",
                                    small_disk ? "small disk" : "quota", room));
  }
  if (small_disk) {
    uint64_t disk = bytes;
    while (DiskSpace{.free = disk}.data_limit() < bytes) disk += 1000;
    cluster_.SetDiskSize(*host, disk);
  } else {
    cluster_.SetQuota(*host, static_cast<int64_t>(bytes));
  }
  const Time span = scheduler_.Draw({.least = 500 * kMillisecond, .spread = 4 * kSecond});
  scheduler_.After(span, [this, number = host->number, life = host->process->number] {
    if (!faulty_) return;
    Host& bounded = cluster_.host(number);
    bounded.disk_bytes = 0;
    if (bounded.up() && bounded.process->number == life) cluster_.SetQuota(bounded, 0);
    Host* asked = DrawServing();
    if (asked == nullptr) return;
    if (!HasAlarm(*asked->store().maintenance(), etcdserverpb::NOSPACE, bounded.id)) return;
    Request lift{.kind = sim::Kind::kAlarm};
    lift.alarm = {.type = Alarm::Type::kNoSpace, .member = bounded.id};
    lift.lifts = true;
    history_.Issue(*asked, std::move(lift), kDeadline);
  });
}

// More reads than one task of the raft loop may answer. Only once, because they take long.
void Run::BurstOfReads() {
  Host* host = DrawVictim();
  if (host == nullptr || std::exchange(had_burst_, true)) return;
  if (cluster_.tracing()) cluster_.Note(host, "gets a burst of reads");
  etcdserverpb::RangeRequest get;
  get.set_key("k000");
  const std::string request = get.SerializeAsString();
  // The reads are confirmed together if they wait for the same commit or leader.
  for (uint64_t i = 0; i < kRaftWorkMax + 100; ++i) {
    host->port().Open("/etcdserverpb.KV/Range", AsRoot(kDeadline), request, {});
  }
}

// Opens one call after the other, and reads next to nothing, until the faults stop.
void Run::Hoard() {
  constexpr size_t kHoardMax = 16;
  while (hoard_.size() > (faulty_ ? kHoardMax : 0)) {
    hoard_.front()->Cancel();
    hoard_.pop_front();
  }
  if (!faulty_) return;
  scheduler_.After(scheduler_.Draw({.least = 0, .spread = 500 * kMillisecond}),
                   [this] { Hoard(); });
  Host* host = DrawServing();
  if (host == nullptr) return;
  etcdserverpb::RangeRequest list;
  list.set_key("a");
  list.set_range_end("z");
  etcdserverpb::WatchRequest watch;
  watch.mutable_create_request()->set_key("a");
  watch.mutable_create_request()->set_range_end("z");
  watch.mutable_create_request()->set_prev_kv(true);
  v3electionpb::LeaderRequest observe;
  observe.set_name(kElectionName);
  const std::pair<std::string_view, const google::protobuf::Message*> calls[] = {
      {"/etcdserverpb.KV/Range", &list},
      {"/etcdserverpb.KV/RangeStream", &list},
      {"/etcdserverpb.Watch/Watch", &watch},
      {"/v3electionpb.Election/Observe", &observe}};
  const auto& [path, request] = calls[scheduler_.Below(std::size(calls))];
  hoard_.push_back(host->port().Open(path, AsRoot(), request->SerializeAsString(), {}));
  hoard_.back()->SetReading(false);
  // A stream that has fallen behind gets a whole page when its client reads a little.
  SimCall& old = *hoard_[scheduler_.Below(hoard_.size())];
  old.SetReading(true);
  old.SetReading(false);
}

void Run::CheckMemoryIsFreed() {
  const auto freed = [](const Host& host) {
    return !host.serving() || host.port().lingering_bytes() == 0;
  };
  cluster_.Await(
      "the memory of ended calls to be freed",
      [&] { return std::ranges::all_of(cluster_.hosts(), freed); }, 30 * kSecond);
}

// Repeats a request to the leader until the committed members satisfy `are`.
void Run::AskUntil(const std::function<const MemberOperation&(Host&)>& ask,
                   const std::function<bool(const raft::Members&)>& are) {
  const MemberOperation* asked = nullptr;
  cluster_.AwaitCaughtUp(
      "a membership request to succeed",
      [&] {
        StartFallen();
        const raft::Members& members = cluster_.invariants().committed_members();
        if (!members.IsJoint() && are(members)) return true;
        const bool waits = asked != nullptr && (!asked->returned || asked->done() ||
                                                scheduler_.now() < *asked->returned + kAskAgain);
        if (waits) return false;
        if (Host* leader = cluster_.Leader()) asked = &ask(*leader);
        return false;
      },
      TimeToJoin());
}

// A new member may have to fetch a long log, one entry at a time.
Time Run::TimeToJoin() const { return 240 * kSecond + 40 * cluster_.election_timeout(); }

void Run::Remove(MemberId member) {
  AskUntil(
      [&](Host& leader) -> const MemberOperation& {
        return operators_.Ask(leader, {.kind = MemberKind::kRemove, .member = member}, kDeadline);
      },
      [member](const raft::Members& members) { return !members.IsMember(member); });
}

// Sends a request that must be refused.
void Run::MustNotBeDone(const MemberRequest& request, std::string_view violation) {
  const MemberOperation& asked = operators_.Ask(cluster_.AwaitLeader(), request, kDeadline);
  cluster_.Await(
      "a response to a membership request", [&] { return asked.returned.has_value(); },
      30 * kSecond);
  if (asked.done()) FailRun(violation);
}

void Run::AwaitAddedMembers() {
  const auto waits = [](const Host& host) { return host.joins && host.up() && !host.serving(); };
  const auto joined = [&] {
    StartFallen();
    const raft::Members& now = cluster_.invariants().committed_members();
    return !now.IsJoint() && std::ranges::none_of(cluster_.hosts(), waits) &&
           std::ranges::none_of(now.learners, [&](MemberId id) {
             const Host* host = cluster_.HostOf(id);
             return host != nullptr && host->serving() && RecordOf(now, id)->joins_as_voter;
           });
  };
  if (scheduler_.RunUntil(joined, 30 * kSecond)) return;
  // All members in the --initial-cluster of a process may have left since it started. Then its
  // operator restarts it with the current list.
  for (Host& host : cluster_.hosts()) {
    if (!waits(host)) continue;
    const bool can_ask = std::ranges::any_of(
        host.process->listed, [this](int number) { return cluster_.host(number).serving(); });
    if (!can_ask) cluster_.Crash(host);
  }
  cluster_.Await("all added members to join", joined, TimeToJoin());
}

// Removes the dead members through the API, which must refuse to remove members that the quorum
// needs. Then adds a new member, promotes it and removes it again.
void Run::CheckMemberCalls() {
  if (!swarm_.members_by_api) return;
  const auto lives = [this](MemberId id) {
    const Host* host = cluster_.HostOf(id);
    return host != nullptr && host->serving();
  };
  AwaitAddedMembers();
  const Time silence = 4 * cluster_.election_timeout();  // The leader notices a silent member.
  scheduler_.RunFor(silence);
  // A slow link may still deliver what a dead member has sent.
  cluster_.Await(
      "the leader to notice the dead members",
      [&] {
        const Host* now = cluster_.Leader();
        return now != nullptr &&
               std::ranges::none_of(now->core().Followers(), [&](const auto& follower) {
                 return follower.active && !lives(follower.id);
               });
      },
      TimeToJoin());
  const MemberId leader = cluster_.AwaitLeader().id;
  const raft::Members members = cluster_.invariants().committed_members();
  const auto living = static_cast<size_t>(std::ranges::count_if(members.voters, lives));
  if (living < members.voters.size() && living - 1 <= (members.voters.size() - 1) / 2) {
    const auto needed = std::ranges::find_if(
        members.voters, [&](MemberId id) { return id != leader && lives(id); });
    if (needed != members.voters.end()) {
      MustNotBeDone({.kind = MemberKind::kRemove, .member = *needed},
                    "a voter was removed although the rest has no quorum");
    }
  }
  // Members that never started go first, because each counts as a missing voter.
  for (const MemberId id : members.learners) {
    if (!lives(id) || members.learners.size() >= 2) Remove(id);
  }
  for (const MemberId id : members.voters) {
    if (!lives(id)) Remove(id);
  }

  const size_t before = cluster_.hosts().size();
  AskUntil(
      [&](Host& asked) -> const MemberOperation& {
        return operators_.Add(asked, MemberKind::kAddLearner, kDeadline);
      },
      [&](const raft::Members&) {
        return cluster_.hosts().size() > before && cluster_.hosts().back().serving();
      });
  const Host& newcomer = cluster_.hosts().back();
  cluster_.Isolate(newcomer);
  scheduler_.RunFor(silence);
  const MemberRequest promote{.kind = MemberKind::kPromote, .member = newcomer.id};
  MustNotBeDone(promote, "a learner was promoted although the leader cannot reach it");
  cluster_.wire().Heal();
  AskUntil(
      [&](Host& asked) -> const MemberOperation& {
        return operators_.Ask(asked, promote, kDeadline);
      },
      [&](const raft::Members& now) { return now.IsVoter(newcomer.id); });
  Remove(newcomer.id);
  CheckMembersWhoNeverStart();
}

// Concurrent operators add members whose processes never start. Each counts as a missing voter or
// takes the place of a learner. So further requests must be refused at some point, and no existing
// member may be removed then. CheckMemberOperations checks the responses at the end.
void Run::CheckMembersWhoNeverStart() {
  const std::vector<MemberId> there = cluster_.invariants().committed_members().All();
  const auto ask = [&](const std::vector<MemberRequest>& requests) {
    std::vector<const MemberOperation*> asked;
    for (const MemberRequest& request : requests) {
      asked.push_back(&operators_.Ask(cluster_.AwaitLeader(), request, kDeadline));
    }
    cluster_.Await(
        "responses to membership requests",
        [&] {
          return std::ranges::all_of(asked,
                                     [](const auto* one) { return one->returned.has_value(); });
        },
        30 * kSecond);
  };
  const auto nobody = [](int number) {
    return std::vector{fmt::format("http://nobody-{}:2380", number)};
  };
  std::vector<MemberRequest> learners;
  for (int i = 0; i < 3; ++i) {
    learners.push_back({.kind = MemberKind::kAddLearner, .urls = nobody(i)});
  }
  ask(learners);
  for (int i = 3; i < 7; ++i) ask({{.kind = MemberKind::kAddVoter, .urls = nobody(i)}});
  ask({{.kind = MemberKind::kRemove, .member = there[scheduler_.Below(there.size())]}});
  for (const MemberId id : cluster_.invariants().committed_members().All()) {
    if (std::ranges::find(there, id) == there.end()) Remove(id);
  }
}

const Operation& Run::AwaitResponse(OperationId id) {
  cluster_.Await(
      "a response", [&] { return history_.operation(id).returned.has_value(); }, 30 * kSecond);
  return history_.operation(id);
}

// Gives one member a quota, which is reached, emptied and reached again.
void Run::CheckQuota() {
  if (swarm_.weights[static_cast<size_t>(Fault::kQuota)] == 0) return;
  // A member that had a limit may still have proposed an alarm.
  scheduler_.RunFor(6 * kSecond);
  LiftAlarms();
  Host* bounded = DrawServing();
  if (bounded == nullptr || !cluster_.AwaitLeader().core().members().IsVoter(bounded->id)) return;
  cluster_.Await(
      "the member to catch up",
      [&] {
        StartFallen();
        return bounded->serving() &&
               bounded->machine().applied().index == cluster_.invariants().last_committed();
      },
      60 * kSecond);
  const uint64_t quota = bounded->machine().data_bytes() + 1000 + scheduler_.Below(2000);
  cluster_.SetQuota(*bounded, static_cast<int64_t>(quota));
  // A fault from before may still end it, and its quota with it. Then there is nothing to check.
  const auto gone = [bounded, life = bounded->process->number] {
    return !bounded->serving() || bounded->process->number != life;
  };
  FillQuota(*bounded, quota, gone);
  EmptyQuota(*bounded, gone);
  FillQuota(*bounded, quota, gone);
  if (!gone()) cluster_.SetQuota(*bounded, 0);
  LiftAlarms();
}

// A member must accept no more than its quota allows, and raise NOSPACE. Then all members must
// refuse writes that need space.
void Run::FillQuota(Host& bounded, uint64_t quota, const std::function<bool()>& gone) {
  if (gone()) return;
  constexpr uint64_t kPutOverhead = 256;  // What a put adds to the data besides its value, at most.
  // About ten puts fill the room.
  const uint64_t room = quota - std::min(quota, bounded.machine().data_bytes());
  const Request put{.kind = sim::Kind::kPut,
                    .key = "full",
                    .value = std::string(std::max<uint64_t>(300, room / 10), 'f')};
  const auto raised = [&] {
    const Host* now = cluster_.Leader();
    return now != nullptr &&
           HasAlarm(*now->store().maintenance(), etcdserverpb::NOSPACE, bounded.id);
  };
  uint64_t given_up = 0;  // Bytes of puts that timed out. They may still take effect.
  // A small log takes only a few puts at a time.
  for (int taken = 0, tries = 0; !raised(); ++tries) {
    if (taken > 60) FailRun(bounded.name + " accepts puts for ever, in spite of its quota");
    if (tries > 600) FailRun(bounded.name + " refuses puts, but raises no NOSPACE alarm");
    if (gone()) return;
    std::vector<OperationId> asked;
    for (int i = 0; i < 20; ++i) asked.push_back(history_.Issue(bounded, put, kDeadline));
    for (const OperationId id : asked) {
      const Operation& done = AwaitResponse(id);
      if (done.outcome == Outcome::kAnswered && done.answer.refusal != Refusal::kNoSpace) ++taken;
      if (done.outcome == Outcome::kUnknown) given_up += put.value.size() + kPutOverhead;
    }
    scheduler_.RunFor(100 * kMillisecond);
  }
  if (gone()) return;
  // Leases that end delete keys, which adds to the history.
  if (bounded.machine().data_bytes() > quota + given_up + 1000) {
    FailRun(fmt::format("{} has {} bytes of data, but its quota is {}", bounded.name,
                        bounded.machine().data_bytes(), quota));
  }
  for (Host& host : cluster_.hosts()) {
    if (&host == &bounded || !host.serving()) continue;
    const Operation& next = AwaitResponse(history_.Issue(host, put, kDeadline));
    if (next.outcome == Outcome::kAnswered && next.answer.refusal != Refusal::kNoSpace) {
      FailRun(host.name + " accepted a put in spite of a NOSPACE alarm");
    }
  }
}

// After a deletion and a compaction, the member must accept writes again, with the same quota.
void Run::EmptyQuota(Host& bounded, const std::function<bool()>& gone) {
  const auto succeeds = [&](Request request) {
    if (gone()) return false;
    const Operation& done = AwaitResponse(history_.Issue(bounded, std::move(request), kDeadline));
    return !gone() && done.outcome == Outcome::kAnswered && done.answer.refusal == Refusal::kNone;
  };
  for (int tries = 0; !gone(); ++tries) {
    if (tries == 30) FailRun(bounded.name + " stays full after a deletion and a compaction");
    if (succeeds({.kind = sim::Kind::kDelete, .key = "full"})) {
      succeeds({.kind = sim::Kind::kCompact, .revision = bounded.store().applied_state().revision});
    }
    scheduler_.RunFor(500 * kMillisecond);
    LiftAlarms();
    if (succeeds({.kind = sim::Kind::kPut, .key = "full", .value = "again"})) return;
  }
}

// The last check of a run: changes the value of one key on one member's disk. The next comparison
// of the members must lead to its repair. If too few of them vote, it must raise CORRUPT for this
// member and no other.
void Run::CheckRottenState() {
  const ClusterOptions& options = swarm_.cluster;
  if (options.real_rocksdb || options.state_check_interval > 10 * kSecond) return;
  const Host& leader = cluster_.AwaitLeader();
  std::vector<Host*> holders;
  for (const MemberId id : leader.core().members().All()) {
    Host* host = cluster_.HostOf(id);
    if (host != nullptr && host->serving()) holders.push_back(host);
  }
  // A majority must show which state is right. Standbys have no say.
  const auto has_say = [&](Host* host) { return !IsStandby(leader.core().members(), host->id); };
  if (std::ranges::count_if(holders, has_say) < 3) return;
  Host& rotten = *holders[scheduler_.Below(holders.size())];
  if (!rotten.disk->RotKey("probe")) FailRun(rotten.name + " lost a key that was acknowledged");
  if (cluster_.tracing()) cluster_.Note(&rotten, "gets a damaged state");
  // A member whose disk is nearly full may have an alarm, too.
  const auto corrupt = [this] {
    std::vector<MemberId> named;
    const Host* now = cluster_.Leader();
    if (now == nullptr) return named;
    const std::shared_ptr<const MaintenanceState> state = now->store().maintenance();
    for (const RaisedAlarm& alarm : state->alarms()) {
      if (alarm.type() == etcdserverpb::CORRUPT) named.push_back(alarm.member_id());
    }
    return named;
  };
  rotten.corrupt = true;
  const auto agrees = [&](MemberId id) {
    return id != rotten.id && std::ranges::count(holders, id, &Host::id) > 0;
  };
  const bool outvoted = raft::IsQuorum(leader.core().members(), agrees);
  // A state that still counts as a copy may be no witness.
  const bool has_copy = std::ranges::any_of(holders, [](const Host* host) {
    return !host->store().Latest().GetMetadata(kSourcesRow).value().value_or("").empty();
  });
  const Time limit =
      100 * kSecond *
      static_cast<Time>(leader.core().members().All().size());  // A call may time out.
  const auto repaired = [&] {
    return rotten.machine().options().corruption->finding().repairs > 0;
  };
  cluster_.Await(
      "a repair or an alarm for a damaged state", [&] { return repaired() || !corrupt().empty(); },
      limit);
  if (repaired() ? !outvoted : outvoted && !has_copy)
    FailRun(outvoted ? "an outvoted member raises CORRUPT" : "a minority has caused a repair");
  if (outvoted) return;
  scheduler_.RunFor(2 * options.state_check_interval);
  const std::vector<MemberId> only = {rotten.id};
  if (corrupt() != only) FailRun("the CORRUPT alarm names the wrong member");
}

}  // namespace kv::sim
