// Tables of arguments, environment and files, with the resulting settings or the exact error.
#include "server/app/config/config.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <catch2/catch_test_macros.hpp>
#include <fstream>
#include <functional>
#include <map>
#include <regex>
#include <sstream>
#include <string>
#include <vector>

#include "base/status.h"
#include "base/text.h"
#include "server/app/config/cgroup.h"

namespace kv {
namespace {

using Environment = std::map<std::string, std::string, std::less<>>;

// Files of the kernel and the platform.
using Files = std::map<std::string, std::string, std::less<>>;

absl::StatusOr<CommandLine> Load(std::vector<std::string> arguments, Environment environment = {},
                                 const std::string& file = "", Files files = {}) {
  ConfigSources sources;
  sources.arguments = std::move(arguments);
  sources.environment = std::move(environment);
  sources.host_name = "host2";
  sources.processors = 16;
  sources.memory_bytes = uint64_t{2} << 30;
  files["/var/run/secrets/kubernetes.io/serviceaccount/namespace"] = "prod\n";
  files["kvd.yaml"] = file;
  sources.read_file = [files](const std::string& path) -> absl::StatusOr<std::string> {
    const auto at = files.find(path);
    if (at == files.end()) return MakeStatus(absl::StatusCode::kNotFound, "no such file");
    return at->second;
  };
  sources.exists = [files](const std::string& path) { return files.contains(path); };
  sources.resolve = [](const std::string& host) -> std::vector<std::string> {
    return {host == "localhost" ? "127.0.0.1" : host.starts_with("host2") ? "10.0.0.2" : host};
  };
  sources.is_own_address = [](const std::string& ip) {
    return ip == "10.7.0.2" || ip == "10.0.0.2";
  };
  sources.source_address = [](const std::string& ip) {
    return ip.starts_with("10.7.") ? "10.7.0.2" : "";
  };
  ASSIGN_OR_RETURN(CommandLine line, LoadConfig(sources));
  const StoredMembers stored{.has_member = files.contains(line.config.data_dir + "/member")};
  if (!line.print) RETURN_IF_ERROR(CompleteConfig(sources, stored, line.config));
  return line;
}

std::string Error(const absl::StatusOr<CommandLine>& line) {
  return line.ok() ? "" : std::string(Message(line.status()));
}

std::string Join(const std::vector<Url>& urls) {
  std::vector<std::string> texts;
  for (const Url& url : urls) texts.push_back(url.Text());
  return fmt::format("{}", fmt::join(texts, ","));
}

std::string Join(const std::vector<ListedMember>& list) {
  std::vector<std::string> texts;
  for (const ListedMember& member : list) {
    texts.push_back(fmt::format("{}={}", member.name, Join(member.peer_urls)));
  }
  return fmt::format("{}", fmt::join(texts, " "));
}

std::string Milliseconds(absl::Duration duration) {
  return fmt::format("{}", absl::ToInt64Milliseconds(duration));
}

std::string ShowPort(const tls::Settings& port) {
  return fmt::format("{}|{}|{}|{}|{}|{}|{}|{}|{}|{}", port.cert_file, port.key_file,
                     port.client_cert_file, port.client_key_file, port.trusted_ca_file,
                     port.crl_file, port.client_cert_auth, port.auto_tls,
                     fmt::join(port.allowed_common_names, ","),
                     fmt::join(port.allowed_hostnames, ","));
}

std::string ShowSecurity(const Config& config, std::string_view what) {
  const tls::Protocol& protocol = config.tls_protocol;
  const std::map<std::string_view, std::string> shown = {
      {"client-tls", ShowPort(config.client_tls)},
      {"peer-tls", ShowPort(config.peer_tls)},
      {"tls",
       fmt::format("1.{} to 1.{} {}", 2 + static_cast<int>(protocol.min),
                   2 + static_cast<int>(protocol.max), fmt::join(protocol.cipher_suites, ","))},
      {"years", fmt::format("{}", protocol.self_signed_years)},
      {"users",
       fmt::format("{} {} {}", config.services.auth.bcrypt_cost,
                   Milliseconds(config.services.auth.token_ttl),
                   config.services.auth.jwt ? config.services.auth.jwt->sign_method : "simple")},
      {"etcd_wal_dir", config.etcd_wal_dir},
      {"json", fmt::format("{} {} {}", config.services.json_gateway,
                           fmt::join(config.services.http.allowed_origins, ","),
                           fmt::join(config.services.http.allowed_hosts, ","))}};
  return what.empty() ? fmt::format("{}", shown) : shown.at(what);
}

// A setting as text, for the tables. If `what` is empty: all settings.
// NOLINTNEXTLINE(readability-function-size): a table.
std::string Show(const Config& config, std::string_view what) {
  const std::map<std::string_view, std::function<std::string()>> shown = {
      {"name", [&] { return config.name; }},
      {"data-dir", [&] { return config.data_dir; }},
      {"client", [&] { return Join(config.listen_client_urls); }},
      {"advertise-client", [&] { return Join(config.advertise_client_urls); }},
      {"peer", [&] { return Join(config.listen_peer_urls); }},
      {"advertise-peer", [&] { return Join(config.initial_advertise_peer_urls); }},
      {"metrics", [&] { return Join(config.listen_metrics_urls); }},
      {"cluster", [&] { return Join(config.initial_cluster); }},
      {"token", [&] { return config.node.bootstrap.token; }},
      {"exists", [&] { return fmt::format("{}", config.node.bootstrap.cluster_exists); }},
      {"heartbeat", [&] { return Milliseconds(config.node.replica.tick); }},
      {"election", [&] { return Milliseconds(config.services.election_timeout); }},
      {"ticks", [&] { return fmt::format("{}", config.node.replica.raft.election_ticks); }},
      {"quota", [&] { return fmt::format("{}", config.services.quota_bytes); }},
      {"request", [&] { return fmt::format("{}", config.services.request_bytes_max); }},
      {"ops", [&] { return fmt::format("{}", config.services.txn_ops_max); }},
      {"compaction",
       [&] {
         const std::string before = absl::FormatDuration(config.services.auto_compaction.period);
         return fmt::format("{} {}", before == "0" ? "0s" : before,
                            config.services.auto_compaction.revisions);
       }},
      {"streams", [&] { return fmt::format("{}", config.services.http.concurrent_streams_max); }},
      {"ping-min", [&] { return Milliseconds(config.services.http.keepalive_min_time); }},
      {"ping", [&] { return Milliseconds(config.services.http.keepalive_interval); }},
      {"ping-timeout", [&] { return Milliseconds(config.services.http.keepalive_timeout); }},
      {"watch-progress", [&] { return Milliseconds(config.services.watch_progress_interval); }},
      {"slow-request", [&] { return Milliseconds(config.services.slow_request); }},
      {"tracing",
       [&] {
         const auto& [enabled, collector, service, instance, rate] = config.tracing;
         return fmt::format("{} {} {} {} {}", enabled, collector ? collector->Text() : "none",
                            service, instance, rate);
       }},
      {"json-log", [&] { return fmt::to_string(config.logging.format == LogFormat::kJson); }},
      {"memory", [&] { return fmt::format("{}", config.memory_bytes); }},
      {"level",
       [&] { return fmt::format("{}", spdlog::level::to_string_view(config.logging.level)); }},
      {"output", [&] { return fmt::format("{}", fmt::join(config.logging.outputs, ",")); }},
      {"rotation",
       [&] {
         const std::optional<LogRotation>& rotation = config.logging.rotation;
         return rotation ? fmt::format("{} {}", rotation->file_bytes_max, rotation->old_files_max)
                         : "";
       }},
      {"http", [&] { return Join(config.listen_client_http_urls); }},
      {"learners", [&] { return fmt::format("{}", config.services.learners_max); }},
      {"hash-check", [&] { return Milliseconds(config.node.repair.state_check_interval); }},
      {"join", [&] { return Join(config.discovery.join); }},
      {"marker", [&] { return config.discovery.marker ? config.discovery.MarkerName() : "none"; }},
      {"desired",
       [&] { return fmt::format("{}", static_cast<int>(config.discovery.desired_from)); }},
      {"stop",
       [&] {
         return fmt::format("{} {} {}", Milliseconds(config.stop.delay),
                            Milliseconds(config.stop.guard_max_wait),
                            Milliseconds(config.stop.grace_period));
       }},
  };
  if (what == "warnings") return fmt::format("{}", fmt::join(config.warnings, "|"));
  if (what == "variables") return fmt::format("{}", fmt::join(config.etcd_variables, " "));
  if (shown.contains(what)) return shown.at(what)();
  std::string text = ShowSecurity(config, what);
  for (const auto& [name, show] : shown) {
    if (what.empty()) text += fmt::format(" {}={}", name, show());
  }
  return text;
}

struct Accepted {
  std::vector<std::string> arguments;
  Environment environment;
  std::string file;
  std::string_view what;
  std::string_view value;
};

void CheckAccepted(const std::vector<Accepted>& rows) {
  for (const Accepted& row : rows) {
    const absl::StatusOr<CommandLine> line = Load(row.arguments, row.environment, row.file);
    INFO(fmt::format("arguments: {}  environment: {}  file: {}", fmt::join(row.arguments, " "),
                     fmt::join(row.environment, " "), row.file));
    CHECK(Error(line) == "");
    if (!line.ok()) continue;
    CHECK_FALSE(line->print.has_value());
    CHECK(Show(line->config, row.what) == row.value);
  }
}

TEST_CASE("valid settings") {
  const std::vector<std::string> file = {"--config-file=kvd.yaml"};
  const std::vector<Accepted> rows = {
      // Defaults.
      {{}, {}, "", "name", "default"},
      {{}, {}, "", "data-dir", "default.kvd"},
      {{}, {}, "", "client", "http://localhost:2379"},
      {{}, {}, "", "advertise-client", "http://localhost:2379"},
      {{}, {}, "", "peer", "http://localhost:2380"},
      {{}, {}, "", "advertise-peer", "http://localhost:2380"},
      {{}, {}, "", "metrics", ""},
      {{}, {}, "", "cluster", "default=http://localhost:2380"},
      {{}, {}, "", "token", "kvd-cluster"},
      {{}, {}, "", "exists", "false"},
      {{}, {}, "", "heartbeat", "100"},
      {{}, {}, "", "election", "1000"},
      {{}, {}, "", "ticks", "10"},
      {{}, {}, "", "quota", "0"},
      {{}, {}, "", "request", "1572864"},
      {{}, {}, "", "ops", "128"},
      {{}, {}, "", "streams", "4294967295"},
      {{}, {}, "", "ping-min", "5000"},
      {{}, {}, "", "ping", "7200000"},
      {{}, {}, "", "ping-timeout", "20000"},
      {{}, {}, "", "warnings", ""},
      // Flags, in both spellings; the last one counts.
      {{"--name=m1"}, {}, "", "name", "m1"},
      {{"--name", "m1"}, {}, "", "name", "m1"},
      {{"--name=m1"}, {}, "", "data-dir", "m1.kvd"},
      {{"--name=m1"}, {}, "", "cluster", "m1=http://localhost:2380"},
      {{"--name=a", "--name=b"}, {}, "", "name", "b"},
      {{"--data-dir=/x/y"}, {}, "", "data-dir", "/x/y"},
      {{"--listen-client-urls=http://127.0.0.1:1,http://[::1]:2"},
       {},
       "",
       "client",
       "http://127.0.0.1:1,http://[::1]:2"},
      {{"--listen-client-urls=http://127.0.0.1:1,unix:///run/kvd.sock"},
       {},
       "",
       "client",
       "http://127.0.0.1:1,unix:///run/kvd.sock"},
      {{"--listen-client-urls=http://127.0.0.1:1"},
       {},
       "",
       "advertise-client",
       "http://127.0.0.1:1"},
      {{"--listen-client-urls=http://0.0.0.0:1", "--advertise-client-urls=http://Host.Example:1/"},
       {},
       "",
       "advertise-client",
       "http://host.example:1"},
      {{"--advertise-client-urls=http://0.0.0.0:1"},
       {},
       "",
       "advertise-client",
       "http://0.0.0.0:1"},
      {{"--advertise-client-urls=http://0.0.0.0:1"},
       {},
       "",
       "warnings",
       "--advertise-client-urls=http://0.0.0.0:1: other hosts cannot connect to http://0.0.0.0:1; "
       "use this machine's IP address or host name"},
      {{"--listen-metrics-urls=http://127.0.0.1:9"}, {}, "", "metrics", "http://127.0.0.1:9"},
      {{"--listen-metrics-urls="}, {}, "", "metrics", ""},
      {{"--listen-metrics-urls=", "--name=m1"}, {}, "", "name", "m1"},
      {{"--name=b", "--initial-advertise-peer-urls=http://b:1,http://c:1",
        "--initial-cluster=b=http://c:1, a=http://a:1,b=http://b:1"},
       {},
       "",
       "cluster",
       "a=http://a:1 b=http://b:1,http://c:1"},
      {{"--initial-cluster-state=existing"}, {}, "", "exists", "true"},
      {{"--initial-cluster-token", "t"}, {}, "", "token", "t"},
      // A value may contain "=" anywhere, as base64 does.
      {{"--initial-cluster-token=c2VjcmV0LXRva2VuLTE2Yg=="},
       {},
       "",
       "token",
       "c2VjcmV0LXRva2VuLTE2Yg=="},
      {{"--initial-cluster-token", "YQ=="}, {}, "", "token", "YQ=="},
      {{"--initial-cluster-token==a=b=", "--name=m1"}, {}, "", "token", "=a=b="},
      {{"--initial-cluster-token=-a"}, {}, "", "token", "-a"},
      {{"--initial-cluster-token", "-a="}, {}, "", "token", "-a="},
      {{"--data-dir=/x="}, {}, "", "data-dir", "/x="},
      {{}, {{"KVD_INITIAL_CLUSTER_TOKEN", "YQ=="}}, "", "token", "YQ=="},
      {file, {}, "initial-cluster-token: YQ==", "token", "YQ=="},
      // One dash is enough, as in Go.
      {{"-name", "x", "-data-dir", "y"}, {}, "", "name", "x"},
      {{"-name", "x", "-data-dir", "y"}, {}, "", "data-dir", "y"},
      {{"-name=x", "-pre-vote", "-data-dir=y"}, {}, "", "data-dir", "y"},
      {{"-config-file", "kvd.yaml"}, {}, "name: y", "name", "y"},
      {{"--heartbeat-interval=20", "--election-timeout=150"}, {}, "", "ticks", "7"},
      {{"--quota-backend-bytes", "-1"}, {}, "", "quota", "-1"},
      {{"--quota-backend-bytes=-1"}, {}, "", "quota", "-1"},
      {{"--max-txn-ops=1024"}, {}, "", "ops", "1024"},
      // Units. A plain number means what it does in etcd.
      {file, {}, "quota-backend-bytes: 2Gi", "quota", "2147483648"},
      {{"--quota-backend-bytes=1.5GB"}, {}, "", "quota", "1500000000"},
      {{"--quota-backend-bytes=010"}, {}, "", "quota", "8"},
      {{}, {{"KVD_MAX_REQUEST_BYTES", "2MiB"}}, "", "request", "2097152"},
      {file, {}, "auto-compaction-retention: 7d", "compaction", "168h 0"},
      {file, {}, "heartbeat-interval: 50ms\nelection-timeout: 1.5s", "ticks", "30"},
      {{"--auth-token-ttl=1d"}, {}, "", "users", "10 86400000 simple"},
      {{"--grpc-keepalive-interval=1d"}, {}, "", "ping", "86400000"},
      {{}, {}, "", "compaction", "0s 0"},
      {{"--auto-compaction-retention=8"}, {}, "", "compaction", "8h 0"},
      {{"--auto-compaction-retention=90m"}, {}, "", "compaction", "1h30m 0"},
      {{"--auto-compaction-mode=revision", "--auto-compaction-retention=1000"},
       {},
       "",
       "compaction",
       "0s 1000"},
      {{"--grpc-keepalive-interval=90s"}, {}, "", "ping", "90000"},
      {{"--grpc-keepalive-timeout=1m30s"}, {}, "", "ping-timeout", "90000"},
      {{"--watch-progress-notify-interval=5s"}, {}, "", "watch-progress", "5000"},
      {{"--log-level=debug"}, {}, "", "level", "debug"},
      {{"--log-outputs=stdout"}, {}, "", "output", "stdout"},
      {{"--log-outputs=default"}, {}, "", "output", "stderr"},
      // Environment.
      {{}, {{"KVD_NAME", "e"}}, "", "name", "e"},
      {{"--name=f"}, {{"KVD_NAME", "e"}}, "", "name", "f"},
      {{}, {{"KVD_NAME", ""}}, "", "name", "default"},
      {{}, {{"NAME", "x"}}, "", "name", "default"},
      {{}, {{"KVD_HEARTBEAT_INTERVAL", "50"}}, "", "heartbeat", "50"},
      // Variables that look like settings but are not.
      {{},
       {{"KVD_QUOTA_BACKEND_SIZE", "5"}},
       "",
       "warnings",
       "KVD_QUOTA_BACKEND_SIZE is ignored, because kvd has no such setting; did you mean "
       "KVD_QUOTA_BACKEND_BYTES?"},
      {{},
       {{"KVD_ZZZZZZZZZZZ", "5"}},
       "",
       "warnings",
       "KVD_ZZZZZZZZZZZ is ignored, because kvd has no such setting; see kvd --help-all"},
      {{}, {{"KVD_QUOTA_BACKEND_BYTE", ""}, {"ETCD_UNSUPPORTED_ARCH", "arm"}}, "", "warnings", ""},
      // Kubernetes sets these for the Services "kvd" and "kvd-client".
      {{},
       {{"KVD_PORT", "tcp://10.0.0.1:2379"},
        {"KVD_PORT_2379_TCP", "tcp://10.0.0.1:2379"},
        {"KVD_PORT_2379_TCP_ADDR", "10.0.0.1"},
        {"KVD_PORT_2379_TCP_PORT", "2379"},
        {"KVD_PORT_2379_TCP_PROTO", "tcp"},
        {"KVD_SERVICE_HOST", "10.0.0.1"},
        {"KVD_SERVICE_PORT", "2379"},
        {"KVD_SERVICE_PORT_CLIENT", "2379"},
        {"KVD_CLIENT_SERVICE_HOST", "10.0.0.1"}},
       "",
       "warnings",
       ""},
      {{}, {{"KVD_BIN", "/bin"}, {"KVD_RAFT_SEED", "1"}}, "", "warnings", ""},
      // File.
      {file, {}, "name: y", "name", "y"},
      {file, {}, "", "name", "default"},
      {file, {{"KVD_NAME", "e"}}, "name: y", "name", "e"},
      {{"--config-file=kvd.yaml", "--name=f"}, {{"KVD_NAME", "e"}}, "name: y", "name", "f"},
      {{}, {{"KVD_CONFIG_FILE", "kvd.yaml"}}, "name: y", "name", "y"},
      {file, {}, "# comment\nheartbeat-interval: 200\nelection-timeout: 2000\n", "ticks", "10"},
      {file,
       {},
       "listen-client-urls:\n  - http://127.0.0.1:1\n  - http://127.0.0.1:2\n",
       "client",
       "http://127.0.0.1:1,http://127.0.0.1:2"},
      {file, {}, "name: \"8\"", "name", "8"},
      // An empty value means the default.
      {file, {}, "name:\ndata-dir: ''\ncors:\nlisten-client-urls: []\n", "name", "default"},
      {file, {}, "cors:\ndiscovery: ''\n", "warnings", ""},
      {file, {}, "data-dir: ~", "data-dir", "default.kvd"},
      {file,
       {},
       "pre-vote: true",
       "warnings",
       "kvd.yaml:1: pre-vote is ignored: this is always on"},
      // Discovery by a list: by the machine's name, the address, or --name.
      {{"--join=host1,host2,host3"}, {}, "", "name", "host2"},
      {{"--join=host1,host2,host3"}, {}, "", "data-dir", "host2.kvd"},
      {{"--join=host1,host2,host3"}, {}, "", "advertise-peer", "http://host2:2380"},
      {{"--join=host1,host2:9,host3"}, {}, "", "peer", "http://10.0.0.2:9,http://localhost:9"},
      {{"--join=host1,host2,host3"},
       {},
       "",
       "client",
       "http://10.0.0.2:2379,http://localhost:2379"},
      {{"--join=host1,host2,host3"}, {}, "", "advertise-client", "http://host2:2379"},
      {{"--join=host1,host2,host3"}, {}, "", "cluster", ""},
      {{"--join=host1,host2.example.org"}, {}, "", "name", "host2.example.org"},
      {{"--join=host1,host3"}, {}, "", "name", "host2"},
      {{"--join=host1,host3"}, {}, "", "advertise-peer", "http://host2:2380"},
      {{"--join=host1,host3", "--name=x"}, {}, "", "name", "x"},
      {{"--join=b=10.0.0.2, a=http://10.0.0.1:7,[::1]:8"},
       {},
       "",
       "join",
       "b=http://10.0.0.2:2380 a=http://10.0.0.1:7 ::1=http://[::1]:8"},
      {{"--join=127.0.0.1:1,127.0.0.1:2"},
       {},
       "",
       "join",
       "127.0.0.1:1=http://127.0.0.1:1 127.0.0.1:2=http://127.0.0.1:2"},
      {{"--join=a=host2:1,b=host2:2", "--name=b"}, {}, "", "advertise-peer", "http://host2:2"},
      {{"--join=a=host2:1,b=host2:2", "--initial-advertise-peer-urls=http://host2:2"},
       {},
       "",
       "name",
       "b"},
      // Discovery by a StatefulSet.
      {{"--kubernetes-statefulset=kvd", "--name=kvd-2"},
       {},
       "",
       "advertise-peer",
       "http://kvd-2.kvd-peer.prod.svc:2380"},
      {{"--kubernetes-statefulset=kvd", "--name=kvd-2", "--kubernetes-namespace=test"},
       {},
       "",
       "advertise-client",
       "http://kvd-2.kvd-peer.test.svc:2379"},
      {{"--kubernetes-statefulset=kvd", "--name=kvd-2"}, {}, "", "marker", "kvd-cluster"},
      {{"--kubernetes-statefulset=kvd", "--name=kvd-2", "--bootstrap-marker=none"},
       {},
       "",
       "marker",
       "none"},
      {{"--kubernetes-statefulset=kvd", "--name=kvd-2", "--desired-replicas-source=none"},
       {},
       "",
       "desired",
       "2"},
      {{}, {}, "", "stop", "0 0 0"},
      {{"--shutdown-delay=5s", "--shutdown-guard-max-wait=2m", "--termination-grace-period=3m"},
       {},
       "",
       "stop",
       "5000 120000 180000"},
      // etcd's flags.
      {{"--snapshot-count=10000"},
       {},
       "",
       "warnings",
       "--snapshot-count is ignored: kvd creates snapshots on demand"},
      {{"--pre-vote", "--name=m1"}, {}, "", "name", "m1"},
      {{"--unsafe-no-fsync"},
       {},
       "",
       "warnings",
       "--unsafe-no-fsync is ignored: kvd always syncs a write before it acknowledges it"},
      {{},
       {{"KVD_MAX_WALS", "10"}},
       "",
       "warnings",
       "KVD_MAX_WALS is ignored: --memory-bytes limits the size of the Raft log"},
      {{"--client-cert-auth=false", "--cert-file=", "--force-new-cluster=false"},
       {},
       "",
       "warnings",
       ""},
  };
  CheckAccepted(rows);
}

TEST_CASE("memory and threads depend on the limits of the container") {
  constexpr uint64_t kMiB = uint64_t{1} << 20;
  struct Row {
    std::vector<std::string> arguments;
    Files files;
    uint64_t memory;  // MiB
    uint64_t limit;   // MiB
    uint64_t processors;
  };
  const std::string two = "0::/\n";
  const std::string nested = "0::/pods/a\n";
  const std::string one = "9:name=systemd:/x\n4:memory:/pod\n3:cpu,cpuacct:/pod\n";
  const std::vector<Row> rows = {
      {{}, {}, 256, 0, 16},
      {{"--memory-bytes=67108864"}, {}, 64, 0, 16},
      {{}, {{"/proc/self/cgroup", two}}, 256, 0, 16},
      {{},
       {{"/proc/self/cgroup", two},
        {"/sys/fs/cgroup/memory.max", "max\n"},
        {"/sys/fs/cgroup/cpu.max", "max 100000\n"}},
       256,
       0,
       16},
      {{},
       {{"/proc/self/cgroup", two},
        {"/sys/fs/cgroup/memory.max", "1073741824\n"},
        {"/sys/fs/cgroup/cpu.max", "250000 100000\n"}},
       512,
       1024,
       3},
      {{"--memory-bytes=67108864"},
       {{"/proc/self/cgroup", two}, {"/sys/fs/cgroup/memory.max", "1073741824"}},
       64,
       1024,
       16},
      // The smallest on the way up counts; half a processor is one.
      {{},
       {{"/proc/self/cgroup", nested},
        {"/sys/fs/cgroup/pods/a/memory.max", "max"},
        {"/sys/fs/cgroup/pods/memory.max", "536870912"},
        {"/sys/fs/cgroup/memory.max", "max"},
        {"/sys/fs/cgroup/pods/a/cpu.max", "50000 100000"}},
       256,
       512,
       1},
      // Version 1, shown as the root.
      {{},
       {{"/proc/self/cgroup", one},
        {"/sys/fs/cgroup/memory/memory.limit_in_bytes", "268435456\n"},
        {"/sys/fs/cgroup/cpu/cpu.cfs_quota_us", "200000\n"},
        {"/sys/fs/cgroup/cpu/cpu.cfs_period_us", "100000\n"}},
       128,
       256,
       2},
      {{},
       {{"/proc/self/cgroup", one},
        {"/sys/fs/cgroup/memory/pod/memory.limit_in_bytes", "9223372036854771712\n"},
        {"/sys/fs/cgroup/cpu/pod/cpu.cfs_quota_us", "-1\n"},
        {"/sys/fs/cgroup/cpu/pod/cpu.cfs_period_us", "100000\n"}},
       256,
       0,
       16},
      // containerd puts colons into the names of groups.
      {{},
       {{"/proc/self/cgroup", "0::/a.slice:cri-containerd:1\n"},
        {"/sys/fs/cgroup/a.slice:cri-containerd:1/memory.max", "33554432"}},
       48,
       32,
       16},
      // Too little to share out.
      {{}, {{"/proc/self/cgroup", two}, {"/sys/fs/cgroup/memory.max", "33554432"}}, 48, 32, 16},
  };
  for (const Row& row : rows) {
    const absl::StatusOr<CommandLine> line = Load(row.arguments, {}, "", row.files);
    INFO(fmt::format("arguments: {}  files: {}  {}", fmt::join(row.arguments, " "),
                     fmt::join(row.files, " "), Error(line)));
    REQUIRE(line.ok());
    CHECK(line->config.memory_bytes / kMiB == row.memory);
    CHECK(line->config.memory_limit_bytes / kMiB == row.limit);
    CHECK(line->config.services.processors == row.processors);
  }
}

TEST_CASE("a leader priority is a number, or a list by name") {
  const auto load = [](const std::string& value) {
    return Load({"--name=a", "--leader-priority=" + value}, {});
  };
  CHECK(load("0")->config.node.replica.leader_priority == 0);
  CHECK(load("b=2,a=7")->config.node.replica.leader_priority == 7);
  CHECK(load("b=2")->config.node.replica.leader_priority == 1);
  CHECK(load("a=2")->config.warnings.empty());
  CHECK(load("b=2")->config.warnings.at(0).starts_with("--leader-priority names b, but"));
  CHECK(Error(load("a=1,a=1")).find("must name a only once") != std::string::npos);
  for (const char* bad : {"-1", "1001", "a=", "=1", "a=1,2", "a=1=2"}) CHECK_FALSE(load(bad).ok());
}

TEST_CASE("the throttled time comes from the control groups that have a CPU limit") {
  Files files = {{"/sys/fs/cgroup/pod/cpu.max", "1000 100000\n"},
                 {"/sys/fs/cgroup/pod/cpu.stat", "nr_throttled 3\nthrottled_usec 70\n"},
                 {"/sys/fs/cgroup/cpu/old/cpu.cfs_quota_us", "1000\n"},
                 {"/sys/fs/cgroup/cpu/old/cpu.cfs_period_us", "100000\n"},
                 {"/sys/fs/cgroup/cpu/old/cpu.stat", "throttled_time 9000\n"}};
  const auto throttled = [&files](const char* group) {
    files["/proc/self/cgroup"] = group;
    return ReadCgroupLimits([&files](const std::string& path) { return files[path]; }).throttled_us;
  };
  CHECK(throttled("0::/pod/kvd") == 70U);
  CHECK(throttled("1:cpu,cpuacct:/old") == 9U);
  CHECK_FALSE(throttled("0::/free"));
}

TEST_CASE("a CPU limit turns polling off, unless the flag is given") {
  const Files limited = {{"/proc/self/cgroup", "0::/\n"},
                         {"/sys/fs/cgroup/cpu.max", "400000 100000\n"}};
  CHECK(Load({}, {}, "", {})->config.busy_poll == true);
  CHECK(Load({"--busy-poll=false"}, {}, "", {})->config.busy_poll == false);
  CHECK(Load({}, {}, "", limited)->config.busy_poll == false);
  CHECK(Load({"--busy-poll"}, {}, "", limited)->config.busy_poll == true);
}

struct Refused {
  std::vector<std::string> arguments;
  Environment environment;
  std::string file;
  std::string_view error;
};

TEST_CASE("the runtime file beats the configuration file, but not flags and environment") {
  const auto quota = [](std::vector<std::string> more, const Environment& environment) {
    std::vector<std::string> arguments = {"--config-file=kvd.yaml",
                                          "--runtime-config-file=runtime.yaml"};
    arguments.insert(arguments.end(), more.begin(), more.end());
    const absl::StatusOr<CommandLine> line =
        Load(std::move(arguments), environment, "quota-backend-bytes: 1\nlog-level: error",
             {{"runtime.yaml", "quota-backend-bytes: 2"}});
    REQUIRE(line.ok());
    CHECK(line->config.logging.level == spdlog::level::err);
    CHECK(line->config.runtime_config_file == "runtime.yaml");
    return line->config.services.quota_bytes;
  };
  CHECK(quota({}, {}) == 2);
  CHECK(quota({}, {{"KVD_QUOTA_BACKEND_BYTES", "3"}}) == 3);
  CHECK(quota({"--quota-backend-bytes=4"}, {{"KVD_QUOTA_BACKEND_BYTES", "3"}}) == 4);
}

TEST_CASE("errors name the setting, the allowed values and the next step") {
  const std::vector<std::string> file = {"--config-file=kvd.yaml"};
  const std::vector<Refused> rows = {
      // Unknown things.
      {{"--nmae=x"}, {}, "", "unknown flag --nmae: did you mean --name? see kvd --help-all"},
      {{"--election-timout", "5"},
       {},
       "",
       "unknown flag --election-timout: did you mean --election-timeout? see kvd --help-all"},
      {{"-nmae", "x"}, {}, "", "unknown flag -nmae: did you mean --name? see kvd --help-all"},
      {{"---name=x"}, {}, "", "unknown flag ---name: did you mean --name? see kvd --help-all"},
      {{"--", "--name=x"}, {}, "", "unknown flag --: see kvd --help-all"},
      {{"--name=x", ""},
       {},
       "",
       "unexpected argument \"\": kvd only takes flags; see kvd --help-all"},
      {{"-"}, {}, "", "unknown flag -: see kvd --help-all"},
      {{"--nam=x"}, {}, "", "unknown flag --nam: did you mean --name? see kvd --help-all"},
      {{"--zzzzzzzzzzzzzzzzz"}, {}, "", "unknown flag --zzzzzzzzzzzzzzzzz: see kvd --help-all"},
      {{"serve"},
       {},
       "",
       "unexpected argument \"serve\": kvd only takes flags; see kvd --help-all"},
      {{"--name"}, {}, "", "flag --name needs a value; use --name=VALUE, or see kvd --help-all"},
      {{"-name", "--data-dir=x"},
       {},
       "",
       "flag -name needs a value; use -name=VALUE, or see kvd --help-all"},
      {{"-max-txn-ops=x"},
       {},
       "",
       "-max-txn-ops=\"x\": must be a whole number from 0 to 1000000; correct it, or remove it to "
       "use the default (128)"},
      // Misspelled security settings.
      {file,
       {},
       "client-transport-security: {allowed_hostname: a}",
       "kvd.yaml:1: the key \"allowed_hostname\" is unknown; did you mean allowed-hostname? "
       "Security settings are never ignored, so correct the name or remove it"},
      {file,
       {},
       "client-cert-auht: true",
       "kvd.yaml:1: the key \"client-cert-auht\" is unknown; did you mean client-cert-auth? "
       "Security settings are never ignored, so correct the name or remove it"},
      {file,
       {},
       "auth_root_password_file: f",
       "kvd.yaml:1: the key \"auth_root_password_file\" is unknown; did you mean "
       "auth-root-password-file? Security settings are never ignored, so correct the name or "
       "remove it"},
      {file,
       {},
       "peer-transport-securty: {auto-tls: true}",
       "kvd.yaml:1: the key \"peer-transport-securty\" is unknown; did you mean "
       "peer-transport-security? Security settings are never ignored, so correct the name or "
       "remove it"},
      {{},
       {{"ETCD_PEER_CERT_ALLOWED_CNS", "a"}},
       "",
       "ETCD_PEER_CERT_ALLOWED_CNS is unknown; did you mean ETCD_PEER_CERT_ALLOWED_CN? Security "
       "settings are never ignored, so correct the name or remove it"},
      {file,
       {},
       "backup-keyfile: f",
       "kvd.yaml:1: the key \"backup-keyfile\" is unknown; did you mean backup-key-file? Security "
       "settings are never ignored, so correct the name or remove it"},
      {{},
       {{"KVD_PEER_SECRETS_NAME", "a"}},
       "",
       "KVD_PEER_SECRETS_NAME is unknown; did you mean KVD_PEER_SECRET_NAME? Security settings are "
       "never ignored, so correct the name or remove it"},
      // Who the members are is said once.
      {{"--join=a,b", "--initial-cluster=a=http://a:1"},
       {},
       "",
       "--initial-cluster and --join both define the members; remove one of them"},
      {{"--join=a,b", "--kubernetes-statefulset=kvd"},
       {},
       "",
       "--join and --kubernetes-statefulset both define the members; remove one of them"},
      {{"--join=a,b", "--initial-cluster-state=existing"},
       {},
       "",
       "--initial-cluster-state=existing requires --initial-cluster; remove it, because --join "
       "detects an existing cluster automatically"},
      {{"--join=a=h:1,b=h:2", "--name=b", "--initial-advertise-peer-urls=http://h:1"},
       {},
       "",
       "--join lists b with the address http://h:2, but --initial-advertise-peer-urls=http://h:1; "
       "they must match"},
      {{"--join=a,b,a"},
       {},
       "",
       "--join=\"a,b,a\": http://a:2380 is listed twice; correct it, or remove it to use the "
       "default (none)"},
      {{"--join=a,b,0.0.0.0"},
       {},
       "",
       "--join=\"a,b,0.0.0.0\": other hosts cannot connect to http://0.0.0.0:2380; use this "
       "machine's IP address or host name; correct it, or remove it to use the default (none)"},
      {{"--kubernetes-statefulset=kvd"},
       {},
       "",
       "--name=\"\" must be the name of the pod, kvd-N; set KVD_NAME from metadata.name"},
      {{"--kubernetes-statefulset=kvd", "--name=kvd-01"},
       {},
       "",
       "--name=\"kvd-01\" must be the name of the pod, kvd-N; set KVD_NAME from metadata.name"},
      {{"--kubernetes-statefulset=KVD"},
       {},
       "",
       "--kubernetes-statefulset=\"KVD\": must be a Kubernetes name: 1 to 63 characters of a-z, "
       "0-9 and -; correct it, or remove it to use the default (none)"},
      {{"--desired-replicas-source=dns"},
       {},
       "",
       "--desired-replicas-source=\"dns\": must be apiserver, file or none; correct it, or remove "
       "it to use the default (apiserver)"},
      // Wrong values.
      {{"--name="},
       {},
       "",
       "--name=\"\": must be 1 to 255 bytes of printable UTF-8 without commas or equals signs; "
       "correct it, or remove it to use the default (default)"},
      {{"--heartbeat-interval=0"},
       {},
       "",
       "--heartbeat-interval=\"0\": must be a whole number of milliseconds from 1 to 10000; "
       "correct it, or remove it to use the default (100)"},
      {{"--heartbeat-interval=1.5ms"},
       {},
       "",
       "--heartbeat-interval=\"1.5ms\": must be a duration such as 5s in steps of 1ms, or a number "
       "of such steps; "
       "correct it, or remove it to use the default (100)"},
      {{"--election-timeout=50001"},
       {},
       "",
       "--election-timeout=\"50001\": must be a whole number of milliseconds from 1 to 50000; "
       "correct it, or remove it to use the default (1000)"},
      {{"--election-timeout=499"},
       {},
       "",
       "--election-timeout=499 must be at least 5 times --heartbeat-interval=100; raise the "
       "timeout to 500 or more, or lower the interval"},
      {{"--quota-backend-bytes=2g"},
       {},
       "",
       "--quota-backend-bytes=\"2g\": must be a number of bytes, or a size such as 512Mi or "
       "2GB; correct it, or remove it to use the default (0)"},
      {{"--max-request-bytes=20000000", "--memory-bytes=268435456"},
       {},
       "",
       "--max-request-bytes=20000000 is too large for --memory-bytes=268435456: the Raft log gets "
       "53687091 bytes and must hold 4 requests; raise --memory-bytes or lower "
       "--max-request-bytes"},
      {{"--auto-compaction-mode=sometimes"},
       {},
       "",
       "--auto-compaction-mode=\"sometimes\": must be periodic or revision; correct it, or remove "
       "it to use the default (periodic)"},
      {{"--max-concurrent-streams=-1"},
       {},
       "",
       "--max-concurrent-streams=\"-1\": must be a whole number from 1 to 4294967295; correct it, "
       "or remove it to use the default (4294967295)"},
      {{"--grpc-keepalive-timeout=20"},
       {},
       "",
       "--grpc-keepalive-timeout=\"20\": must be a duration such as 5s or 2h, from 1s to one year; "
       "correct it, or remove it to use the default (20s)"},
      {{"--memory-bytes=1000"},
       {},
       "",
       "--memory-bytes=\"1000\": must be a whole number of bytes from 33554432 to 1099511627776; "
       "correct it, or remove it to use the default (50% of the container's memory limit; without "
       "one, 12.5% of RAM, between 180 MiB and 2 GiB)"},
      {{"--initial-cluster-state=old"},
       {},
       "",
       "--initial-cluster-state=\"old\": must be new or existing; correct it, or remove it to use "
       "the default (new)"},
      {{"--log-level=loud"},
       {},
       "",
       "--log-level=\"loud\": must be debug, info, warn or error; correct it, or remove it to use "
       "the default (info)"},
      {{"--pre-vote=maybe"}, {}, "", "--pre-vote=\"maybe\": must be true or false"},
      // URLs.
      {{"--listen-client-urls=127.0.0.1:1"},
       {},
       "",
       "--listen-client-urls=\"127.0.0.1:1\": \"127.0.0.1:1\" is not an http URL; expected "
       "http://host:port; correct it, or remove it to use the default (http://localhost:2379)"},
      {{"--listen-client-urls=http://127.0.0.1"},
       {},
       "",
       "--listen-client-urls=\"http://127.0.0.1\": \"http://127.0.0.1\" has no port; expected "
       "http://host:port; correct it, or remove it to use the default (http://localhost:2379)"},
      {{"--listen-client-urls=http://127.0.0.1:65536"},
       {},
       "",
       "--listen-client-urls=\"http://127.0.0.1:65536\": \"http://127.0.0.1:65536\" has a port "
       "that is not between 1 and 65535; expected http://host:port; correct it, or remove it to "
       "use the default (http://localhost:2379)"},
      {{"--listen-peer-urls=http://kvd-0.example:1"},
       {},
       "",
       "--listen-peer-urls=\"http://kvd-0.example:1\": \"kvd-0.example\" must be localhost or an "
       "IP address of this machine, for example http://127.0.0.1:1 or http://0.0.0.0:1; correct "
       "it, or remove it to use the default (http://localhost:2380)"},
      {{"--listen-peer-urls=http://::1:1"},
       {},
       "",
       "--listen-peer-urls=\"http://::1:1\": \"http://::1:1\" has an IPv6 address without "
       "brackets; expected http://host:port; correct it, or remove it to use the default "
       "(http://localhost:2380)"},
      {{"--listen-client-urls=http://127.0.0.1:1/path"},
       {},
       "",
       "--listen-client-urls=\"http://127.0.0.1:1/path\": \"http://127.0.0.1:1/path\" must contain "
       "only a host and a port; expected http://host:port; correct it, or remove it to use the "
       "default (http://localhost:2379)"},
      {{"--listen-client-urls=http://127.0.0.1:1", "--listen-peer-urls=http://127.0.0.1:1"},
       {},
       "",
       "--listen-client-urls and --listen-peer-urls both listen on http://127.0.0.1:1; use "
       "different ports"},
      // The list.
      {{"--name=c", "--initial-cluster=a=http://a:1,b=http://b:1"},
       {},
       "",
       "--name=c is not in --initial-cluster, which lists a, b; correct one of them"},
      {{"--name=a", "--initial-cluster=a=http://a:1"},
       {},
       "",
       "--initial-cluster lists a with the URLs http://a:1, but "
       "--initial-advertise-peer-urls=http://localhost:2380; they must match"},
      {{"--initial-cluster=http://a:1"},
       {},
       "",
       "--initial-cluster=\"http://a:1\": \"http://a:1\" must be name=http://host:port; separate "
       "members with commas; correct it, or remove it to use the default (only this member)"},
      {{"--initial-cluster=a=http://x:1,b=http://x:1"},
       {},
       "",
       "--initial-cluster=\"a=http://x:1,b=http://x:1\": http://x:1 is listed for both \"a\" and "
       "\"b\"; use different URLs; correct it, or remove it to use the default (only this member)"},
      // TLS and other things that must not be ignored.
      {{"--listen-client-urls=https://127.0.0.1:1"},
       {},
       "",
       "cannot listen on https://127.0.0.1:1 without TLS credentials; set --cert-file and "
       "--key-file, or --auto-tls"},
      {{"--cert-file=/x"}, {}, "", "--cert-file and --key-file must be set together"},
      {{"--client-cert-auth"},
       {},
       "",
       "--trusted-ca-file is missing: --client-cert-auth, revocation lists and allowed names "
       "require the CA that signs client certificates"},
      {{},
       {{"KVD_PEER_TRUSTED_CA_FILE", "/x"}},
       "",
       "--peer-trusted-ca-file requires a certificate; set --peer-cert-file and --peer-key-file"},
      {{"--tls-min-version=TLS1.3", "--tls-max-version=TLS1.2"},
       {},
       "",
       "--tls-min-version=TLS1.3 is newer than --tls-max-version=TLS1.2; correct one"},
      {{"--peer-secret-name=s"},
       {},
       "",
       "--peer-secret-name requires --kubernetes-statefulset; use --peer-secret-file"},
      {{"--force-new-cluster"},
       {},
       "",
       "--force-new-cluster=\"true\": must be NAME=CLUSTER: the surviving member and the ID of the "
       "lost cluster; \"kvctl recover plan\" prints both; correct it, or remove it to use the "
       "default (none)"},
      {{"--force-new-cluster=b"},
       {},
       "",
       "--force-new-cluster=\"b\": must be NAME=CLUSTER: the surviving member and the ID of the "
       "lost cluster; \"kvctl recover plan\" prints both; correct it, or remove it to use the "
       "default (none)"},
      {{"--restore-from=/backup.db"},
       {},
       "",
       "--restore-from=/backup.db requires --join or --kubernetes-statefulset; without them, "
       "prepare the data directory with \"kvctl snapshot restore\""},
      {{"--proxy=on"},
       {},
       "",
       "--proxy=\"on\": not supported; remove it and start a member instead of a proxy"},
      {{"--discovery=https://x"},
       {},
       "",
       "--discovery=\"https://x\": not supported; remove it and list the members in "
       "--initial-cluster instead"},
      // Environment and file name themselves.
      {{},
       {{"KVD_MAX_TXN_OPS", "many"}},
       "",
       "KVD_MAX_TXN_OPS=\"many\": must be a whole number from 0 to 1000000; correct it, or remove "
       "it to use the default (128)"},
      {{"--config-file=other.yaml"},
       {},
       "",
       "--config-file=\"other.yaml\": cannot read the file: no such file"},
      {{},
       {{"KVD_CONFIG_FILE", "other.yaml"}},
       "",
       "KVD_CONFIG_FILE=\"other.yaml\": cannot read the file: no such file"},
      {file,
       {},
       "max-txn-ops: x",
       "kvd.yaml:1: max-txn-ops=\"x\": must be a whole number from 0 to 1000000; correct it, or "
       "remove it to use the default (128)"},
      {file, {}, "name: [a, b]", "kvd.yaml:1: the key \"name\" must be one value, not a list"},
      {file,
       {},
       "initial-cluster: {a: b}",
       "kvd.yaml:1: the key \"initial-cluster\" must be one value or a list of them, not a map"},
      {file, {}, "- a\n- b", "kvd.yaml: must contain lines of the form \"flag: value\""},
      {file,
       {},
       "client-transport-security:\n  cert-file: /x\n",
       "--cert-file and --key-file must be set together"},
      {{"--runtime-config-file=kvd.yaml"},
       {},
       "log-level: warn\nname: x",
       "kvd.yaml:2: name cannot be changed at runtime; --runtime-config-file may only contain "
       "quota-backend-bytes, quotas, log-level, force-new-cluster; move this setting to "
       "--config-file"},
      {{},
       {{"KVD_RUNTIME_CONFIG_FILE", "other.yaml"}},
       "",
       "KVD_RUNTIME_CONFIG_FILE=\"other.yaml\": cannot read the file: no such file"},
  };
  for (const Refused& row : rows) {
    INFO(fmt::format("arguments: {}  environment: {}  file: {}", fmt::join(row.arguments, " "),
                     fmt::join(row.environment, " "), row.file));
    CHECK(Error(Load(row.arguments, row.environment, row.file)) == row.error);
  }
}

TEST_CASE("variables of etcd count last, and are named") {
  const std::vector<std::string> file = {"--config-file=kvd.yaml"};
  const Environment name = {{"ETCD_NAME", "e"}};
  CheckAccepted({
      {{}, name, "", "name", "e"},
      {{}, name, "", "warnings", ""},
      {{"--name=f"}, name, "", "name", "f"},
      {{"--name=f"}, name, "", "variables", ""},
      {{"--name=f"}, name, "", "warnings", "ETCD_NAME is ignored, because --name overrides it"},
      {{}, {{"ETCD_NAME", "e"}, {"KVD_NAME", "k"}}, "", "name", "k"},
      {file, name, "name: y", "name", "y"},
      {file, name, "name:", "name", "e"},
      {{}, {{"ETCD_CONFIG_FILE", "kvd.yaml"}}, "name: y", "name", "y"},
      {{},
       {{"ETCD_CONFIG_FILE", "kvd.yaml"}, {"ETCD_MAX_TXN_OPS", "9"}, {"ETCD_MAX_WALS", "1"}},
       "",
       "variables",
       "ETCD_CONFIG_FILE ETCD_MAX_TXN_OPS"},
      {{"--cert-file=c", "--key-file=k"},
       {{"ETCD_TRUSTED_CA_FILE", "t"}, {"ETCD_CLIENT_CERT_AUTH", "true"}},
       "",
       "client-tls",
       "c|k|||t||true|false||"},
      {{},
       {{"ETCD_EXPERIMENTAL_MAX_LEARNERS", "2"}, {"ETCD_MAX_LEARNERS", "3"}},
       "",
       "learners",
       "3"},
      {{},
       {{"KVD_ROOT_PASSWORD", "secret"}},
       "",
       "warnings",
       "KVD_ROOT_PASSWORD is ignored, because kvd has no such setting; did you mean "
       "KVD_AUTH_ROOT_PASSWORD_FILE?"},
      {{},
       {{"ETCD_VERSION", "3.5"}, {"ETCD_SERVICE_HOST", "a"}, {"ETCD_PORT", "b"}},
       "",
       "warnings",
       ""},
  });
}

TEST_CASE("values are read as Go reads them") {
  for (const std::string number : {"+1000", "1_000", "0x3e8", "0o1750", "01750", "0b1111101000"}) {
    CheckAccepted({{{"--max-txn-ops", number}, {}, "", "ops", "1000"}});
  }
  CheckAccepted({
      {{"--name=a", "--"}, {}, "", "name", "a"},
      {{"--version=false", "--name=a"}, {}, "", "name", "a"},
      {{"-v", "--snapshot", "--force=x", "--name=a"}, {}, "", "name", "a"},
      {{"--force-new-cluster=F", "--enable-grpc-gateway=F"}, {}, "", "json", "false  "},
      {{"--watch-progress-notify-interval=5000µs"}, {}, "", "watch-progress", "5"},
      {{"--auto-compaction-retention=010"}, {}, "", "compaction", "10h 0"},
      {{"--log-level=DEBUG"}, {}, "", "level", "debug"},
      {{"--name=nœud 1"}, {}, "", "name", "nœud 1"},
      // An empty value is the default.
      {{"--data-dir=", "--config-file=", "--listen-client-urls=", "--listen-peer-urls=",
        "--advertise-client-urls=", "--initial-advertise-peer-urls=", "--initial-cluster-token=",
        "--auto-compaction-mode=", "--auto-compaction-retention=", "--log-level=",
        "--log-outputs="},
       {},
       "",
       "",
       Show(Load({})->config, "")},
  });
}

TEST_CASE("a value on the command line arrives byte for byte") {
  for (const std::string value :
       {"[[x]]",       "[[xx]]", "[a,b]", "[]",    "[::1]:2379", "{}",     "%%",  "++",
        "--",          "-",      "-5",    "-x",    "=",          "==a",    "a=",  "--unknown",
        "--unknown=1", "true",   " a b ", "\"a\"", "'a'",        "a\\n\n", "\xff"}) {
    CheckAccepted({{{"--wal-dir=" + value, "--name=a"}, {}, "", "etcd_wal_dir", value},
                   {{"--wal-dir", value, "--name=a"}, {}, "", "etcd_wal_dir", value},
                   {{"--wal-dir=first", "-wal-dir", value}, {}, "", "etcd_wal_dir", value}});
  }
  CheckAccepted({{{"--wal-dir=--name"}, {}, "", "etcd_wal_dir", "--name"},
                 {{"--wal-dir=first", "--wal-dir="}, {}, "", "etcd_wal_dir", ""}});
}

TEST_CASE("a flag never swallows the next one") {
  CheckAccepted({{{"--wal-dir=", "--name=a"}, {}, "", "name", "a"},
                 {{"--wal-dir", "", "--name=a"}, {}, "", "name", "a"},
                 {{"--pre-vote", "-name", "a"}, {}, "", "name", "a"},
                 {{"-v", "-name", "a"}, {}, "", "name", "a"}});
  const std::vector<std::pair<std::vector<std::string>, std::string>> refused = {
      {{"--wal-dir", "--client-cert-auth"}, "--wal-dir needs a value"},
      {{"--wal-dir", "--dry-run", "--wal-dir=w"}, "--wal-dir needs a value"},
      {{"--dry-run=flase"}, "must be true or false"},
      {{"--wal-dir=", "w"}, "unexpected argument \"w\""},
      {{"-v", "--client-cert-auht"}, "did you mean --client-cert-auth"},
      {{"--auto-tls", "false"}, "unexpected argument \"false\""},
      {{"--auto-tls=", "--name=a"}, "must be true or false"},
      {{"--auto-tls={}"}, "must be true or false"}};
  for (const auto& [arguments, expected] : refused) {
    const std::string error = Error(Load(arguments));
    CAPTURE(arguments, error);
    CHECK(error.find(expected) != std::string::npos);
  }
}

TEST_CASE("a value that only etcd supports becomes the nearest one, with a warning") {
  struct Row {
    std::string argument;
    std::string_view what;
    std::string_view value;
    bool warns = true;
  };
  for (const Row& row : std::vector<Row>{
           {"--max-request-bytes=10", "request", "1024"},
           {"--max-request-bytes=33554432", "request", "33554432", false},
           {"--max-request-bytes=18446744073709551615", "request", "53687091"},
           {"--max-txn-ops=99999999", "ops", "1000000"},
           {"--max-learners=0", "learners", "0", false},
           {"--max-learners=100", "learners", "64"},
           {"--max-concurrent-streams=0", "streams", "4294967295", false},
           {"--grpc-keepalive-interval=0", "ping", "7200000", false},
           {"--grpc-keepalive-timeout=500ms", "ping-timeout", "1000"},
           {"--watch-progress-notify-interval=0s", "watch-progress", "600000", false},
           {"--auto-compaction-retention=10000h", "compaction", "10000h 0", false},
           {"--bcrypt-cost=3", "users", "10 300000 simple"},
           {"--auth-token=jwt,sign-method=RS256,priv-key=k,a=b", "users", "10 300000 RS256"},
           {"--self-signed-cert-validity=0", "years", "1"},
           {"--log-outputs=systemd/journal", "output", "stderr"},
           {"--cipher-suites=TLS_RSA_WITH_3DES_EDE_CBC_SHA,TLS_RSA_WITH_AES_128_CBC_SHA", "tls",
            "1.2 to 1.3 TLS_RSA_WITH_AES_128_CBC_SHA"},
           {"--cipher-suites=TLS_RSA_WITH_RC4_128_SHA", "tls", "1.3 to 1.3 "},
           {"--cipher-suites=TLS_AES_128_GCM_SHA256", "tls",
            "1.3 to 1.3 TLS_AES_128_GCM_SHA256"}}) {
    INFO(row.argument);
    const absl::StatusOr<CommandLine> line = Load({row.argument});
    REQUIRE(Error(line) == "");
    CHECK(Show(line->config, row.what) == row.value);
    CHECK(Show(line->config, "warnings")
              .starts_with(row.argument.substr(0, row.argument.find('='))) == row.warns);
  }
  CheckAccepted({{{"--auto-compaction-mode=revision", "--auto-compaction-retention=1h"},
                  {},
                  "",
                  "warnings",
                  "--auto-compaction-retention=1h with --auto-compaction-mode=revision never "
                  "compacts; specify a number of revisions, or use periodic mode"}});
}

TEST_CASE("a storage quota below 1 MiB is accepted with a warning") {
  for (const int64_t bytes : {-1, 0, 1, 8, (1 << 20) - 1, 1 << 20}) {
    CAPTURE(bytes);
    const Config config = Load({"--quota-backend-bytes=" + std::to_string(bytes)}).value().config;
    CHECK(config.services.quota_bytes == bytes);
    const bool is_tiny = bytes > 0 && bytes < (1 << 20);
    CHECK(Show(config, "warnings").starts_with("--quota-backend-bytes") == is_tiny);
  }
}

TEST_CASE("only a peer URL that somebody has set can move a member") {
  CHECK(Load({}, {})->config.node.member.peer_urls_are_guessed);
  CHECK_FALSE(Load({"--listen-peer-urls=http://localhost:2380"}, {})
                  ->config.node.member.peer_urls_are_guessed);
}

TEST_CASE("the file is read as etcd reads it") {
  const auto check = [](const std::string& file, std::string_view what, std::string_view value) {
    CheckAccepted({{{"--config-file=kvd.yaml"}, {}, file, what, value}});
  };
  check("watch-progress-notify-interval: 5000000000", "watch-progress", "5000");
  check("watch-progress-notify-interval: 5s", "watch-progress", "5000");
  check("max-learners: 2\nexperimental-max-learners: 3", "learners", "2");
  check("quota-backend-bytes: 8.589934592e+09", "quota", "8589934592");
  check("enable-grpc-gateway: no\nforce-new-cluster: off\nproxy: off", "json", "false  ");
  check("Name: a", "name", "a");
  check(R"({"name": "a"})", "name", "a");
  check("peer-transport-security: {ca-file: c}", "warnings",
        "kvd.yaml:1: the unknown key \"ca-file\" is ignored; did you mean peer-trusted-ca-file? "
        "see kvd --help-all");
  check("socket-options: {reuse-port: true}", "warnings",
        "kvd.yaml:1: reuse-port is ignored: kvd never shares a port");
  check("experimental-snapshot-catch-up-entries: 5\ngrpc-additional-server-options: []", "name",
        "default");
  check("discovery-config: {token: '', client: {dial-timeout: 2000000000, endpoints: []}}",
        "warnings", "");
  const std::string both =
      "client-transport-security: &tls {cert-file: c, key-file: k, trusted-ca-file: t, allowed-cn: "
      "[a, b], ca-file: x, client-cert-auth: yes}\n"
      "peer-transport-security: {<<: *tls, key-file: p, peer-client-cert-auth: "
      "false}\nclient-cert-auth: false";
  check(both, "client-tls", "c|k|||t||true|false|a,b|");
  check(both, "peer-tls", "c|p|||t||true|false|a,b|");
  CheckAccepted({{{"--config-file=kvd.yaml", "--name=a"},
                  {},
                  "",
                  "warnings",
                  "kvd uses --name together with kvd.yaml; etcd would use only the file"}});

  for (const char* file :
       {"discovery-config: {token: t}", "discovery-config: {client: {endpoints: [a]}}",
        "force-new-cluster: yes", "ClientTLSInfo: {CRLFile: x}", "&a {<<: *a}", "shutdown-delay: 5",
        "name: a\nname: b", "election-timeut: 5", "cert-fil: ''", "config-file: other.yaml"}) {
    INFO(file);
    CHECK(Error(Load({"--config-file=kvd.yaml"}, {}, file)).starts_with("kvd.yaml:"));
  }
}

TEST_CASE("addresses that etcd takes") {
  const std::string any = "--listen-peer-urls=http://0.0.0.0:7";
  CheckAccepted({
      {{"--listen-client-urls=unix://a:0,unix:/b,unix://c/d,unixs:///e,unixs:f", "--auto-tls"},
       {},
       "",
       "client",
       "unix://a:0,unix:///b,unix://c/d,unixs:///e,unixs://f"},
      {{"--listen-peer-urls=unix://a:1", "--initial-cluster=default=unix://a:1"},
       {},
       "",
       "advertise-peer",
       "unix://a:1"},
      {{"--listen-client-urls=http://127.0.0.1:0", "--listen-peer-urls=http://127.0.0.1:0"},
       {},
       "",
       "client",
       "http://127.0.0.1:0"},
      {{"--listen-client-urls=http://127.0.0.1:1,http://127.0.0.1:1"},
       {},
       "",
       "client",
       "http://127.0.0.1:1"},
      {{"--listen-client-urls=http://0.0.0.0:1"}, {}, "", "advertise-client", "http://host2:1"},
      {{any}, {}, "", "cluster", "default=http://host2:7"},
      {{any, "--initial-cluster=default=http://a:7,b=http://b:7,"},
       {},
       "",
       "advertise-peer",
       "http://a:7"},
      // The command in etcd's instructions for Docker.
      {{any, "--initial-advertise-peer-urls=http://0.0.0.0:7",
        "--initial-cluster=default=http://0.0.0.0:7"},
       {},
       "",
       "cluster",
       "default=http://0.0.0.0:7"},
      // k3s omits the initial URLs after the first start.
      {{"--listen-peer-urls=http://127.0.0.1:7,http://10.0.0.2:7"},
       {},
       "",
       "advertise-peer",
       "http://10.0.0.2:7"},
      {{"--initial-advertise-peer-urls=http://10.0.0.2:7",
        "--initial-cluster=default=http://host2:7"},
       {},
       "",
       "advertise-peer",
       "http://host2:7"},
      {{"--initial-cluster=default=http://127.0.0.1:2380"},
       {},
       "",
       "advertise-peer",
       "http://127.0.0.1:2380"},
      {{"--name=a", "--initial-cluster=default=http://localhost:2380"},
       {},
       "",
       "cluster",
       "a=http://localhost:2380"},
  });
  CHECK(Error(Load({"--listen-client-urls=unixs://a:0"}))
            .starts_with("cannot listen on unixs://a:0 without TLS credentials"));
  CHECK(Error(Load({"--listen-client-http-urls=http://localhost:2379"}))
            .ends_with("use different ports"));
  CHECK(Error(Load({"--join=a,b", "--initial-advertise-peer-urls=http://0.0.0.0:1"}))
            .ends_with("IP address or host name"));
}

TEST_CASE("--join finds this machine by its IP address") {
  const std::string twice = "--join=10.7.0.2:1,10.7.0.2:2";
  CheckAccepted({
      {{"--join=10.7.0.1,10.7.0.2"}, {}, "", "name", "10.7.0.2"},
      {{"--join=10.7.0.1,10.7.0.2"}, {}, "", "advertise-client", "http://10.7.0.2:2379"},
      {{"--join=a=10.7.0.1,b=10.7.0.2"}, {}, "", "name", "b"},
      {{"--join=10.7.0.1,10.7.0.2", "--name=x"}, {}, "", "name", "x"},
      {{twice, "--listen-peer-urls=http://0.0.0.0:2"}, {}, "", "name", "10.7.0.2:2"},
      {{"--join=10.7.0.1"}, {}, "", "name", "10.7.0.2"},
      {{"--join=10.7.0.1"}, {}, "", "advertise-peer", "http://10.7.0.2:2380"},
      {{"--join=10.7.0.1", "--cert-file=c", "--key-file=k"},
       {},
       "",
       "advertise-client",
       "https://host2:2379"},
  });
  CHECK(Error(Load({twice})) ==
        "--join lists this machine as 10.7.0.2:1 and as 10.7.0.2:2; choose one with --name");
}

TEST_CASE("--join with only loopback addresses listens on loopback") {
  const std::string join = "--join=a=127.0.0.2,b=localhost:7,c=[::1]:8";
  CheckAccepted({
      {{join, "--name=a"}, {}, "", "peer", "http://127.0.0.2:2380"},
      {{join, "--name=a"}, {}, "", "client", "http://127.0.0.2:2379"},
      {{join, "--name=c"}, {}, "", "peer", "http://[::1]:8"},
      {{join, "--name=unlisted"}, {}, "", "peer", "http://localhost:2380"},
      {{join, "--name=a", "--advertise-client-urls=http://host2:2379"},
       {},
       "",
       "client",
       "http://127.0.0.2:2379,http://10.0.0.2:2379,http://localhost:2379"},
  });
  CHECK(Error(Load({join + ",127.example", "--name=a"})).find("loopback") != std::string::npos);
  CHECK(Error(Load({join, "--name=a", "--advertise-client-urls=http://nat:2379"}))
            .find("--listen-client-urls") != std::string::npos);
}

TEST_CASE("--join listens on all interfaces only with TLS, a peer secret or the listen flags") {
  const std::string join = "--join=a=nat,b=host3";
  CheckAccepted({
      {{join, "--name=a", "--peer-secret-file=s"}, {}, "", "peer", "http://0.0.0.0:2380"},
      {{join, "--name=a", "--peer-secret-file=s"}, {}, "", "client", "http://0.0.0.0:2379"},
      {{join, "--name=a", "--listen-client-urls=http://0.0.0.0:1",
        "--listen-peer-urls=http://0.0.0.0:2380"},
       {},
       "",
       "advertise-client",
       "http://nat:1"},
      {{"--join=host2,host3", "--auto-tls"}, {}, "", "client", "https://0.0.0.0:2379"},
      {{"--join=host2,host3", "--auto-tls"},
       {},
       "",
       "peer",
       "http://10.0.0.2:2380,http://localhost:2380"},
  });
  const std::string error =
      Error(Load({join, "--name=a", "--listen-peer-urls=http://0.0.0.0:2380"}));
  CHECK(error.ends_with("if you set --listen-client-urls=http://0.0.0.0:2379"));
}

TEST_CASE("without --data-dir, a directory of etcd stops the start") {
  CHECK(Error(Load({}, {}, "", {{"default.etcd", ""}})).starts_with("default.etcd exists"));
  CHECK(Error(Load({"--data-dir="}, {{"ETCD_NAME", "a"}}, "", {{"a.etcd", ""}, {"a.kvd", ""}}))
            .starts_with("a.etcd exists"));
  CHECK(Load({"--name=b"}, {}, "", {{"a.etcd", ""}}).ok());
  CHECK(Load({"--data-dir=d"}, {}, "", {{"default.etcd", ""}}).ok());
}

TEST_CASE("the settings of tracing stop the start only where they stop etcd") {
  const std::string on = "--enable-distributed-tracing";
  for (const auto& [given, used] :
       std::map<std::string, std::string>{{"", "http://localhost:4317"},
                                          {"dns:///otel:1", "http://otel:1"},
                                          {"[::1]:1", "http://[::1]:1"},
                                          {"unix:///run/otel", "unix:///run/otel"},
                                          {"https://otel:1", "none"},
                                          {"otel", "none"}}) {
    const auto line = Load({on, "--distributed-tracing-address=" + given});
    REQUIRE(Error(line) == "");
    CHECK(Show(line->config, "tracing") == "true " + used + " kvd default 0");
    CHECK(line->config.warnings.empty() == (used != "none"));
  }
  for (const char* rate :
       {"--distributed-tracing-sampling-rate=-1", "--distributed-tracing-sampling-rate=1000001"}) {
    CHECK(Load({rate}).ok());
    CHECK(Error(Load({rate, on})).find("from 0 to 1000000") != std::string::npos);
  }
}

// A line of etcd_flags.txt.
struct EtcdFlag {
  std::string name;
  std::string type;
  std::string fallback;
};

std::vector<EtcdFlag> EtcdFlags() {
  std::ifstream file(KVD_SOURCE_DIR "/tests/unit/app/config/etcd_flags.txt");
  std::vector<EtcdFlag> flags;
  for (std::string line; std::getline(file, line);) {
    if (line.starts_with('#')) continue;
    EtcdFlag& flag = flags.emplace_back();
    std::string releases;
    std::istringstream words(line);
    std::getline(words >> flag.name >> flag.type >> releases >> std::ws, flag.fallback);
  }
  REQUIRE(flags.size() > 150);
  return flags;
}

struct EtcdSetting {
  std::string origin;  // As messages name it.
  absl::StatusOr<CommandLine> line;
};

// Loads the setting as a flag, as a variable of etcd, and as a key of the file. `others` are more
// settings, as variables of kvd.
std::vector<EtcdSetting> LoadInThreeWays(const EtcdFlag& flag, const std::string& value,
                                         const Environment& others) {
  const std::string variable = EnvVariableName("ETCD", flag.name);
  Environment environment = others;
  environment[variable] = value;
  std::string in_file = flag.type == "text" || flag.type == "urls" ? "'" + value + "'" : value;
  if (absl::Duration time; flag.type == "duration" && absl::ParseDuration(value, &time)) {
    in_file = fmt::format("{}", absl::ToInt64Nanoseconds(time));
  }
  return {{"--" + flag.name, Load({"--" + flag.name + "=" + value}, others)},
          {variable, Load({}, environment)},
          {"kvd.yaml:1: " + flag.name,
           Load({"--config-file=kvd.yaml"}, others, flag.name + ": " + in_file)}};
}

// A value that etcd takes and that is not the default.
std::string OtherValue(const EtcdFlag& flag) {
  const std::map<std::string, std::string> values = {
      {"auth-token", "jwt,sign-method=RS256,priv-key=k"},
      {"auto-compaction-mode", "revision"},
      {"auto-compaction-retention", "7"},
      {"election-timeout", "7000"},
      {"enable-grpc-gateway", "false"},
      {"initial-cluster", "default=http://localhost:2380,b=http://b:1"},
      {"initial-cluster-state", "existing"},
      {"log-format", "json"},
      {"log-level", "debug"},
      {"log-rotation-config-json", R"({"maxsize": 7})"},
      {"max-request-bytes", "7000"},
      {"tls-max-version", "TLS1.2"},
      {"tls-min-version", "TLS1.3"}};
  if (values.contains(flag.name)) return values.at(flag.name);
  if (flag.type == "switch") return flag.fallback == "true" ? "false" : "true";
  if (flag.type == "urls") return "http://127.0.0.1:7";
  return flag.type == "number" ? "7" : flag.type == "duration" ? "7s" : "other";
}

// The settings without which the flag is wrong or has no effect, in etcd too.
Environment NeededBeside(const std::string& name) {
  if (name == "auto-compaction-mode") return {{"KVD_AUTO_COMPACTION_RETENTION", "7"}};
  if (name == "log-rotation-config-json") return {{"KVD_ENABLE_LOG_ROTATION", "true"}};
  if (name.ends_with("auto-tls")) return {};
  Environment files;
  for (const char* file :
       {"cert-file", "key-file", "trusted-ca-file", "peer-cert-file", "peer-key-file",
        "peer-trusted-ca-file", "peer-client-cert-file", "peer-client-key-file"}) {
    if (file != name) files[EnvVariableName("KVD", file)] = "file";
  }
  return std::regex_search(name, std::regex("cert|-file")) ? files : Environment();
}

TEST_CASE("every flag of etcd 3.4 to 3.7 is accepted with its default") {
  for (const EtcdFlag& flag : EtcdFlags()) {
    if (flag.fallback.empty() && flag.type != "text" && flag.type != "urls") continue;
    for (const auto& [origin, line] : LoadInThreeWays(flag, flag.fallback, {})) {
      INFO(origin << "=" << flag.fallback);
      CHECK(Error(line) == "");
    }
  }
}

TEST_CASE("every flag of etcd 3.4 to 3.7 has an effect, or a warning, or stops the start") {
  const std::regex stops("discovery.*|proxy|force-new-cluster");
  // kvd does not call its own client port, so it needs no certificate for that.
  const std::regex must_act(
      "(?!client-(cert|key)-file).*(cert|-file|tls|cipher|cors|whitelist|auth|bcrypt|gateway|-urls|"
      "initial-cluster|data-dir|quota|auto-compaction|progress-notify|hash-check-time|log-output|"
      "tracing).*");
  for (const EtcdFlag& flag : EtcdFlags()) {
    const Environment others = NeededBeside(flag.name);
    const absl::StatusOr<CommandLine> without = Load({}, others);
    const std::vector<EtcdSetting> ways = LoadInThreeWays(flag, OtherValue(flag), others);
    for (const auto& [origin, line] : ways) {
      INFO(origin << "=" << OtherValue(flag));
      if (std::regex_match(flag.name, stops)) {
        CHECK(Error(line).starts_with(origin));
        continue;
      }
      REQUIRE(Error(line) == "");
      const std::string settings = Show(line->config, "");
      CHECK(settings == Show(ways[0].line->config, ""));
      if (!without.ok() || settings != Show(without->config, "")) continue;
      CHECK(Show(line->config, "warnings").starts_with(origin + " is ignored: "));
      CHECK_FALSE(std::regex_match(flag.name, must_act));
    }
  }
  CHECK(Error(Load({"--discovery-password=secret"})).find("secret") == std::string::npos);
}

TEST_CASE("--bootstrap-marker-name is never ignored, because a cluster could start empty") {
  const Environment pod = {{"KVD_KUBERNETES_STATEFULSET", "kvd"}, {"KVD_NAME", "kvd-0"}};
  const EtcdFlag flag{.name = "bootstrap-marker-name", .type = "", .fallback = ""};
  for (const auto& [origin, line] : LoadInThreeWays(flag, "mine", pod)) {
    INFO(origin);
    CHECK(Error(line).starts_with(origin));
    CHECK(Error(line).find("<statefulset>-cluster") != std::string::npos);
  }
}

TEST_CASE("a configuration file with all keys of etcd and its default values works") {
  const absl::StatusOr<CommandLine> line = Load({"--config-file=kvd.yaml"}, {}, R"(
name: 'default'
data-dir:
wal-dir:
snapshot-count: 10000
heartbeat-interval: 100
election-timeout: 1000
quota-backend-bytes: 0
listen-peer-urls: http://localhost:2380
listen-client-urls: http://localhost:2379
max-snapshots: 5
max-wals: 5
cors:
initial-advertise-peer-urls: http://localhost:2380
advertise-client-urls: http://localhost:2379
discovery:
discovery-fallback: 'proxy'
discovery-proxy:
discovery-srv:
initial-cluster:
initial-cluster-token: 'etcd-cluster'
initial-cluster-state: 'new'
strict-reconfig-check: false
enable-pprof: true
proxy: 'off'
proxy-failure-wait: 5000
proxy-refresh-interval: 30000
proxy-dial-timeout: 1000
proxy-write-timeout: 5000
proxy-read-timeout: 0
client-transport-security:
  cert-file:
  key-file:
  client-cert-auth: false
  trusted-ca-file:
  auto-tls: false
peer-transport-security:
  cert-file:
  key-file:
  client-cert-auth: false
  trusted-ca-file:
  auto-tls: false
self-signed-cert-validity: 1
log-level: debug
logger: zap
log-outputs: [stderr]
force-new-cluster: false
auto-compaction-mode: periodic
auto-compaction-retention: "1"
cipher-suites: [
  TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256
]
tls-min-version: 'TLS1.2'
tls-max-version: 'TLS1.3'
)");
  INFO(Error(line));
  REQUIRE(line.ok());
  CHECK(line->config.data_dir == "default.kvd");
  CHECK(Join(line->config.initial_cluster) == "default=http://localhost:2380");
  CHECK(line->config.node.bootstrap.token == "etcd-cluster");
  CHECK(line->config.services.auto_compaction.period == absl::Hours(1));
}

TEST_CASE("a port with a certificate has https URLs by default") {
  const absl::StatusOr<CommandLine> line =
      Load({"--config-file=kvd.yaml", "--join=a,b", "--name=a"}, {},
           "client-transport-security: {auto-tls: true}\n"
           "peer-transport-security: {cert-file: c, key-file: k, trusted-ca-file: t, allowed-cn: "
           "[x, y]}");
  INFO(Error(line));
  REQUIRE(line.ok());
  const Config& config = line->config;
  CHECK(Join(config.discovery.join) == "a=https://a:2380 b=https://b:2380");
  CHECK(config.listen_peer_urls.at(0).Text() == "https://0.0.0.0:2380");
  CHECK(config.advertise_client_urls.at(0).Text() == "https://a:2379");
  CHECK(config.peer_tls.allowed_common_names == std::vector<std::string>{"x", "y"});
  CHECK(config.warnings.empty());
}

TEST_CASE("--initial-cluster is ignored once the disk belongs to a member") {
  const std::vector<std::string> arguments = {"--name=a", "--data-dir=/d",
                                              "--initial-cluster=a=http://a:1,b=http://b:1",
                                              "--initial-advertise-peer-urls=http://new:1"};
  CHECK(Error(Load(arguments)).find("must match") != std::string::npos);
  const absl::StatusOr<CommandLine> line = Load(arguments, {}, "", {{"/d/member", ""}});
  INFO(Error(line));
  REQUIRE(line.ok());
  CHECK(Join(line->config.initial_cluster) == "a=http://new:1 b=http://b:1");
  REQUIRE(line->config.warnings.size() == 1);
  CHECK(line->config.warnings[0].starts_with(
      "--initial-cluster does not match --initial-advertise-peer-urls; ignoring it because /d"));
}

TEST_CASE("a file that is not YAML is refused with its line") {
  const std::string error = Error(Load({"--config-file=kvd.yaml"}, {}, "name: a\n  b: [\n"));
  CHECK(error.starts_with("kvd.yaml:"));
  CHECK(error.find("not valid YAML") != std::string::npos);
}

TEST_CASE("a last line without a colon and a space is refused, not ignored") {
  for (const std::string last : {"client-cert-auth:true", "client-cert-auth=true", "join a,b,c"}) {
    const std::string error =
        Error(Load({"--config-file=kvd.yaml"}, {}, "name: a\n" + last + "\n"));
    CHECK((error.starts_with("kvd.yaml:2: ") || error.starts_with("kvd.yaml: line 2: ")));
    CHECK(error.find("with a space after the colon") != std::string::npos);
  }
}

TEST_CASE("--help, --help-all and --version ignore all other arguments") {
  absl::StatusOr<CommandLine> line = Load({"--help-all", "--nonsense"});
  REQUIRE(line.ok());
  REQUIRE(line->print.has_value());
  for (const char* text : {"Member:", "Cluster:", "Consensus:", "Limits:", "Logging:", "--data-dir",
                           "[1000]", "--config-file", "--snapshot-count"}) {
    INFO(text);
    CHECK(line->print->find(text) != std::string::npos);
  }
  for (size_t begin = 0; begin < line->print->size();) {
    const size_t end = line->print->find('\n', begin);
    CHECK(end - begin <= 120);
    begin = end + 1;
  }
  const std::string first_screen = Load({"--help", "--nonsense"})->print.value();
  CHECK(line->print->starts_with(first_screen));
  CHECK(first_screen.find("--help-all") != std::string::npos);
  CHECK(first_screen.find("--snapshot-count") == std::string::npos);
  CHECK(Load({"-help"})->print.has_value());
  CHECK(Load({"--name", "-h"})->print.has_value());
  line = Load({"--version"});
  REQUIRE(line.ok());
  CHECK(line->print->starts_with("kvd version "));
}

TEST_CASE("the shares of --memory-bytes add up, and write buffers have a limit") {
  for (const uint64_t memory : {uint64_t{32} << 20, uint64_t{1} << 30, uint64_t{1} << 40}) {
    const NodeConfig node = Load({fmt::format("--memory-bytes={}", memory)})->config.node;
    const uint64_t log_bytes = node.replica.raft.max_log_bytes;
    const uint64_t sum = log_bytes + node.storage.log_memtable_bytes +
                         2 * node.storage.memtable_bytes + node.storage.block_cache_bytes +
                         node.storage.record_cache_bytes;
    CHECK(sum <= memory);
    CHECK(sum >= memory / 100 * 99);
    CHECK(node.replica.flush_log_bytes == log_bytes / 2);
    // An outbox is as large as the log.
    CHECK(log_bytes >= 2 * node.replica.raft.max_inflight_bytes);
    CHECK(log_bytes <= 64 << 20);
  }
}

TEST_CASE("URLs are parsed and formatted") {
  for (const std::string text : {"http://127.0.0.1:1", "http://[::1]:65535", "http://kvd-0.svc:80",
                                 "http://[fe80::1%25enP1s0.5]:1", "http://[fe80::1%2525]:1"}) {
    const absl::StatusOr<Url> url = ParseUrl(text);
    REQUIRE(url.ok());
    CHECK(url->Text() == text);
  }
  CHECK(ParseUrl("http://[fe80::1]:5").value().host == "fe80::1");
  for (const char* text :
       {"https://[FE80::1%25Eth0]:5", "[fe80::1%25Eth0]:5", "[fe80::1%Eth0]:5"}) {
    CHECK(ParseUrl(text).value().host == "fe80::1%Eth0");
    CHECK(ParseUrl(text).value().TlsName() == "fe80::1");
  }
  CHECK(ParseUrl("http://[::1]:5").value().HostPort() == "[::1]:5");
  CHECK(ParseUrl("https://a:1/").value().scheme == Url::Scheme::kHttps);
  CHECK(ParseUrl("a:1").value().scheme == Url::Scheme::kNone);
  CHECK(ParseUrl("http://a:0", 0).ok());
  for (const std::string_view text :
       {"", "http://", "http://:1", "http://a", "http://a:", "http://a:0", "http://a:x",
        "http://a:1?b", "http://u@a:1", "ftp://a:1", "unix:///x", "http://[::1]", "http://[a]:1",
        "http://a b:1", "http://[fe80::1%eth0]:1", "http://[fe80::1%25]:1", "http://[a%25b]:1"}) {
    INFO(text);
    CHECK_FALSE(ParseUrl(text).ok());
  }
}

TEST_CASE("the flags of the continuous backup and of a restore from it") {
  const std::string url = "--backup-url=s3://bucket/prefix";
  const std::string from = "--restore-from=file:///backups";
  const std::string time = "--restore-to-time=1970-01-01T01:01:00+01:00";
  const Config config = Load({url, "--backup-key-file=k", "--backup-interval=100ms",
                              "--backup-retention=30d", "--backup-verify-interval=0s"})
                            .value()
                            .config;
  CHECK(config.backup.key_file == "k");
  CHECK(config.backup.options.interval == absl::Milliseconds(100));
  CHECK(config.backup.options.retention == absl::Hours(30 * 24));
  CHECK(config.backup.options.verify_interval == absl::ZeroDuration());
  CHECK(config.warnings.empty());
  const Config plain = Load({url, "--backup-key-file=none"}).value().config;
  CHECK(plain.backup.key_file.empty());
  CHECK(plain.warnings.at(0).starts_with("the backup is not encrypted"));
  const Config restoring = Load({"--join=host1,host2,host3", from, time, "--restore-cluster-id=a1",
                                 "--backup-key-file=k"})
                               .value()
                               .config;
  CHECK(restoring.node.restore.from == "file:///backups");
  CHECK(restoring.backup.restore_target.time == absl::FromUnixSeconds(60));
  CHECK(restoring.backup.restore_cluster_id == 0xa1);
  const std::vector<std::pair<std::vector<std::string>, std::string>> refused = {
      {{url}, "--backup-key-file=none"},
      {{"--backup-url=/backups"}, "--backup-url: "},
      {{"--backup-url=s3://user:hunter2@bucket"}, "--backup-url: "},
      {{"--restore-from=s3://user:hunter2@bucket"}, "--restore-from: "},
      {{"--backup-key-file=k"}, "--backup-key-file requires --backup-url"},
      {{url, "--backup-interval=99ms"}, "100ms"},
      {{url, "--backup-retention=0s"}, "at least 1s"},
      {{url, "--backup-retention=7"}, "such as 12h or 7d"},
      {{from}, "kvctl backup restore"},
      {{"--restore-from=file.db", time}, "require --restore-from"},
      {{from, time, "--restore-to-revision=5"}, "mutually exclusive"},
      {{from, "--restore-to-time=10m ago"}, "RFC 3339"},
      {{from, "--restore-to-revision=0"}, "must be"},
      {{from, "--restore-cluster-id=xyz"}, "kvctl backup list"}};
  for (const auto& [arguments, expected] : refused) {
    const std::string error = Error(Load(arguments));
    CAPTURE(arguments, error);
    CHECK(error.find(expected) != std::string::npos);
    CHECK(error.find("hunter2") == std::string::npos);
  }
}

TEST_CASE("a list of allowed names never allows more than it says without a word") {
  const std::string tls =
      "client-transport-security: {cert-file: c, key-file: k, trusted-ca-file: t, ";
  const auto load = [&tls](const std::string& rest) {
    return Load({"--config-file=kvd.yaml"}, {}, tls + rest + "}");
  };
  for (const char* list :
       {"allowed-cn: ['']", "allowed-hostname: ['']", "allowed-cn: ['a,evil']"}) {
    CHECK(Error(load(list)).find("must not be empty or contain a comma") != std::string::npos);
  }
  CHECK(Error(load("allowed-cn: ','")).find("has only empty entries") != std::string::npos);
  CHECK(Error(Load({"--host-whitelist=,"})).find("has only empty entries") != std::string::npos);
  CHECK(Load({"--host-whitelist="}).value().config.warnings.size() == 1);
  const auto merged = load("<<: [{allowed-cn: [good]}, {allowed-cn: [evil]}]");
  CHECK(merged.value().config.client_tls.allowed_common_names == std::vector<std::string>{"good"});
}

}  // namespace
}  // namespace kv
