#include "server/app/config/flags.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <cstdint>
#include <map>
#include <utility>

#include "absl/strings/ascii.h"
#include "base/log_limit.h"
#include "base/status.h"
#include "base/wildcard_hint.h"
#include "base/yaml.h"
#include "server/raft/members.h"

namespace kv {
namespace {

static_assert(kListedMembersMax == raft::kVotersMax);

absl::Status ReadLogLevel(std::string_view text, spdlog::level::level_enum& target) {
  using enum spdlog::level::level_enum;
  static const std::map<std::string_view, spdlog::level::level_enum> levels = {
      {"debug", debug}, {"info", info}, {"warn", warn},    {"error", err}, {"dpanic", err},
      {"panic", err},   {"fatal", err}, {"warning", warn}, {"", info}};
  const auto at = levels.find(absl::AsciiStrToLower(std::string(text)));
  if (at == levels.end()) return InvalidArgument("must be debug, info, warn or error");
  target = at->second;
  return absl::OkStatus();
}

absl::Status ReadLeaderPriority(std::string_view text, Config& config) {
  if (text.find('=') == std::string_view::npos) {
    return ReadNumber(text, 0U, kLeaderPriorityMax, "", config.node.replica.leader_priority);
  }
  for (const std::string& item : SplitAtCommas(text)) {
    const std::vector<std::string> pair = Split(item, '=');
    if (pair.size() != 2 || pair[0].empty()) {
      return InvalidArgument("must be a number, or a list such as m1=2,m2=1");
    }
    const auto [at, added] = config.leader_priorities.emplace(Trim(pair[0]), 0);
    if (!added) return InvalidArgument("must name {} only once", at->first);
    RETURN_IF_ERROR(ReadNumber(Trim(pair[1]), 0U, kLeaderPriorityMax, "", at->second));
  }
  return absl::OkStatus();
}

absl::Status ReadSnapshotFormat(std::string_view text, api::SnapshotFormat& target) {
  target = text == "etcd" ? api::SnapshotFormat::kEtcd : api::SnapshotFormat::kKvd;
  return text == "etcd" || text == "kvd" ? absl::OkStatus()
                                         : InvalidArgument("must be kvd or etcd");
}

absl::Status ReadLogFormat(std::string_view text, LogFormat& target) {
  target = text == "json" ? LogFormat::kJson : LogFormat::kText;
  const bool known = text.empty() || text == "json" || text == "text" || text == "console";
  return known ? absl::OkStatus()
               : InvalidArgument("must be text or json");  // "console" is etcd's name for text.
}

FlagResult ReadLogOutputs(std::string_view text, Config& config) {
  FlagResult result;
  std::vector<std::string> outputs;
  for (std::string output : SplitList(text)) {
    if (output == "systemd/journal") {
      result = Adjusted("logging to standard error instead, which systemd forwards to the journal");
    }
    if (output.starts_with("file://")) output.erase(0, std::string_view("file://").size());
    if (output == "/dev/stdout") output = "stdout";
    if (output == "/dev/stderr" || output == "default" || output == "systemd/journal") {
      output = "stderr";
    }
    if (std::ranges::count(outputs, output) == 0) outputs.push_back(std::move(output));
  }
  if (!outputs.empty()) config.logging.outputs = std::move(outputs);
  return result;
}

// Reads etcd's {"maxsize": MIB, "maxbackups": FILES, …}. As in etcd, 0 means the default.
FlagResult ReadLogRotation(std::string_view text, Config& config) {
  if (!config.logging.rotation) return Adjusted("has no effect without --enable-log-rotation");
  LogRotation& rotation = *config.logging.rotation;
  constexpr char kForm[] = R"(must be JSON such as {"maxsize": 100, "maxbackups": 5})";
  std::vector<std::string> ignored;
  const absl::StatusOr<YamlNode> options = LoadYaml(text);
  if (!options.ok()) return InvalidArgument("{} ({})", kForm, Message(options.status()));
  if (!options->IsMap()) return InvalidArgument(kForm);
  for (const YamlNode& option : options->items) {
    const std::string key = absl::AsciiStrToLower(option.key);
    if (option.IsNull() || option.text == "0" || option.text == "false") continue;
    if (key != "maxsize" && key != "maxbackups") {
      ignored.push_back(key);
      continue;
    }
    const std::optional<uint64_t> number = ParseNumber<uint64_t>(option.text);
    if (!number) return InvalidArgument(kForm);
    if (key == "maxsize") {
      // Convert MiB to bytes, with a cap that prevents overflow.
      rotation.file_bytes_max = std::min(*number, uint64_t{1} << 30) << 20;
    } else {
      rotation.old_files_max = std::min(*number, rotation.old_files_max);
    }
  }
  if (ignored.empty()) return absl::OkStatus();
  return Adjusted(fmt::format("only maxsize and maxbackups are supported; ignoring {}",
                              fmt::join(ignored, ", ")));
}

// Parses --host-whitelist. The entry "*" allows all hosts, which is stored as an empty list.
FlagResult ReadHostAllowList(std::string_view text, std::vector<std::string>& target) {
  FlagResult result = ReadAllowlist(text, target);
  if (std::ranges::count(target, "*") > 0) target.clear();
  return result;
}

// Parses --cors. Unlike in other allowlists, an empty value allows nothing, so it needs no warning.
FlagResult ReadOrigins(std::string_view text, std::vector<std::string>& target) {
  if (!text.empty()) return ReadAllowlist(text, target);
  target.clear();
  return absl::OkStatus();
}

constexpr std::string_view kMember = "Member";
constexpr std::string_view kCluster = "Cluster";
constexpr std::string_view kConsensus = "Consensus";
constexpr std::string_view kLimits = "Limits";
constexpr std::string_view kLogging = "Logging";
constexpr std::string_view kTraces = "Tracing";
constexpr std::string_view kOther = "Other";

absl::Status ReadMemberName(std::string_view text, Config& config) {
  config.name = text;
  return CheckName(text);
}

FlagResult ReadWalDir(std::string_view text, Config& config) {
  config.etcd_wal_dir = text;
  if (text.empty()) return absl::OkStatus();
  return Adjusted("kvd keeps its own log in --data-dir");
}

absl::Status ReadInitialClusterToken(std::string_view text, Config& config) {
  if (!text.empty()) config.node.bootstrap.token = text;
  return text.size() > 1024 ? InvalidArgument("must have at most 1024 characters")
                            : absl::OkStatus();
}

absl::Status ReadInitialClusterState(std::string_view text, Config& config) {
  config.node.bootstrap.cluster_exists = text == "existing";
  config.initial_cluster_is_new = text == "new";
  return text == "new" || text == "existing" ? absl::OkStatus()
                                             : InvalidArgument("must be new or existing");
}

absl::Status ReadAutoCompactionMode(std::string_view text, Config& config) {
  if (text.empty()) return absl::OkStatus();
  config.auto_compaction_mode = text;
  return text == "periodic" || text == "revision" ? absl::OkStatus()
                                                  : InvalidArgument("must be periodic or revision");
}

absl::Status ReadRetention(std::string_view text, std::string& target) {
  target = text;
  if (text.empty() || ParseDecimal(text)) return absl::OkStatus();
  if (ParseDuration(text) >= absl::ZeroDuration()) return absl::OkStatus();
  return InvalidArgument("must be a duration such as 30m or 7d, or a number of hours or revisions");
}

// A tiny quota only causes a warning, because etcd accepts it and it is useful in tests.
FlagResult ReadStorageQuota(std::string_view text, int64_t& target) {
  constexpr int64_t kPlausibleBytesMin = 1 << 20;  // The Helm chart rejects anything smaller.
  RETURN_IF_ERROR(ReadNumber<int64_t>(text, INT64_MIN, INT64_MAX, "bytes", target));
  if (target <= 0 || target >= kPlausibleBytesMin) return absl::OkStatus();
  return {absl::OkStatus(),
          "the quota is less than 1 MiB, so writes will soon fail with \"database space "
          "exceeded\"; note that the value is in bytes"};
}

// A `*` is legal in a key, so a prefix that looks like a glob pattern only causes a warning.
FlagResult ReadPrefixQuotas(std::string_view text, std::vector<Quota>& target) {
  RETURN_IF_ERROR(ReadDeclaredQuotas(text, target));
  for (const Quota& quota : target) {
    if (const std::string hint = WildcardHint(quota.prefix); !hint.empty()) {
      return {absl::OkStatus(), fmt::format("prefix {}: {}", QuoteForLog(quota.prefix), hint)};
    }
  }
  return absl::OkStatus();
}

absl::Status ReadMaxConcurrentStreams(std::string_view text, Config& config) {
  if (ParseInteger(text) == 0) return absl::OkStatus();  // 0 means no limit.
  return ReadNumber<uint32_t>(text, 1, UINT32_MAX, "", config.services.http.concurrent_streams_max);
}

FlagResult ReadGrpcKeepaliveTimeout(std::string_view text, Config& config) {
  // As in etcd, a timeout of 0 also resets --grpc-keepalive-interval to its default.
  if (ParseDuration(text) == absl::ZeroDuration()) {
    config.services.http.keepalive_interval = Config().services.http.keepalive_interval;
  }
  return ReadClampedDuration(text, absl::Seconds(1), config.services.http.keepalive_timeout);
}

absl::Status ReadEnableLogRotation(std::string_view text, Config& config) {
  if (ParseBool(text) == true) config.logging.rotation = LogRotation();
  return absl::OkStatus();
}

// Parses the address of the trace collector. An unusable address only causes a warning and turns
// the export off, because etcd would start with it too.
FlagResult ReadCollector(std::string_view text, std::optional<Url>& target) {
  if (text.empty()) return absl::OkStatus();
  if (text.starts_with("dns:///")) text.remove_prefix(std::string_view("dns:///").size());
  if (const absl::StatusOr<Url> url = ParseUrlOrSocket(text); url.ok() && !url->has_tls()) {
    target = *url;
    return absl::OkStatus();
  }
  target.reset();
  return Adjusted("tracing is disabled; the address must be HOST:PORT or unix://PATH, without TLS");
}

FlagResult ReadSamplingRate(std::string_view text, tracing::Settings& target) {
  absl::Status status = ReadNumber(text, 0U, tracing::kSampleAll, "", target.sampling_rate);
  // Like etcd, reject an invalid rate only if tracing is enabled.
  if (status.ok() || target.enabled) return status;
  return Adjusted("has no effect without --enable-distributed-tracing");
}

absl::Status ReadAuditPrefix(std::string_view text, Config& config) {
  config.services.audit.read_prefixes = SplitList(text);
  return text.empty() || !config.logging.audit_output.empty()
             ? absl::OkStatus()
             : InvalidArgument("requires --audit-log");
}

constexpr bool kReloads = true;

// NOLINTNEXTLINE(readability-function-size): a table.
Flags UsedFlags(Config& config) {
  using enum cli::Type;
  const absl::Duration millisecond = absl::Milliseconds(1);
  return {
      {"name", Into(config, ReadMemberName), "unique name of this member", "default", kMember},
      {"data-dir", Into(config.data_dir), "path to the data directory",
       config.as_etcd ? "<name>.etcd" : "<name>.kvd", kMember},
      {"wal-dir", Into(config, ReadWalDir),
       "path to etcd's WAL directory; only read when converting an etcd data directory",
       "<data-dir>/member/wal", kMember},
      {"listen-client-urls", Into(config.listen_client_urls, ReadListenUrls),
       "URLs to listen on for client traffic", "http://localhost:2379", kMember},
      {"listen-client-http-urls", Into(config.listen_client_http_urls, ReadListenUrls),
       "URLs for the JSON API, health probes and metrics; if set, --listen-client-urls serves only "
       "gRPC",
       "none", kMember},
      {"advertise-client-urls", Into(config.advertise_client_urls, ReadUrls),
       "URLs that clients use to reach this member", "same as --listen-client-urls", kMember},
      {"listen-peer-urls", Into(config.listen_peer_urls, ReadListenUrls),
       "URLs to listen on for peer traffic", "http://localhost:2380", kMember},
      {"listen-metrics-urls", Into(config.listen_metrics_urls, ReadListenUrls),
       "URLs of the admin port, which serves health probes, /version and /metrics", "none",
       kMember},
      {"enable-grpc-gateway", Into(config.services.json_gateway),
       "serve the API as JSON under /v3/ on the client port", "true", kMember},
      {"console", Into(config.services.console),
       "serve the web console at /ui/ on the client port and at / on the admin port", "true",
       kMember},
      {"console-read-only", Into(config.console_read_only),
       "disable editing in the web console; does not restrict the API", "false", kMember},
      {"cors", Into(config.services.http.allowed_origins, ReadOrigins),
       "origins allowed to make cross-origin (CORS) requests to the client port; * allows all",
       "none", kMember},
      ForSecurity({"host-whitelist", Into(config.services.http.allowed_hosts, ReadHostAllowList),
                   "host names accepted in plaintext HTTP requests; does not apply to gRPC", "*",
                   kMember}),
      {"initial-advertise-peer-urls", Into(config.initial_advertise_peer_urls, ReadUrls),
       "URLs that other members use to reach this member", "same as --listen-peer-urls", kCluster},
      {"initial-cluster", Into(config.initial_cluster, ReadMemberList),
       "initial members of a new cluster: name=http://host:port,...", "only this member", kCluster},
      {"initial-cluster-token", Into(config, ReadInitialClusterToken),
       "token that identifies a new cluster; must be the same on all initial members",
       "kvd-cluster", kCluster},
      {"initial-cluster-state", Into(config, ReadInitialClusterState),
       "\"new\" to bootstrap a cluster, or \"existing\" to join one after \"kvctl member add\"",
       "new", kCluster},
      {"heartbeat-interval",
       Into(config.node.replica.tick, ReadMilliseconds, 10000).OrDuration(millisecond),
       "time between leader heartbeats, in milliseconds; an idle leader may wait up to twice as "
       "long",
       "100", kConsensus},
      {"election-timeout",
       Into(config.services.election_timeout, ReadMilliseconds, 50000).OrDuration(millisecond),
       "time without a leader before an election starts, in milliseconds", "1000", kConsensus},
      {"leader-priority", Into(config, ReadLeaderPriority),
       "priority from 0 to 1000, or a list such as m1=2,m3=0; the healthy voter with the highest "
       "priority becomes leader",
       "1", kConsensus},
      {"busy-poll", Into(config.busy_poll),
       "poll briefly for work before sleeping; lowers latency at high request rates but uses more "
       "CPU",
       "true, unless there is a CPU limit or only one CPU", kLimits},
      {"quota-backend-bytes", Into(config.services.quota_bytes, ReadStorageQuota).OrSize(),
       "maximum size of the data, such as 2Gi; 0 means 40% of the disk", "0", kLimits, kReloads},
      {"quotas", Into(config.services.quotas, ReadPrefixQuotas).As(cli::Type::kString),
       "per-prefix quotas in YAML: {/shop/: {bytes: 1GiB, keys: 1000, writes-per-second: 50}}",
       "none", kLimits, kReloads},
      {"public-quota-prefixes", Into(config.services.public_quota_prefixes),
       "show quota prefixes in metrics and \"kvctl status\" warnings even if authentication is "
       "enabled",
       "false", kLimits},
      {"max-request-bytes",
       IntoClamped(config.services.request_bytes_max, 1024, 64 << 20, "bytes").OrSize(),
       "maximum size of a client request in bytes", "1572864", kLimits},
      {"max-key-bytes",
       IntoClamped(config.services.key_bytes_max, 1024, 64 << 20, "bytes").OrSize(),
       "maximum size of a key in a put request, in bytes", "16384", kLimits},
      {"max-txn-ops", IntoClamped(config.services.txn_ops_max, 0, 1000000),
       "maximum number of operations in a transaction", "128", kLimits},
      {"auto-compaction-mode", Into(config, ReadAutoCompactionMode),
       "how to interpret --auto-compaction-retention: periodic (as a time) or revision (as a "
       "number of revisions)",
       "periodic", kLimits},
      {"auto-compaction-retention", Into(config.auto_compaction_retention, ReadRetention),
       "how much history to keep: a number of hours, a duration such as 7d, or a number of "
       "revisions; 0 keeps everything",
       "0", kLimits},
      {"compact-hash-check-time",
       IntoClamped(config.node.repair.state_check_interval, absl::Seconds(1)),
       "how often members compare hashes of their data to detect corruption", "1m", kLimits},
      {"scrub-interval",
       Into(config.node.repair.scrub_interval, ReadLongDuration, absl::ZeroDuration()),
       "how often to read all data files to detect corruption; 0s disables scrubbing", "24h",
       kLimits},
      {"snapshot-format", Into(config.services.snapshot_format, ReadSnapshotFormat),
       "file format for \"snapshot save\": kvd, or etcd for a file that etcdutl can read",
       "kvd; etcd if invoked as etcd", kLimits},
      {"max-learners", IntoClamped(config.services.learners_max, 0, raft::kMembersMax),
       "maximum number of learners added with \"member add --learner\"", "1", kLimits},
      {"max-concurrent-streams", Into(config, ReadMaxConcurrentStreams),
       "maximum number of concurrent requests on a client connection", "4294967295", kLimits},
      {"grpc-keepalive-min-time",
       IntoClamped(config.services.http.keepalive_min_time, absl::ZeroDuration()),
       "minimum interval at which a client may send pings", "5s", kLimits},
      {"grpc-keepalive-interval",
       IntoClamped(config.services.http.keepalive_interval, absl::Seconds(1)),
       "how long a client connection can be idle before the server pings it", "2h", kLimits},
      {"grpc-keepalive-timeout", Into(config, ReadGrpcKeepaliveTimeout).As(kDuration),
       "how long to wait for the ping response before closing the connection", "20s", kLimits},
      {"watch-progress-notify-interval",
       IntoClamped(config.services.watch_progress_interval, absl::Milliseconds(1)),
       "how often to send progress notifications to idle watchers that request them", "10m",
       kLimits},
      {"memory-bytes",
       IntoNumber(config.memory_bytes, uint64_t{32} << 20, uint64_t{1} << 40, "bytes").OrSize(),
       "memory for the Raft log, write buffers and caches, in bytes",
       "50% of the container's memory limit; without one, 12.5% of RAM, between 180 MiB and 2 GiB",
       kLimits},
      {"log-level", Into(config.logging.level, ReadLogLevel),
       "minimum log level: debug, info, warn or error", "info", kLogging, kReloads},
      {"log-format", Into(config.logging.format, ReadLogFormat), "log format: text or json",
       config.as_etcd ? "json" : "text", kLogging},
      {"log-outputs", Into(config, ReadLogOutputs).As(kList),
       "where to write the log: stderr, stdout, or the path of a file", "stderr", kLogging},
      {"enable-log-rotation", Into(config, ReadEnableLogRotation).As(kBool),
       "rotate log files when they reach their maximum size", "false", kLogging},
      {"log-rotation-config-json", Into(config, ReadLogRotation),
       "maximum log file size in MiB, and number of old files to keep (0 means 10000)",
       R"({"maxsize": 100, "maxbackups": 0})", kLogging},
      {"warning-unary-request-duration",
       IntoClamped(config.services.slow_request, absl::Microseconds(1)),
       "log requests that take longer than this; each entry has the client's identity and a "
       "latency breakdown",
       "300ms", kLogging},
      {"slow-member-tolerance",
       Into(config.services.slow_tolerance, ReadDuration, absl::ZeroDuration()),
       "minimum delay at which the member can be reported as slow by \"kvctl status\", alerts and "
       "the readiness probe",
       "0s", kLogging},
      {"audit-log", Into(config.logging.audit_output),
       "audit log file (or stdout), with one JSON line for each write and administrative call",
       "none", kLogging},
      {"audit-prefix", Into(config, ReadAuditPrefix).As(kList),
       "also record reads of keys under these prefixes in the audit log", "none", kLogging},
      {"enable-distributed-tracing", Into(config.tracing.enabled),
       "export request traces to an OpenTelemetry collector", "false", kTraces},
      {"distributed-tracing-address", Into(config.tracing.collector, ReadCollector),
       "address of the collector (OTLP over gRPC, without TLS)", "localhost:4317", kTraces},
      {"distributed-tracing-service-name", Into(config.tracing.service_name),
       "service.name attribute of exported spans", "kvd; etcd if invoked as etcd", kTraces},
      {"distributed-tracing-instance-id", Into(config.tracing.instance_id),
       "service.instance.id attribute of exported spans", "same as --name", kTraces},
      {"distributed-tracing-sampling-rate", Into(config.tracing, ReadSamplingRate),
       "how many requests to trace out of every million; applies only to requests without a "
       "traceparent header",
       "0", kTraces},
  };
}

// Returns the etcd flags that kvd does not implement. Most are accepted and ignored, so that
// existing etcd command lines keep working.
// NOLINTNEXTLINE(readability-function-size): a table.
Flags ForeignFlags() {
  using enum FlagSupport;
  using enum cli::Type;
  constexpr std::string_view kStorage = "kvd uses a different storage engine";
  constexpr std::string_view kLogLevel = "use --log-level instead";
  constexpr std::string_view kSnapshots = "kvd creates snapshots on demand";
  constexpr std::string_view kHashes = "members compare their data every --compact-hash-check-time";
  constexpr std::string_view kLeases = "kvd always checkpoints lease TTLs";
  constexpr std::string_view kNoV2 = "kvd has no v2 API";
  constexpr std::string_view kAlways = "this is always on";
  constexpr std::string_view kProxy = "kvd has no proxy mode";
  constexpr std::string_view kDiscovery = "list the members in --initial-cluster instead";
  Flags flags = {
      {"snapshot-count", kIgnored, kString, kSnapshots},
      {"snapshot-catchup-entries", kIgnored, kString, kSnapshots},
      {"max-snapshots", kIgnored, kString, "kvd keeps no snapshots"},
      {"max-wals", kIgnored, kString, "--memory-bytes limits the size of the Raft log"},
      {"initial-election-tick-advance", kIgnored, kBool,
       "a restarted member always starts its first election early"},
      {"pre-vote", kIgnored, kBool, kAlways},
      {"strict-reconfig-check", kIgnored, kBool, kAlways},
      {"corrupt-check-time", kIgnored, kString, kHashes},
      {"experimental-initial-corrupt-check", kIgnored, kBool, kHashes},
      {"experimental-compact-hash-check-enabled", kIgnored, kBool, kHashes},
      {"experimental-enable-lease-checkpoint", kIgnored, kBool, kLeases},
      {"experimental-enable-lease-checkpoint-persist", kIgnored, kBool, kLeases},
      {"experimental-stop-grpc-service-on-defrag", kIgnored, kBool, kStorage},
      {"experimental-txn-mode-write-with-shared-buffer", kIgnored, kBool, kStorage},
      {"next-cluster-version-compatible", kIgnored, kBool, kStorage},
      {"downgrade-check-time", kIgnored, kString, "enabling a downgrade has no effect in kvd"},
      {"feature-gates", kIgnored, kString, "kvd has no feature gates"},
      {"compaction-batch-limit", kIgnored, kString, kStorage},
      {"compaction-sleep-interval", kIgnored, kString, kStorage},
      {"backend-batch-interval", kIgnored, kString, kStorage},
      {"backend-batch-limit", kIgnored, kString, kStorage},
      {"backend-bbolt-freelist-type", kIgnored, kString, kStorage},
      {"bootstrap-defrag-threshold-megabytes", kIgnored, kString, kStorage},
      {"memory-mlock", kIgnored, kBool, kStorage},
      {"unsafe-no-fsync", kIgnored, kBool, "kvd always syncs a write before it acknowledges it"},
      {"v2-deprecation", kIgnored, kString, kNoV2},
      {"enable-v2", kIgnored, kBool, kNoV2},
      {"experimental-enable-v2v3", kIgnored, kString, kNoV2},
      {"socket-reuse-port", kIgnored, kBool, "kvd never shares a port"},
      {"socket-reuse-address", kIgnored, kBool, "kvd always reuses addresses"},
      {"raft-read-timeout", kIgnored, kString, "kvd has no such timeout"},
      {"raft-write-timeout", kIgnored, kString, "kvd has no such timeout"},
      {"enable-pprof", kIgnored, kBool, "pprof only applies to Go programs"},
      {"metrics", kIgnored, kString, "kvd always exports all metrics"},
      {"logger", kIgnored, kString, "use --log-format and --log-outputs instead"},
      {"log-package-levels", kIgnored, kString, kLogLevel},
      {"debug", kIgnored, kBool, kLogLevel},
      {"warning-apply-duration", kIgnored, kString, "use --warning-unary-request-duration instead"},
      {"proxy-failure-wait", kIgnored, kString, kProxy},
      {"proxy-refresh-interval", kIgnored, kString, kProxy},
      {"proxy-dial-timeout", kIgnored, kString, kProxy},
      {"proxy-write-timeout", kIgnored, kString, kProxy},
      {"proxy-read-timeout", kIgnored, kString, kProxy},

      {"discovery", kUnsupported, kString, kDiscovery},
      {"discovery-srv", kUnsupported, kString, kDiscovery},
      {"discovery-srv-name", kUnsupported, kString, kDiscovery},
      {"discovery-token", kUnsupported, kString, kDiscovery},
      {"discovery-endpoints", kUnsupported, kList, kDiscovery},
      {"discovery-fallback", kUnsupported, kString, kDiscovery, "proxy,exit"},
      {"discovery-proxy", kUnsupported, kString, kDiscovery},
      {"discovery-dial-timeout", kUnsupported, kDuration, kDiscovery, "2s"},
      {"discovery-request-timeout", kUnsupported, kDuration, kDiscovery, "5s"},
      {"discovery-keepalive-time", kUnsupported, kDuration, kDiscovery, "2s"},
      {"discovery-keepalive-timeout", kUnsupported, kDuration, kDiscovery, "6s"},
      {"discovery-insecure-transport", kUnsupported, kBool, kDiscovery, "true"},
      {"discovery-insecure-skip-tls-verify", kUnsupported, kBool, kDiscovery, "false"},
      {"discovery-cert", kUnsupported, kString, kDiscovery},
      {"discovery-key", kUnsupported, kString, kDiscovery},
      {"discovery-cacert", kUnsupported, kString, kDiscovery},
      {"discovery-user", kUnsupported, kString, kDiscovery},
      {"discovery-password", kUnsupported, kString, kDiscovery},
      {"proxy", kUnsupported, kString, "start a member instead of a proxy", "off"},
  };
  for (const std::string_view name :
       {"cluster-active-size", "cluster-remove-delay", "cluster-sync-interval", "config", "force",
        "max-result-buffer", "max-retry-attempts", "peer-heartbeat-interval",
        "peer-election-timeout", "retry-interval", "snapshot", "v", "vv", "test.coverprofile",
        "test.outputdir"}) {
    flags.emplace_back(name, kIgnored, kOptional, "it has no effect in etcd either");
  }
  return flags;
}

}  // namespace

absl::Status ReadAutoCompaction(Config& config) {
  const std::string& text = config.auto_compaction_retention;
  const std::optional<int64_t> number = ParseDecimal(text.empty() ? "0" : text);
  const std::optional<absl::Duration> duration = ParseDuration(text);
  const bool periodic = config.auto_compaction_mode == "periodic";
  const std::string settings =
      fmt::format("--auto-compaction-retention={} with --auto-compaction-mode={}", text,
                  config.auto_compaction_mode);
  if (periodic) {
    config.services.auto_compaction.period = number ? absl::Hours(*number) : *duration;
  } else if (number) {
    config.services.auto_compaction.revisions = *number;
  } else {
    // The mode is "revision", but the value is a duration. Only warn, because etcd accepts this: it
    // takes the nanoseconds as the number of revisions to keep, and so never compacts.
    config.warnings.push_back(
        settings + " never compacts; specify a number of revisions, or use periodic mode");
  }
  return absl::OkStatus();
}

constexpr std::string_view kMarkerNameFlag = "bootstrap-marker-name";

Flags MakeFlags(Config& config) {
  Flags flags = UsedFlags(config);
  // Flags are applied in list order. TLS must come before --join, whose URL scheme depends on it.
  std::ranges::transform(SecurityFlags(config), std::back_inserter(flags), ForSecurity);
  std::ranges::move(DiscoveryFlags(config), std::back_inserter(flags));
  std::ranges::move(BackupFlags(config), std::back_inserter(flags));
  flags.emplace_back("config-file", Binding(), "path to a YAML configuration file", "none", kOther);
  flags.emplace_back("runtime-config-file", Binding(),
                     "YAML file with settings that are reloaded at runtime", "none", kOther);
  std::ranges::move(ForeignFlags(), std::back_inserter(flags));
  // An unknown variable is ignored. Ignoring this one would hide the ConfigMap
  // that records that the cluster exists, so kvd could bootstrap an empty one.
  flags.emplace_back(kMarkerNameFlag, FlagSupport::kUnsupported, cli::Type::kString,
                     "use the ConfigMap <statefulset>-cluster; if yours has another name, copy it "
                     "first, and let the members' Role get and patch the copy");
  return flags;
}

bool IsEtcdFlag(const Flag& flag, std::string_view value) {
  constexpr std::string_view kNames =
      " name data-dir wal-dir listen-client-urls listen-client-http-urls advertise-client-urls "
      "listen-peer-urls listen-metrics-urls enable-grpc-gateway cors host-whitelist "
      "initial-advertise-peer-urls initial-cluster initial-cluster-token initial-cluster-state "
      "heartbeat-interval election-timeout quota-backend-bytes max-request-bytes max-txn-ops "
      "auto-compaction-mode auto-compaction-retention compact-hash-check-time max-learners "
      "max-concurrent-streams grpc-keepalive-min-time grpc-keepalive-interval "
      "grpc-keepalive-timeout watch-progress-notify-interval log-level log-format log-outputs "
      "enable-log-rotation log-rotation-config-json warning-unary-request-duration cert-file "
      "key-file trusted-ca-file client-cert-auth client-crl-file client-cert-allowed-hostname "
      "auto-tls peer-cert-file peer-key-file peer-client-cert-file peer-client-key-file "
      "peer-trusted-ca-file peer-client-cert-auth peer-crl-file peer-cert-allowed-cn "
      "peer-cert-allowed-hostname peer-auto-tls tls-min-version tls-max-version cipher-suites "
      "self-signed-cert-validity auth-token auth-token-ttl bcrypt-cost ";
  if (flag.name == kMarkerNameFlag) return false;
  // etcd's --force-new-cluster is a boolean, and only kvd accepts the form NAME=CLUSTER.
  if (flag.name == "force-new-cluster") return value.find('=') == value.npos;
  return flag.support != FlagSupport::kUsed || flag.group == kTraces ||
         kNames.find(fmt::format(" {} ", flag.name)) != kNames.npos;
}

std::string_view WithoutExperimental(std::string_view name) {
  constexpr std::string_view kPrefix = "experimental-";
  return name.starts_with(kPrefix) ? name.substr(kPrefix.size()) : name;
}

const Flag* FindFlag(const Flags& flags, std::string_view name) {
  std::string_view current = WithoutExperimental(name);
  if (current == "log-output") current = "log-outputs";
  if (current == "snapshot-catch-up-entries") current = "snapshot-catchup-entries";
  const auto at = std::ranges::find_if(
      flags, [&](const Flag& flag) { return flag.name == name || flag.name == current; });
  return at == flags.end() ? nullptr : &*at;
}

std::string ShortHelp() {
  return R"(kvd: a replicated key-value store that speaks the etcd v3 API.

Usage: kvd [--flag=value]...

Start a single member that listens only on localhost:2379:
  kvd --data-dir ./data

Start a cluster without TLS or authentication (run this on each host):
  kvd --join host1,host2,host3 --data-dir /var/lib/kvd

For production, generate a configuration with TLS and authentication:
  kvctl init host1 host2 host3

Common flags:
    --data-dir DIR                   path to the data directory
    --join HOST,...                  initial members of the cluster
    --listen-client-urls URL,...     URLs to listen on for client traffic
    --auto-compaction-retention 1h   how long to keep history (default: forever)
    --backup-url URL                 back up continuously to S3 or a directory
    --config-file FILE               read settings from a YAML file
    --dry-run                        print what kvd would do at startup and exit
    --help-all                       list all flags

Use kvctl to put and get keys. The web console is at http://localhost:2379/ui/.
)";
}

std::string FullHelp(const Flags& flags) {
  std::string text = ShortHelp() + R"(
Settings are read from these sources, in order of precedence:
  1. a flag, for example --data-dir
  2. an environment variable, for example KVD_DATA_DIR
  3. the YAML file in --runtime-config-file; only log-level, quota-backend-bytes, quotas
     and force-new-cluster are allowed there
  4. the YAML file in --config-file, for example data-dir: /var/lib/kvd
  5. an etcd environment variable, for example ETCD_DATA_DIR
kvd reloads both files on SIGHUP, and the runtime file every 10 seconds. Changes to
log-level, quota-backend-bytes and quotas apply immediately; all others need a restart.

Default values are in brackets. Lists are comma-separated.
)";
  std::vector<std::pair<std::string_view, std::string>> lines;
  for (const Flag& flag : flags) {
    if (flag.support != FlagSupport::kUsed) continue;
    lines.emplace_back(flag.group, fmt::format("  --{} [{}]\n      {}\n", flag.name,
                                               flag.default_string, flag.help));
  }
  lines.emplace_back(
      kOther,
      "  --dry-run\n      print what kvd would do at startup and why, without changing anything\n");
  lines.emplace_back(kOther, "  -h, --help\n      show examples and the common flags\n");
  lines.emplace_back(kOther, "  --help-all\n      show this help\n");
  lines.emplace_back(kOther, "  --version\n      show the version\n");
  text += cli::UnderHeadings(lines) + '\n';
  text += "\netcd flags that kvd accepts but ignores:\n ";
  size_t column = 1;
  for (const Flag& flag : flags) {
    // List the ignored flags, except the obsolete ones (kOptional), which etcd's help omits too.
    if (flag.support != FlagSupport::kIgnored || flag.type == cli::Type::kOptional) continue;
    if (column + flag.name.size() + 3 > 98) {
      text += "\n ";
      column = 1;
    }
    text += fmt::format(" --{}", flag.name);
    column += flag.name.size() + 3;
  }
  return text + '\n';
}

}  // namespace kv
