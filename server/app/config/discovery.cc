// Flags for automatic discovery of members (--join, --kubernetes-…), recovery and shutdown.
#include <fmt/format.h>

#include <algorithm>
#include <map>
#include <set>
#include <utility>

#include "base/status.h"
#include "server/app/config/flags.h"
#include "server/app/config/values.h"
#include "server/member/cluster/force.h"
#include "server/member/cluster/membership_rules.h"
#include "server/raft/members.h"

namespace kv {
namespace {

constexpr uint16_t kPeerPort = 2380;
constexpr char kNamespaceFile[] = "/var/run/secrets/kubernetes.io/serviceaccount/namespace";

constexpr std::string_view kDiscoveryGroup = "Discovery";
constexpr std::string_view kKubernetes = "Kubernetes";
constexpr std::string_view kStopping = "Shutdown";
constexpr std::string_view kRecovery = "Recovery";

// Parses a peer address: host, host:port or a URL. `scheme` applies unless `text` is a URL.
absl::StatusOr<Url> ReadPeer(std::string_view text, Url::Scheme scheme) {
  if (text.find("://") != std::string_view::npos) return ParseUrl(text);
  // The colons inside a bracketed IPv6 address such as [::1] do not introduce a port.
  const bool has_port = text.rfind(':') != std::string_view::npos && !text.ends_with(']');
  ASSIGN_OR_RETURN(Url url,
                   ParseUrl(has_port ? std::string(text) : fmt::format("{}:{}", text, kPeerPort)));
  url.scheme = scheme;
  return url;
}

// Parses --join, a comma-separated list of [name=]address. An unnamed member is named after its
// host, or after host:port if the list has that host more than once.
absl::Status ReadJoin(std::string_view text, Config& config) {
  std::vector<ListedMember> list;
  std::set<Url> urls;
  std::map<std::string, int> hosts;
  for (const std::string& part : Split(text, ',')) {
    std::string_view entry = Trim(part);
    ListedMember& listed = list.emplace_back();
    if (const size_t equals = entry.find('='); equals != std::string_view::npos) {
      listed.name = entry.substr(0, equals);
      if (const absl::Status status = CheckName(listed.name); !status.ok()) {
        return InvalidArgument("the name \"{}\" {}", listed.name, Message(status));
      }
      entry.remove_prefix(equals + 1);
    }
    const absl::StatusOr<Url> url = ReadPeer(entry, DefaultScheme(config.peer_tls));
    if (!url.ok()) {
      return InvalidArgument(
          "\"{}\" must be host, host:port or http://host:port, optionally prefixed with name=",
          entry);
    }
    if (IsWildcard(*url)) return InvalidArgument(NotReachable(*url));
    if (!urls.insert(*url).second) return InvalidArgument("{} is listed twice", url->Text());
    listed.peer_urls = {*url};
    ++hosts[url->host];
  }
  std::set<std::string> names;
  for (ListedMember& listed : list) {
    const Url& url = listed.peer_urls.front();
    if (listed.name.empty()) listed.name = hosts[url.host] > 1 ? url.HostPort() : url.host;
    if (!names.insert(listed.name).second) {
      return InvalidArgument("the name \"{}\" is listed twice", listed.name);
    }
  }
  if (list.size() > raft::kVotersMax) {
    return InvalidArgument("must list at most {} members; more can join later", raft::kVotersMax);
  }
  config.discovery.join = std::move(list);
  return absl::OkStatus();
}

absl::Status ReadEither(std::string_view text, std::string_view yes, std::string_view no,
                        bool& target) {
  target = text == yes;
  return text == yes || text == no ? absl::OkStatus()
                                   : InvalidArgument("must be {} or {}", yes, no);
}

absl::Status ReadDesiredFrom(std::string_view text, DiscoveryConfig::DesiredFrom& target) {
  using enum DiscoveryConfig::DesiredFrom;
  static const std::map<std::string_view, DiscoveryConfig::DesiredFrom> known = {
      {"apiserver", kApiServer}, {"file", kFile}, {"none", kNone}};
  const auto at = known.find(text);
  if (at == known.end()) return InvalidArgument("must be apiserver, file or none");
  target = at->second;
  return absl::OkStatus();
}

// Reads a DNS label (RFC 1123), because the name becomes a part of host names and API paths.
absl::Status ReadKubernetesName(std::string_view text, std::string& target) {
  const bool is_dns_label = !text.empty() && text.size() <= 63 && text.front() != '-' &&
                            text.back() != '-' && std::ranges::all_of(text, [](char c) {
                              return (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') || c == '-';
                            });
  if (!is_dns_label) {
    return InvalidArgument("must be a Kubernetes name: 1 to 63 characters of a-z, 0-9 and -");
  }
  target = text;
  return absl::OkStatus();
}

absl::Status ReadPath(std::string_view text, std::string& target) {
  target = text;
  return text.empty() ? InvalidArgument("must name a file") : absl::OkStatus();
}

absl::Status ReadOnTotalLoss(std::string_view text, OnTotalLoss& target) {
  if (text != "halt" && text != "restore") return InvalidArgument("must be halt or restore");
  target = text == "halt" ? OnTotalLoss::kHalt : OnTotalLoss::kRestore;
  return absl::OkStatus();
}

// Parses --force-new-cluster=NAME=CLUSTER[:discard-newer][:NUMBER], as printed by "kvctl recover
// plan". NUMBER only distinguishes a retry from an earlier, rejected request.
absl::Status ReadForce(std::string_view text, Config& config) {
  // In etcd this flag is a boolean, so accept "false" and treat it as not set.
  if (!ParseBool(text).value_or(true)) return absl::OkStatus();
  config.node.force.request = text;
  if (cluster::ForceRequestNumber(text)) text = text.substr(0, text.rfind(':'));
  config.node.force.discards_newer = text.ends_with(cluster::kDiscardNewer);
  if (config.node.force.discards_newer) text.remove_suffix(cluster::kDiscardNewer.size());
  const size_t equals = text.rfind('=');
  const std::string_view id = equals == std::string_view::npos ? "" : text.substr(equals + 1);
  config.force_cluster_id = ParseNumber<uint64_t>(id, 16).value_or(0);
  if (config.force_cluster_id == 0) {
    return InvalidArgument(
        "must be NAME=CLUSTER: the surviving member and the ID of the lost cluster; \"kvctl "
        "recover plan\" prints both");
  }
  config.force_name = text.substr(0, equals);
  return CheckName(config.force_name);
}

absl::Status ReadRevisionJump(std::string_view text, RestoreOptions& options) {
  options.from_clock = false;
  return ReadNumber<uint64_t>(text, 0, kRevisionMax, "", options.bump);
}

// Finds this process in --join: by --name, by its advertised address, or by the host name.
const ListedMember* OwnJoinEntry(const ConfigSources& sources, const Config& config) {
  const std::vector<Url>& advertised = config.initial_advertise_peer_urls;
  const auto is_own = [&](const ListedMember& listed) {
    if (!config.name.empty()) return listed.name == config.name;
    const Url& url = listed.peer_urls.front();
    if (!advertised.empty()) return std::ranges::count(advertised, url) > 0;
    return url.host == sources.host_name ||
           url.host.substr(0, url.host.find('.')) == sources.host_name;
  };
  const auto own = std::ranges::find_if(config.discovery.join, is_own);
  return own == config.discovery.join.end() ? nullptr : &*own;
}

// Finds this process in --join by IP address: the entry that --listen-peer-urls accepts connections
// for or, without that flag, the one with an address of this machine. Returns null if there is
// none.
absl::StatusOr<const ListedMember*> SlotAtOwnAddress(const ConfigSources& sources,
                                                     const Config& config) {
  const ListedMember* found = nullptr;
  for (const ListedMember& listed : config.discovery.join) {
    const Url& url = listed.peer_urls.front();
    const bool is_own_address = sources.is_own_address(url.host);
    const auto accepts = [&](const Url& listens) {
      return listens.port == url.port &&
             (IsWildcard(listens) ? is_own_address : listens.host == url.host);
    };
    const std::vector<Url>& listen = config.listen_peer_urls;
    const bool matches = listen.empty() ? is_own_address : std::ranges::any_of(listen, accepts);
    if (!matches) continue;
    if (found != nullptr) {
      // Several loopback entries mean that the whole cluster runs on this machine. Treat this
      // process as an additional, unlisted member.
      if (url.IsLocal()) return nullptr;
      return InvalidArgument("--join lists this machine as {} and as {}; choose one with --name",
                             found->name, listed.name);
    }
    found = &listed;
  }
  return found;
}

// Returns the host to advertise for a machine that isn't in --join. If --join lists IP addresses,
// peers probably cannot resolve host names, so this returns the machine's IP address. A member with
// a certificate still gets its host name, because the certificate may cover only that name.
std::string UnlistedHost(const ConfigSources& sources, const Config& config) {
  const std::string ip = sources.source_address(config.discovery.join[0].peer_urls[0].host);
  const bool has_certificate =
      !config.client_tls.cert_file.empty() || !config.peer_tls.cert_file.empty();
  return ip.empty() || has_certificate ? sources.host_name : ip;
}

// Defaults --advertise-client-urls to the listen URLs, with `host` in place of wildcard addresses.
void AdvertiseClientsAt(const std::string& host, Config& config) {
  if (!config.advertise_client_urls.empty()) return;
  for (const Url& url : config.listen_client_urls) {
    config.advertise_client_urls.push_back(
        {IsWildcard(url) ? host : url.host, url.port, url.scheme});
  }
}

// Derives this member's name and URLs from its --join entry (`slot`), or from this machine's
// address if it is not listed.
absl::Status FillJoin(const ConfigSources& sources, Config& config) {
  const bool all_local = ListsOnlyLoopback(config.discovery);
  const ListedMember* slot = OwnJoinEntry(sources, config);
  if (slot == nullptr && config.name.empty() && config.initial_advertise_peer_urls.empty()) {
    ASSIGN_OR_RETURN(slot, SlotAtOwnAddress(sources, config));
    // Release 0.1.0 named such a member after its host. The name chosen below may differ, so keep
    // using the old default data directory if it exists.
    const std::string host_data_dir = sources.host_name + ".kvd";
    if ((slot != nullptr || !all_local) && config.data_dir.empty() &&
        sources.exists(host_data_dir)) {
      config.data_dir = host_data_dir;
    }
  }
  if (slot != nullptr) {
    const Url url = slot->peer_urls.front();
    config.name = slot->name;
    if (config.initial_advertise_peer_urls.empty()) config.initial_advertise_peer_urls = {url};
    if (config.initial_advertise_peer_urls != slot->peer_urls) {
      return InvalidArgument(
          "--join lists {} with the address {}, but --initial-advertise-peer-urls={}; they must "
          "match",
          config.name, url.Text(), config.initial_advertise_peer_urls.front().Text());
    }
  } else {
    if (config.initial_advertise_peer_urls.empty()) {
      const std::string host = all_local ? "localhost" : UnlistedHost(sources, config);
      if (host.empty()) {
        return InvalidArgument(
            "--join does not list this member, and the machine has no host name; set "
            "--initial-advertise-peer-urls");
      }
      config.initial_advertise_peer_urls = {{host, kPeerPort, DefaultScheme(config.peer_tls)}};
    }
    const Url& own = config.initial_advertise_peer_urls.front();
    if (config.name.empty()) config.name = own.port == kPeerPort ? own.host : own.HostPort();
  }
  RETURN_IF_ERROR(FillJoinListenUrls(sources, config));
  AdvertiseClientsAt(config.initial_advertise_peer_urls.front().host, config);
  return absl::OkStatus();
}

std::string PodHost(const DiscoveryConfig& discovery, std::string_view pod) {
  return fmt::format("{}.{}.{}.svc", pod, discovery.peer_service, discovery.kubernetes_namespace);
}

// Derives the namespace, the peer Service and this member's URLs from the pod that it runs in.
absl::Status FillStatefulSet(const ConfigSources& sources, Config& config) {
  DiscoveryConfig& discovery = config.discovery;
  if (cluster::PodOrdinal(discovery.statefulset, config.name).value_or(UINT64_MAX) > UINT32_MAX) {
    return InvalidArgument(
        "--name=\"{}\" must be the name of the pod, {}-N; set KVD_NAME from metadata.name",
        config.name, discovery.statefulset);
  }
  if (discovery.kubernetes_namespace.empty()) {
    const absl::StatusOr<std::string> text = sources.read_file(kNamespaceFile);
    if (!text.ok()) {
      return InvalidArgument("cannot read {} ({}); set --kubernetes-namespace", kNamespaceFile,
                             Message(text.status()));
    }
    RETURN_IF_ERROR(ReadKubernetesName(Trim(*text), discovery.kubernetes_namespace));
  }
  if (discovery.peer_service.empty()) discovery.peer_service = discovery.statefulset + "-peer";
  if (config.listen_client_urls.empty()) {
    config.listen_client_urls = {
        {kAllAddresses, kDefaultClientPort, DefaultScheme(config.client_tls)}};
  }
  if (config.listen_peer_urls.empty()) {
    config.listen_peer_urls = {{kAllAddresses, kPeerPort, DefaultScheme(config.peer_tls)}};
  }
  const std::string host = PodHost(discovery, config.name);
  if (config.initial_advertise_peer_urls.empty()) {
    const Url& listens = config.listen_peer_urls.front();
    config.initial_advertise_peer_urls = {{host, listens.port, listens.scheme}};
  }
  AdvertiseClientsAt(host, config);
  return absl::OkStatus();
}

}  // namespace

// NOLINTNEXTLINE(readability-function-size): a table.
Flags DiscoveryFlags(Config& config) {
  using enum cli::Type;
  return {
      {"join", Into(config, ReadJoin).As(kList),
       "initial members, as [name=]host[:port],...; a host that is not listed joins the cluster as "
       "an additional member",
       "none", kDiscoveryGroup},
      {"membership-timeout",
       Into(config.node.membership.reconciler.membership_timeout, ReadDuration, absl::Seconds(1)),
       "how long a member must be down before it can be replaced; a surplus member that is down 3x "
       "as long is removed",
       "10s", kDiscoveryGroup},
      {"max-voters", IntoNumber(config.node.membership.reconciler.max_voters, 1, raft::kVotersMax),
       "maximum number of voting members; set the same value on all members", "7", kDiscoveryGroup},
      {"standby-learners", Into(config.node.membership.reconciler.standby_learners),
       "keep any members in excess of --max-voters as standbys, which serve clients but do not "
       "vote",
       "false", kDiscoveryGroup},

      {"kubernetes-statefulset", Into(config.discovery.statefulset, ReadKubernetesName),
       "StatefulSet whose pods are the members; --name must be set to the pod name", "none",
       kKubernetes},
      {"kubernetes-namespace", Into(config.discovery.kubernetes_namespace, ReadKubernetesName),
       "namespace of the StatefulSet", "the pod's namespace", kKubernetes},
      {"kubernetes-node", Into(config.discovery.kubernetes_node),
       "name of this pod's node, so that \"kvctl check cluster\" can report voters that share a "
       "node",
       "none", kKubernetes},
      {"helm-chart", Into(config.discovery.helm_chart),
       "Helm chart to use in the commands printed by \"kvctl recover plan\": a file or "
       "oci://NAME:VERSION",
       "kvd-<version>.tgz", kKubernetes},
      {"kubernetes-peer-service", Into(config.discovery.peer_service, ReadKubernetesName),
       "headless Service that gives each pod a DNS name", "<statefulset>-peer", kKubernetes},
      {"desired-replicas-source", Into(config.discovery.desired_from, ReadDesiredFrom),
       "where to read the desired number of members: apiserver, file or none", "apiserver",
       kKubernetes},
      {"desired-replicas-file", Into(config.discovery.desired_file, ReadPath),
       "file that holds the desired number of members", "/etc/kvd/topology/replicas", kKubernetes},
      {"bootstrap-marker", Into(config.discovery.marker, ReadEither, "configmap", "none"),
       "where to record that the cluster exists: configmap (<statefulset>-cluster) or none",
       "configmap", kKubernetes},
      ForSecurity({"peer-secret-name", Into(config.discovery.peer_secret_name, ReadKubernetesName),
                   "Kubernetes Secret that holds the peer secret; if the Secret is empty, the "
                   "members generate a key",
                   "none", kKubernetes}),
      ForSecurity({"auth-secret-name", Into(config.discovery.auth_secret_name, ReadKubernetesName),
                   "Secret with the root password, which is copied to --auth-root-password-file; "
                   "kvd generates one if it is empty",
                   "none", kKubernetes}),
      ForSecurity({"auto-tls-secret-name",
                   Into(config.discovery.ca_secret_name, ReadKubernetesName),
                   "Secret that holds the CA for --auto-tls; if the Secret is empty, the members "
                   "generate a CA",
                   "none", kKubernetes}),

      {"force-new-cluster", Into(config, ReadForce).As(kOptional),
       "recover from quorum loss with member NAME's data: NAME=CLUSTER[:discard-newer][:NUMBER]; "
       "see \"kvctl recover plan\"",
       "none", kRecovery, /*may_reload=*/true},
      {"bootstrap-on-total-loss", Into(config.node.restore.on_total_loss, ReadOnTotalLoss),
       "what to do if all members have lost their data: halt, or restore from --backup-url",
       "halt; without persistent volumes or a backup, pods start with an empty store", kRecovery},
      {"restore-from", Into(config.node.restore.from, ReadPath),
       "backup file or URL to bootstrap from, or \"-\" to wait for a file to be uploaded; requires "
       "--join or Kubernetes",
       "none", kRecovery},
      {"restore-bump-revision", Into(config.node.restore.options, ReadRevisionJump),
       "number added to the backup's revision on restore; older revisions appear compacted",
       "a jump based on the time", kRecovery},

      {"shutdown-delay", Into(config.stop.delay, ReadDuration, absl::ZeroDuration()),
       "how long to serve clients after SIGTERM while reporting \"not ready\"", "0s", kStopping},
      {"shutdown-guard-max-wait",
       Into(config.stop.guard_max_wait, ReadDuration, absl::ZeroDuration()),
       "maximum time to delay shutdown if stopping this member would break the quorum; 0s disables "
       "the wait",
       "0s", kStopping},
      {"shutdown-drain-timeout", Into(config.drain_timeout, ReadDuration, absl::ZeroDuration()),
       "how long to wait for in-flight requests during shutdown", "5s", kStopping},
      {"termination-grace-period",
       Into(config.stop.grace_period, ReadDuration, absl::ZeroDuration()),
       "how long the platform waits after SIGTERM before it sends SIGKILL; 0s means no limit", "0s",
       kStopping},
  };
}

bool ListsOnlyLoopback(const DiscoveryConfig& discovery) {
  return std::ranges::all_of(discovery.join, [](const ListedMember& listed) {
    return listed.peer_urls.front().IsLocal();
  });
}

absl::Status FillDiscovery(const ConfigSources& sources, Config& config) {
  const DiscoveryConfig& discovery = config.discovery;
  if (!discovery.on()) {
    if (config.node.restore.from.empty()) return absl::OkStatus();
    return InvalidArgument(
        "--restore-from={} requires --join or --kubernetes-statefulset; without them, prepare the "
        "data directory with \"kvctl {} restore\"",
        config.node.restore.from,
        IsObjectStoreUrl(config.node.restore.from) ? "backup" : "snapshot");
  }
  if (!discovery.join.empty() && !discovery.statefulset.empty()) {
    return InvalidArgument(
        "--join and --kubernetes-statefulset both define the members; remove one of them");
  }
  const std::string_view flag = discovery.join.empty() ? "--kubernetes-statefulset" : "--join";
  if (!config.initial_cluster.empty()) {
    return InvalidArgument("--initial-cluster and {} both define the members; remove one of them",
                           flag);
  }
  if (config.node.bootstrap.cluster_exists) {
    return InvalidArgument(
        "--initial-cluster-state=existing requires --initial-cluster; remove it, because {} "
        "detects an existing cluster automatically",
        flag);
  }
  for (const Url& url : config.initial_advertise_peer_urls) {
    if (!url.is_unix() && !IsWildcard(url)) continue;
    return InvalidArgument("--initial-advertise-peer-urls with {}: {}", flag, NotReachable(url));
  }
  return discovery.join.empty() ? FillStatefulSet(sources, config) : FillJoin(sources, config);
}

void DeriveDiscovery(Config& config) {
  const DiscoveryConfig& settings = config.discovery;
  NodeConfig& node = config.node;
  cluster::Discovery& discovery = node.member.discovery.emplace();
  for (const ListedMember& listed : settings.join) {
    discovery.join_list.push_back({.name = listed.name, .peer_urls = UrlStrings(listed.peer_urls)});
  }
  discovery.pod_prefix = node.membership.reconciler.pod_prefix = settings.statefulset;
  discovery.pod_urls = [settings,
                        own = config.initial_advertise_peer_urls.front()](const std::string& name) {
    return std::vector{Url{PodHost(settings, name), own.port, own.scheme}.Text()};
  };
  discovery.max_initial_members =
      std::min(discovery.max_initial_members, node.membership.reconciler.max_voters);
  // Only one member restores the backup; the others replicate its data.
  if (!node.restore.from.empty()) discovery.max_initial_members = 1;
  discovery.has_marker = !settings.statefulset.empty() && settings.marker;
  discovery.may_bootstrap_alone = config.initial_cluster_is_new;
  discovery.replaces_ephemeral =
      node.restore.on_total_loss == OnTotalLoss::kDefault && config.backup.url.empty();
  node.membership.follows_desired_count =
      !settings.statefulset.empty() && settings.desired_from != DiscoveryConfig::DesiredFrom::kNone;
  if (node.membership.follows_desired_count) {
    config.stop.ordinal = cluster::PodOrdinal(settings.statefulset, config.name);
  }
}

}  // namespace kv
