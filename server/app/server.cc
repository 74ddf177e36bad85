#include "server/app/server.h"

#include <fmt/format.h>
#include <fmt/ranges.h>
#include <spdlog/spdlog.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <filesystem>
#include <functional>
#include <future>
#include <utility>

#include "base/descriptors.h"
#include "base/quoting.h"
#include "base/status.h"
#include "base/user_name.h"
#include "base/version.h"
#include "proto/internal/parse.h"
#include "server/app/admin_handlers.h"
#include "server/app/process_log.h"
#include "server/app/restart.h"
#include "server/member/refusal.h"
#include "server/net/http/listen_url.h"
#include "server/ops/console/console.h"
#include "server/ops/monitor/diagnosis.h"
#include "server/replica/peers/tcp_transport.h"
#include "storage/disk/disk_error.h"
#include "storage/disk/disk_watch.h"
#include "storage/etcd/export.h"

namespace kv {
namespace {

constexpr absl::Duration kNodeStopTimeout = absl::Seconds(5);
constexpr absl::Duration kReadinessReadTimeout = absl::Seconds(5);
// If startup takes longer than this, the client port opens early to tell clients what kvd is
// waiting for.
constexpr absl::Duration kWaitingPortDelay = absl::Seconds(2);
// The maximum overhead that a peer message adds to a client request.
constexpr size_t kEnvelopeBytes = size_t{4} << 20;
constexpr int kRecommendedFileLimit = 1024;
constexpr absl::Duration kDiskCheckInterval = absl::Seconds(1);
constexpr absl::Duration kDiskReportInterval = absl::Seconds(10);

// Formats the flag that defines the members as "flag=value", for the startup log line.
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

// Raises the limit of open files to the hard limit, because the default allows few connections.
void RaiseFileLimit() {
  rlimit limit{};
  if (getrlimit(RLIMIT_NOFILE, &limit) == 0 && limit.rlim_cur != limit.rlim_max) {
    limit.rlim_cur = limit.rlim_max;
    setrlimit(RLIMIT_NOFILE, &limit);
  }
  ReserveDescriptors();
  const DescriptorBudget budget = ComputeDescriptorBudget();
  if (budget.limit >= kRecommendedFileLimit) return;
  spdlog::warn(
      "the open file limit is only {}; raise it to {} or more (ulimit -n, or LimitNOFILE in a "
      "systemd unit)",
      budget.limit, kRecommendedFileLimit);
}

// Limits the Raft log's memtable to 1/16 of the disk's capacity, because RocksDB's WAL grows as
// large as the memtable and must not fill a small disk.
uint64_t MaxLogMemtableBytes(const std::string& data_dir) {
  constexpr uint64_t kShareOfDisk = 16;
  std::error_code error;
  std::filesystem::path path = std::filesystem::absolute(data_dir, error);
  while (path.has_relative_path() && !std::filesystem::exists(path, error)) {
    path = path.parent_path();  // On the first start, the directory does not exist yet.
  }
  // On error, space() reports the maximum capacity, so no limit applies.
  const uint64_t disk = std::filesystem::space(path, error).capacity;
  return disk == 0 ? UINT64_MAX : disk / kShareOfDisk;
}

// Warns if other local users can access the data or a secret. tls::Credentials does the same for
// TLS private keys.
void WarnAboutPermissions(const Config& config) {
  const auto check = [](std::string_view what, const std::string& path) {
    struct stat info{};
    if (path.empty() || stat(path.c_str(), &info) != 0) return;
    // Tolerate group access to files and setgid directories, because Kubernetes sets up every
    // volume that way for the pod's fsGroup.
    const bool allow_group = !S_ISDIR(info.st_mode) || (info.st_mode & S_ISGID) != 0;
    if ((info.st_mode & (allow_group ? S_IRWXO : S_IRWXO | S_IRWXG)) == 0) return;
    spdlog::warn("other users have access to {0} {1} (mode {2:04o}); run: chmod go= {1}", what,
                 path, info.st_mode & 0777);
  };
  check("the data directory", config.data_dir);
  if (struct stat info{};
      geteuid() == 0 && stat(config.data_dir.c_str(), &info) == 0 && info.st_uid != 0) {
    spdlog::warn(
        "kvd is running as root, but user {} owns the data directory and can redirect its writes; "
        "run: chown root {}",
        UserName(info.st_uid), ShellQuoted(config.data_dir));
  }
  check("the key file", config.backup.key_file);
  check("the password file", config.services.auth.root_password_file);
  if (config.services.auth.jwt) check("the key file", config.services.auth.jwt->private_key_file);
}

// Fails if the data belongs to another user and is inaccessible, as after a restore by root.
// Without this check, RocksDB would report such files as missing, which looks like data loss.
absl::Status CheckOwnerOfData(const std::string& data_dir) {
  for (const char* part : {"", "/LOCK", "/identity", "/member", "/restore"}) {
    const std::string path = data_dir + part;
    struct stat info{};
    if (stat(path.c_str(), &info) != 0 || info.st_uid == geteuid()) continue;
    if (access(path.c_str(), R_OK | W_OK) == 0 || errno != EACCES) continue;
    return PermissionDenied(
        "permission denied: {0} belongs to user {1}, but kvd runs as user {2}; run as root: chown "
        "-R {2} {3}",
        path, UserName(info.st_uid), UserName(geteuid()), ShellQuoted(data_dir));
  }
  return absl::OkStatus();
}

[[noreturn]] void EndAfterDiskError(std::string_view error) {
  RestartIfDirectoryIsLost();
  LogAndExit(error);
}

// Prepares the process before any part of the server exists, and logs the settings.
Config PrepareProcess(Config config) {
  // Protobuf's own logging is redundant, because kvd counts and logs malformed messages.
  SilenceProtobuf();
  RaiseFileLimit();
  for (const std::string& warning : config.warnings) spdlog::warn("{}", warning);
  WarnAboutPermissions(config);
  if (!config.etcd_variables.empty()) {
    spdlog::info("using etcd environment variables: {}", fmt::join(config.etcd_variables, " "));
  }
  spdlog::info("kvd {}: name={} data-dir={} client={} peer={} admin={} {}", api::kKvdVersion,
               config.name, config.data_dir, fmt::join(UrlStrings(config.listen_client_urls), ","),
               fmt::join(UrlStrings(config.listen_peer_urls), ","),
               config.listen_metrics_urls.empty()
                   ? "off"
                   : fmt::format("{}", fmt::join(UrlStrings(config.listen_metrics_urls), ",")),
               MembersSetting(config));
  return config;
}

}  // namespace

Server::Server(Config config, std::function<void(int exit_status)> ended)
    : config_(PrepareProcess(std::move(config))),
      ended_(std::move(ended)),
      security_(&runtime_, config_, platform_,
                std::bind_front(&api::Metrics::SetCertificateExpiry, &metrics_)),
      admin_(&runtime_, MakeAdminOptions(), &metrics_),
      network_(&runtime_, std::make_unique<TcpTransport>(&runtime_, security_.peer()),
               MakeNetworkOptions()),
      node_(runtime_, network_, WatchedDisk(), *this, MakeNodeConfig()),
      loop_(runtime_.NewSequence("server")) {}

Server::~Server() {
  metrics_.SetDiskHealthSource(nullptr);
  backup_store_.Cancel();
  security_.Stop();
  default_auth_.Stop();
  network_.Stop();
}

// Runs before `node_` is constructed, so only the callbacks, which run later, may use `node_`.
api::AdminOptions Server::MakeAdminOptions() {
  api::AdminOptions options;
  options.urls = UrlStrings(config_.listen_metrics_urls);
  options.tls = security_.client();
  options.budget = client_memory_;
  options.idle = [this] { return !node_.membership_status().waits.empty(); };
  options.waits_for = [this] { return Waits(); };
  options.stopping = [this] {
    return phase_ == Phase::kWaiting ? shutdown_driver_->waits_for() : "";
  };
  if (config_.services.console) {
    options.console = [this](const std::string& folder) {
      return api::ConsoleRoutes(folder, config_.console_read_only,
                                std::bind_front(&Server::ReadClusterJson, this));
    };
  }
  return options;
}

api::AdminHandlers Server::MakeHandlers() {
  api::AdminHandlers handlers =
      MakeAdminHandlers(&node_, &security_, platform_.marker.get(), config_);
  handlers.describe = [this, describe = handlers.describe](kvd::v1::MemberStatus& status) {
    describe(status);
    for (const std::string& warning : auth_loader_.warnings()) status.add_warnings(warning);
  };
  // The debug info includes the metrics. Get them through the /metrics route, which has its own
  // thread and a bounded queue, so that collecting them cannot block the client port.
  handlers.debug_info = [this, scrape = admin_.RoutesForClientPort().at("/metrics")](
                            api::Done<kvd::v1::DebugInfoResponse> done) {
    scrape({}, [this, done = std::move(done)](api::HttpResponse page) mutable {
      kvd::v1::DebugInfoResponse info;
      info.set_metrics(std::move(page.body));
      info.mutable_settings()->insert(config_.shown_fixed.begin(), config_.shown_fixed.end());
      {
        const MutexLock lock(mutex_);
        info.mutable_settings()->insert(shown_reloadable_.begin(), shown_reloadable_.end());
      }
      std::move(done)(std::move(info));
    });
  };
  return handlers;
}

PeerNetworkOptions Server::MakeNetworkOptions() {
  PeerNetworkOptions options;
  options.listen_urls = UrlStrings(config_.listen_peer_urls);
  options.data_dir = config_.data_dir + "/member";
  options.env = WatchedDisk();
  // Leave room for all in-flight entries.
  options.outbox_bytes_max = config_.node.replica.raft.max_log_bytes;
  options.message_bytes_max =
      std::max(options.message_bytes_max, config_.services.request_bytes_max + kEnvelopeBytes);
  // Use at most a quarter of the memory limit, but always leave room for two of the largest
  // messages.
  if (const uint64_t limit = config_.memory_limit_bytes; limit != 0) {
    options.memory_bytes_max =
        std::max(std::min(options.memory_bytes_max, limit / 4), 2 * options.message_bytes_max);
  }
  options.version = std::string(api::kKvdVersion);
  options.sent = std::bind_front(&api::Metrics::PeerSent, &metrics_);
  options.received = std::bind_front(&api::Metrics::PeerReceived, &metrics_);
  options.send_failed = std::bind_front(&api::Metrics::PeerSendFailed, &metrics_);
  options.receive_failed = std::bind_front(&api::Metrics::PeerReceiveFailed, &metrics_);
  options.round_trip = std::bind_front(&api::Metrics::PeerRoundTrip, &metrics_);
  options.connected = std::bind_front(&api::Metrics::PeerConnected, &metrics_);
  return options;
}

NodeConfig Server::MakeNodeConfig() {
  NodeConfig node = config_.node;
  node.storage.log_memtable_bytes =
      std::min(node.storage.log_memtable_bytes, MaxLogMemtableBytes(node.storage.data_dir));
  node.member.desired = platform_.desired.get();
  node.member.names = platform_.names.get();
  node.member.marker = platform_.marker.get();
  backup_store_.AddTo(node);
  node.member.now = absl::Now;
  node.storage.measure_disk = [this] { return MeasureDiskSpace(config_.data_dir, std::nullopt); };
  node.cpu_load = [this] { return cpu_.load(); };
  node.storage.disk_was_full = RestartedForFullDisk();
  TheDiskErrorHook() = [this](const absl::Status& error) {
    const auto text = fmt::format("disk error: cannot read or write the state: {}", Message(error));
    if (IsOutOfDiskSpace(error)) RestartForFullDisk(text);
    EndAfterDiskError(text);
  };
  node.metrics = metrics_.ForReplica();
  node.lease_metrics = metrics_.ForLeases();
  return node;
}

void Server::Log(LineLevel level, std::string_view line) {
  spdlog::log(level == LineLevel::kInfo ? spdlog::level::info : spdlog::level::warn, "{}", line);
}

void Server::Fatal(std::string_view message) { EndAfterDiskError(message); }

void Server::DiskFull(std::string_view message) {
  RestartForFullDisk(message);
  EndAfterDiskError(message);
}

void Server::Removed(std::string_view message) {
  spdlog::warn("{}", message);
  removed_ = true;
  ended_(0);
}

void Server::Restart(std::string_view message) { RestartProcess(message, /*disk_full=*/false); }

absl::Status Server::OnDiskLocked() {
  RememberDataDirectory(config_);
  RETURN_IF_ERROR(security_.OnDiskLocked(node_.identity().node_uuid));
  auth_loader_.OnDiskLocked(config_.data_dir);
  if (platform_.marker != nullptr && !config_.discovery.auth_new_clusters_only)
    RETURN_IF_ERROR(default_auth_.Forget());
  return network_.Listen();
}

// Another cluster has replaced this one, so this member must not serve its outdated data.
void Server::OnSuperseded() {
  loop_->Post([this] { StopServing(); });
}

// Restarts the process after a write failed on a full disk, because only reopening the files shows
// how much of that write was stored. The new process waits for free space. Does nothing during a
// shutdown.
void Server::RestartForFullDisk(std::string_view error) const {
  if (phase_ != Phase::kRunning) return;
  RestartProcess(fmt::format("{}; restarting to wait for free space", error),
                 /*disk_full=*/true);
}

// Runs once a second. Logs any hanging disk operation, because the blocked thread cannot do so
// itself. Also refills the reserve of file descriptors and checks the data directory.
void Server::WatchDisk() {
  ReserveDescriptors();
  const std::optional<DiskHang> hang = FindDiskHang();
  const absl::Duration now = runtime_.Uptime();
  // Measure the CPU on this timer too, so that an idle member wakes up less often.
  cpu_.Measure(now);
  if (hang && now - disk_hang_logged_at_ >= kDiskReportInterval) {
    disk_hang_logged_at_ = now;
    spdlog::warn("slow disk: {}{}", hang->text,
                 phase_ == Phase::kShuttingDown
                     ? "; this is delaying the shutdown; send another signal to exit immediately"
                     : "");
  }
  directory_loop_->Post([this] { directory_.Check(serving_); });
  disk_loop_->PostAfter(kDiskCheckInterval, [this] { WatchDisk(); });
}

absl::Status Server::Start() {
  options_.http.tls = security_.client();
  options_.http.budget = client_memory_;
  disk_loop_->Post([this] { WatchDisk(); });
  RETURN_IF_ERROR(platform_.status);
  RETURN_IF_ERROR(CheckOwnerOfData(config_.data_dir));
  RETURN_IF_ERROR(directory_.CheckNotAbandoned());
  RETURN_IF_ERROR(security_.LoadFiles());
  RETURN_IF_ERROR(backup_store_.CheckKeys());
  RETURN_IF_ERROR(auth_loader_.Start());
  // The ports open later, but check them now: if one is unavailable, the process must neither
  // bootstrap a cluster nor convert etcd's data.
  RETURN_IF_ERROR(api::CheckListenUrls(options_.http.listen_http_urls));
  RETURN_IF_ERROR(api::ReserveListenUrls(options_.http.listen_urls));
  RETURN_IF_ERROR(admin_.Start());
  if (const absl::Status peer = api::CheckListenUrls(UrlStrings(config_.listen_peer_urls));
      !peer.ok()) {
    return MakeStatus(peer.code(), "peer port: {}", Message(peer));
  }
  if (config_.tracing.enabled && config_.tracing.collector) {
    spans_ = std::make_unique<tracing::SpanExporter>(
        tracing::SpanExporter::Parts{&runtime_, &metrics_, std::make_unique<TcpTransport>(),
                                     absl::Now},
        config_.tracing);
  }
  const auto disk_health = [this] { return node_.membership_status().disk; };
  api::ServeCorruptionReports(network_, disk_health);
  metrics_.SetDiskHealthSource(disk_health);
  if (MustAwaitData()) {
    const std::string wait = directory_.DescribeWait();
    spdlog::warn("{}", wait);
    node_.ReportHalted(wait);
  } else {
    node_.Start([this](absl::Status status) { OnStarted(std::move(status)); });
  }
  loop_->PostAfter(kWaitingPortDelay, [this] { OpenWaitingPort(); });
  return absl::OkStatus();
}

// Describes what the member is waiting for, such as the other initial members or an operator.
std::string Server::Waits() const {
  if (std::string waits = default_auth_.waits(); !waits.empty()) return waits;
  const std::string waits = fmt::format("{}", fmt::join(node_.membership_status().waits, "; "));
  return config_.RequiresUsers() ? WithoutBackupUrl(config_, waits) : waits;
}

// Gets the cluster's status as JSON for the web console.
void Server::ReadClusterJson(api::Done<std::string> done) {
  // If the member is not serving, answer on this thread, because a shutdown may be blocking
  // `loop_`.
  if (!serving_) {
    const std::string reasons = fmt::format("{}", fmt::join(WaitReasons(node_), "; "));
    return std::move(done)(api::ToJson(api::DiagnoseWaiting(WithoutBackupUrl(config_, reasons))));
  }
  loop_->Post([this, done = std::move(done)]() mutable {
    if (!serving_) return ReadClusterJson(std::move(done));
    monitor_->ClusterStatus(api::Monitor::Encoding::kJson, std::move(done));
  });
}

// Opens the client port in a restricted mode, which serves only the Admin service and tells other
// callers what the member is waiting for.
void Server::OpenWaitingPort() {
  if (phase_ == Phase::kShuttingDown || serving_ || waiting_port_) return;
  waiting_port_ = std::make_unique<api::WaitingPort>(
      &runtime_, &metrics_, ForAnonymousCallers(config_, MakeHandlers()),
      [this] { return Waits(); }, config_.services.auth, config_.services.audit);
  const absl::Status status = waiting_port_->Start(options_.http);
  if (!status.ok()) {
    spdlog::warn("cannot answer status requests during startup: {}", Message(status));
  }
}

void Server::OnStarted(absl::Status status) {
  if (IsOutOfDiskSpace(status) && node_.identity().initialized) RestartForFullDisk(Message(status));
  if (!status.ok()) return End(status);
  security_.OnMember(&network_, &node_.replica(), &node_.machine());
  if (config_.discovery.auth_new_clusters_only)
    return node_.AwaitData([this] { DecideAuthAndServe(); });
  // Serve closes `waiting_port_`, which waits for requests that need the node's loop. It would
  // deadlock on that loop, so run it on `loop_`.
  node_.AwaitData([this] { loop_->Post([this] { Serve(); }); });
}

void Server::DecideAuthAndServe() {
  const auto decided = [this](bool applies) {
    if (!applies) loop_->Post([this] { options_.auth.root_password_file.clear(); });
    // Check the data again, because the member may have halted during the decision.
    node_.AwaitData([this] { loop_->Post([this] { Serve(); }); });
  };
  default_auth_.Decide({platform_.marker.get(), &node_.replica(), &node_.store(), decided});
}

void Server::Serve() {
  waiting_port_.reset();
  if (phase_ == Phase::kShuttingDown) return;
  options_.routes = admin_.RoutesForClientPort();
  options_.measure_disk = [directory = config_.data_dir,
                           last = std::optional<DiskSpace>()]() mutable {
    return last = MeasureDiskSpace(directory, last);
  };
  options_.export_to_etcd = ExportToEtcd;
  activity_ = std::make_unique<api::Activity>(runtime_.Uptime());
  monitor_ = std::make_unique<api::Monitor>(
      api::Monitor::Parts{.runtime = &runtime_,
                          .network = &network_,
                          .replica = &node_.replica(),
                          .store = &node_.store(),
                          .metrics = &metrics_,
                          .activity = activity_.get(),
                          .now = auth::CoarseNow,
                          .disk_health = [this] { return node_.membership_status().disk; },
                          .slow_tolerance = options_.slow_tolerance});
  const auto journal_keeps = [this](Index index) { return node_.TasksKeepEntriesThrough(index); };
  services_ = std::make_unique<api::Services>(
      options_, api::Services::Parts{.runtime = &runtime_,
                                     .replica = &node_.replica(),
                                     .store = &node_.store(),
                                     .backend = &node_.backend(),
                                     .metrics = &metrics_,
                                     .probes = &admin_.probes(),
                                     .leases = &node_.leases(),
                                     .activity = activity_.get(),
                                     .monitor = monitor_.get(),
                                     .admin = MakeHandlers(),
                                     .jwt = auth_loader_.jwt(),
                                     .service_accounts = auth_loader_.service_accounts(),
                                     .network = &network_,
                                     .spans = spans_.get(),
                                     .journal_keeps = journal_keeps});
  serving_ = true;
  if (const absl::Status status = services_->Start(); !status.ok()) return End(status);
  admin_.SetStarted();
  AwaitLeader();
}

// Stops the client services. The process stays up and reports the reason to clients and probes.
void Server::StopServing() {
  if (serving_.exchange(false)) {
    services_->Stop(absl::ZeroDuration());
    admin_.probes().Close("");
  }
  OpenWaitingPort();
}

// Retries a linearizable read until it succeeds, which proves that the cluster has a leader.
void Server::AwaitLeader() {
  node_.replica().Read(kReadinessReadTimeout, [this](ReadResult result) {
    if (result.error == ReplicaError::kStopped) return;
    if (result.error != ReplicaError::kNone) {
      spdlog::info("waiting for a leader; only serializable reads are served");
      AwaitLeader();
      return;
    }
    spdlog::info("ready to serve client requests: name={} client-urls={}", config_.name,
                 fmt::join(config_.node.member.client_urls, ","));
    loop_->Post([] { NotifySystemd("READY=1"); });
  });
}

// Reports a failed startup, and asks the owner of the server to end the process.
void Server::End(const absl::Status& status) {
  RestartIfDirectoryIsLost();
  failed_ = true;
  spdlog::critical("cannot start: {}", Message(status));
  ended_(ExitStatusOf(status));
}

void Server::Reload(const Config& now) {
  for (const std::string& warning : now.warnings) {
    if (std::ranges::count(warnings_, warning) == 0) spdlog::warn("{}", warning);
  }
  warnings_ = now.warnings;
  const spdlog::level::level_enum level = now.logging.level;
  if (const auto before = spdlog::default_logger()->level(); level != before) {
    spdlog::info("log-level changed from {} to {}", spdlog::level::to_string_view(before),
                 spdlog::level::to_string_view(level));
    spdlog::default_logger()->set_level(level);
  }
  loop_->Post([this, bytes = now.services.quota_bytes] {
    if (bytes == options_.quota_bytes) return;
    if (services_) services_->SetQuota(bytes);
    spdlog::info("quota-backend-bytes changed from {} to {}", options_.quota_bytes, bytes);
    options_.quota_bytes = bytes;
  });
  loop_->Post([this, quotas = now.services.quotas] {
    if (quotas == options_.quotas) return;
    if (services_) services_->DeclareQuotas(quotas);
    spdlog::info("quotas changed: {} now declared", quotas.size());
    options_.quotas = quotas;
  });
  const MutexLock lock(mutex_);
  shown_reloadable_ = now.shown_reloadable;
}

void Server::Stop(std::function<void()> stopped) {
  NotifySystemd("STOPPING=1");
  if (serving_) node_.replica().AnnounceStop();
  if (!config_.stop.waits() || !platform_.status.ok()) return ShutDown(std::move(stopped));
  cluster::ShutdownDriver::Parts parts{
      .runtime = &runtime_,
      .desired = config_.stop.ordinal ? platform_.desired.get() : nullptr,
      .facts = [this]() -> cluster::ShutdownPolicy::Facts {
        if (!serving_ || removed_) return {};
        return {.member = true, .leaderless = node_.replica().leaderless(), .drained = drained_};
      },
      .request_restart_lock = std::bind_front(&Node::RequestRestartLock, &node_),
      .log = [](std::string_view line) { spdlog::info("{}", line); },
      .stop_being_ready =
          [this] {
            loop_->Post([this] {
              if (services_) services_->Drain();
            });
          },
      .drain_clients = [this] { loop_->Post([this] { DrainClients(); }); },
      .shut_down = [this, stopped] { ShutDown(stopped); }};
  shutdown_driver_ = std::make_unique<cluster::ShutdownDriver>(std::move(parts), config_.stop);
  phase_ = Phase::kWaiting;
  shutdown_driver_->Start();
}

void Server::ShutDown(std::function<void()> stopped) {
  phase_ = Phase::kShuttingDown;
  // Reset the rate limit, so that a disk hang that delays the shutdown is logged right away.
  disk_loop_->Post([this] { disk_hang_logged_at_ = -absl::InfiniteDuration(); });
  loop_->Post([this, stopped = std::move(stopped)] {
    StopAll();
    stopped();
  });
}

bool Server::SkipWaits() {
  if (phase_ != Phase::kWaiting) return false;
  shutdown_driver_->SkipWaits();
  return true;
}

// Closes the client port, and blocks until the requests in flight have finished or timed out.
void Server::DrainClients() {
  if (services_) {
    services_->Drain();
    services_->Stop(config_.drain_timeout);
  }
  drained_ = true;
}

void Server::StopAll() {
  if (!services_) backup_store_.Cancel();  // Abort any restore, which would block Node::Stop.
  default_auth_.Stop();
  waiting_port_.reset();
  serving_ = false;
  DrainClients();
  std::promise<void> stopped;
  const std::future<void> node_stopped = stopped.get_future();
  node_.Stop(kNodeStopTimeout, [done = std::move(stopped)]() mutable { done.set_value(); });
  node_stopped.wait();
  services_.reset();
  monitor_.reset();
  network_.Stop();
  admin_.Stop();
  if (spans_) spans_->Drain();
  if (!failed_) spdlog::info("stopped");  // After a failure, the error must be the last log line.
}

}  // namespace kv
