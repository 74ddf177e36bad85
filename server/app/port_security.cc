#include "server/app/port_security.h"

#include <spdlog/spdlog.h>

#include <algorithm>
#include <utility>

#include "absl/time/clock.h"
#include "base/status.h"
#include "server/member/refusal.h"
#include "storage/disk/disk_watch.h"
#include "storage/disk/files.h"

namespace kv {
namespace {

constexpr absl::Duration kFilePollInterval = absl::Seconds(1);
constexpr absl::Duration kSecretPollInterval = absl::Seconds(5);
constexpr std::string_view kTlsRequiredFile = "tls-required";
constexpr std::string_view kSecretCopy = "peer-secret";
constexpr char kKeysEntry[] = "keys";

std::unique_ptr<tls::Credentials> MakeCredentials(const Config& config, const std::string& port,
                                                  tls::Settings settings,
                                                  const std::vector<Url>& advertised) {
  if (!settings.has_certificate() && settings.secret_file.empty()) return nullptr;
  if (settings.auto_tls) {
    settings.cert_file = settings.key_file = fmt::format("{}/{}.pem", config.data_dir, port);
  }
  tls::Credentials::Options options{
      .port = port, .settings = std::move(settings), .protocol = config.tls_protocol};
  if (port == "client" && options.settings.auto_tls) {
    options.hosts = config.auto_tls_hosts;
    // Don't self-sign if GeneratedCa issues the certificate.
    options.settings.auto_tls = config.discovery.ca_secret_name.empty();
  }
  for (const Url& url : advertised) {
    if (url.has_tls()) options.hosts.push_back(url.TlsName());
  }
  return std::make_unique<tls::Credentials>(std::move(options));
}

tls::Settings PeerSettings(const Config& config) {
  tls::Settings settings = config.peer_tls;
  if (!config.discovery.peer_secret_name.empty()) {
    settings.secret_file = fmt::format("{}/{}", config.data_dir, kSecretCopy);
  }
  return settings;
}

}  // namespace

PortSecurity::PortSecurity(Runtime* runtime, const Config& config, const Platform& platform,
                           ReportExpiry report_expiry)
    : config_(config),
      platform_(platform),
      report_expiry_(std::move(report_expiry)),
      client_(MakeCredentials(config, "client", config.client_tls, config.advertise_client_urls)),
      peer_(MakeCredentials(config, "peer", PeerSettings(config),
                            config.initial_advertise_peer_urls)),
      actor_(*runtime, "tls-files") {}

std::vector<tls::Credentials*> PortSecurity::Ports() const {
  std::vector<tls::Credentials*> ports = {client_.get(), peer_.get()};
  std::erase(ports, nullptr);
  return ports;
}

std::string PortSecurity::Path(std::string_view name) const {
  return fmt::format("{}/{}", config_.data_dir, name);
}

// Whether the port's credentials come from a Kubernetes Secret.
bool PortSecurity::UsesSecretObject(const tls::Credentials& port) const {
  return (&port == peer_.get() ? platform_.peer_secret : platform_.ca_secret) != nullptr;
}

bool PortSecurity::ReadsDataDirectory(const tls::Credentials& port) const {
  return port.options().settings.auto_tls || UsesSecretObject(port);
}

absl::Status PortSecurity::LoadFiles() {
  for (tls::Credentials* port : Ports()) {
    if (!ReadsDataDirectory(*port)) RETURN_IF_ERROR(port->Load());
  }
  return absl::OkStatus();
}

absl::Status PortSecurity::OnDiskLocked(std::string disk_uuid) {
  ASSIGN_OR_RETURN(const bool has_data, FileExists(WatchedDisk(), Path("member")));
  RETURN_IF_ERROR(LoadTlsRequired(has_data));
  if (peer_ != nullptr) peer_->SetDisk(std::move(disk_uuid));
  for (tls::Credentials* port : Ports()) {
    if (!ReadsDataDirectory(*port)) continue;
    const absl::Status loaded = port->Load();
    // Ignore a missing or corrupt file if it will be recreated from a Kubernetes Secret.
    if (!UsesSecretObject(*port)) RETURN_IF_ERROR(loaded);
  }
  InspectPeerPort();
  // A member with data must start, because rolling out a peer secret takes a running cluster.
  if (const std::string why = WhyPeerPortIsWeaker(false); !why.empty() && !has_data) {
    return PermanentStartupError("clients must authenticate, but " + why);
  }
  for (const std::string& warning : warnings()) spdlog::warn("{}", warning);
  if (platform_.ca_secret != nullptr)
    ca_.emplace(GeneratedCa::Parts{platform_, *client_, actor_.handle()});
  if (platform_.peer_secret != nullptr) actor_.Spawn(PollSecret());
  actor_.Spawn(PollFiles());
  return absl::OkStatus();
}

// Decides whether the peer port rejects plaintext. A new member does so if it has a peer secret,
// and an existing member if its data directory has the tls-required file.
absl::Status PortSecurity::LoadTlsRequired(bool has_data) {
  if (!has_data) {
    awaits_keys_ = platform_.marker != nullptr;
    return WriteTlsRequired(config_.HasPeerSecret());
  }
  ASSIGN_OR_RETURN(const bool required, FileExists(WatchedDisk(), Path(kTlsRequiredFile)));
  if (!required) return absl::OkStatus();
  const bool authenticates_by_certificate =
      !config_.peer_tls.trusted_ca_file.empty() &&
      std::ranges::all_of(config_.listen_peer_urls, &Url::has_tls);
  if (!config_.HasPeerSecret() && !authenticates_by_certificate) {
    return InvalidArgument(
        "{} shows that this cluster requires peer authentication, but no peer secret is "
        "configured; set --peer-secret-file again",
        Path(kTlsRequiredFile));
  }
  peer_->SetTlsRequired(true);
  return absl::OkStatus();
}

absl::Status PortSecurity::WriteTlsRequired(bool required) {
  const std::string path = Path(kTlsRequiredFile);
  RETURN_IF_ERROR(required ? WriteFileAtomically(WatchedDisk(), path, "")
                           : RemoveFile(WatchedDisk(), path));
  if (peer_ != nullptr) peer_->SetTlsRequired(required);
  return absl::OkStatus();
}

void PortSecurity::RequireTls() {
  if (peer_->tls_required()) return;
  const absl::Status written = WriteTlsRequired(/*required=*/true);
  if (!written.ok()) return spdlog::warn("cannot enforce TLS for peers: {}", Message(written));
  spdlog::info(
      "TLS required: all members have the peer secret; plaintext peer connections are now "
      "rejected");
}

void PortSecurity::OnMember(Network* network, Replica* replica, const KvStateMachine* machine) {
  if (!config_.HasPeerSecret()) return;
  actor_.Post([this, network, replica, machine] {
    enforcer_.emplace(TlsEnforcer::Parts{.network = network,
                                         .loop = actor_.handle(),
                                         .replica = replica,
                                         .machine = machine,
                                         .tls_required = [this] { return peer_->tls_required(); },
                                         .require_tls = [this] { RequireTls(); }});
  });
}

Task<> PortSecurity::PollFiles() {
  while (true) {
    Tick();
    if (Ports().empty()) co_return absl::OkStatus();
    co_await actor_.Sleep(kFilePollInterval);
  }
}

void PortSecurity::Tick() {
  if (enforcer_) enforcer_->Tick();
  if (ca_) ca_->Tick();
  std::vector<std::string> warnings = {secret_failure_, ca_ ? ca_->warning() : ""};
  for (tls::Credentials* port : Ports()) {
    port->Reload();
    for (const std::string& warning : port->warnings()) warnings.push_back(warning);
    const std::shared_ptr<const tls::Context> context = port->context();
    if (context == nullptr || context->certificate() == nullptr) continue;
    report_expiry_(port->options().port, context->certificates_expire() - absl::Now());
  }
  InspectPeerPort();
  const MutexLock lock(mutex_);
  warnings_ = std::move(warnings);
}

std::vector<std::string> PortSecurity::warnings() const {
  const MutexLock lock(mutex_);
  std::vector<std::string> all = {open_peer_port_, shared_ca_};
  all.insert(all.end(), warnings_.begin(), warnings_.end());
  std::erase(all, "");
  return all;
}

bool PortSecurity::RevealsWeakness(const std::string& warning) const {
  const MutexLock lock(mutex_);
  // A warning that has changed since it was read counts as one that does.
  return std::ranges::count(warnings_, warning) == 0;
}

void PortSecurity::InspectPeerPort() {
  std::string open_peer_port = DescribeOpenPeerPort();
  std::string shared_ca = DescribeSharedCa();
  const MutexLock lock(mutex_);
  open_peer_port_ = std::move(open_peer_port);
  shared_ca_ = std::move(shared_ca);
}

std::string PortSecurity::WhyPeerPortIsWeaker(bool auth_enabled) const {
  if (!config_.discovery.on() || std::ranges::all_of(config_.listen_peer_urls, &Url::IsLocal)) {
    return {};
  }
  const tls::Settings& clients = config_.client_tls;
  const bool has_users = auth_enabled || config_.RequiresUsers();
  const bool rejects_some_certificates =
      !clients.allowed_common_names.empty() || !clients.allowed_hostnames.empty() ||
      (!clients.crl_file.empty() && config_.peer_tls.crl_file.empty());
  const MutexLock lock(mutex_);
  if (!open_peer_port_.empty() && (has_users || !clients.trusted_ca_file.empty())) {
    return open_peer_port_;
  }
  return has_users || rejects_some_certificates ? shared_ca_ : "";
}

// Returns a warning if unauthenticated callers can use the peer port.
std::string PortSecurity::DescribeOpenPeerPort() const {
  for (const Url& url : config_.listen_peer_urls) {
    if (config_.HasPeerSecret()) {
      if (peer_->tls_required() || url.has_tls()) continue;
      const std::string missing = enforcer_ ? enforcer_->missing() : "";
      return "the peer port still accepts connections without TLS until all members have the peer "
             "secret" +
             (missing.empty() ? "" : "; waiting for " + missing);
    }
    if (url.IsLocal() || (url.has_tls() && !config_.peer_tls.trusted_ca_file.empty())) continue;
    return fmt::format(
        "the peer port {} does not authenticate callers: anyone who can reach it can read and "
        "destroy all data; set --peer-secret-file on all members, with a key from \"kvctl "
        "peer-key\"",
        url.Text());
  }
  return {};
}

// Returns a warning if the two ports may trust the same CA, because anyone with a client
// certificate could then join the cluster.
std::string PortSecurity::DescribeSharedCa() const {
  const tls::Settings& settings = config_.peer_tls;
  if (!config_.discovery.on() || client_ == nullptr || peer_ == nullptr ||
      !settings.allowed_common_names.empty() || !settings.allowed_hostnames.empty()) {
    return {};
  }
  const auto peer_context = peer_->context();
  const auto client_context = client_->context();
  if (!peer_context || !client_context || !peer_context->MayShareCaWith(*client_context)) return {};
  return "the peer port and the client port may share a CA, in which case anyone with a client "
         "certificate can join the cluster and read all data; set --peer-cert-allowed-cn to the "
         "members' common names, or use --peer-secret-file instead of peer certificates";
}

Task<> PortSecurity::PollSecret() {
  while (true) {
    const absl::Status synced = co_await SyncSecret();
    const bool has_keys = peer_->context() != nullptr;
    std::string failure;
    if (!synced.ok()) {
      failure = fmt::format("cannot use the Secret {}: {}; {}", platform_.peer_secret->name(),
                            Message(synced),
                            has_keys ? "using the keys saved on this member's volume"
                                     : "waiting for the peer secret");
      if (failure != secret_failure_) spdlog::warn("{}", failure);
    }
    secret_failure_ = std::move(failure);
    co_await actor_.Sleep(has_keys ? kSecretPollInterval : kFilePollInterval);
  }
}

// Loads the Secret's keys. If it is empty, refills it from this member's copy, or else with a new
// key.
Task<> PortSecurity::SyncSecret() {
  using Content = kube::Secret::Content;
  std::optional<Content> refill;  // If set, the next request writes this instead of reading.
  while (true) {
    auto content = co_await actor_.AwaitOnLoop<absl::StatusOr<Content>>([&](auto done) {
      if (refill) return platform_.peer_secret->Write(*refill, std::move(done));
      platform_.peer_secret->Read(std::move(done));
    });
    refill.reset();
    // ABORTED means that another member wrote the Secret first, so read its keys.
    if (absl::IsAborted(content.status())) continue;
    CO_RETURN_IF_ERROR(content.status());
    std::string& keys = content->data[kKeysEntry];
    if (!keys.empty()) co_return UseKeys(keys);
    keys = tls::ReadKeyFile(Path(kSecretCopy)).value_or(tls::File()).content;
    if (!ParsePeerSecret(keys).ok()) {
      if (awaits_keys_) {
        CO_ASSIGN_OR_RETURN(awaits_keys_, co_await MustAwaitKeys());
        if (awaits_keys_) co_return absl::OkStatus();
        continue;  // Another member may have refilled the Secret in the meantime.
      }
      keys = NewSecretKey();
    }
    refill = *std::move(content);
  }
}

// Returns whether it is too early to generate a new key, after a process with an empty data
// directory found the Secret empty. If the bootstrap marker shows an existing cluster, its members
// first get time to write their keys back, because a new key would lock them out.
Task<bool> PortSecurity::MustAwaitKeys() {
  const auto marker = co_await actor_.AwaitOnLoop<absl::StatusOr<cluster::BootstrapMarker>>(
      [&](auto done) { platform_.marker->Read(std::move(done)); });
  CO_RETURN_IF_ERROR(marker.status());
  if (marker->phase != cluster::BootstrapMarker::Phase::kFormed) co_return false;
  // Without keys, this process polls every kFilePollInterval. Wait until the other members, which
  // poll every kSecretPollInterval, have had two chances.
  ++empty_polls_;
  co_return empty_polls_* kFilePollInterval <= 2 * kSecretPollInterval;
}

// Copies the Secret's keys to the data directory and loads them, unless they are already in use.
absl::Status PortSecurity::UseKeys(const std::string& keys) {
  RETURN_IF_ERROR(ParsePeerSecret(keys).status());
  const tls::File copy{Path(kSecretCopy), keys};
  if (peer_->context() != nullptr && tls::ReadKeyFile(copy.path).value_or(tls::File()) == copy) {
    return absl::OkStatus();
  }
  RETURN_IF_ERROR(tls::WriteKeyFile(copy));
  return peer_->Load();
}

}  // namespace kv
