#include "server/api/services/services.h"

#include <spdlog/spdlog.h>

#include <algorithm>
#include <atomic>
#include <cmath>
#include <fstream>
#include <utility>

#include "base/status.h"
#include "proto/internal/parse.h"
#include "server/api/limits/goaway_timer.h"
#include "server/api/rpc/errors.h"
#include "server/api/rpc/json_gateway.h"
#include "server/api/services/service_set.h"
#include "server/kv/kv_backend.h"
#include "server/net/tls/credentials.h"

namespace kv::api {
namespace {

// The timeout of a health probe's linearizable read. It is shorter than a prober's usual timeout.
constexpr absl::Duration kProbeReadTimeout = absl::Seconds(3);
// The timeout of the raft_loop probe's read. It can be short, because the probe passes even if the
// read times out: the error shows that the loop is running.
constexpr absl::Duration kProbeLoopTimeout = absl::Milliseconds(100);
// How long a stopping member waits for its peers to learn that it is stopping.
constexpr std::chrono::milliseconds kStopAnnouncementTimeout{250};
constexpr Index kApplyLagMax = 5000;  // The maximum apply lag of a ready member, in entries.

// A larger clock skew causes a warning. etcd and the KvdClockSkew alert use the same threshold.
constexpr absl::Duration kClockSkewMax = absl::Seconds(1);

// The transport accepts messages that exceed request_bytes_max by this much, so that a slightly
// oversized request gets etcd's "request is too large" error instead of a transport error.
constexpr size_t kReceiveOverhead = size_t{512} << 10;

HttpOptions ClientPortOptions(const Options& options) {
  HttpOptions http = options.http;
  http.loops = ClientLoopCount(options.processors);
  http.message_bytes_max = options.request_bytes_max + kReceiveOverhead;
  http.message_fields_max =
      std::max(http.message_fields_max, kFieldsPerTxnOp * options.txn_ops_max);
  http.reuse_connections = true;
  http.checks_origin = true;
  http.serves_pages = options.console;
  return http;
}

std::string DescribeClockSkew(absl::Duration skew, bool has_cluster_time) {
  const double seconds = absl::ToDoubleSeconds(absl::AbsDuration(skew));
  return fmt::format(
      "clock skew: its clock is {} {} {}; synchronize the clocks of all members, for example with "
      "NTP",
      absl::FormatDuration(absl::Seconds(std::round(seconds))),
      skew > absl::ZeroDuration() ? "ahead of" : "behind",
      has_cluster_time ? "the cluster time"
                       : "another member's, with no majority to decide which is correct");
}

// Removes the /livez and /readyz checks that etcd doesn't have. Manifests written for etcd, such as
// kubeadm's, restart a member that fails a probe, which doesn't help if it is merely slow.
void KeepEtcdChecks(Probes::Set& set) {
  std::erase_if(set, [](const auto& entry) {
    const auto& [kind, probe] = entry;
    if (kind != ProbeKind::kLive && kind != ProbeKind::kReady) return false;
    return probe.name != "serializable_read" && probe.name != "linearizable_read" &&
           probe.name != "non_learner" && probe.name != "data_corruption";
  });
}

// Shrinks the caches of a member while its host is short of memory.
//
// The caches shrink when MemAvailable falls below 5% of MemTotal, and grow again above 10%. A
// container's memory limit is ignored here, because the caches are sized for it at startup.
class MemoryGuard {
 public:
  explicit MemoryGuard(KvBackend* backend) : backend_(backend) {}

  // Reads /proc/meminfo, and sets the size of the caches. Call it about once a second.
  void Measure() {
    uint64_t total = 0;  // Both numbers are in KiB.
    uint64_t available = 0;
    std::ifstream file("/proc/meminfo");
    for (std::string word; file >> word && word != "MemAvailable:";) {
      if (word == "MemTotal:") file >> total;
    }
    if (!(file >> available)) return;
    available_bytes_ = available << 10;
    if (size_ == CacheSize::kFull && available < total / 20) {
      spdlog::warn(
          "the host is low on memory ({} of {} MiB available); shrinking the caches to 25%, which "
          "may slow down reads",
          available >> 10, total >> 10);
      size_ = CacheSize::kQuarter;
    } else if (size_ == CacheSize::kQuarter && available > total / 10) {
      spdlog::info(
          "the host is no longer low on memory ({} MiB available); restoring the cache size",
          available >> 10);
      size_ = CacheSize::kFull;
    }
    backend_->SetCacheSize(size_);
  }
  // MemAvailable at the last Measure, or 0 if it is unknown. Thread-safe.
  uint64_t available_bytes() const { return available_bytes_; }

 private:
  KvBackend* const backend_;
  CacheSize size_ = CacheSize::kFull;
  std::atomic<uint64_t> available_bytes_ = 0;
};

}  // namespace

class Services::Running {
 public:
  Running(const Options& options, const Parts& parts)
      : options_(options),
        parts_(WithMemoryHandler(parts)),
        memory_guard_(parts.backend),
        goaway_(options.election_timeout),
        services_(options, parts_,
                  {.each_second = [this] { EachSecond(); },
                   // The hub never reaches this limit, because watchers are also charged to the
                   // client memory budget, which has the same size.
                   .watch = {.watcher_bytes_max = options.http.memory_bytes_max}}) {}
  ~Running() { Stop(absl::ZeroDuration()); }

  absl::Status Start() {
    RpcMethods methods = services_.TakeMethods();
    HttpOptions http = ClientPortOptions(options_);
    http.counts = parts_.metrics->ForClientPort();
    if (options_.json_gateway) json_.emplace(parts_.runtime, http).AddTo(methods);
    RETURN_IF_ERROR(server_.Start(parts_.runtime, http, std::move(methods), options_.routes));
    started_ = true;
    monitor_.Start({.hub = &services_.hub(),
                    .describe = std::bind_front(&Running::Describe, this),
                    .quotas = [this] { return ReadQuotaReport(); }});
    parts_.metrics->SetGaugeSource([this] { return ReadGauges(); });
    if (parts_.probes != nullptr) OpenProbes();
    services_.Start();
    return absl::OkStatus();
  }

  void Stop(absl::Duration grace) {
    if (!started_) return;
    started_ = false;
    if (parts_.probes != nullptr) parts_.probes->Close("the member is stopping");
    monitor_.Stop();
    monitor_.AnnounceStop().wait_for(kStopAnnouncementTimeout);
    services_.BeginStop();
    server_.Stop(grace);
    if (parts_.probes != nullptr) parts_.probes->AwaitIdle();
    services_.Stop();
    parts_.metrics->SetGaugeSource(nullptr);
  }

 private:
  friend class Services;

  Parts WithMemoryHandler(Parts parts) {
    parts.admin.memory = [this] { return ReadMemory(); };
    return parts;
  }

  // Fails if this member is too slow to keep up with the cluster. The gRPC health service doesn't
  // use this check, because a client with only this endpoint would then stop sending requests.
  absl::Status CheckKeepsUp() const {
    const auto health_stats = parts_.replica->Status().health_stats;
    if (health_stats == nullptr || health_stats->falls_behind.empty()) return absl::OkStatus();
    const absl::Duration delay = health_stats->members.at(parts_.replica->id()).slow.delay;
    if (delay < options_.slow_tolerance) return absl::OkStatus();
    return absl::UnavailableError(health_stats->falls_behind);
  }

  // Measures the memory usage, and asks clients to move if this member is slow or has no leader.
  void EachSecond() {
    memory_guard_.Measure();
    const absl::Status keeps_up = CheckKeepsUp();
    const bool slow = goaway_.Due(keeps_up.ok(), parts_.runtime->Uptime());
    const bool leaderless = goaway_.DueWithoutLeader(parts_.replica->leaderless());
    if (!slow && !leaderless) return;
    spdlog::warn("asking clients to reconnect (GOAWAY), because {}",
                 slow ? Message(keeps_up) : "this member has no leader");
    server_.AskClientsToReconnect();
  }

  // Returns the memory usage. Runs on a network thread, so it must not touch the disk.
  kvd::v1::Memory ReadMemory() const {
    const ReplicaStatus replica = parts_.replica->Status();
    const DatabaseMemory state = parts_.store->mvcc()->Memory();
    kvd::v1::Memory memory;
    memory.set_resident(ResidentBytes());
    memory.set_log(replica.log_bytes + replica.log_buffer_bytes);
    memory.set_write_buffers(state.write_buffers);
    memory.set_caches(state.caches);
    memory.set_clients(server_.client_bytes());
    return memory;
  }

  void Describe(kvd::v1::MemberStatus& status) {
    const SpaceGuard& space = services_.space();
    status.set_data_bytes_max(static_cast<uint64_t>(space.limit()));
    status.set_disk_used_bytes(space.disk().used);
    status.set_disk_free_bytes(space.disk().free);
    *status.mutable_memory() = ReadMemory();
    status.set_spare_memory_bytes(
        std::min(options_.large_deletion_bytes_max, memory_guard_.available_bytes() / 2));
    const auto health_stats = parts_.replica->Status().health_stats;
    if (health_stats != nullptr) status.set_yields_leadership(health_stats->yields_leadership);
    if (health_stats != nullptr && health_stats->clock_skew &&
        absl::AbsDuration(*health_stats->clock_skew) > kClockSkewMax) {
      status.add_warnings(
          DescribeClockSkew(*health_stats->clock_skew, parts_.replica->ClusterTime().has_value()));
    }
    if (parts_.admin.describe) parts_.admin.describe(status);
    const absl::Status audit = services_.audit().CheckNoLinesLost();
    if (!audit.ok()) status.add_warnings(std::string(Message(audit)));
    const absl::Status root = services_.auth_service().CheckRootPasswordFile();
    if (!root.ok()) status.add_warnings(std::string(Message(root)));
    for (const std::string& warning : user_reconciler_.Warnings()) status.add_warnings(warning);
    if (parts_.store->users()->enabled || context_.auth_required()) {
      status.mutable_settings()->set_authenticates_clients(true);
    }
    const std::string declared = services_.quota_reconciler().warning();
    if (!declared.empty()) status.add_warnings(declared);
    const std::string snapshot = services_.maintenance().SnapshotWarning();
    if (!snapshot.empty()) status.add_warnings(snapshot);
  }

  // Whether metrics and diagnostics may show the key prefixes of quotas. Anybody can read those, so
  // by default the prefixes are hidden if authentication is in use.
  bool HasPublicPrefixes() const {
    return options_.public_quota_prefixes ||
           !(parts_.store->users()->enabled || context_.auth_required() ||
             options_.certificates_name_users);
  }
  QuotaReport ReadQuotaReport() {
    return {services_.quota_reporter().Describe(), HasPublicPrefixes()};
  }

  Gauges ReadGauges() {
    kvd::v1::MemberStatus described;
    if (parts_.admin.describe) parts_.admin.describe(described);
    return {.store = *parts_.store,
            .space = services_.space(),
            .replica = parts_.replica->Status(),
            .member_id = parts_.replica->id(),
            .memory = ReadMemory(),
            .watch = services_.hub().counts(),
            .audit_lines_lost = options_.audit.lost_lines(),
            .backup = described.backup(),
            .slow_tolerance = options_.slow_tolerance,
            .quotas = ReadQuotaReport()};
  }

  void OpenProbes() {
    Probes::Set set;
    const auto add = [&set](ProbeKind kind, std::string name,
                            std::function<void(Probe::Done)> ask) {
      set.push_back({kind, {std::move(name), std::move(ask)}});
    };
    const auto add_check = [&add](ProbeKind kind, std::string name, auto check) {
      add(kind, std::move(name), [check](Probe::Done done) { std::move(done)(check()); });
    };
    const auto local_read = [this](Probe::Done done) { ReadLocally(std::move(done)); };
    const auto linearizable_read = [this](Probe::Done done) { ReadLinearizably(std::move(done)); };
    add(ProbeKind::kLive, "serializable_read", local_read);
    add(ProbeKind::kLive, "raft_loop", [this](Probe::Done done) {
      // Any result, even an error, shows that the loop is alive.
      parts_.replica->Read(kProbeLoopTimeout, [done = std::move(done)](ReadResult) mutable {
        std::move(done)(absl::OkStatus());
      });
    });
    add(ProbeKind::kReady, "serializable_read", local_read);
    add(ProbeKind::kReady, "linearizable_read", linearizable_read);
    add_check(ProbeKind::kReady, "non_learner", [this] {
      return context_.learner() ? ToStatus(Error::kNotSupportedForLearner) : CheckStandbyHasRoom();
    });
    add_check(ProbeKind::kReady, "applied", [this] { return CheckHasApplied(); });
    add_check(ProbeKind::kReady, "keeps_up", [this] { return CheckKeepsUp(); });
    add_check(ProbeKind::kReady, "not_draining", [this] {
      return services_.draining() ? absl::UnavailableError("the member is shutting down")
                                  : absl::OkStatus();
    });
    const auto no_alarm = [this](etcdserverpb::AlarmType type, const char* error) {
      return [this, type, error] {
        return HasAlarm(*parts_.store->maintenance(), type) ? absl::UnavailableError(error)
                                                            : absl::OkStatus();
      };
    };
    add_check(ProbeKind::kReady, "data_corruption", [this, no_alarm] {
      RETURN_IF_ERROR(context_.CheckStateUsable());
      return no_alarm(etcdserverpb::CORRUPT, "alarm activated: CORRUPT")();
    });
    // Only kHealth checks whether this member's own state is corrupt. kHealthSerializable is used
    // as a liveness probe, and a restart wouldn't repair the corruption.
    add_check(ProbeKind::kHealth, "DAMAGE", [this] { return context_.CheckStateUsable(); });
    for (const ProbeKind kind : {ProbeKind::kHealth, ProbeKind::kHealthSerializable}) {
      add_check(kind, "NOSPACE", no_alarm(etcdserverpb::NOSPACE, "ALARM NOSPACE"));
      add_check(kind, "CORRUPT", no_alarm(etcdserverpb::CORRUPT, "ALARM CORRUPT"));
    }
    add(ProbeKind::kHealth, "health", [this, linearizable_read](Probe::Done done) {
      if (parts_.replica->leader() == 0) {
        return std::move(done)(absl::UnavailableError("RAFT NO LEADER"));
      }
      linearizable_read([done = std::move(done)](absl::Status status) mutable {
        std::move(done)(status.ok() ? status
                                    : MakeStatus(status.code(), "RANGE ERROR:{}", Message(status)));
      });
    });
    add(ProbeKind::kHealthSerializable, "health", local_read);
    if (context_.auth_required()) {
      add_check(ProbeKind::kReady, "users", [this] { return context_.CheckAuthReady(); });
    }
    if (options_.http.tls != nullptr && options_.http.tls->context() == nullptr) {
      add_check(ProbeKind::kReady, "certificate", [this] { return CheckHasCertificate(); });
    }
    if (!options_.auth.users_file.empty()) {
      add_check(ProbeKind::kReady, "declared_users",
                [this] { return user_reconciler_.CheckReady(); });
    }
    if (options_.etcd_probes) KeepEtcdChecks(set);
    parts_.probes->Open(std::move(set));
  }

  absl::Status CheckHasApplied() const {
    const ReplicaStatus status = parts_.replica->Status();
    const Index lag = status.commit - std::min(status.commit, status.applied.index);
    if (lag <= kApplyLagMax) return absl::OkStatus();
    return Unavailable("{} committed entries are not applied yet (limit {})", lag, kApplyLagMax);
  }

  // Fails if this member is a standby (a learner that serves clients) and has reached its quota.
  // Standbys don't raise NOSPACE, so it would reject writes that all other members accept.
  absl::Status CheckStandbyHasRoom() {
    if (!services_.space().IsFullStandby()) return absl::OkStatus();
    return absl::UnavailableError("the data has reached this standby's --quota-backend-bytes");
  }

  absl::Status CheckHasCertificate() const {
    if (options_.http.tls->context() != nullptr) return absl::OkStatus();
    return absl::UnavailableError(
        "the client port has no certificate yet; see the log for details");
  }

  absl::Status ReadOneKey() const {
    etcdserverpb::RangeRequest request;
    request.set_key("a");  // The key need not exist.
    request.set_keys_only(true);
    const absl::Status read = parts_.store->Range(request).status();
    return absl::IsDataLoss(read) ? absl::OkStatus() : read;  // Other probes report DataLoss.
  }

  void ReadLocally(Probe::Done done) {
    // Run directly on the thread pool. In the ReadScheduler, the probe would queue behind client
    // reads.
    context_.After(absl::ZeroDuration(),
                   [this, done = std::move(done)]() mutable { std::move(done)(ReadOneKey()); });
  }

  void ReadLinearizably(Probe::Done done) {
    // Wait for an ordinary election, but no longer. The kubelet sends one probe at a time, so
    // probes that run into their timeout would keep a partitioned pod in its Service for longer.
    if (parts_.replica->leaderless() > options_.election_timeout)
      return std::move(done)(ToStatus(Error::kNoLeader));
    Call call;
    call.timeout = kProbeReadTimeout;
    context_.Read(call, [this, done = std::move(done)](absl::Status status) mutable {
      if (!status.ok()) return std::move(done)(std::move(status));
      ReadLocally(std::move(done));
    });
  }

  const Options options_;
  const Parts parts_;
  MemoryGuard memory_guard_;  // Only the services loop calls Measure.
  GoAwayTimer goaway_;        // Only the services loop uses it.
  ServiceSet services_;
  ServiceContext& context_ = services_.context();
  const UserReconciler& user_reconciler_ = services_.auth_service().user_reconciler();
  ClusterMonitor& monitor_ = *parts_.monitor;
  std::optional<JsonGateway> json_;
  HttpServer server_;
  bool started_ = false;
};

Services::Services(const Options& options, const Parts& parts)
    : running_(std::make_unique<Running>(options, parts)) {}
Services::~Services() = default;
absl::Status Services::Start() { return running_->Start(); }
void Services::Drain() { running_->services_.Drain(); }
void Services::SetQuota(int64_t bytes) { running_->services_.space().SetQuota(bytes); }
void Services::DeclareQuotas(const std::vector<Quota>& quotas) {
  running_->services_.quota_reconciler().Declare(quotas);
}
void Services::Stop(absl::Duration grace) { running_->Stop(grace); }
int Services::port() const { return running_->server_.port(); }

}  // namespace kv::api
