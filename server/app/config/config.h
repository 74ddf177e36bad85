// The configuration of a member, and how it is loaded from flags, environment and YAML files.
//
// Loading has no side effects and sees the host only through ConfigSources. The precedence is flag
// > KVD_<FLAG> > runtime file > configuration file > ETCD_<FLAG> > default. Each error is one
// sentence naming the setting as the user wrote it, its value, the allowed values and the fix.
//
// Settings that etcd also has use etcd's names. Any configuration that starts etcd 3.4 to 3.7 is
// accepted, either with the same effect or with a warning. The exceptions are settings that
// restrict access or decide which cluster to join or replace: kvd obeys those or fails to start.
#pragma once

#include <spdlog/common.h>

#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "base/member_list.h"
#include "base/text.h"
#include "base/url.h"
#include "server/api/services/services.h"
#include "server/member/cluster/shutdown_policy.h"
#include "server/member/node.h"
#include "server/net/tls/settings.h"
#include "server/ops/backup/options.h"
#include "server/ops/tracing/settings.h"
#include "storage/backup/plan.h"

namespace kv {

// Automatic discovery of members, used instead of --initial-cluster. Each member occupies a slot,
// which is an entry of --join or a pod of the StatefulSet.
struct DiscoveryConfig {
  enum class DesiredFrom { kApiServer, kFile, kNone };

  std::vector<ListedMember> join;  // Each entry has one URL.
  std::string statefulset;         // Slots are <statefulset>-0, -1, …
  std::string kubernetes_namespace;
  std::string kubernetes_node;
  std::string helm_chart;
  std::string peer_service;  // The DNS name of a pod is <pod>.<peer_service>.<namespace>.svc.

  // Where to read the desired number of members.
  DesiredFrom desired_from = DesiredFrom::kApiServer;
  std::string desired_file = "/etc/kvd/topology/replicas";
  bool marker = true;                   // --bootstrap-marker=configmap
  std::string peer_secret_name;         // The Secret with the members' TLS keys, if any.
  std::string auth_secret_name;         // The Secret with the root password, if any.
  std::string ca_secret_name;           // The Secret with the CA for --auto-tls, if any.
  bool auth_new_clusters_only = false;  // See server/app/default_auth.h.

  bool on() const { return !join.empty() || !statefulset.empty(); }
  // The name of the bootstrap marker, a ConfigMap that records that the cluster exists.
  std::string MarkerName() const { return statefulset + "-cluster"; }
};

struct BackupConfig {
  std::string url;       // Empty if there is no continuous backup.
  std::string key_file;  // The keys for backup and restore. Empty if there is no encryption.
  backup::Target restore_target;
  uint64_t restore_cluster_id = 0;
  backup::Options options;  // BackupStore adds the store and the callbacks.
};

struct LogRotation {
  uint64_t file_bytes_max = uint64_t{100} << 20;
  uint64_t old_files_max = 10'000;  // Finite, because a rotation probes each possible file name.
};

enum class LogFormat { kText, kJson };

struct LogConfig {
  LogFormat format = LogFormat::kText;
  spdlog::level::level_enum level = spdlog::level::info;
  std::vector<std::string> outputs = {"stderr"};  // "stderr", "stdout", or the path of a file.
  std::string audit_output = {};                  // The output of --audit-log, if any.
  std::optional<LogRotation> rotation = {};       // Set if the log files are rotated.
};

struct Config {
  Config();

  // The options of the server's modules. Most flags set them directly, and CompleteConfig derives
  // the rest from the fields below. The server adds only objects and callbacks.
  NodeConfig node;
  api::Options services;
  cluster::ShutdownOptions stop;
  absl::Duration drain_timeout = absl::Seconds(5);  // How long a shutdown waits for requests.

  // The settings of this member.
  std::string name;      // The default name is "default".
  std::string data_dir;  // The directory of kvd's files.
  // If kvd keeps its files inside an etcd-style directory (storage/etcd/directory.h), this is the
  // value of --data-dir, and `data_dir` is a subdirectory of it. Otherwise this is empty.
  std::string etcd_dir;
  std::string etcd_wal_dir;  // --wal-dir
  bool as_etcd = false;      // The binary was invoked as `etcd`, which changes some defaults.
  std::vector<Url> listen_client_urls;
  std::vector<Url> listen_client_http_urls;  // If set, listen_client_urls serve only gRPC.
  std::vector<Url> advertise_client_urls;
  std::vector<Url> listen_peer_urls;
  std::vector<Url> initial_advertise_peer_urls;
  std::vector<Url> listen_metrics_urls;  // The admin port; off when empty.
  bool console_read_only = false;

  // The settings of the cluster.
  std::vector<ListedMember> initial_cluster;  // The list is sorted by name. Empty with discovery.
  bool initial_cluster_is_new = false;        // --initial-cluster-state=new was given explicitly.

  // The priorities by member name, if --leader-priority is a list such as m1=2,m3=0.
  std::map<std::string, uint32_t> leader_priorities;

  tls::Settings client_tls;
  std::vector<std::string> auto_tls_hosts;
  tls::Settings peer_tls;
  tls::Protocol tls_protocol;

  DiscoveryConfig discovery;
  BackupConfig backup;

  // --force-new-cluster=NAME=CLUSTER: the surviving member, and the ID of the lost cluster.
  std::string force_name;
  uint64_t force_cluster_id = 0;

  // The limits for CPU and memory.
  std::optional<bool> busy_poll;    // CompleteConfig fills in the default.
  uint64_t memory_bytes = 0;        // CompleteConfig fills in the default.
  uint64_t memory_limit_bytes = 0;  // The container's memory limit, or 0 if it is unknown.

  LogConfig logging;
  kv::tracing::Settings tracing;

  // The path of --runtime-config-file, which is reloaded every ten seconds. Empty if not set.
  std::string runtime_config_file;

  // --auto-compaction-mode and -retention as given. ReadAutoCompaction interprets them together.
  std::string auto_compaction_mode = "periodic";
  std::string auto_compaction_retention = "0";

  // The warnings to log once the log is open, for example about ignored flags.
  std::vector<std::string> warnings;
  std::vector<std::string> etcd_variables;  // The names of the ETCD_ variables that were used.

  // The flags that are set, with secrets redacted, for `kvctl debug bundle`. A reload changes only
  // `shown_reloadable`.
  Variables shown_fixed;
  Variables shown_reloadable;

  // Whether the settings alone show that clients are told apart as users.
  bool RequiresUsers() const {
    return !services.auth.root_password_file.empty() || client_tls.client_cert_auth;
  }
  bool HasPeerSecret() const {
    return !peer_tls.secret_file.empty() || !discovery.peer_secret_name.empty();
  }
};

// The inputs of LoadConfig. `read_file` is used for --config-file, --runtime-config-file, the
// cgroup limits (cgroup.h) and, on Kubernetes, the file that names the pod's namespace.
struct ConfigSources {
  std::vector<std::string> arguments;  // The command line without the program's name.
  Variables environment;
  std::function<absl::StatusOr<std::string>(const std::string& path)> read_file;
  std::function<bool(const std::string& path)> exists = [](const std::string&) { return false; };
  // Resolves a host name to its IP addresses, as text. Returns none if that fails.
  std::function<std::vector<std::string>(const std::string& host)> resolve =
      [](const std::string& host) { return std::vector{host}; };
  // See IsOwnAddress and SourceAddressFor in base/socket_address.h.
  std::function<bool(const std::string& ip)> is_own_address = [](const std::string&) {
    return false;
  };
  std::function<std::string(const std::string& ip)> source_address = [](const std::string&) {
    return "";
  };
  std::string host_name;        // The machine's name, which identifies its entry in --join.
  uint64_t processors = 1;      // The number of CPUs available to the process.
  uint64_t memory_bytes = 0;    // The machine's memory, or 0 if it is unknown.
  std::string program = "kvd";  // The name by which the program was called, without its path.
};

struct CommandLine {
  std::optional<std::string> print;  // The text for --help or --version. kvd prints it and exits.
  bool dry_run = false;
  Config config;
};

// Reads the settings and chooses the member's name and data directory. Checks which directories
// exist, but reads no files in them. Call CompleteConfig before starting a server.
absl::StatusOr<CommandLine> LoadConfig(const ConfigSources& sources);

// The member list that a restore or etcd has left in the data directory.
struct StoredMembers {
  bool has_member = false;  // Whether the data directory contains member/.
  // The list that the first startup must use after a conversion from etcd or a restore, or "" if
  // there is none. See ReadPendingMembers.
  absl::StatusOr<std::string> pending = std::string();
  // The --initial-cluster that `snapshot restore` has saved in kInitialClusterFile.
  absl::StatusOr<std::string> restored = absl::NotFoundError("");
};

// Fills in the defaults, which depend on `stored`, and validates the result.
absl::Status CompleteConfig(const ConfigSources& sources, const StoredMembers& stored,
                            Config& config);

// Rereads the settings for a running server, accessing only the configuration files. Only the
// fields of reloadable flags (Flag::reloadable) are meaningful in the result.
absl::StatusOr<Config> ReloadConfig(ConfigSources sources);

}  // namespace kv
