// The configuration of a member, and how it is loaded from flags, environment and YAML files.
//
// Loading has no side effects: it sees the machine only through ConfigSources. Precedence is
// flag > KVD_<FLAG> > runtime file > configuration file > ETCD_<FLAG> > default. Every error is one
// sentence with the setting as the user wrote it, its value, the allowed values and the next step.
//
// Settings with the meaning of an etcd setting have its name. Whatever starts etcd 3.4 to 3.7 is
// accepted, with the same effect or with a warning. But a setting that restricts access, or that
// decides which cluster is joined or replaced, is never ignored: kvd obeys it or does not start.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "base/url.h"
#include "server/auth/settings.h"
#include "server/tls/settings.h"

namespace kv {

struct ListedMember {
  std::string name;
  std::vector<Url> peer_urls;  // Sorted.
  friend bool operator==(const ListedMember&, const ListedMember&) = default;
};

// Shares of --memory-bytes. The process takes memory as the data grows, not before.
struct MemoryShares {
  uint64_t log_bytes = 0;        // Retained log entries.
  uint64_t flush_log_bytes = 0;  // Unflushed log at which the state is flushed. No share.
  // For each follower: appends in flight, and messages that wait for its socket. No shares, because
  // they refer to entries of the log. The outbox must hold more than is in flight.
  uint64_t inflight_log_bytes = 0;
  uint64_t outbox_bytes = 0;
  uint64_t log_memtable_bytes = 0;  // Of the log's database.
  uint64_t memtable_bytes = 0;      // Of the state. While one is flushed, up to 2.5 times this.
  uint64_t block_cache_bytes = 0;
  uint64_t record_cache_bytes = 0;
};

// Automatic discovery of members, used instead of --initial-cluster. The slots for members are the
// entries of --join, in that order, or the pods of a StatefulSet.
struct DiscoveryConfig {
  enum class DesiredFrom { kApiServer, kFile, kNone };

  std::vector<ListedMember> join;  // One URL each.
  std::string statefulset;         // Slots are <statefulset>-0, -1, …
  std::string kubernetes_namespace;
  std::string peer_service;  // The DNS name of a pod is <pod>.<peer_service>.<namespace>.svc.

  DesiredFrom desired_from = DesiredFrom::kApiServer;
  std::string desired_file = "/etc/kvd/topology/replicas";
  absl::Duration desired_poll_interval = absl::Seconds(10);
  bool marker = true;  // --bootstrap-marker=configmap
  std::string marker_name;
  std::string peer_secret_name;  // The Secret in which the members keep their keys. Empty: none.
  std::string auth_secret_name;  // The same for the password of root.
  uint64_t max_founders = 3;     // Ignored when a backup is restored: one member then founds alone.
  bool reinitialize = false;     // --bootstrap-on-total-loss=reinitialize

  absl::Duration stability_window = absl::Seconds(30);
  absl::Duration unreachable_before_remove = absl::Seconds(30);
  absl::Duration replace_after_inactive = absl::Seconds(10);
  bool standby_learners = false;
  uint64_t max_voters = 7;
  uint64_t max_catching_up = 2;

  bool on() const { return !join.empty() || !statefulset.empty(); }
};

// Waits between SIGTERM and the exit of the process.
struct StopConfig {
  absl::Duration delay = absl::ZeroDuration();  // Probes report "not ready"; clients are served.
  absl::Duration drain_timeout = absl::Seconds(5);
  absl::Duration leave_timeout = absl::Seconds(45);
  // For the leader's permit to stop, which keeps a quorum running. Zero: do not ask for it.
  absl::Duration guard_max_wait = absl::ZeroDuration();
  // The platform kills the process this long after SIGTERM. Zero: never.
  absl::Duration grace_period = absl::ZeroDuration();
};

enum class LogLevel { kDebug, kInfo, kWarn, kError };

struct LogRotation {
  uint64_t file_bytes_max = uint64_t{100} << 20;
  uint64_t old_files_max = 10'000;  // Stands for all. A rotation looks for each of these names.
};

struct LogConfig {
  std::vector<std::string> outputs = {"stderr"};  // "stderr", "stdout", or the path of a file.
  std::optional<LogRotation> rotation = {};       // Of the files.
};

struct Config {
  // Member.
  std::string name = "default";
  std::string data_dir;  // Default: <name>.kvd
  std::vector<Url> listen_client_urls;
  std::vector<Url> listen_client_http_urls;  // If there are any, the others serve only gRPC.
  std::vector<Url> advertise_client_urls;
  std::vector<Url> listen_peer_urls;
  std::vector<Url> initial_advertise_peer_urls;
  bool peer_urls_are_guessed = false;  // From the host name. A member then keeps those that it has.
  std::vector<Url> listen_metrics_urls;  // The admin port; off when empty.
  bool enable_grpc_gateway = true;
  std::vector<std::string> cors = {"*"};
  std::vector<std::string> host_whitelist;  // Empty: all hosts are allowed.

  // Cluster.
  std::vector<ListedMember> initial_cluster;  // Sorted by name; empty under discovery.
  std::string initial_cluster_token = "kvd-cluster";
  bool initial_cluster_exists = false;  // --initial-cluster-state=existing
  bool initial_cluster_is_new = false;  // --initial-cluster-state=new was given explicitly.

  tls::Settings client_tls;
  tls::Settings peer_tls;
  tls::Protocol tls_protocol;
  auth::Settings auth;

  DiscoveryConfig discovery;
  StopConfig stop;

  // --force-new-cluster: the member of this name replaces this lost cluster by a new one.
  std::string force_name;
  uint64_t force_cluster_id = 0;
  // Backup file from which discovery creates the cluster. Empty: none.
  std::string restore_from;
  uint64_t restore_bump = 1'000'000'000;  // Added to the backup's revision.

  // Raft.
  absl::Duration heartbeat_interval = absl::Milliseconds(100);
  absl::Duration election_timeout = absl::Milliseconds(1000);
  bool lease_reads = false;
  std::optional<bool> busy_poll;  // LoadConfig fills in the default.

  // Limits.
  int64_t quota_backend_bytes = 0;  // 0 or less: no quota.
  uint64_t max_request_bytes = 1536 << 10;
  uint64_t max_txn_ops = 128;
  // Automatic compaction. At most one of them is set; if none is, there is no compaction.
  absl::Duration compact_before = absl::ZeroDuration();  // Keep the history of this time.
  int64_t compact_revisions = 0;                         // Keep this number of revisions.
  absl::Duration hash_check_interval = absl::Minutes(1);
  uint64_t max_learners = 1;                     // Limit for MemberAdd.
  uint32_t max_concurrent_streams = UINT32_MAX;  // Per client connection.
  absl::Duration grpc_keepalive_min_time = absl::Seconds(5);
  absl::Duration grpc_keepalive_interval = absl::Hours(2);
  absl::Duration grpc_keepalive_timeout = absl::Seconds(20);
  absl::Duration watch_progress_notify_interval = absl::Minutes(10);
  uint64_t memory_bytes = uint64_t{180} << 20;
  uint64_t memory_limit_percent = 50;  // --memory-limit-fraction
  uint64_t memory_limit_bytes = 0;     // Memory limit of the container; 0: unknown.
  uint64_t processors = 1;             // Available to this process.

  // Logging.
  LogLevel log_level = LogLevel::kInfo;
  LogConfig logging;

  // Read again every ten seconds. Empty: none.
  std::string runtime_config_file;

  // --auto-compaction-mode and -retention as given. ReadAutoCompaction interprets them together.
  std::string auto_compaction_mode = "periodic";
  std::string auto_compaction_retention = "0";

  // To be logged once the log is open, for example about ignored flags and unknown variables.
  std::vector<std::string> warnings;
  std::vector<std::string> etcd_variables;  // The names of the ETCD_ variables that were used.

  MemoryShares Memory() const;
  int ElectionTicks() const;
  bool HasPeerSecret() const {
    return !peer_tls.secret_file.empty() || !discovery.peer_secret_name.empty();
  }
};

// Inputs of LoadConfig. `read_file` reads --config-file and --runtime-config-file, the limits of
// the process (cgroup.h) and, under Kubernetes, the namespace.
struct ConfigSources {
  std::vector<std::string> arguments;  // Without the program's name.
  std::map<std::string, std::string, std::less<>> environment;
  std::function<absl::StatusOr<std::string>(const std::string& path)> read_file;
  std::function<bool(const std::string& path)> exists = [](const std::string&) { return false; };
  // The addresses of a host, in any form that can be compared.
  std::function<std::vector<std::string>(const std::string& host)> resolve =
      [](const std::string& host) { return std::vector{host}; };
  std::string host_name;      // Of this machine; identifies its entry in --join.
  uint64_t processors = 1;    // Of this machine.
  uint64_t memory_bytes = 0;  // Of this machine; 0: unknown.
};

struct CommandLine {
  std::optional<std::string> print;  // --help or --version: print this and exit 0.
  Config config;
};

absl::StatusOr<CommandLine> LoadConfig(const ConfigSources& sources);

// Checks rules between several settings. LoadConfig calls it. Errors are those of LoadConfig.
absl::Status Validate(const Config& config);

}  // namespace kv
