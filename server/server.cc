#include "server/server.h"

#include <fmt/format.h>
#include <fmt/ranges.h>
#include <google/protobuf/stubs/logging.h>
#include <spdlog/spdlog.h>
#include <sys/resource.h>
#include <sys/stat.h>

#include <algorithm>
#include <atomic>
#include <condition_variable>
#include <cstdlib>
#include <filesystem>
#include <utility>

#include <functional>
#include "base/descriptors.h"
#include "base/mutex.h"
#include "base/status.h"
#include "base/version.h"
#include "proto/internal/parse.h"
#include "server/admin/admin_server.h"
#include "server/admin/metrics.h"
#include "server/cluster/identity.h"
#include "server/cluster/slots.h"
#include "server/cluster/stopping_driver.h"
#include "server/http/listen_url.h"
#include "server/node/node.h"
#include "server/peers/peer_network.h"
#include "server/peers/tcp_transport.h"
#include "server/process/admin_handlers.h"
#include "server/process/login_sources.h"
#include "server/process/platform.h"
#include "server/process/port_security.h"
#include "server/process/process_log.h"
#include "server/runtime/thread_runtime.h"
#include "server/services/services.h"
#include "server/services/waiting_port.h"
#include "storage/disk_watch.h"

namespace kv {
namespace {

constexpr absl::Duration kDrainGrace = absl::Seconds(5);  // To transfer leadership and drain.
constexpr absl::Duration kReadyAttempt = absl::Seconds(5);
// Most startups take less time. After it, clients can ask what a slow startup waits for.
constexpr absl::Duration kWaitingPortDelay = absl::Seconds(2);
// Space for what surrounds a client's request in a message between members.
constexpr size_t kEnvelopeBytes = size_t{4} << 20;
constexpr int kFewDescriptors = 1024;
constexpr absl::Duration kDiskLook = absl::Seconds(1);     // Between two looks at the disk.
constexpr absl::Duration kDiskReport = absl::Seconds(10);  // Between two log lines about it.
constexpr char kNotifySocket[] = "NOTIFY_SOCKET";          // Set by systemd.

std::vector<std::string> Texts(const std::vector<Url>& urls) {
  std::vector<std::string> texts;
  for (const Url& url : urls) texts.push_back(url.Text());
  return texts;
}

// The setting that defines the members, for the log.
std::string MembersSetting(const Config& config) {
  if (!config.discovery.statefulset.empty()) {
    return fmt::format("kubernetes-statefulset={}", config.discovery.statefulset);
  }
  const bool joins = !config.discovery.join.empty();
  std::vector<std::string_view> names;
  for (const ListedMember& listed : joins ? config.discovery.join : config.initial_cluster) {
    names.push_back(listed.name);
  }
  return fmt::format("{}={}", joins ? "join" : "initial-cluster", fmt::join(names, ","));
}

std::string EnvironmentVariable(const char* name) {
  const char* value = std::getenv(name);
  return value == nullptr ? "" : value;
}

// Returns nothing if the members are listed in --initial-cluster.
std::optional<cluster::Discovery> MakeDiscovery(const Config& config) {
  const DiscoveryConfig& settings = config.discovery;
  if (!settings.on()) return std::nullopt;
  cluster::Discovery discovery;
  for (const ListedMember& listed : settings.join) {
    discovery.slots.push_back({.name = listed.name, .peer_urls = Texts(listed.peer_urls)});
  }
  discovery.slot_prefix = settings.statefulset;
  const Url own = config.initial_advertise_peer_urls.front();
  discovery.slot_urls = [&settings = config.discovery, own](const std::string& name) {
    const Url url{
        fmt::format("{}.{}.{}.svc", name, settings.peer_service, settings.kubernetes_namespace),
        own.port, own.scheme};
    return std::vector<std::string>{url.Text()};
  };
  // Only one member restores the backup; the others replicate its data.
  discovery.founders_max = config.restore_from.empty() ? settings.max_founders : 1;
  discovery.has_marker = !settings.statefulset.empty() && settings.marker;
  discovery.may_found_alone = config.initial_cluster_is_new;
  discovery.reinitialize = settings.reinitialize;
  return discovery;
}

cluster::Deployment MakeDeployment(const Config& config) {
  return {.statefulset = config.discovery.statefulset,
          .kubernetes_namespace = config.discovery.kubernetes_namespace};
}

// The default limit is for programs with few connections.
void RaiseFileLimit() {
  rlimit limit{};
  if (getrlimit(RLIMIT_NOFILE, &limit) == 0 && limit.rlim_cur != limit.rlim_max) {
    limit.rlim_cur = limit.rlim_max;
    setrlimit(RLIMIT_NOFILE, &limit);
  }
  KeepDescriptors();
  const DescriptorShares shares = ShareDescriptors();
  if (shares.limit >= kFewDescriptors) return;
  spdlog::warn(
      "the process may open only {} files and connections; raise the limit to {} or more (ulimit "
      "-n, or LimitNOFILE in a systemd unit)",
      shares.limit, kFewDescriptors);
}

// The write-ahead log grows as large as the memtable, and must not fill a small disk.
uint64_t MostLogMemtableBytes(const std::string& data_dir) {
  constexpr uint64_t kShareOfDisk = 16;
  std::error_code error;
  std::filesystem::path path = std::filesystem::absolute(data_dir, error);
  while (path.has_relative_path() && !std::filesystem::exists(path, error)) {
    path = path.parent_path();  // The first start has not created the directory yet.
  }
  const uint64_t disk =
      std::filesystem::space(path, error).capacity;  // After an error: the maximum.
  return disk == 0 ? UINT64_MAX : disk / kShareOfDisk;
}

// A member moves to a new address if its URLs differ from those of its last start. URLs that kvd
// has only guessed must not cause that.
std::vector<std::string> OwnPeerUrls(const Config& config) {
  if (config.peer_urls_are_guessed) {
    const auto identity = cluster::ReadIdentity(WatchedDisk(), config.data_dir + "/identity");
    if (identity.ok() && *identity && !(*identity)->published_urls.empty()) {
      return (*identity)->published_urls;
    }
  }
  return Texts(config.initial_advertise_peer_urls);
}

// Warns if other users of the machine can reach the data or a secret. tls::Credentials does the
// same for the keys of the ports.
void WarnAboutOpenFiles(const Config& config) {
  const auto check = [](std::string_view what, const std::string& path) {
    struct stat about{};
    if (path.empty() || stat(path.c_str(), &about) != 0) return;
    // Kubernetes gives the pod's group (fsGroup) access to every file of a volume, and sets the
    // setgid bit of its directories.
    const bool group_is_meant = !S_ISDIR(about.st_mode) || (about.st_mode & S_ISGID) != 0;
    if ((about.st_mode & (group_is_meant ? S_IRWXO : S_IRWXO | S_IRWXG)) == 0) return;
    spdlog::warn("other users have access to {0} {1} (mode {2:04o}); run: chmod go= {1}", what,
                 path, about.st_mode & 0777);
  };
  check("the data directory", config.data_dir);
  check("the password file", config.auth.root_password_file);
  if (config.auth.jwt) check("the key file", config.auth.jwt->private_key_file);
}

}  // namespace

class Server::Running {
 public:
  Running(Config config, std::function<void(int exit_status)> ended);
  ~Running() {
    security_.Stop();
    network_.Stop();
  }

  absl::Status Start();
  void Reload(const Config& now);
  void Stop(std::function<void()> stopped);
  bool SkipWaits();

 private:
  api::AdminOptions MakeAdminOptions();
  NodeConfig MakeNodeConfig();
  void AddDiscovery(NodeConfig& node) const;
  PeerNetworkOptions MakeNetworkOptions();
  api::Options MakeApiOptions();
  void OpenWaitingPort();
  std::string Waits() const;
  void OnStarted(absl::Status status);
  void Serve();
  void AwaitLeader();
  void End(std::string_view sentence);
  cluster::DesiredSource* CountSource() const;
  cluster::StoppingOptions MakeStoppingOptions() const;
  cluster::StoppingDriver::Parts MakeStoppingParts();
  cluster::Stopping::Facts StoppingFacts();
  void StopBeingReady();
  void ShutDown();
  void StopAll();
  void WatchDisk();

  const Config config_;
  const std::function<void(int exit_status)> ended_;
  // These two are used by Reload only.
  LogLevel log_level_;
  std::vector<std::string> warnings_ = config_.warnings;
  std::atomic<bool> failed_ = false;
  std::atomic<bool> shutting_down_ = false;
  ThreadRuntime runtime_{config_.busy_poll.value_or(false)};
  // Works on when all other loops wait for the disk, also while the members below are destroyed.
  absl::Duration disk_reported_ = -absl::InfiniteDuration();
  const std::unique_ptr<Loop> disk_loop_ = runtime_.NewLoop("disk-watch");
  api::Metrics metrics_;
  PortSecurity security_;
  api::AdminServer admin_;
  PeerNetwork network_;
  const absl::StatusOr<std::unique_ptr<Platform>> platform_;
  LoginSources logins_{&runtime_, &config_.auth};
  std::atomic<bool> removed_ = false;
  Node node_;

  Mutex mutex_;
  std::condition_variable changed_;
  int64_t quota_bytes_ ABSL_GUARDED_BY(mutex_);
  bool stopping_ ABSL_GUARDED_BY(mutex_) = false;
  bool node_stopped_ ABSL_GUARDED_BY(mutex_) = false;
  std::unique_ptr<api::Services> services_ ABSL_GUARDED_BY(mutex_);

  std::unique_ptr<api::WaitingPort> waiting_port_;  // Used on `loop_` only.
  std::function<void()> stopped_;
  std::unique_ptr<Loop> loop_;
  std::unique_ptr<cluster::StoppingDriver> stopping_driver_;  // Set once, under mutex_.
};

Server::Running::Running(Config config, std::function<void(int exit_status)> ended)
    : config_(std::move(config)),
      ended_(std::move(ended)),
      log_level_(config_.log_level),
      security_(&runtime_, config_,
                std::bind_front(&api::Metrics::SetCertificateExpiry, &metrics_)),
      admin_(&runtime_, MakeAdminOptions(), &metrics_),
      network_(&runtime_, std::make_unique<TcpTransport>(&runtime_, security_.peer()),
               MakeNetworkOptions()),
      platform_(Platform::Open(&runtime_, config_, EnvironmentVariable)),
      node_(runtime_, network_, WatchedDisk(), MakeNodeConfig()),
      quota_bytes_(config_.quota_backend_bytes),
      loop_(runtime_.NewLoop("server")) {}

// The callbacks run only after `node_` was created.
api::AdminOptions Server::Running::MakeAdminOptions() {
  api::AdminOptions options;
  options.urls = Texts(config_.listen_metrics_urls);
  options.tls = security_.client();
  options.idle = [this] { return !node_.membership_status().waits.empty(); };
  options.stopping = [this] {
    const MutexLock held(mutex_);
    return stopping_driver_ ? stopping_driver_->waits_for() : "";
  };
  return options;
}

PeerNetworkOptions Server::Running::MakeNetworkOptions() {
  PeerNetworkOptions options;
  options.listen_urls = Texts(config_.listen_peer_urls);
  options.data_dir = config_.data_dir + "/member";
  options.env = WatchedDisk();
  options.outbox_bytes_max = config_.Memory().outbox_bytes;
  options.message_bytes_max =
      std::max(options.message_bytes_max, config_.max_request_bytes + kEnvelopeBytes);
  if (const uint64_t limit = config_.memory_limit_bytes; limit != 0) {
    options.memory_bytes_max =
        std::max(std::min(options.memory_bytes_max, limit / 4), 2 * options.message_bytes_max);
  }
  options.version = std::string(api::kKvdVersion);
  options.sent = [this](MemberId peer, uint64_t bytes) { metrics_.PeerSent(peer, bytes); };
  options.received = [this](MemberId peer, uint64_t bytes) { metrics_.PeerReceived(peer, bytes); };
  options.send_failed = [this](MemberId peer) { metrics_.PeerSendFailed(peer); };
  options.receive_failed = [this](MemberId peer) { metrics_.PeerReceiveFailed(peer); };
  options.round_trip = [this](MemberId peer, absl::Duration took) {
    metrics_.PeerRoundTrip(peer, took);
  };
  options.connected = [this](MemberId peer, bool connected) {
    metrics_.PeerConnected(peer, connected);
  };
  return options;
}

NodeConfig Server::Running::MakeNodeConfig() {
  const MemoryShares shares = config_.Memory();
  NodeConfig node;
  node.name = config_.name;
  node.data_dir = config_.data_dir;
  for (const ListedMember& listed : config_.initial_cluster) {
    node.initial_cluster.push_back({.name = listed.name, .peer_urls = Texts(listed.peer_urls)});
  }
  node.initial_cluster_token = config_.initial_cluster_token;
  node.initial_cluster_exists = config_.initial_cluster_exists;
  node.peer_urls = OwnPeerUrls(config_);
  node.client_urls = Texts(config_.advertise_client_urls);
  node.version = std::string(api::kKvdVersion);
  AddDiscovery(node);
  if (config_.force_name == config_.name) node.force_new_cluster = config_.force_cluster_id;
  node.restore_from = config_.restore_from;
  node.restore_order = {.bump = config_.restore_bump, .mark_compacted = config_.restore_bump > 0};
  node.tick = config_.heartbeat_interval;
  node.raft.election_ticks = config_.ElectionTicks();
  node.raft.max_log_bytes = shares.log_bytes;
  node.raft.max_inflight_bytes = std::min(node.raft.max_inflight_bytes, shares.inflight_log_bytes);
  node.raft.lease_reads = config_.lease_reads;
  node.command_fields_max = std::max(kPeerFieldsMax, kFieldsPerTxnOp * config_.max_txn_ops);
  node.flush_log_bytes = shares.flush_log_bytes;
  node.log_memtable_bytes =
      std::min(shares.log_memtable_bytes, MostLogMemtableBytes(config_.data_dir));
  node.memtable_bytes = shares.memtable_bytes;
  node.block_cache_bytes = shares.block_cache_bytes;
  node.record_cache_bytes = shares.record_cache_bytes;
  node.state_check_interval = config_.hash_check_interval;
  node.disk_taken = [this] {
    RETURN_IF_ERROR(security_.OnDiskTaken(node_.identity().node_uuid, platform_->get()));
    return network_.Listen();
  };
  node.log = [](LineLevel level, std::string_view line) {
    switch (level) {
      case LineLevel::kDebug:
        spdlog::debug("{}", line);
        break;
      case LineLevel::kInfo:
        spdlog::info("{}", line);
        break;
      case LineLevel::kWarn:
        spdlog::warn("{}", line);
        break;
    }
  };
  node.fatal = EndProcess;
  node.removed = [this](std::string_view sentence) {
    spdlog::warn("{}", sentence);
    removed_ = true;
    ended_(0);
  };
  node.metrics = metrics_.ForReplica();
  node.lease_metrics = metrics_.ForLeases();
  return node;
}

void Server::Running::AddDiscovery(NodeConfig& node) const {
  node.discovery = MakeDiscovery(config_);
  if (!node.discovery || !platform_.ok()) return;
  const DiscoveryConfig& discovery = config_.discovery;
  node.desired = (*platform_)->desired();
  node.names = (*platform_)->names();
  node.marker = (*platform_)->marker();
  node.count_decides = CountSource() != nullptr;
  node.desired_poll_interval = discovery.desired_poll_interval;
  node.reconciler = {.slot_prefix = discovery.statefulset,
                     .stability_window = discovery.stability_window,
                     .unreachable_before_remove = discovery.unreachable_before_remove,
                     .replace_after_inactive = discovery.replace_after_inactive,
                     .standby_learners = discovery.standby_learners,
                     .max_voters = discovery.max_voters,
                     .max_catching_up = discovery.max_catching_up};
}

api::Options Server::Running::MakeApiOptions() {
  api::Options options;
  options.listen_client_urls = Texts(config_.listen_client_urls);
  options.listen_client_http_urls = Texts(config_.listen_client_http_urls);
  options.json_gateway = config_.enable_grpc_gateway;
  options.allowed_origins = config_.cors;
  options.allowed_hosts = config_.host_whitelist;
  options.routes = admin_.RoutesForClientPort();
  options.tls = security_.client();
  options.measure_disk = [directory = config_.data_dir,
                          last = std::optional<DiskSpace>()]() mutable {
    return last = MeasureDiskSpace(directory, last);
  };
  options.election_timeout = config_.election_timeout;
  options.request_bytes_max = config_.max_request_bytes;
  options.txn_ops_max = config_.max_txn_ops;
  options.quota_bytes = config_.quota_backend_bytes;
  options.learners_max = config_.max_learners;
  options.auto_compaction = {.period = config_.compact_before,
                             .revisions = config_.compact_revisions};
  options.concurrent_streams_max = config_.max_concurrent_streams;
  options.keepalive_min_time = config_.grpc_keepalive_min_time;
  options.keepalive_interval = config_.grpc_keepalive_interval;
  options.keepalive_timeout = config_.grpc_keepalive_timeout;
  options.auth = config_.auth;
  options.certificates_name_users = config_.client_tls.client_cert_auth;
  options.processors = config_.processors;
  if (const uint64_t limit = config_.memory_limit_bytes; limit != 0) {
    options.memory_bytes_max = limit / 4;
    options.range_bytes_max = std::min(options.range_bytes_max, options.memory_bytes_max / 2);
    options.deletion_bytes_max = std::min<size_t>(options.deletion_bytes_max, limit / 4);
  }
  options.watch_progress_interval = config_.watch_progress_notify_interval;
  return options;
}

// Says what the process waits for while it waits: nothing else may be able to.
void Server::Running::WatchDisk() {
  KeepDescriptors();
  const std::optional<DiskHang> hang = FindDiskHang();
  const absl::Duration now = runtime_.Uptime();
  if (hang && now - disk_reported_ >= kDiskReport) {
    disk_reported_ = now;
    spdlog::warn(
        "slow disk: {}{}", hang->text,
        shutting_down_ ? "; the shutdown waits for it, and another signal ends kvd at once" : "");
  }
  disk_loop_->PostAfter(kDiskLook, [this] { WatchDisk(); });
}

absl::Status Server::Running::Start() {
  disk_loop_->Post([this] { WatchDisk(); });
  RETURN_IF_ERROR(platform_.status());
  RETURN_IF_ERROR(security_.LoadFiles());
  RETURN_IF_ERROR(logins_.Start(platform_->get()));
  // The client port opens much later. Check it now, because the process must not create a cluster
  // if the port is not available.
  RETURN_IF_ERROR(api::CheckListenUrls(Texts(config_.listen_client_urls)));
  RETURN_IF_ERROR(api::CheckListenUrls(Texts(config_.listen_client_http_urls)));
  admin_.SetProbes(std::make_shared<api::Probes>([this] { return Waits(); }));
  RETURN_IF_ERROR(admin_.Start());
  node_.Start([this](absl::Status status) { OnStarted(std::move(status)); });
  loop_->PostAfter(kWaitingPortDelay, [this] { OpenWaitingPort(); });
  return absl::OkStatus();
}

std::string Server::Running::Waits() const {
  return fmt::format("{}", fmt::join(node_.membership_status().waits, "; "));
}

void Server::Running::OpenWaitingPort() {
  {
    const MutexLock held(mutex_);
    if (stopping_ || services_) return;
  }
  waiting_port_ = std::make_unique<api::WaitingPort>(
      &runtime_, &metrics_, MakeAdminHandlers(&node_, &security_, MakeDeployment(config_)),
      [this] { return Waits(); }, config_.auth);
  const absl::Status status =
      waiting_port_->Start(Texts(config_.listen_client_urls), security_.client());
  if (!status.ok())
    spdlog::warn("cannot answer status requests during startup: {}", Message(status));
}

void Server::Running::OnStarted(absl::Status status) {
  if (!status.ok()) {
    End(fmt::format("cannot start: {}", Message(status)));
    return;
  }
  security_.OnMember(&network_, &node_.replica(), &node_.machine());
  // Not on this loop, which belongs to the node: closing the waiting port waits for its calls, and
  // these wait for the node.
  node_.AwaitData([this] { loop_->Post([this] { Serve(); }); });
}

void Server::Running::Serve() {
  waiting_port_.reset();
  auto services = std::make_unique<api::Services>(
      MakeApiOptions(),
      api::Services::Parts{.runtime = &runtime_,
                           .replica = &node_.replica(),
                           .machine = &node_.machine(),
                           .metrics = &metrics_,
                           .leases = &node_.leases(),
                           .admin = MakeAdminHandlers(&node_, &security_, MakeDeployment(config_)),
                           .jwt = logins_.jwt(),
                           .service_accounts = logins_.service_accounts()});
  absl::Status status;
  {
    const MutexLock held(mutex_);
    if (stopping_) return;
    services->SetQuota(quota_bytes_);  // A reload may have changed it.
    status = services->Start();
    services_ = std::move(services);
    if (status.ok()) admin_.SetProbes(services_->probes());
  }
  if (!status.ok()) {
    End(fmt::format("cannot start: {}", Message(status)));
    return;
  }
  admin_.SetStarted();
  AwaitLeader();
}

// Repeats a linearizable read until it succeeds, which shows that the cluster has a leader.
void Server::Running::AwaitLeader() {
  node_.replica().Read(kReadyAttempt, [this](ReadResult result) {
    if (result.error == ReplicaError::kStopped) return;
    if (result.error != ReplicaError::kNone) {
      spdlog::info("waiting for a leader; only serializable reads are served");
      AwaitLeader();
      return;
    }
    spdlog::info("ready to serve client requests: name={} client-urls={}", config_.name,
                 fmt::join(Texts(config_.advertise_client_urls), ","));
    loop_->Post([] { NotifySystemd(EnvironmentVariable(kNotifySocket), "READY=1"); });
  });
}

void Server::Running::End(std::string_view sentence) {
  failed_ = true;
  spdlog::critical("{}", sentence);
  ended_(1);
}

void Server::Running::Reload(const Config& now) {
  for (const std::string& warning : now.warnings) {
    if (std::ranges::count(warnings_, warning) == 0) spdlog::warn("{}", warning);
  }
  warnings_ = now.warnings;
  if (now.log_level != log_level_) {
    spdlog::info("log-level changed from {} to {}",
                 spdlog::level::to_string_view(SpdlogLevel(log_level_)),
                 spdlog::level::to_string_view(SpdlogLevel(now.log_level)));
    log_level_ = now.log_level;
    spdlog::default_logger()->set_level(SpdlogLevel(log_level_));
  }
  const MutexLock held(mutex_);
  if (now.quota_backend_bytes == quota_bytes_) return;
  spdlog::info("quota-backend-bytes changed from {} to {}", quota_bytes_, now.quota_backend_bytes);
  quota_bytes_ = now.quota_backend_bytes;
  if (services_) services_->SetQuota(quota_bytes_);
}

void Server::Running::Stop(std::function<void()> stopped) {
  NotifySystemd(EnvironmentVariable(kNotifySocket), "STOPPING=1");
  stopped_ = std::move(stopped);
  const cluster::StoppingOptions options = MakeStoppingOptions();
  if (!options.waits()) return ShutDown();
  auto driver = std::make_unique<cluster::StoppingDriver>(MakeStoppingParts(), options);
  cluster::StoppingDriver* const started = driver.get();
  {
    const MutexLock held(mutex_);
    stopping_driver_ = std::move(driver);
  }
  started->Start();
}

void Server::Running::ShutDown() {
  shutting_down_ = true;
  disk_loop_->Post([this] { disk_reported_ = -absl::InfiniteDuration(); });  // Report it again.
  {
    const MutexLock held(mutex_);
    stopping_ = true;
  }
  loop_->Post([this] {
    StopAll();
    stopped_();
  });
}

bool Server::Running::SkipWaits() {
  {
    const MutexLock held(mutex_);
    if (stopping_) return false;
  }
  stopping_driver_->SkipWaits();
  return true;
}

// The source of the desired number of members, if it may add and remove members; otherwise null.
cluster::DesiredSource* Server::Running::CountSource() const {
  const bool counted = config_.discovery.desired_from != DiscoveryConfig::DesiredFrom::kNone;
  return platform_.ok() && counted ? (*platform_)->desired() : nullptr;
}

cluster::StoppingOptions Server::Running::MakeStoppingOptions() const {
  cluster::StoppingOptions options{.slot = {},
                                   .delay = config_.stop.delay,
                                   .guard_max_wait = config_.stop.guard_max_wait,
                                   .leave_timeout = config_.stop.leave_timeout,
                                   .grace_period = config_.stop.grace_period,
                                   .leaderless_max = 10 * config_.election_timeout};
  if (CountSource() != nullptr) {
    options.slot = cluster::SlotNumber(config_.discovery.statefulset, config_.name);
  }
  return options;
}

cluster::StoppingDriver::Parts Server::Running::MakeStoppingParts() {
  return {
      .runtime = &runtime_,
      .desired = CountSource(),
      .facts = [this] { return StoppingFacts(); },
      .ask_permit =
          [this](cluster::PermitReason reason, cluster::StoppingDriver::Answered done) {
            node_.AskPermit(reason, std::move(done));
          },
      .ask_leave = [this](cluster::StoppingDriver::Answered done) { node_.Leave(std::move(done)); },
      .log = [](std::string_view line) { spdlog::info("{}", line); },
      .stop_being_ready = [this] { StopBeingReady(); },
      .shut_down = [this] { ShutDown(); }};
}

cluster::Stopping::Facts Server::Running::StoppingFacts() {
  cluster::Stopping::Facts facts;
  const MutexLock held(mutex_);
  facts.member = services_ && !removed_;
  if (facts.member) facts.leaderless = node_.replica().leaderless();
  return facts;
}

void Server::Running::StopBeingReady() {
  const MutexLock held(mutex_);
  if (services_) services_->Drain();
}

void Server::Running::StopAll() {
  waiting_port_.reset();
  std::unique_ptr<api::Services> services;
  {
    const MutexLock held(mutex_);
    stopping_ = true;
    services = std::move(services_);
  }
  if (services) {
    services->Drain();
    services->Stop(config_.stop.drain_timeout);
  }
  node_.Stop(kDrainGrace, [this] {
    const MutexLock held(mutex_);
    node_stopped_ = true;
    changed_.notify_all();
  });
  {
    const MutexLock held(mutex_);
    while (!node_stopped_) mutex_.Await(changed_);
  }
  services.reset();
  network_.Stop();
  admin_.Stop();
  if (!failed_) spdlog::info("stopped");  // Otherwise the last line is the reason.
}

Server::Server(Config config, std::function<void(int exit_status)> ended) {
  google::protobuf::SetLogHandler(nullptr);  // kvd rejects, counts and logs malformed messages.
  RaiseFileLimit();
  for (const std::string& warning : config.warnings) spdlog::warn("{}", warning);
  WarnAboutOpenFiles(config);
  if (!config.etcd_variables.empty()) {
    spdlog::info("using environment variables of etcd: {}", fmt::join(config.etcd_variables, " "));
  }
  spdlog::info("kvd {}: name={} data-dir={} client={} peer={} admin={} {}", api::kKvdVersion,
               config.name, config.data_dir, fmt::join(Texts(config.listen_client_urls), ","),
               fmt::join(Texts(config.listen_peer_urls), ","),
               config.listen_metrics_urls.empty()
                   ? "off"
                   : fmt::format("{}", fmt::join(Texts(config.listen_metrics_urls), ",")),
               MembersSetting(config));
  running_ = std::make_unique<Running>(std::move(config), std::move(ended));
}

Server::~Server() = default;

absl::Status Server::Start() { return running_->Start(); }

void Server::Reload(const Config& now) { running_->Reload(now); }

void Server::Stop(std::function<void()> stopped) { running_->Stop(std::move(stopped)); }

bool Server::SkipWaits() { return running_->SkipWaits(); }

}  // namespace kv
