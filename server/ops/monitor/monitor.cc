#include "server/ops/monitor/monitor.h"

#include <google/protobuf/util/json_util.h>

#include <algorithm>
#include <optional>
#include <utility>

#include "base/status.h"
#include "base/version.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"
#include "server/api/rpc/errors.h"
#include "server/ops/monitor/heavy_hitters.h"
#include "server/replica/forward.h"
#include "server/replica/leader_policy.h"
#include "server/replica/serve_on_loop.h"

namespace kv::api {
namespace {

using kvd::internal::KnownEvents;
using kvd::internal::ReportRequest;
using kvd::v1::MemberStatus;

constexpr char kReportCall[] = "report";
constexpr char kEventsCall[] = "events";
constexpr absl::Duration kEventsInterval = absl::Milliseconds(200);
// This is shorter than the 2 s between the web console's status requests.
constexpr absl::Duration kReportTimeout = absl::Milliseconds(1500);
constexpr absl::Duration kMinSurveyInterval = absl::Milliseconds(250);
// At most this many clients wait for a survey, which collects a report from every member. Further
// clients get the last result, if it is recent.
constexpr size_t kCallersMax = 64;
constexpr absl::Duration kAnswerAgeMax = absl::Seconds(3);
// How long a status request waits for MeasureHistoryShare. After that, it uses the previous result.
constexpr absl::Duration kHistoryShareTimeout = absl::Seconds(1);
// If MeasureHistoryShare took time t, it doesn't measure again for kSharePauseFactor * t.
constexpr int kSharePauseFactor = 10;

LocalIdentity IdsOf(const Replica& replica) {
  return {.cluster_id = replica.cluster_id(), .member_id = replica.id()};
}

// Returns the member's report, or a placeholder that says why the member is down.
kvd::internal::Report ReportOf(const PeerAnswers& answers, MemberId id) {
  kvd::internal::Report down;
  down.mutable_status()->set_role(MemberStatus::DOWN);
  if (!answers.contains(id)) return down;
  const absl::StatusOr<std::string>& answer = answers.at(id);
  if (auto report = ParseAnswer<kvd::internal::Report>(answer)) return *std::move(report);
  down.mutable_status()->set_error(
      std::string(answer.ok() ? "its report is malformed" : Message(answer.status())));
  return down;
}

// Fills `status` from the cluster configuration, which works even if the member is down.
void AddRecord(const raft::Members& members, MemberId id, MemberStatus& status) {
  const MemberRecord record = RecordOf(members, id).value_or(MemberRecord());
  status.set_id(id);
  status.set_name(MemberDisplayName(members, id));
  status.set_voter(members.IsVoter(id));
  status.set_standby(IsStandby(members, id));
  status.mutable_client_urls()->Assign(record.client_urls.begin(), record.client_urls.end());
}

void AddHealthStats(const HealthStats& health_stats, const raft::Members& members,
                    absl::Duration tolerance, kvd::v1::MemberVitals& wire) {
  const auto ms = [](absl::Duration time) { return absl::ToDoubleMilliseconds(time); };
  if (health_stats.sync_time) wire.set_sync_ms(ms(*health_stats.sync_time));
  if (health_stats.cpu_delay) wire.set_processor_delay_ms(ms(*health_stats.cpu_delay));
  if (health_stats.cpu.use) wire.set_processor_use(*health_stats.cpu.use);
  if (health_stats.cpu.throttled) wire.set_processor_throttled(*health_stats.cpu.throttled);
  for (const auto& [id, time] : health_stats.round_trips) {
    kvd::v1::MemberVitals::RoundTrip& trip = *wire.add_round_trips();
    trip.set_to(MemberDisplayName(members, id));
    trip.set_ms(ms(time));
  }
  std::sort(wire.mutable_round_trips()->begin(), wire.mutable_round_trips()->end(),
            [](const auto& a, const auto& b) { return a.to() < b.to(); });
  wire.set_slow_cause(ReportedCause(health_stats.slow, tolerance));
  if (!wire.slow_cause().empty()) wire.set_slow_description(DescribeSlowness(health_stats));
}

void AddLongRequest(const Entry& entry, MemberStatus& status) {
  const std::optional<CommandView> command = ReadCommand(entry.data);
  if (entry.kind != EntryKind::kCommand || !command) return;
  kvd::v1::LongRequest& request = *status.mutable_long_request();
  request.set_index(entry.index);
  request.set_kind(kvd::internal::Kind_Name(command->kind));
  request.set_size(command->body.size());
  *request.mutable_client() = ToWire({.address = "", .user = command->user.value_or("")});
}

}  // namespace

void Monitor::Start(MonitoredServices services) {
  services_ = std::move(services);
  const uint64_t cluster_id = parts_.replica->cluster_id();
  if (const auto restore = RestoreRecord::Read(parts_.store->Latest(), cluster_id)) {
    events_.RecordRestore(*restore);
  }
  started_ = true;
  actor_.Spawn(RecordLoad());
  if (parts_.network != nullptr) {
    parts_.network->Handle(
        kEventsCall, ServeOnLoop(actor_.handle(), std::bind_front(&Monitor::ServeEvents, this)));
    parts_.network->Handle(kReportCall,
                           ServeOnLoop(actor_.handle(), std::bind_front(&Monitor::Serve, this)));
  }
  // The first poll sends this member's START event to the others. Do it after registering the
  // handlers, so that if two members start together, at least one reaches the other.
  actor_.Spawn(PollEvents());
}

void Monitor::Stop() {
  actor_.Stop();
  reader_->Stop();
  status_.callers.clear();
  activity_.callers.clear();
}

std::future<void> Monitor::AnnounceStop() {
  FindEvents();
  events_.RecordStop(parts_.now());
  const auto pending = std::make_shared<std::promise<void>>();
  ShareEvents(pending);
  // The future becomes ready when ShareEvents releases the last reference to the promise.
  return pending->get_future();
}

void Monitor::ClusterStatus(Encoding encoding, Done<std::string> done) {
  Ask(&status_, encoding, std::move(done));
}

void Monitor::ClusterActivity(Done<std::string> done) {
  Ask(&activity_, Encoding::kProtobuf, std::move(done));
}

void Monitor::Ask(Query* query, Encoding encoding, Done<std::string> done) {
  // The client port opens just before Start.
  if (!started_) return std::move(done)(ToStatus(Error::kStopped));
  actor_.Post(
      [=, this, caller = PeerCompletion(std::move(done), ToStatus(Error::kStopped))]() mutable {
        const absl::Duration age = parts_.runtime->Uptime() - query->answered_at;
        if (query->callers.size() >= kCallersMax) {
          if (age > kAnswerAgeMax) return caller.Answer(ToStatus(Error::kTooManyRequests));
          return caller.Answer(query->answer(encoding));
        }
        query->callers.emplace_back(encoding, std::move(caller));
        if (query->callers.size() == 1) actor_.Spawn(Survey(*query));  // Later callers share it.
      });
}

Task<> Monitor::Survey(Query& query) {
  const absl::Duration age = parts_.runtime->Uptime() - query.answered_at;
  co_await actor_.Sleep(kMinSurveyInterval - std::min(age, kMinSurveyInterval));
  const auto own_report = co_await actor_.AwaitOnLoop<absl::StatusOr<std::string>>(
      [&](auto done) { ReportTo(PeerCompletion(std::move(done), NotServed()), query.activity); });

  // The answer describes these members, even if the membership changes during the survey.
  const raft::Members members = parts_.replica->Status().core.members;
  ReportRequest request;
  request.set_activity(query.activity);
  PeerRequests requests;
  if (parts_.network != nullptr) {
    requests = RequestsToOthers(members, IdsOf(*parts_.replica), request);
  }
  PeerAnswers answers = co_await Await<PeerAnswers>([&](auto done) {
    PollPeers(parts_.network, actor_.handle(), kReportCall, requests, kReportTimeout,
              std::move(done));
  });
  answers.emplace(parts_.replica->id(), own_report);
  std::vector<Report> reports;
  for (const MemberId id : members.All()) {
    Report& report = reports.emplace_back(ReportOf(answers, id));
    events_.Merge(report.events());
    AddRecord(members, id, *report.mutable_status());
  }
  std::ranges::sort(reports, {}, [](const Report& report) { return report.status().name(); });
  if (query.activity) {
    query.protobuf = FindHeavyHitters(reports).SerializeAsString();
    AnswerCallers(query);
    co_return absl::OkStatus();
  }

  kvd::v1::ClusterStatusResponse cluster;
  cluster.set_cluster_id(parts_.replica->cluster_id());
  cluster.set_member_id(parts_.replica->id());
  for (Report& report : reports) cluster.add_members()->Swap(report.mutable_status());
  if (IsLowOnSpace(cluster)) {
    co_await Await<bool>(
        [&](auto done) { MeasureHistoryShare(std::bind_front(std::move(done), true)); });
  }
  // During an upgrade, confirm the cluster version with a linearizable read. Otherwise a lagging
  // member could report that a rollback is possible after the version has been raised.
  bool confirmed = false;
  if (DiagnoseUpgrade(cluster, parts_.store->cluster_version(), confirmed).in_progress()) {
    const ReadResult read = co_await actor_.AwaitOnLoop<ReadResult>(
        [&](auto done) { parts_.replica->Read(kReportTimeout, std::move(done)); });
    confirmed = read.error == ReplicaError::kNone;
  }
  AnswerStatus(members, std::move(cluster), confirmed);
  co_return absl::OkStatus();
}

// Measures the fraction of the data that old revisions take up. It scans all keys, because sampling
// could miss large live values and so overstate how much a compaction would free.
void Monitor::MeasureHistoryShare(Loop::Task then) {
  const View view = parts_.store->Latest();
  const uint64_t data = parts_.store->data_bytes();
  const absl::Duration began = parts_.runtime->Uptime();
  const bool is_up_to_date =
      view.revision() == history_share_.revision && data == share_data_bytes_;
  if (is_up_to_date || began < next_measurement_) return std::move(then)();
  next_measurement_ = absl::InfiniteDuration();  // Blocks other measurements until this one ends.
  // Call `then` only once: when the scan ends or the timeout expires, whichever comes first.
  const auto once = [waiting = std::make_shared<Loop::Task>(std::move(then))] {
    if (*waiting) std::exchange(*waiting, nullptr)();
  };
  actor_.loop().PostAfter(kHistoryShareTimeout, once);
  auto measured = OnLoop(
      actor_.handle(), [=, this, revision = view.revision()](const absl::StatusOr<uint64_t>& live) {
        const absl::Duration now = parts_.runtime->Uptime();
        next_measurement_ = now + kSharePauseFactor * (now - began);
        if (live.ok()) {
          history_share_ = {.revision = revision,
                            .percent = data > *live ? (data - *live) * 100 / data : 0};
          share_data_bytes_ = data;
        }
        once();
      });
  reader_->Post([this, view, measured]() mutable {
    // With() returns false once Stop has closed the handle, which cancels the scan.
    const auto running = [this] { return actor_.handle()->With([](Loop&) {}); };
    measured(view.WithCancel(running).LiveBytes(parts_.store->mvcc()->lease_count()));
  });
}

void Monitor::AnswerStatus(const raft::Members& members, kvd::v1::ClusterStatusResponse facts,
                           bool confirmed) {
  *facts.mutable_upgrade() = DiagnoseUpgrade(facts, parts_.store->cluster_version(), confirmed);
  *facts.mutable_events() = events_.List();
  history_share_.compacted = parts_.store->applied_state().compacted;
  const QuotaReport report = services_.quotas();
  const auto diagnose = [&](bool names_clients) {
    kvd::v1::ClusterStatusResponse cluster = facts;
    Diagnose(members, cluster, history_share_);
    DiagnoseQuotas(report.quotas, report.public_prefixes, cluster);
    DiagnoseClients(cluster, names_clients);
    return cluster;
  };
  status_.with_clients = diagnose(/*names_clients=*/true).SerializeAsString();
  const kvd::v1::ClusterStatusResponse for_users = diagnose(/*names_clients=*/false);
  status_.protobuf = for_users.SerializeAsString();
  if (AuthenticatesClients(facts)) RemovePrivateFacts(facts);
  kvd::v1::ClusterStatusResponse for_anybody = diagnose(/*names_clients=*/false);
  AddHiddenProblems(for_users, for_anybody);
  status_.json = ToJson(for_anybody);
  AnswerCallers(status_);
}

void Monitor::AnswerCallers(Query& query) const {
  query.answered_at = parts_.runtime->Uptime();
  for (auto& [encoding, caller] : std::exchange(query.callers, {})) {
    caller.Answer(query.answer(encoding));
  }
}

void Monitor::Serve(const std::string& request, absl::Duration, PeerCompletion caller) {
  const auto parsed = ParseForward<ReportRequest>(request, IdsOf(*parts_.replica));
  if (!parsed) {
    return caller.Answer(absl::UnavailableError("another member answers at its address"));
  }
  if (parts_.store->members().IsRemoved(parsed->header().from_member_id())) {
    return caller.Answer(NotServed());
  }
  ReportTo(std::move(caller), parsed->activity());
}

void Monitor::ReportTo(PeerCompletion caller, bool activity) {
  Report report;
  *report.mutable_status() = OwnStatus();
  if (!activity) {
    *report.mutable_status()->mutable_history() = load_recorder_.series();
    if (FindEvents()) ShareEvents();
    *report.mutable_events() = events_.List();
    return caller.Answer(report.SerializeAsString());
  }
  for (kvd::v1::QuotaStatus& quota : services_.quotas().quotas) report.add_quotas()->Swap(&quota);
  auto complete = [this, report = std::move(report), caller = std::move(caller)](
                      const std::vector<LaggingWatcher>& watchers) mutable {
    parts_.activity->AddTo(report, parts_.runtime->Uptime());
    for (const LaggingWatcher& watcher : watchers) {
      kvd::v1::LaggingWatcher& wire = *report.add_lagging_watchers();
      *wire.mutable_client() = ToWire(ClientName{watcher.address, watcher.port, watcher.user});
      wire.set_key(watcher.key.substr(0, kActivityNameBytesMax));
      wire.set_revisions_behind(watcher.behind);
      wire.set_blocked(watcher.blocked);
    }
    caller.Answer(report.SerializeAsString());
  };
  services_.hub->FindLagging(kLaggingWatchersMax, OnLoop(actor_.handle(), std::move(complete)));
}

MemberStatus Monitor::OwnStatus() const {
  const ReplicaStatus replica = parts_.replica->Status();
  const AppliedState state = parts_.store->applied_state();
  const MemberId id = parts_.replica->id();
  MemberStatus status;
  if (replica.core.leader == id) {
    status.set_role(MemberStatus::LEADER);
  } else if (replica.core.members.IsLearner(id)) {
    status.set_role(MemberStatus::LEARNER);
  } else {
    status.set_role(MemberStatus::FOLLOWER);
  }
  status.set_version(std::string(kKvdVersion));
  status.set_machine_version(parts_.replica->max_cluster_version());
  status.set_uptime_seconds(absl::ToInt64Seconds(parts_.runtime->Uptime()));
  status.set_term(replica.core.term);
  status.set_leader_id(replica.core.leader);
  status.set_commit_index(replica.commit);
  status.set_applied_index(state.applied.index);
  status.set_revision(state.revision);
  status.set_keys(state.keys);
  status.set_leases(static_cast<int64_t>(parts_.store->mvcc()->lease_count()));
  status.set_connections(parts_.metrics->ForClientPort()->connections);
  for (const auto& row :
       parts_.metrics->ForClientPort()->rejections.Recent(parts_.runtime->Uptime())) {
    kvd::v1::Refusal& refusal = *status.add_refusals();
    refusal.set_limit(row.limit);
    refusal.set_count(row.count);
    refusal.set_delayed(row.kind == RecentRejections::Kind::kDelayed);
    *refusal.mutable_client() = ToWire({.address = row.address, .user = row.user});
  }
  status.set_data_bytes(parts_.store->data_bytes());
  const std::shared_ptr<const MaintenanceState> maintenance = parts_.store->maintenance();
  for (const RaisedAlarm& raised : maintenance->alarms()) {
    // Skip alarm types that this release doesn't know, because they have no effect.
    if (!etcdserverpb::AlarmType_IsValid(raised.type())) continue;
    kvd::v1::Alarm& alarm = *status.add_alarms();
    alarm.set_type(etcdserverpb::AlarmType_Name(raised.type()));
    alarm.set_member_id(raised.member_id());
  }
  for (const raft::FollowerStatus& follower : replica.followers) {
    if (follower.active && replica.core.leader == id) status.add_active_follower_ids(follower.id);
  }
  if (replica.health_stats) {
    AddHealthStats(replica.health_stats->members.at(id), replica.core.members,
                   parts_.slow_tolerance, *status.mutable_vitals());
    const EntryPtr& entry = replica.health_stats->long_entry;
    if (entry && entry->index == parts_.store->applying()) AddLongRequest(*entry, status);
  }
  services_.describe(status);
  return status;
}

Task<> Monitor::RecordLoad() {
  // Wake up a little late, because `now` comes from a coarse clock that lags by a few milliseconds.
  constexpr absl::Duration kClockMargin = absl::Milliseconds(20);
  while (true) {
    const absl::Time now = parts_.now();
    load_recorder_.Add(
        {parts_.runtime->Uptime(), now, parts_.metrics->Totals(), services_.hub->counts()});
    const absl::Duration until_next_sample =
        LoadRecorder::kInterval - (now - absl::UnixEpoch()) % LoadRecorder::kInterval;
    co_await actor_.Sleep(until_next_sample + kClockMargin);
  }
}

Task<> Monitor::PollEvents() {
  while (true) {
    if (FindEvents()) ShareEvents();
    co_await actor_.Sleep(kEventsInterval);
  }
}

bool Monitor::FindEvents() {
  const ReplicaStatus replica = parts_.replica->Status();
  return events_.Observe(
      {.now = parts_.now(),
       .uptime = parts_.runtime->Uptime(),
       .term = replica.core.term,
       .leader = replica.core.leader,
       .transfer = replica.last_transfer ? *replica.last_transfer : LeaderTransfer(),
       .members = parts_.store->members(),
       .maintenance = *parts_.store->maintenance(),
       .disk = parts_.disk_health ? parts_.disk_health() : kvd::v1::DiskHealth()});
}

// Failed calls aren't retried, because the next exchange or survey carries all events again.
void Monitor::ShareEvents(const std::shared_ptr<void>& pending) {
  if (parts_.network == nullptr) return;
  const raft::Members members = parts_.replica->Status().core.members;
  const auto merge = [this, pending](const absl::StatusOr<std::string>& answer) {
    if (const auto known = ParseAnswer<KnownEvents>(answer)) events_.Merge(known->events());
  };
  KnownEvents own;
  *own.mutable_events() = events_.List();
  for (const auto& [id, request] : RequestsToOthers(members, IdsOf(*parts_.replica), own)) {
    for (const std::string& url : request.urls) {
      parts_.network->Call(url, kEventsCall, request.body, kReportTimeout,
                           OnLoop(actor_.handle(), merge));
    }
  }
}

void Monitor::ServeEvents(const std::string& request, absl::Duration, PeerCompletion caller) {
  auto known = ParseForward<KnownEvents>(request, IdsOf(*parts_.replica));
  if (!known || parts_.store->members().IsRemoved(known->header().from_member_id())) {
    return caller.Answer(NotServed());
  }
  events_.Merge(known->events());
  *known->mutable_events() = events_.List();
  caller.Answer(known->SerializeAsString());
}

void ServeCorruptionReports(Network& network, std::function<kvd::v1::DiskHealth()> read) {
  network.Handle(kReportCall, [read = std::move(read)](const std::string&, absl::Duration,
                                                       Network::Answer answer) {
    kvd::internal::Report report;
    MemberStatus& status = *report.mutable_status();
    status.set_role(MemberStatus::DOWN);
    *status.mutable_disk_health() = read();
    status.set_error(status.disk_health().damage().empty() ? "it is not serving clients yet"
                                                           : "its disk is corrupt");
    std::move(answer)(report.SerializeAsString());
  });
}

std::string ToJson(const kvd::v1::ClusterStatusResponse& cluster) {
  google::protobuf::util::JsonPrintOptions options;
  options.preserve_proto_field_names = true;
  std::string json;
  const bool printed = google::protobuf::util::MessageToJsonString(cluster, &json, options).ok();
  return printed ? json : "{}";
}

}  // namespace kv::api
