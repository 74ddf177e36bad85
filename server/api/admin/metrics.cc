#include "server/api/admin/metrics.h"

#include <dirent.h>
#include <fmt/format.h>
#include <prometheus/counter.h>
#include <prometheus/family.h>
#include <prometheus/gauge.h>
#include <prometheus/histogram.h>
#include <prometheus/registry.h>
#include <prometheus/text_serializer.h>
#include <sys/resource.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <fstream>
#include <utility>

#include "absl/base/thread_annotations.h"
#include "absl/strings/escaping.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_split.h"
#include "base/mutex.h"
#include "base/status.h"
#include "base/version.h"
#include "proto/etcd/errors.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/quota_share.h"
#include "server/kv/errors.h"
#include "server/kv/kv_store.h"
#include "server/replica/forward.h"

namespace kv::api {
namespace {

using prometheus::ClientMetric;
using prometheus::Counter;
using prometheus::Family;
using prometheus::Histogram;
using prometheus::MetricFamily;
using prometheus::MetricType;

using Buckets = Histogram::BucketBoundaries;

Buckets ExponentialBuckets(double first, int count) {
  Buckets buckets;
  for (int i = 0; i < count; ++i, first *= 2) buckets.push_back(first);
  return buckets;
}
// The same buckets as in etcd, so that its dashboards work.
Buckets DiskBuckets() { return ExponentialBuckets(0.001, 14); }
Buckets RoundTripBuckets() { return ExponentialBuckets(0.0001, 16); }
// These buckets start at 0.1 ms. etcd's start at 5 ms, which is longer than most kvd requests take.
Buckets RpcBuckets() {
  return {.0001, .00025, .0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10};
}

constexpr absl::Duration kSlowApplyThreshold = absl::Milliseconds(100);

// The label values, in the order of RpcType.
constexpr std::array kRpcTypes = {"unary", "client_stream", "server_stream", "bidi_stream"};

// The status codes, spelled as in grpc-go's Prometheus library because alerting rules match on
// them. QuotaExceeded is kvd's own addition, so that a tenant that hits its quota does not trigger
// the alerts for gRPC errors.
constexpr size_t kQuotaCode = 17;
constexpr std::array<std::string_view, kQuotaCode + 1> kCodes = {
    "OK",       "Canceled",        "Unknown",          "InvalidArgument",   "DeadlineExceeded",
    "NotFound", "AlreadyExists",   "PermissionDenied", "ResourceExhausted", "FailedPrecondition",
    "Aborted",  "OutOfRange",      "Unimplemented",    "Internal",          "Unavailable",
    "DataLoss", "Unauthenticated", "QuotaExceeded"};

// The errors that kvd_requests_rejected_total counts, each with its `reason` label.
constexpr auto kRejections = std::to_array<std::pair<EtcdError, const char*>>({
    {Error::kNoLeader, "no_leader"},
    {Error::kNoSpace, "no_space"},
    {Error::kCorrupt, "corrupt"},
    {Error::kTooManyRequests, "overload"},
    {Error::kRequestTooLarge, "too_large"},
    {Error::kTooManyOps, "too_large"},
    {Error::kUserEmpty, "login"},
    {Error::kAuthFailed, "login"},
    {Error::kInvalidAuthToken, "login"},
    {Error::kPermissionDenied, "permission"},
    {Error::kNotSupportedForLearner, "learner"},
});
using RejectionCounts = std::array<std::atomic<uint64_t>, kRejections.size()>;

std::string Hex(uint64_t id) { return fmt::format("{:x}", id); }

// The metrics that are computed for each scrape.
class MetricsPage {
 public:
  using Labels = std::vector<ClientMetric::Label>;

  explicit MetricsPage(std::vector<MetricFamily> families) : families_(std::move(families)) {}

  void AddGauge(const char* name, const char* help, auto value, Labels labels = {}) {
    Add(name, help, MetricType::Gauge, std::move(labels)).gauge.value = static_cast<double>(value);
  }
  void AddCounter(const char* name, const char* help, auto value, Labels labels = {}) {
    Add(name, help, MetricType::Counter, std::move(labels)).counter.value =
        static_cast<double>(value);
  }
  std::string Text() const { return prometheus::TextSerializer().Serialize(families_); }

 private:
  ClientMetric& Add(const char* name, const char* help, MetricType type, Labels labels) {
    auto family = std::ranges::find(families_, name, &MetricFamily::name);
    if (family == families_.end()) family = families_.insert(family, {name, help, type, {}});
    family->metric.emplace_back().label = std::move(labels);
    return family->metric.back();
  }

  std::vector<MetricFamily> families_;
};

size_t CountOpenFiles() {
  DIR* directory = opendir("/proc/self/fd");
  if (directory == nullptr) return 0;
  size_t files = 0;
  while (const dirent* entry = readdir(directory)) files += entry->d_name[0] != '.' ? 1 : 0;
  closedir(directory);
  return files - 1;  // Do not count the descriptor of the directory itself.
}

double BootTime() {
  std::ifstream stat("/proc/stat");
  std::string word;
  while (stat >> word) {
    double seconds = 0;
    if (word == "btime" && stat >> seconds) return seconds;
  }
  return 0;
}

// Returns a field of /proc/self/stat, counted from 1 as in proc(5), or 0 if it cannot be read.
double ProcessStat(size_t field) {
  std::string line;
  std::getline(std::ifstream("/proc/self/stat"), line);
  // Field 2 is the command name in parentheses and may contain spaces, so split only the text after
  // it. That text starts with a space, which puts field N at index N - 2.
  const std::vector<std::string> fields = absl::StrSplit(line.substr(line.rfind(')') + 1), ' ');
  double value = 0;
  return field - 2 < fields.size() && absl::SimpleAtod(fields[field - 2], &value) ? value : 0;
}

void AddProcess(MetricsPage& page) {
  // The ProcessStat fields below are utime (14), stime (15), starttime (22) and vsize (23).
  const auto ticks = static_cast<double>(sysconf(_SC_CLK_TCK));
  const size_t files = CountOpenFiles();
  rlimit limit{};
  getrlimit(RLIMIT_NOFILE, &limit);
  page.AddCounter("process_cpu_seconds_total", "Total user and system CPU time in seconds.",
                  (ProcessStat(14) + ProcessStat(15)) / ticks);
  page.AddGauge("process_start_time_seconds",
                "Start time of the process in seconds since the epoch.",
                BootTime() + ProcessStat(22) / ticks);
  page.AddGauge("process_virtual_memory_bytes", "Virtual memory size in bytes.", ProcessStat(23));
  page.AddGauge("process_resident_memory_bytes", "Resident memory size in bytes.", ResidentBytes());
  page.AddGauge("process_open_fds", "Open file descriptors.", files);
  page.AddGauge("process_max_fds", "Maximum number of open file descriptors.", limit.rlim_cur);
  page.AddCounter("kvd_fd_exhaustions_total",
                  "Number of times that accepting a connection failed or hit the connection limit, "
                  "which depends on the open file limit.",
                  DescriptorShortages());
  page.AddGauge("os_fd_used", "Open file descriptors.", files);
  page.AddGauge("os_fd_limit", "Maximum number of open file descriptors.", limit.rlim_cur);
}

void AddVersions(MetricsPage& page) {
  page.AddGauge("etcd_server_version", "The etcd API version of this member, as a label.", 1,
                {{"server_version", std::string(kApiVersion)}});
  page.AddGauge("etcd_cluster_version", "The etcd API version of the cluster, as a label.", 1,
                {{"cluster_version", std::string(kApiMinorVersion)}});
  page.AddGauge("kvd_build_info", "The kvd version, as a label.", 1,
                {{"version", std::string(kKvdVersion)}});
}

void AddGauges(const Gauges& g, MetricsPage& page) {
  const raft::CoreStatus& core = g.replica.core;
  const raft::Members members = g.store.members();
  const AppliedState state = g.store.applied_state();
  // Report at least 1, because etcd's dashboards and alerts divide by the size.
  const uint64_t db_bytes = std::max<uint64_t>(g.store.data_bytes(), 1);
  page.AddGauge("etcd_server_has_leader", "1 if a leader is known.", core.leader != 0);
  page.AddGauge("etcd_server_is_leader", "1 if this member is the leader.",
                core.leader != 0 && core.leader == g.member_id);
  page.AddGauge("etcd_server_is_learner", "1 if this member is a learner.",
                members.IsLearner(g.member_id));
  page.AddGauge("kvd_member_is_standby", "1 if this member is a learner that serves clients.",
                IsStandby(members, g.member_id));
  page.AddGauge("etcd_server_id", "The member ID, as a label.", 1,
                {{"server_id", Hex(g.member_id)}});
  page.AddGauge("etcd_server_proposals_committed_total", "Index of the last committed entry.",
                g.replica.commit);
  page.AddGauge("etcd_server_proposals_applied_total", "Index of the last applied entry.",
                g.replica.applied.index);
  page.AddGauge("etcd_server_proposals_pending", "Proposals waiting to be committed and applied.",
                g.replica.proposals_pending);
  page.AddGauge("etcd_server_quota_backend_bytes",
                "Effective size limit for the data: the quota, or less if a majority of voters "
                "lack the disk space for that much.",
                g.space.limit());
  page.AddGauge("etcd_mvcc_db_total_size_in_bytes", "Size of the data, including old revisions.",
                db_bytes);
  page.AddGauge("etcd_mvcc_db_total_size_in_use_in_bytes",
                "Same as the total size, because kvd needs no defragmentation.", db_bytes);
  page.AddGauge("kvd_storage_state_file_bytes",
                "Size of the data files, including space not yet reclaimed.",
                g.store.mvcc()->SizeOnDisk());
  page.AddGauge("etcd_debugging_mvcc_current_revision", "Current revision of the store.",
                state.revision);
  page.AddGauge("etcd_debugging_mvcc_compact_revision", "Revision of the last compaction.",
                state.compacted);
  page.AddGauge("etcd_debugging_mvcc_watch_stream_total", "Open watch streams.", g.watch.streams);
  page.AddGauge("etcd_debugging_mvcc_watcher_total", "Open watches.", g.watch.watchers);
  page.AddGauge("etcd_debugging_mvcc_slow_watcher_total",
                "Watches that have fallen behind or whose client is not reading events.",
                g.watch.slow);
  page.AddGauge("etcd_debugging_mvcc_pending_events_total",
                "Events that have been applied but not yet dispatched to watchers.",
                g.watch.pending_events);
  page.AddCounter("etcd_debugging_mvcc_events_total", "Events sent to watchers.",
                  g.watch.events_sent);
  page.AddGauge("kvd_raft_term", "The current term.", core.term);
  page.AddGauge("kvd_raft_last_index", "Index of the last entry in the log.", g.replica.last.index);
  page.AddGauge("kvd_raft_durable_index", "Index of the last entry synced to this member's disk.",
                g.replica.stable_index);
  page.AddGauge("kvd_raft_log_bytes", "Size of the log kept in memory.", g.replica.log_bytes);
  for (const auto& [use, bytes] : {std::pair{"log", g.memory.log()},
                                   {"write_buffers", g.memory.write_buffers()},
                                   {"caches", g.memory.caches()},
                                   {"clients", g.memory.clients()}}) {
    page.AddGauge("kvd_memory_bytes", "Memory usage by purpose.", bytes, {{"use", use}});
  }
  page.AddGauge("kvd_inflight_bytes", "Total size of in-flight Raft proposals.",
                g.replica.inflight_bytes);
  page.AddGauge("kvd_leaderless_seconds",
                "How long this member has been without a leader, or 0 if it has one.",
                absl::ToDoubleSeconds(g.replica.leaderless));
}

void AddStorage(const Gauges& g, MetricsPage& page) {
  page.AddGauge("etcd_debugging_mvcc_keys_total", "Keys in the store.",
                g.store.applied_state().keys);
  page.AddGauge("kvd_leases", "Leases in the store.", g.store.mvcc()->lease_count());
  page.AddGauge("kvd_raft_log_entries", "Entries in the log.", g.replica.log_entries);
  page.AddGauge("kvd_storage_compaction_debt_bytes", "Bytes pending RocksDB compaction.",
                g.store.mvcc()->CompactionDebt());
  page.AddCounter("kvd_audit_lines_lost_total", "Lines that could not be written to --audit-log.",
                  g.audit_lines_lost);
  page.AddGauge("kvd_disk_used_bytes", "Size of all files in the data directory.",
                g.space.disk().used);
  page.AddGauge("kvd_disk_free_bytes", "Free space on the disk that holds the data directory.",
                g.space.disk().free);
  page.AddGauge(
      "kvd_disk_limit_exceeded",
      "1 while this member is rejecting writes because too few voters have enough free disk space.",
      g.space.IsAtDiskLimit());
  for (const etcdserverpb::AlarmType type : {etcdserverpb::NOSPACE, etcdserverpb::CORRUPT}) {
    page.AddGauge("kvd_alarm", "1 if any member has raised an alarm of this type.",
                  HasAlarm(*g.store.maintenance(), type),
                  {{"type", etcdserverpb::AlarmType_Name(type)}});
  }
}

void AddQuotas(const QuotaReport& report, MetricsPage& page) {
  double fullest = 0;
  for (const kvd::v1::QuotaStatus& status : report.quotas) {
    fullest = std::max(fullest, UsedPercent(status));
    if (!report.public_prefixes) continue;
    const kvd::v1::Quota& quota = status.quota();
    const MetricsPage::Labels prefix = {{"prefix", absl::CHexEscape(quota.prefix())}};
    page.AddGauge("kvd_quota_used_bytes", "Bytes under a prefix, including history.",
                  status.bytes(), prefix);
    page.AddGauge("kvd_quota_history_bytes", "Size of the old revisions of keys under a prefix.",
                  status.history_bytes(), prefix);
    page.AddGauge("kvd_quota_used_keys", "Keys under a prefix.", status.keys(), prefix);
    page.AddGauge("kvd_quota_limit_bytes", "Size limit for a prefix, or 0 if none.", quota.bytes(),
                  prefix);
    page.AddGauge("kvd_quota_limit_keys",
                  "Maximum number of keys under a prefix, or 0 if there is no limit.", quota.keys(),
                  prefix);
    page.AddGauge("kvd_quota_limit_writes_per_second",
                  "Maximum puts per second under a prefix, or 0 if there is no limit.",
                  quota.writes_per_second(), prefix);
    page.AddCounter("kvd_quota_writes_total", "Puts under a prefix, cluster-wide.", status.writes(),
                    prefix);
    page.AddCounter("kvd_quota_rejections_total",
                    "Requests that this member rejected because they exceeded a quota.",
                    status.refusals(), prefix);
  }
  page.AddGauge("kvd_quota_max_usage_ratio",
                "Highest ratio of usage to limit among all byte and key quotas.", fullest / 100);
}

void AddBackup(const kvd::v1::ContinuousBackup& backup, MetricsPage& page) {
  page.AddGauge("kvd_backup_enabled", "1 if --backup-url is set on this member.",
                backup.interval_seconds() > 0);
  page.AddGauge("kvd_backup_is_uploader", "1 if this member uploads the backup.", backup.uploads());
  page.AddGauge("kvd_backup_failing", "1 if the backup is failing on this member.",
                !backup.error().empty());
  page.AddGauge("kvd_backup_restorable_timestamp_seconds",
                "Time of the latest restore point, or 0 if none is known.",
                backup.restorable_time());
  page.AddGauge("kvd_backup_restorable_revision",
                "Latest revision that can be restored from the backup.",
                backup.restorable_revision());
  page.AddGauge("kvd_backup_first_timestamp_seconds",
                "Start of the point-in-time recovery window, or 0 if unknown.",
                backup.first_time());
  page.AddGauge("kvd_backup_has_gap", "1 if the backup has a gap within its retention period.",
                backup.has_hole());
  page.AddGauge("kvd_backup_other_timelines",
                "Number of other timelines (forked histories) of this cluster in the backup.",
                backup.other_timelines_size());
  page.AddGauge(
      "kvd_backup_other_clusters",
      "Number of other clusters that use the same backup URL and so prevent an automatic restore.",
      backup.other_clusters_size() + backup.competing_backups_size());
  page.AddGauge("kvd_backup_lag_seconds",
                "Approximate age of the oldest write that cannot yet be restored from the backup.",
                backup.lag_seconds());
  page.AddGauge("kvd_backup_verified_timestamp_seconds",
                "Time of the last successful backup verification, or 0 if never.",
                backup.verified_time());
  page.AddGauge("kvd_backup_interval_seconds", "Value of --backup-interval.",
                backup.interval_seconds());
  page.AddGauge("kvd_backup_verify_interval_seconds", "Value of --backup-verify-interval.",
                backup.verify_interval_seconds());
}

void AddClients(const HttpStats& port, const RejectionCounts& rejections, MetricsPage& page) {
  page.AddGauge("kvd_client_connections", "Open connections on the client port.",
                port.connections.load());
  std::map<std::string, uint64_t> reasons = {{"memory", port.shed.load()},
                                             {"too_large", port.too_large.load()}};
  for (size_t i = 0; i < kRejections.size(); ++i) reasons[kRejections[i].second] += rejections[i];
  for (const auto& [reason, count] : reasons) {
    page.AddCounter("kvd_requests_rejected_total", "Requests rejected by this member.", count,
                    {{"reason", reason}});
  }
}

struct PeerConnection {
  bool active = false;
  uint64_t lost = 0;  // How often the connection was lost.
};

void AddPeers(const Gauges& g, std::map<MemberId, PeerConnection> peers, MetricsPage& page) {
  const raft::Members& members = g.replica.core.members;
  const auto is_up = [&](MemberId member) { return member == g.member_id || peers[member].active; };
  page.AddGauge("kvd_cluster_voters", "Voters in the cluster.", members.voters.size());
  page.AddGauge("kvd_cluster_failure_tolerance",
                "Number of voters that can fail without the cluster losing quorum, as seen by this "
                "member. Negative if quorum is lost.",
                raft::FailureTolerance(members, is_up));
  const Index commit = g.replica.followers_commit;
  for (const raft::FollowerStatus& follower : g.replica.followers) {
    page.AddGauge("kvd_raft_follower_lag_entries",
                  "Committed entries that a follower has not acknowledged (leader only).",
                  commit - std::min(commit, follower.match), {{"member", Hex(follower.id)}});
  }
  for (const MemberId member : members.All()) {
    const MetricsPage::Labels labels = {{"Local", Hex(g.member_id)}, {"Remote", Hex(member)}};
    page.AddGauge("etcd_network_known_peers", "1 for each member of the cluster.", 1, labels);
    if (member == g.member_id) continue;
    page.AddGauge("etcd_network_active_peers", "1 if this member is connected to the peer.",
                  peers[member].active, labels);
    page.AddCounter("etcd_network_disconnected_peers_total", "Lost connections to a peer.",
                    peers[member].lost, labels);
  }
}

void AddSlownessMetrics(const Gauges& g, MetricsPage& page) {
  if (!g.replica.health_stats) return;
  const HealthStats& health_stats = g.replica.health_stats->members.at(g.member_id);
  for (const char* cause : {"disk", "processor", "link", "apply"}) {
    page.AddGauge("kvd_member_slow", "1 if this member is reported as slow for the given cause.",
                  ReportedCause(health_stats.slow, g.slow_tolerance) == cause, {{"cause", cause}});
  }
  if (health_stats.sync_time) {
    page.AddGauge("kvd_disk_sync_seconds",
                  "Median duration of recent Raft log syncs. A slow sync that is still running "
                  "counts with its duration so far.",
                  absl::ToDoubleSeconds(*health_stats.sync_time));
  }
  if (health_stats.cpu_delay) {
    page.AddGauge("kvd_cpu_delay_seconds",
                  "How late this member's timers fire (median over the last five seconds).",
                  absl::ToDoubleSeconds(*health_stats.cpu_delay));
  }
  page.AddGauge("kvd_cpu_throttled_ratio",
                "Fraction of time that the process was throttled by a CPU limit, or 0 if no limit "
                "was detected.",
                health_stats.cpu.throttled.value_or(0));
  if (const std::optional<absl::Duration>& skew = g.replica.health_stats->clock_skew) {
    page.AddGauge("kvd_clock_skew_seconds",
                  "How far this member's clock is ahead of the cluster time; negative if behind.",
                  absl::ToDoubleSeconds(*skew));
  }
}

void AddDiskHealth(MetricsPage& page, const kvd::v1::DiskHealth& disk) {
  page.AddGauge("kvd_disk_corrupt", "1 if the member has detected corruption on its disk.",
                !disk.damage().empty());
  page.AddGauge("kvd_disk_last_repair_timestamp_seconds",
                "Time of the last disk repair, or 0 if never.", disk.last_repair_time());
  page.AddGauge("kvd_disk_last_scrub_timestamp_seconds",
                "Time of the last error-free scrub, or 0 if none since startup.",
                disk.last_scrub_time());
}

// A counter or histogram per peer, created on first use.
template <typename Metric>
class PerPeer {
 public:
  PerPeer(const char* label, Family<Metric>& family) : label_(label), family_(family) {}

  Metric& Of(MemberId id, const auto&... buckets) {
    MutexLock lock(mutex_);
    Metric*& metric = metrics_[id];
    if (metric == nullptr) metric = &family_.Add({{label_, Hex(id)}}, buckets...);
    return *metric;
  }

 private:
  const char* const label_;
  Family<Metric>& family_;
  Mutex mutex_;
  std::map<MemberId, Metric*> metrics_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace

std::string ReportedCause(const Slowness& slow, absl::Duration tolerance) {
  // In the order of SlowCause.
  constexpr std::array kCauses = {"", "disk", "processor", "link", "apply"};
  return slow.delay < tolerance ? "" : kCauses[static_cast<size_t>(slow.cause)];
}

uint64_t ResidentBytes() {
  // Field 24 is the resident set size in pages.
  return static_cast<uint64_t>(ProcessStat(24)) * static_cast<uint64_t>(sysconf(_SC_PAGESIZE));
}

// The registry owns all metrics. A metric with labels is created when its labels first occur.
struct Metrics::State {
  prometheus::Registry registry;

  Family<Counter>& CounterFamily(const char* name, const char* help) {
    return prometheus::BuildCounter().Name(name).Help(help).Register(registry);
  }
  Family<Histogram>& HistogramFamily(const char* name, const char* help) {
    return prometheus::BuildHistogram().Name(name).Help(help).Register(registry);
  }
  Counter& NewCounter(const char* name, const char* help) {
    return CounterFamily(name, help).Add({});
  }
  Histogram& NewHistogram(const char* name, const char* help, const Buckets& buckets) {
    return HistogramFamily(name, help).Add({}, buckets);
  }

  Family<Counter>& rpc_started =
      CounterFamily("grpc_server_started_total", "RPCs started on the server.");
  Family<Counter>& rpc_handled =
      CounterFamily("grpc_server_handled_total", "RPCs completed on the server, by status code.");
  Family<Counter>& rpc_received =
      CounterFamily("grpc_server_msg_received_total", "Messages received from clients.");
  Family<Counter>& rpc_sent =
      CounterFamily("grpc_server_msg_sent_total", "Messages sent to clients.");
  Family<Histogram>& rpc_duration =
      HistogramFamily("grpc_server_handling_seconds",
                      "RPC latency, excluding streams and long-running calls such as locks.");
  Counter& client_received_bytes =
      NewCounter("etcd_network_client_grpc_received_bytes_total", "Bytes received from clients.");
  Counter& client_sent_bytes =
      NewCounter("etcd_network_client_grpc_sent_bytes_total", "Bytes sent to clients.");

  Histogram& fsync =
      NewHistogram("etcd_disk_wal_fsync_duration_seconds",
                   "Time taken to sync a batch of log entries to disk.", DiskBuckets());
  Counter& log_bytes =
      NewCounter("etcd_disk_wal_write_bytes_total", "Bytes of log entries synced to disk.");
  Histogram& apply =
      NewHistogram("etcd_disk_backend_commit_duration_seconds",
                   "Time taken to apply a batch of committed entries.", DiskBuckets());
  Counter& slow_apply = NewCounter("etcd_server_slow_apply_total",
                                   "Batches of entries that took more than 100 ms to apply.");
  Counter& proposals_failed = NewCounter("etcd_server_proposals_failed_total", "Failed proposals.");
  Counter& reads_failed =
      NewCounter("etcd_server_read_indexes_failed_total", "Failed linearizable reads.");
  Counter& leader_changes =
      NewCounter("etcd_server_leader_changes_seen_total", "Leader changes seen by this member.");
  Histogram& snapshot_sent =
      NewHistogram("kvd_snapshot_send_duration_seconds",
                   "Time taken to send a snapshot to a follower.", ExponentialBuckets(0.1, 14));
  Histogram& snapshot_installed = NewHistogram("kvd_snapshot_install_duration_seconds",
                                               "Time taken to install a snapshot from the leader.",
                                               ExponentialBuckets(0.1, 14));

  PerPeer<Counter> peer_sent{
      "To", CounterFamily("etcd_network_peer_sent_bytes_total", "Bytes sent to a peer.")};
  PerPeer<Counter> peer_received{"From", CounterFamily("etcd_network_peer_received_bytes_total",
                                                       "Bytes received from a peer.")};
  PerPeer<Counter> peer_send_failed{"To",
                                    CounterFamily("etcd_network_peer_sent_failures_total",
                                                  "Messages that could not be sent to a peer.")};
  PerPeer<Counter> peer_receive_failed{"From",
                                       CounterFamily("etcd_network_peer_received_failures_total",
                                                     "Malformed messages from a peer.")};
  PerPeer<Histogram> peer_round_trip{
      "To",
      HistogramFamily("etcd_network_peer_round_trip_time_seconds", "Round-trip time to a peer.")};

  Family<prometheus::Gauge>& certificate_days =
      prometheus::BuildGauge()
          .Name("kvd_tls_certificate_expiry_days")
          .Help("Days until the port's TLS certificate expires.")
          .Register(registry);

  Counter& ranges = NewCounter("etcd_mvcc_range_total", "Range requests from clients.");
  Counter& puts = NewCounter("etcd_mvcc_put_total", "Put requests from clients.");
  Counter& put_bytes = NewCounter("etcd_debugging_mvcc_total_put_size_in_bytes",
                                  "Bytes of keys and values in put requests.");
  Counter& deletes = NewCounter("etcd_mvcc_delete_total", "Delete requests from clients.");
  Counter& txns = NewCounter("etcd_mvcc_txn_total", "Transactions from clients.");
  Counter& slow_requests =
      NewCounter("kvd_slow_requests_total",
                 "Requests that took longer than --warning-unary-request-duration.");
  Counter& spans_exported =
      NewCounter("kvd_spans_exported_total", "Spans accepted by the trace collector.");
  Counter& spans_dropped = NewCounter(
      "kvd_spans_dropped_total", "Spans dropped because the queue was full or the export failed.");

  Counter& leases_granted = NewCounter("etcd_debugging_lease_granted_total", "Leases granted.");
  Counter& leases_revoked =
      NewCounter("etcd_debugging_lease_revoked_total", "Leases revoked or expired.");
  Counter& leases_renewed = NewCounter("etcd_debugging_lease_renewed_total",
                                       "Leases renewed by this member as the leader.");
  Counter& leases_expired = NewCounter("etcd_debugging_server_lease_expired_total",
                                       "Leases expired while this member was the leader.");
  Histogram& lease_ttl =
      NewHistogram("etcd_debugging_lease_ttl_total", "TTL of granted leases in seconds.",
                   ExponentialBuckets(1, 24));

  Family<Counter>& probes =
      CounterFamily("etcd_server_healthchecks_total", "Results of probes, by name and status.");
  Counter& health_good = NewCounter("etcd_server_health_success", "Successful /health requests.");
  Counter& health_bad = NewCounter("etcd_server_health_failures", "Failed /health requests.");

  const std::shared_ptr<HttpStats> client_port = std::make_shared<HttpStats>();
  RejectionCounts rejections{};

  Mutex rpcs_mutex;
  std::map<std::string, std::unique_ptr<CountedRpc>> rpcs ABSL_GUARDED_BY(rpcs_mutex);
  Mutex connections_mutex;
  std::map<MemberId, PeerConnection> connections ABSL_GUARDED_BY(connections_mutex);
  Mutex gauges_mutex;
  std::function<Gauges()> gauges ABSL_GUARDED_BY(gauges_mutex);
  std::function<kvd::v1::DiskHealth()> disk_health ABSL_GUARDED_BY(gauges_mutex);
};

class Metrics::CountedRpc final : public RpcMetrics {
 public:
  CountedRpc(State* state, prometheus::Labels labels, bool timed)
      : state_(state),
        timed_(timed),
        labels_(std::move(labels)),
        started_(state->rpc_started.Add(labels_)),
        received_(state->rpc_received.Add(labels_)),
        sent_(state->rpc_sent.Add(labels_)) {
    // Create the counters that alerts and dashboards read at 0, or Prometheus' rate() would miss
    // the first failures. Doing so for every code and method would add over 1,000 series.
    using enum absl::StatusCode;
    for (const auto code : {kOk, kUnavailable}) HandledCounterFor(code);
    if (!IsKvOrLease()) return;
    for (const auto code :
         {kUnknown, kDeadlineExceeded, kResourceExhausted, kInternal, kDataLoss}) {
      HandledCounterFor(code);
    }
    HandledCounterAt(kQuotaCode);
  }

  void Started() override { started_.Increment(); }

  void Handled(const absl::Status& status, absl::Duration took) override {
    const bool by_quota = !status.ok() && kQuotaExceededTag.IsOn(status);
    (by_quota ? HandledCounterAt(kQuotaCode) : HandledCounterFor(status.code())).Increment();
    for (size_t i = 0; !status.ok() && i < kRejections.size(); ++i) {
      if (Message(status) == kRejections[i].first.text) ++state_->rejections[i];
    }
    if (!timed_) return;
    Histogram* histogram = duration_histogram_.load(std::memory_order_acquire);
    if (histogram == nullptr) {
      histogram = &state_->rpc_duration.Add(labels_, RpcBuckets());
      duration_histogram_.store(histogram, std::memory_order_release);
    }
    histogram->Observe(absl::ToDoubleSeconds(took));
  }

  void Received(size_t bytes) override {
    received_.Increment();
    state_->client_received_bytes.Increment(static_cast<double>(bytes));
  }
  void Sent(size_t bytes) override {
    sent_.Increment();
    state_->client_sent_bytes.Increment(static_cast<double>(bytes));
  }

  // If this is a KV or Lease method, adds its latencies and server-side failures to `totals`.
  void AddTo(RequestTotals& totals) const {
    using enum absl::StatusCode;
    const Histogram* histogram = duration_histogram_.load(std::memory_order_acquire);
    if (histogram == nullptr || !IsKvOrLease()) return;
    const ClientMetric collected = histogram->Collect();
    for (const ClientMetric::Bucket& bucket : collected.histogram.bucket) {
      totals.within[bucket.upper_bound] += static_cast<double>(bucket.cumulative_count);
    }
    for (const auto code :
         {kUnknown, kDeadlineExceeded, kResourceExhausted, kUnavailable, kDataLoss}) {
      if (const Counter* failed = handled_[static_cast<size_t>(code)])
        totals.failures += failed->Value();
    }
  }

 private:
  bool IsKvOrLease() const {
    const std::string& service = labels_.at("grpc_service");
    return service.ends_with(".KV") || service.ends_with(".Lease");
  }
  Counter& HandledCounterFor(absl::StatusCode code) {
    const bool is_grpc_code = static_cast<size_t>(code) < kQuotaCode;
    return HandledCounterAt(static_cast<size_t>(is_grpc_code ? code : absl::StatusCode::kUnknown));
  }
  Counter& HandledCounterAt(size_t index) {
    Counter* counter = handled_[index].load(std::memory_order_acquire);
    if (counter == nullptr) {
      prometheus::Labels labels = labels_;
      labels["grpc_code"] = std::string(kCodes[index]);
      counter = &state_->rpc_handled.Add(labels);  // Racing threads get the same counter.
      handled_[index].store(counter, std::memory_order_release);
    }
    return *counter;
  }

  State* const state_;
  const bool timed_;
  const prometheus::Labels labels_;
  Counter& started_;
  Counter& received_;
  Counter& sent_;
  std::array<std::atomic<Counter*>, kCodes.size()> handled_{};
  std::atomic<Histogram*> duration_histogram_ = nullptr;
};

Metrics::Metrics() : state_(std::make_unique<State>()) {}
Metrics::~Metrics() = default;

ReplicaMetrics Metrics::ForReplica() {
  State* state = state_.get();
  ReplicaMetrics metrics;
  metrics.log_synced = [state](absl::Duration took, size_t bytes) {
    state->fsync.Observe(absl::ToDoubleSeconds(took));
    state->log_bytes.Increment(static_cast<double>(bytes));
  };
  metrics.applied = [state](absl::Duration took) {
    state->apply.Observe(absl::ToDoubleSeconds(took));
    if (took > kSlowApplyThreshold) state->slow_apply.Increment();
  };
  metrics.proposal_failed = [state] { state->proposals_failed.Increment(); };
  metrics.leader_changed = [state](MemberId leader) {
    if (leader != 0) state->leader_changes.Increment();
  };
  metrics.snapshot_sent = [state](absl::Duration took) {
    state->snapshot_sent.Observe(absl::ToDoubleSeconds(took));
  };
  metrics.snapshot_installed = [state](absl::Duration took) {
    state->snapshot_installed.Observe(absl::ToDoubleSeconds(took));
  };
  metrics.read_failed = [state] { state->reads_failed.Increment(); };
  return metrics;
}

LeaseMetrics Metrics::ForLeases() {
  State* state = state_.get();
  return {.granted =
              [state](int64_t ttl) {
                state->leases_granted.Increment();
                state->lease_ttl.Observe(static_cast<double>(ttl));
              },
          .revoked = [state] { state->leases_revoked.Increment(); },
          .renewed = [state] { state->leases_renewed.Increment(); },
          .expired = [state] { state->leases_expired.Increment(); }};
}

const std::shared_ptr<HttpStats>& Metrics::ForClientPort() { return state_->client_port; }

void Metrics::PeerSent(MemberId to, size_t bytes) {
  state_->peer_sent.Of(to).Increment(static_cast<double>(bytes));
}

void Metrics::PeerReceived(MemberId from, size_t bytes) {
  state_->peer_received.Of(from).Increment(static_cast<double>(bytes));
}

void Metrics::PeerSendFailed(MemberId to) { state_->peer_send_failed.Of(to).Increment(); }

void Metrics::PeerReceiveFailed(MemberId from) { state_->peer_receive_failed.Of(from).Increment(); }

void Metrics::PeerConnected(MemberId peer, bool connected) {
  // Create the counters at 0, or Prometheus' rate() would miss the first failures.
  state_->peer_send_failed.Of(peer);
  state_->peer_receive_failed.Of(peer);
  MutexLock lock(state_->connections_mutex);
  PeerConnection& connection = state_->connections[peer];
  connection.active = connected;
  if (!connected) ++connection.lost;
}

void Metrics::PeerRoundTrip(MemberId to, absl::Duration took) {
  state_->peer_round_trip.Of(to, RoundTripBuckets()).Observe(absl::ToDoubleSeconds(took));
}

void Metrics::SetCertificateExpiry(const std::string& port, absl::Duration left) {
  state_->certificate_days.Add({{"port", port}}).Set(absl::FDivDuration(left, absl::Hours(24)));
}

RpcMetrics* Metrics::ForRpc(std::string_view service, std::string_view method, RpcType type,
                            bool timed) {
  MutexLock lock(state_->rpcs_mutex);
  std::unique_ptr<CountedRpc>& rpc = state_->rpcs[fmt::format("{}/{}", service, method)];
  if (rpc == nullptr) {
    rpc = std::make_unique<CountedRpc>(
        state_.get(),
        prometheus::Labels{{"grpc_service", std::string(service)},
                           {"grpc_method", std::string(method)},
                           {"grpc_type", kRpcTypes[static_cast<size_t>(type)]}},
        timed);
  }
  return rpc.get();
}

void Metrics::SetGaugeSource(std::function<Gauges()> gauges) {
  MutexLock lock(state_->gauges_mutex);
  state_->gauges = std::move(gauges);
}

void Metrics::SetDiskHealthSource(std::function<kvd::v1::DiskHealth()> read) {
  MutexLock lock(state_->gauges_mutex);
  state_->disk_health = std::move(read);
}

void Metrics::CountRange() { state_->ranges.Increment(); }

void Metrics::CountPut(size_t bytes) {
  state_->puts.Increment();
  state_->put_bytes.Increment(static_cast<double>(bytes));
}

void Metrics::CountDelete() { state_->deletes.Increment(); }

void Metrics::CountTxn() { state_->txns.Increment(); }

void Metrics::CountSlowRequest() { state_->slow_requests.Increment(); }

void Metrics::CountSpans(int64_t exported, int64_t dropped) {
  state_->spans_exported.Increment(static_cast<double>(exported));
  state_->spans_dropped.Increment(static_cast<double>(dropped));
}

void Metrics::CountProbe(std::string_view type, std::string_view name, bool ok) {
  state_->probes
      .Add({{"type", std::string(type)},
            {"name", std::string(name)},
            {"status", ok ? "success" : "error"}})
      .Increment();
}

void Metrics::CountHealth(bool ok) {
  Counter& counter = ok ? state_->health_good : state_->health_bad;
  counter.Increment();
}

RequestTotals Metrics::Totals() {
  RequestTotals totals{.reads = state_->ranges.Value(),
                       .writes = state_->puts.Value() + state_->deletes.Value()};
  MutexLock lock(state_->rpcs_mutex);
  for (const auto& [name, rpc] : state_->rpcs) rpc->AddTo(totals);
  return totals;
}

std::string Metrics::Scrape() {
  MetricsPage page(state_->registry.Collect());
  std::map<MemberId, PeerConnection> connections;
  {
    MutexLock lock(state_->connections_mutex);
    connections = state_->connections;
  }
  {
    MutexLock lock(state_->gauges_mutex);
    if (state_->disk_health) AddDiskHealth(page, state_->disk_health());
    if (state_->gauges) {
      const Gauges gauges = state_->gauges();
      AddGauges(gauges, page);
      AddStorage(gauges, page);
      AddQuotas(gauges.quotas, page);
      AddSlownessMetrics(gauges, page);
      AddBackup(gauges.backup, page);
      AddPeers(gauges, std::move(connections), page);
    }
  }
  AddClients(*state_->client_port, state_->rejections, page);
  AddVersions(page);
  AddProcess(page);
  return page.Text();
}

}  // namespace kv::api
