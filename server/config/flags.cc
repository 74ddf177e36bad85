#include "server/config/flags.h"

#include <fmt/format.h>
#include <fmt/ranges.h>
#include <yaml-cpp/yaml.h>

#include <algorithm>
#include <cstdint>
#include <map>
#include <utility>

#include "absl/strings/ascii.h"
#include "base/status.h"
#include "server/config/backup.h"
#include "server/config/discovery.h"
#include "server/config/security.h"
#include "server/config/values.h"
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

absl::Status ReadLogFormat(std::string_view text, LogFormat& target) {
  target = text == "json" ? LogFormat::kJson : LogFormat::kText;
  const bool known = text.empty() || text == "json" || text == "text" || text == "console";
  return known ? absl::OkStatus()
               : InvalidArgument("must be text or json");  // etcd calls text "console".
}

absl::Status ReadLogOutputs(std::string_view text, Config& config) {
  absl::Status status;
  std::vector<std::string> outputs;
  for (std::string output : SplitList(text)) {
    if (output == "systemd/journal") {
      status = Adjusted("kvd writes to standard error, which systemd passes to its journal");
    }
    if (output.starts_with("file://")) output.erase(0, std::string_view("file://").size());
    if (output == "/dev/stdout") output = "stdout";
    if (output == "/dev/stderr" || output == "default" || output == "systemd/journal") {
      output = "stderr";
    }
    if (std::ranges::count(outputs, output) == 0) outputs.push_back(std::move(output));
  }
  if (!outputs.empty()) config.logging.outputs = std::move(outputs);
  return status;
}

// Reads etcd's {"maxsize": MIB, "maxbackups": FILES, …}. As there, 0 stands for the default.
absl::Status ReadLogRotation(std::string_view text, Config& config) {
  if (!config.logging.rotation) return Adjusted("it has no effect without --enable-log-rotation");
  LogRotation& rotation = *config.logging.rotation;
  constexpr std::string_view kForm = R"(must be JSON such as {"maxsize": 100, "maxbackups": 5})";
  std::vector<std::string> ignored;
  try {
    const YAML::Node options = YAML::Load(std::string(text));  // JSON is YAML.
    if (!options.IsMap()) return InvalidArgument(kForm);
    for (const auto& option : options) {
      const std::string key = absl::AsciiStrToLower(option.first.Scalar());
      const std::string& value = option.second.Scalar();
      if (value.empty() || value == "0" || value == "false") continue;
      if (key == "maxsize") {
        rotation.file_bytes_max = std::min(option.second.as<uint64_t>(), uint64_t{1} << 30) << 20;
      } else if (key == "maxbackups") {
        rotation.old_files_max = std::min(option.second.as<uint64_t>(), rotation.old_files_max);
      } else {
        ignored.push_back(key);
      }
    }
  } catch (const YAML::Exception&) {
    return InvalidArgument(kForm);
  }
  if (ignored.empty()) return absl::OkStatus();
  return Adjusted(fmt::format("kvd uses only maxsize and maxbackups, and ignores {}",
                              fmt::join(ignored, ", ")));
}

// If the list allows everything, `target` becomes `all`.
absl::Status ReadAllowList(std::string_view text, std::vector<std::string> all,
                           std::vector<std::string>& target) {
  absl::Status status = ReadAllowed(text, target);
  if (target.empty() || std::ranges::count(target, "*") > 0) target = std::move(all);
  return status;
}

constexpr std::string_view kMember = "Member";
constexpr std::string_view kCluster = "Cluster";
constexpr std::string_view kConsensus = "Consensus";
constexpr std::string_view kLimits = "Limits";
constexpr std::string_view kLogging = "Logging";
constexpr std::string_view kOther = "Other";

}  // namespace

absl::Status ReadAutoCompaction(Config& config) {
  const std::string& text = config.auto_compaction_retention;
  const std::optional<int64_t> number = ParseDecimal(text.empty() ? "0" : text);
  const std::optional<absl::Duration> duration = ParseGoDuration(text);
  const bool periodic = config.auto_compaction_mode == "periodic";
  const std::string settings =
      fmt::format("--auto-compaction-retention={} with --auto-compaction-mode={}", text,
                  config.auto_compaction_mode);
  if (!number && !duration) {
    return InvalidArgument(
        fmt::format("{}: must be a whole number of {}", settings,
                    periodic ? "hours, or a duration such as 30m" : "revisions"));
  }
  if (periodic) {
    config.services.auto_compaction.period = number ? absl::Hours(*number) : *duration;
  } else if (number) {
    config.services.auto_compaction.revisions = *number;
  } else {
    // etcd keeps one revision for each nanosecond, so it does not compact either.
    config.warnings.push_back(
        settings + " compacts nothing; give a number of revisions, or use the mode periodic");
  }
  return absl::OkStatus();
}

namespace {

constexpr bool kReloads = true;

// NOLINTNEXTLINE(readability-function-size): a table.
Flags UsedFlags(Config& config) {
  using enum FlagStance;
  using enum FlagKind;
  return {
      {"name", kUsed, kValue, "unique name of this member", kMember, "default",
       [&config](std::string_view text) {
         config.name = text;
         return CheckName(text);
       }},
      {"data-dir", kUsed, kValue, "directory for the log and the data", kMember, "<name>.kvd",
       Into(config.data_dir)},
      {"listen-client-urls", kUsed, kList, "addresses on which to accept client requests", kMember,
       "http://localhost:2379", Into(config.listen_client_urls, ReadListenUrls)},
      {"listen-client-http-urls", kUsed, kList,
       "separate addresses for JSON, probes and metrics; --listen-client-urls then serve only gRPC",
       kMember, "none", Into(config.listen_client_http_urls, ReadListenUrls)},
      {"advertise-client-urls", kUsed, kList, "addresses at which clients can reach this member",
       kMember, "same as --listen-client-urls", Into(config.advertise_client_urls, ReadUrls)},
      {"listen-peer-urls", kUsed, kList,
       "addresses on which to accept connections from other members", kMember,
       "http://localhost:2380", Into(config.listen_peer_urls, ReadListenUrls)},
      {"listen-metrics-urls", kUsed, kList,
       "addresses of the admin port: health probes, /version, /metrics", kMember, "none",
       Into(config.listen_metrics_urls, ReadListenUrls)},
      {"enable-grpc-gateway", kUsed, kSwitch, "serve the API as JSON under /v3/ on the client port",
       kMember, "true", Into(config.services.json_gateway)},
      {"console", kUsed, kSwitch,
       "serve the web console: /ui/ on the client port, / on the admin port", kMember, "true",
       Into(config.services.console)},
      {"cors", kUsed, kList, "origins of web pages that may read responses of the client port",
       kMember, "*",
       Into(config.services.allowed_origins, ReadAllowList, std::vector<std::string>{"*"})},
      ForSecurity({"host-whitelist", kUsed, kList,
                   "host names that HTTP requests without TLS may use; does not apply to gRPC",
                   kMember, "*",
                   Into(config.services.allowed_hosts, ReadAllowList, std::vector<std::string>{})}),
      {"initial-advertise-peer-urls", kUsed, kList,
       "addresses at which other members can reach this one", kCluster,
       "same as --listen-peer-urls", Into(config.initial_advertise_peer_urls, ReadUrls)},
      {"initial-cluster", kUsed, kList, "all members of a new cluster: name=http://host:port,...",
       kCluster, "this member alone", Into(config.initial_cluster, ReadMemberList)},
      {"initial-cluster-token", kUsed, kValue,
       "identifies the new cluster; must be the same on all its members", kCluster, "kvd-cluster",
       [&config](std::string_view text) {
         if (!text.empty()) config.node.initial_cluster_token = text;
         return text.size() > 1024 ? InvalidArgument("must have at most 1024 characters")
                                   : absl::OkStatus();
       }},
      {"initial-cluster-state", kUsed, kValue,
       "new: create a cluster; existing: join a cluster after \"kvctl member add\"", kCluster,
       "new",
       [&config](std::string_view text) {
         config.node.initial_cluster_exists = text == "existing";
         config.initial_cluster_is_new = text == "new";
         return text == "new" || text == "existing" ? absl::OkStatus()
                                                    : InvalidArgument("must be new or existing");
       }},
      {"heartbeat-interval", kUsed, kValue,
       "milliseconds between heartbeats of the leader; up to twice as many while it is idle",
       kConsensus, "100", Into(config.node.tick, ReadMilliseconds, 10000)},
      {"election-timeout", kUsed, kValue,
       "time without a leader before an election starts, in milliseconds", kConsensus, "1000",
       Into(config.services.election_timeout, ReadMilliseconds, 50000)},
      {"lease-reads", kUsed, kSwitch,
       "answer linearizable reads without asking the other members; relies on clocks", kConsensus,
       "false", Into(config.node.raft.lease_reads)},
      {"busy-poll", kUsed, kSwitch,
       "lower the latency of frequent requests: threads poll for a moment before they sleep",
       kLimits, "true, unless there is a CPU limit or only one processor", Into(config.busy_poll)},
      {"quota-backend-bytes", kUsed, kValue,
       "maximum size of the data in bytes; 0: two fifths of the disk", kLimits, "0",
       IntoNumber(config.services.quota_bytes, INT64_MIN, INT64_MAX, "bytes"), kReloads},
      {"max-request-bytes", kUsed, kValue, "maximum size of a client request in bytes", kLimits,
       "1572864", IntoNearest(config.services.request_bytes_max, 1024, 64 << 20, "bytes")},
      {"max-txn-ops", kUsed, kValue, "maximum number of operations in a transaction", kLimits,
       "128", IntoNearest(config.services.txn_ops_max, 0, 1000000)},
      {"auto-compaction-mode", kUsed, kValue,
       "unit of --auto-compaction-retention: periodic (time) or revision (number)", kLimits,
       "periodic",
       [&config](std::string_view text) {
         if (text.empty()) return absl::OkStatus();
         config.auto_compaction_mode = text;
         return text == "periodic" || text == "revision"
                    ? absl::OkStatus()
                    : InvalidArgument("must be periodic or revision");
       }},
      {"auto-compaction-retention", kUsed, kValue,
       "history to keep: hours, a duration such as 30m, or a number of revisions; 0: everything",
       kLimits, "0", Into(config.auto_compaction_retention)},
      {"compact-hash-check-time", kUsed, kDuration,
       "interval between comparisons of the members' data", kLimits, "1m",
       Into(config.node.state_check_interval, ReadNearestDuration, absl::Seconds(1))},
      {"scrub-interval", kUsed, kValue,
       "time in which the member reads all its files once, to find damage; 0s: never", kLimits,
       "24h", Into(config.node.scrub_interval, ReadLongDuration, absl::ZeroDuration())},
      {"max-learners", kUsed, kValue,
       "maximum number of learners added with \"member add --learner\"", kLimits, "1",
       IntoNearest(config.services.learners_max, 0, raft::kMembersMax)},
      {"max-concurrent-streams", kUsed, kValue,
       "maximum number of concurrent requests on a client connection", kLimits, "4294967295",
       [&config](std::string_view text) {
         if (ParseInteger(text) == 0) return absl::OkStatus();  // No limit.
         return ReadNumber<uint32_t>(text, 1, UINT32_MAX, "",
                                     config.services.concurrent_streams_max);
       }},
      {"grpc-keepalive-min-time", kUsed, kDuration,
       "minimum interval at which a client may send pings", kLimits, "5s",
       Into(config.services.keepalive_min_time, ReadNearestDuration, absl::ZeroDuration())},
      {"grpc-keepalive-interval", kUsed, kDuration,
       "how long a client connection is idle before the server pings it", kLimits, "2h",
       Into(config.services.keepalive_interval, ReadNearestDuration, absl::Seconds(1))},
      {"grpc-keepalive-timeout", kUsed, kDuration,
       "how long to wait for the ping response before closing the connection", kLimits, "20s",
       [&config](std::string_view text) {
         // In etcd, a timeout of 0 also resets the interval.
         if (ParseGoDuration(text) == absl::ZeroDuration()) {
           config.services.keepalive_interval = Config().services.keepalive_interval;
         }
         return ReadNearestDuration(text, absl::Seconds(1), config.services.keepalive_timeout);
       }},
      {"watch-progress-notify-interval", kUsed, kDuration,
       "interval of progress notifications to idle watchers that requested them", kLimits, "10m",
       Into(config.services.watch_progress_interval, ReadNearestDuration, absl::Milliseconds(1))},
      {"memory-bytes", kUsed, kValue, "memory for the log, write buffers and caches, in bytes",
       kLimits, "an eighth of the machine, 180 MiB to 2 GiB; or see --memory-limit-fraction",
       IntoNumber(config.memory_bytes, uint64_t{32} << 20, uint64_t{1} << 40, "bytes")},
      {"memory-limit-fraction", kUsed, kValue,
       "part of the memory limit of the container to use as --memory-bytes", kLimits, "0.5",
       Into(config.memory_limit_percent, ReadFraction)},
      {"log-level", kUsed, kValue, "minimum level of log lines: debug, info, warn or error",
       kLogging, "info", Into(config.logging.level, ReadLogLevel), kReloads},
      {"log-format", kUsed, kValue, "form of log lines: text or json", kLogging, "text",
       Into(config.logging.format, ReadLogFormat)},
      {"log-outputs", kUsed, kList, "where to write the log: stderr, stdout, or the path of a file",
       kLogging, "stderr", Into(config, ReadLogOutputs)},
      {"enable-log-rotation", kUsed, kSwitch, "start a new log file when the current one is full",
       kLogging, "false",
       [&config](std::string_view text) {
         if (ParseBool(text) == true) config.logging.rotation = LogRotation();
         return absl::OkStatus();
       }},
      {"log-rotation-config-json", kUsed, kValue,
       "size of a log file in MiB, and number of old files to keep; 0 files: 10000", kLogging,
       R"({"maxsize": 100, "maxbackups": 0})", Into(config, ReadLogRotation)},
      {"warning-unary-request-duration", kUsed, kDuration,
       "log requests that take longer, with their caller and where the time went", kLogging,
       "300ms", Into(config.services.slow_request, ReadNearestDuration, absl::Microseconds(1))},
      {"audit-log", kUsed, kValue,
       "file (or stdout) that gets a JSON line for each write and each administrative call",
       kLogging, "none", Into(config.logging.audit_output)},
      {"audit-prefix", kUsed, kList, "prefixes of keys whose reads --audit-log also gets", kLogging,
       "none",
       [&config](std::string_view text) {
         config.services.audit.read_prefixes = SplitList(text);
         return text.empty() || !config.logging.audit_output.empty()
                    ? absl::OkStatus()
                    : InvalidArgument("needs --audit-log");
       }},
  };
}

// Flags that only etcd has. The ignored ones let users of etcd keep their command lines.
// NOLINTNEXTLINE(readability-function-size): a table.
Flags ForeignFlags() {
  using enum FlagStance;
  using enum FlagKind;
  constexpr std::string_view kStorage = "kvd has another storage engine";
  constexpr std::string_view kLogLevel = "use --log-level instead";
  constexpr std::string_view kSnapshots = "kvd makes a snapshot when a member needs one";
  constexpr std::string_view kHashes = "members compare their data every --compact-hash-check-time";
  constexpr std::string_view kLeases = "kvd always saves the remaining time of leases";
  constexpr std::string_view kNoV2 = "kvd has no v2 API";
  constexpr std::string_view kTracing = "kvd exports no traces";
  constexpr std::string_view kAlways = "this is always on";
  constexpr std::string_view kProxy = "kvd has no proxy mode";
  constexpr std::string_view kDiscovery = "list the members in --initial-cluster instead";
  Flags flags = {
      {"wal-dir", kIgnored, kValue, "the log is in --data-dir"},
      {"snapshot-count", kIgnored, kValue, kSnapshots},
      {"snapshot-catchup-entries", kIgnored, kValue, kSnapshots},
      {"max-snapshots", kIgnored, kValue, "kvd keeps no snapshots"},
      {"max-wals", kIgnored, kValue, "--memory-bytes limits the log"},
      {"initial-election-tick-advance", kIgnored, kSwitch,
       "only the sole voter of a cluster starts an election at once"},
      {"pre-vote", kIgnored, kSwitch, kAlways},
      {"strict-reconfig-check", kIgnored, kSwitch, kAlways},
      {"corrupt-check-time", kIgnored, kValue, kHashes},
      {"experimental-initial-corrupt-check", kIgnored, kSwitch, kHashes},
      {"experimental-compact-hash-check-enabled", kIgnored, kSwitch, kHashes},
      {"experimental-enable-lease-checkpoint", kIgnored, kSwitch, kLeases},
      {"experimental-enable-lease-checkpoint-persist", kIgnored, kSwitch, kLeases},
      {"experimental-stop-grpc-service-on-defrag", kIgnored, kSwitch, kStorage},
      {"experimental-txn-mode-write-with-shared-buffer", kIgnored, kSwitch, kStorage},
      {"next-cluster-version-compatible", kIgnored, kSwitch, "kvd cannot read the data of etcd"},
      {"downgrade-check-time", kIgnored, kValue, "an enabled downgrade changes nothing in kvd"},
      {"feature-gates", kIgnored, kValue, "kvd has no feature gates"},
      {"compaction-batch-limit", kIgnored, kValue, kStorage},
      {"compaction-sleep-interval", kIgnored, kValue, kStorage},
      {"backend-batch-interval", kIgnored, kValue, kStorage},
      {"backend-batch-limit", kIgnored, kValue, kStorage},
      {"backend-bbolt-freelist-type", kIgnored, kValue, kStorage},
      {"bootstrap-defrag-threshold-megabytes", kIgnored, kValue, kStorage},
      {"memory-mlock", kIgnored, kSwitch, kStorage},
      {"unsafe-no-fsync", kIgnored, kSwitch, "kvd always syncs a write before it acknowledges it"},
      {"v2-deprecation", kIgnored, kValue, kNoV2},
      {"enable-v2", kIgnored, kSwitch, kNoV2},
      {"experimental-enable-v2v3", kIgnored, kValue, kNoV2},
      {"socket-reuse-port", kIgnored, kSwitch, "kvd never shares a port"},
      {"socket-reuse-address", kIgnored, kSwitch, "kvd always reuses addresses"},
      {"raft-read-timeout", kIgnored, kValue, "kvd has no such timeout"},
      {"raft-write-timeout", kIgnored, kValue, "kvd has no such timeout"},
      {"enable-pprof", kIgnored, kSwitch, "it profiles Go programs"},
      {"metrics", kIgnored, kValue, "kvd always exports all metrics"},
      {"logger", kIgnored, kValue, "use --log-format and --log-outputs instead"},
      {"log-package-levels", kIgnored, kValue, kLogLevel},
      {"debug", kIgnored, kSwitch, kLogLevel},
      {"warning-apply-duration", kIgnored, kValue, "use --warning-unary-request-duration instead"},
      {"enable-distributed-tracing", kIgnored, kSwitch, kTracing},
      {"distributed-tracing-address", kIgnored, kValue, kTracing},
      {"distributed-tracing-service-name", kIgnored, kValue, kTracing},
      {"distributed-tracing-instance-id", kIgnored, kValue, kTracing},
      {"distributed-tracing-sampling-rate", kIgnored, kValue, kTracing},
      {"proxy-failure-wait", kIgnored, kValue, kProxy},
      {"proxy-refresh-interval", kIgnored, kValue, kProxy},
      {"proxy-dial-timeout", kIgnored, kValue, kProxy},
      {"proxy-write-timeout", kIgnored, kValue, kProxy},
      {"proxy-read-timeout", kIgnored, kValue, kProxy},

      {"discovery", kRefused, kValue, kDiscovery},
      {"discovery-srv", kRefused, kValue, kDiscovery},
      {"discovery-srv-name", kRefused, kValue, kDiscovery},
      {"discovery-token", kRefused, kValue, kDiscovery},
      {"discovery-endpoints", kRefused, kList, kDiscovery},
      {"discovery-fallback", kRefused, kValue, kDiscovery, {}, "proxy,exit"},
      {"discovery-proxy", kRefused, kValue, kDiscovery},
      {"discovery-dial-timeout", kRefused, kDuration, kDiscovery, {}, "2s"},
      {"discovery-request-timeout", kRefused, kDuration, kDiscovery, {}, "5s"},
      {"discovery-keepalive-time", kRefused, kDuration, kDiscovery, {}, "2s"},
      {"discovery-keepalive-timeout", kRefused, kDuration, kDiscovery, {}, "6s"},
      {"discovery-insecure-transport", kRefused, kSwitch, kDiscovery, {}, "true"},
      {"discovery-insecure-skip-tls-verify", kRefused, kSwitch, kDiscovery, {}, "false"},
      {"discovery-cert", kRefused, kValue, kDiscovery},
      {"discovery-key", kRefused, kValue, kDiscovery},
      {"discovery-cacert", kRefused, kValue, kDiscovery},
      {"discovery-user", kRefused, kValue, kDiscovery},
      {"discovery-password", kRefused, kValue, kDiscovery},
      {"proxy", kRefused, kValue, "start a member instead of a proxy", {}, "off"},
  };
  for (const std::string_view name :
       {"cluster-active-size", "cluster-remove-delay", "cluster-sync-interval", "config", "force",
        "max-result-buffer", "max-retry-attempts", "peer-heartbeat-interval",
        "peer-election-timeout", "retry-interval", "snapshot", "v", "vv", "test.coverprofile",
        "test.outputdir"}) {
    flags.push_back({name, kIgnored, kOptional, "it has no effect in etcd either"});
  }
  return flags;
}

}  // namespace

Flags MakeFlags(Config& config) {
  Flags flags = UsedFlags(config);
  // Flags are read in this order. The URLs of --join depend on the TLS flags.
  std::ranges::transform(SecurityFlags(config), std::back_inserter(flags), ForSecurity);
  std::ranges::move(DiscoveryFlags(config), std::back_inserter(flags));
  std::ranges::move(BackupFlags(config), std::back_inserter(flags));
  using enum FlagStance;
  using enum FlagKind;
  flags.push_back({"config-file", kUsed, kValue, "YAML file with settings", kOther, "none"});
  flags.push_back({"runtime-config-file", kUsed, kValue,
                   "YAML file with settings that can change while kvd runs", kOther, "none"});
  std::ranges::move(ForeignFlags(), std::back_inserter(flags));
  return flags;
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

cli::Option OptionOf(const Flag& flag) {
  return {.name = flag.name,
          .takes = flag.kind == FlagKind::kSwitch     ? cli::Takes::kNothing
                   : flag.kind == FlagKind::kOptional ? cli::Takes::kOptionalValue
                                                      : cli::Takes::kValue,
          .label = fmt::format("[{}]", flag.fallback),
          .help = std::string(flag.help),
          .group = flag.group};
}

std::string FlagsHelp(const Flags& flags) {
  std::string text =
      "kvd: a replicated key-value store that speaks the etcd v3 API.\n\n"
      "Usage: kvd [--flag=value]...\n\n"
      "Without flags, kvd creates a cluster with one member on this machine.\n\n"
      "A setting can be given in five places. The first place in this list wins:\n"
      "  1. a flag, for example --data-dir\n"
      "  2. an environment variable, for example KVD_DATA_DIR\n"
      "  3. the YAML file of --runtime-config-file; only log-level, quota-backend-bytes and\n"
      "     force-new-cluster are allowed there\n"
      "  4. the YAML file of --config-file, for example data-dir: /var/lib/kvd\n"
      "  5. an environment variable of etcd, for example ETCD_DATA_DIR\n"
      "kvd reads the files again on SIGHUP, and every 10 seconds if there is a runtime file. Then\n"
      "log-level and quota-backend-bytes change at once, all other settings at the next start.\n\n"
      "Default values are in brackets. Commas separate the values of a list.\n";
  cli::Syntax syntax;
  for (const Flag& flag : flags) {
    if (flag.stance == FlagStance::kUsed) syntax.options.push_back(OptionOf(flag));
  }
  syntax.options.push_back(
      {.name = "help", .letter = 'h', .help = "show this help", .group = kOther});
  syntax.options.push_back({.name = "version", .help = "show the version", .group = kOther});
  text += cli::Help(syntax);
  text += "\nFlags of etcd that kvd accepts and ignores:\n ";
  size_t column = 1;
  for (const Flag& flag : flags) {
    // etcd's own help does not list those that have no effect there.
    if (flag.stance != FlagStance::kIgnored || flag.kind == FlagKind::kOptional) continue;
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
