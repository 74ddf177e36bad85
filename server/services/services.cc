#include "server/services/services.h"

#include <google/protobuf/descriptor.h>

#include <algorithm>
#include <atomic>
#include <condition_variable>
#include <functional>
#include <string_view>
#include <utility>

#include "base/mutex.h"
#include "base/status.h"
#include "proto/etcd/election.pb.h"
#include "proto/etcd/lock.pb.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/grpc/health.pb.h"
#include "proto/grpc/reflection.pb.h"
#include "proto/grpc/reflection_v1alpha.pb.h"
#include "proto/internal/parse.h"
#include "proto/kvd/v1/admin.pb.h"
#include "proto/kvd/v1/kv.pb.h"
#include "server/http/server.h"
#include "server/kv/kv_machine.h"
#include "server/limits/memory_guard.h"
#include "server/limits/read_scheduler.h"
#include "server/rpc/errors.h"
#include "server/rpc/json_gateway.h"
#include "server/runtime/loop_handle.h"
#include "server/services/answers.h"
#include "server/services/audit_log.h"
#include "server/services/auth_service.h"
#include "server/services/authenticator.h"
#include "server/services/cluster_service.h"
#include "server/services/context.h"
#include "server/services/election_service.h"
#include "server/services/health_service.h"
#include "server/services/inner_calls.h"
#include "server/services/kv_service.h"
#include "server/services/lease_service.h"
#include "server/services/lock_queue.h"
#include "server/services/lock_service.h"
#include "server/services/maintenance_service.h"
#include "server/services/new_voter.h"
#include "server/services/reflection_service.h"
#include "server/services/rpc_service.h"
#include "server/services/small_kv_service.h"
#include "server/services/waiting_calls.h"
#include "server/services/watch_service.h"
#include "server/watch/watch_hub.h"

namespace kv::api {
namespace {

using namespace etcdserverpb;  // NOLINT(google-build-using-namespace): most of its names are used.

// For the sizes of disk and database, and the membership.
constexpr absl::Duration kRefreshInterval = absl::Seconds(1);
// Below the usual timeout of a prober.
constexpr absl::Duration kProbeReadTimeout = absl::Seconds(3);
// A raft loop that is alive answers a read within this deadline.
constexpr absl::Duration kProbeLoopTimeout = absl::Milliseconds(100);
constexpr Index kLagMax = 5000;  // Committed entries that a ready member may still have to apply.
// More than processors, because these threads mostly wait for the disk.
constexpr int kPointReadThreads = 4;
constexpr int kLongReadsRunning = 2;

// The transport accepts messages larger than request_bytes_max by this much, so that clients get
// etcd's error instead of the transport's.
constexpr size_t kReceiveOverhead = size_t{512} << 10;

const google::protobuf::ServiceDescriptor* Find(const std::string& name) {
  // One reference per .proto file keeps the linker from dropping its descriptors.
  static_cast<void>(RangeRequest::descriptor());
  static_cast<void>(v3lockpb::LockRequest::descriptor());
  static_cast<void>(v3electionpb::LeaderRequest::descriptor());
  static_cast<void>(kvd::v1::PutRequest::descriptor());
  static_cast<void>(kvd::v1::NodeStatusRequest::descriptor());
  static_cast<void>(grpc::health::v1::HealthCheckRequest::descriptor());
  static_cast<void>(grpc::reflection::v1::ServerReflectionRequest::descriptor());
  static_cast<void>(grpc::reflection::v1alpha::Anchor::descriptor());
  return google::protobuf::DescriptorPool::generated_pool()->FindServiceByName(name);
}

HttpOptions ClientPortOptions(const Options& options) {
  HttpOptions front;
  front.listen_urls = options.listen_client_urls;
  front.listen_http_urls = options.listen_client_http_urls;
  front.tls = options.tls;
  front.loops = FrontLoops(options.processors);
  front.message_bytes_max = options.request_bytes_max + kReceiveOverhead;
  front.message_fields_max =
      std::max(front.message_fields_max, kFieldsPerTxnOp * options.txn_ops_max);
  front.concurrent_streams_max = options.concurrent_streams_max;
  front.memory_bytes_max = options.memory_bytes_max;
  front.keepalive_min_time = options.keepalive_min_time;
  front.keepalive_interval = options.keepalive_interval;
  front.keepalive_timeout = options.keepalive_timeout;
  front.reuse_connections = true;
  front.allowed_origins = options.allowed_origins;
  front.allowed_hosts = options.allowed_hosts;
  return front;
}

// Counts operations in progress.
class Pending {
 public:
  void Begin() {
    MutexLock lock(mutex_);
    ++count_;
  }
  void End() {
    MutexLock lock(mutex_);
    if (--count_ == 0) none_.notify_all();
  }
  void AwaitNone() {
    MutexLock lock(mutex_);
    while (count_ > 0) mutex_.Await(none_);
  }

 private:
  Mutex mutex_;
  std::condition_variable none_;
  int count_ ABSL_GUARDED_BY(mutex_) = 0;
};

}  // namespace

class Services::Running {
 public:
  Running(Options options, Parts parts)
      : parts_(parts),
        point_pool_(parts.runtime->NewUnorderedLoop("point-read", kPointReadThreads)),
        long_pool_(parts.runtime->NewUnorderedLoop(
            "read", ReadScheduler::kThreadsPerRunningRead * kLongReadsRunning)),
        reads_({.runtime = parts.runtime,
                .point_pool = point_pool_.get(),
                .long_pool = long_pool_.get(),
                .running_max = kLongReadsRunning,
                .queued_response_bytes = [this] { return server_.queued_response_bytes(); }}),
        context_(options, parts, point_pool_.get(), &reads_),
        hub_(parts.runtime, parts.machine, point_pool_.get(),
             // Never reached, because the same clients run out of the client port's memory first.
             {.watcher_bytes_max = options.memory_bytes_max}),
        compactor_(options.auto_compaction),
        memory_guard_(parts.machine),
        loop_(parts.runtime->NewLoop("services")) {}
  ~Running() { Stop(absl::ZeroDuration()); }

  absl::Status Start() {
    AddKv();
    AddSmallKv();
    AddAdmin();
    AddLease();
    AddMaintenance();
    AddCluster();
    AddWatch();
    AddLock();
    AddElection();
    AddAuth();
    AddHealth();
    AddReflection("grpc.reflection.v1.ServerReflection");
    AddReflection("grpc.reflection.v1alpha.ServerReflection");
    for (auto& [path, method] : methods_) method = ServeAsNewVoter(&context_, std::move(method));
    const HttpOptions http = ClientPortOptions(context_.options());
    if (context_.options().json_gateway) json_.emplace(parts_.runtime, http).AddTo(methods_);
    RETURN_IF_ERROR(
        server_.Start(parts_.runtime, http, std::move(methods_), context_.options().routes));
    started_ = true;
    parts_.metrics->Watch([this] { return ReadGauges(); });
    OpenProbes();
    handle_->Open(loop_.get());
    loop_->Post([this] { Refresh(); });
    parts_.replica->NotifyWhenActive(OnLoop(handle_, [this] { FollowReplica(); }));
    return absl::OkStatus();
  }

  void Drain() {
    draining_ = true;
    handle_->Post([this] { FollowReplica(); });
  }
  void SetQuota(int64_t bytes) { context_.space().SetQuota(bytes); }

  void Stop(absl::Duration grace) {
    if (!started_) return;
    started_ = false;
    draining_ = true;
    probes_->Close("the member is stopping");
    context_.BeginStop();
    handle_->Close();
    loop_->Stop();  // Before the health that it tells.
    health_.Stop();
    maintenance_.Stop();
    waiting_.Stop();
    server_.Stop(grace);
    auth_.Stop();
    running_probes_.AwaitNone();
    hub_.Stop();
    reads_.Stop();
    point_pool_->Stop();
    long_pool_->Stop();
    parts_.metrics->Watch(nullptr);
  }

  std::shared_ptr<Probes> probes() const { return probes_; }
  int port() const { return server_.port(); }

 private:
  RpcService Add(const std::string& name) {
    health_.AddService(name);
    reflection_.AddService(name);
    return {Find(name),
            parts_.runtime,
            parts_.metrics,
            &methods_,
            std::bind_front(&Authenticator::Guard, &authenticator_),
            &audit_};
  }

  void AddKv() {
    RpcService rpcs = Add("etcdserverpb.KV");
    rpcs.AddUnary("KV/Range", &kv_, &KvService::Range);
    rpcs.AddUnary("KV/Put", &kv_, &KvService::Put);
    rpcs.AddUnary("KV/DeleteRange", &kv_, &KvService::DeleteRange);
    rpcs.AddUnary("KV/Txn", &kv_, &KvService::Txn);
    rpcs.AddUnary("KV/Compact", &kv_, &KvService::Compact);
    rpcs.AddServerStream("KV/RangeStream", &kv_, &KvService::RangeStream);
  }

  void AddSmallKv() {
    RpcService rpcs = Add("kvd.v1.KV");
    rpcs.AddUnary("KV/Put", &small_kv_, &SmallKvService::Put);
    rpcs.AddUnary("KV/Get", &small_kv_, &SmallKvService::Get);
    rpcs.AddUnary("KV/Delete", &small_kv_, &SmallKvService::Delete);
    rpcs.AddServerStream("KV/Scan", &small_kv_, &SmallKvService::Scan);
  }

  void AddAdmin() {
    RpcService rpcs = Add("kvd.v1.Admin");
    admin_.AddTo(rpcs);
  }

  void AddLease() {
    RpcService rpcs = Add("etcdserverpb.Lease");
    rpcs.AddUnary("Lease/LeaseGrant", &lease_, &LeaseService::Grant);
    rpcs.AddUnary("Lease/LeaseRevoke", &lease_, &LeaseService::Revoke);
    rpcs.AddBidiStream("Lease/LeaseKeepAlive", &lease_, &LeaseService::KeepAlive);
    rpcs.AddUnary("Lease/LeaseTimeToLive", &lease_, &LeaseService::TimeToLive);
    rpcs.AddUnary<LeaseLeasesRequest, Encoded<LeaseLeasesResponse>>(
        "Lease/LeaseLeases", [this](const Call& call, const LeaseLeasesRequest&, auto done) {
          lease_.Leases(call, std::move(done));
        });
  }

  void AddMaintenance() {
    RpcService rpcs = Add("etcdserverpb.Maintenance");
    rpcs.AddUnary("Maintenance/Status", &maintenance_, &MaintenanceService::Status);
    rpcs.AddUnary("Maintenance/Alarm", &maintenance_, &MaintenanceService::Alarm);
    rpcs.AddUnary("Maintenance/HashKV", &maintenance_, &MaintenanceService::HashKv);
    rpcs.AddUnary("Maintenance/Hash", &maintenance_, &MaintenanceService::Hash);
    rpcs.AddUnary("Maintenance/Defragment", &maintenance_, &MaintenanceService::Defragment);
    rpcs.AddUnary("Maintenance/MoveLeader", &maintenance_, &MaintenanceService::MoveLeader);
    rpcs.AddUnary("Maintenance/Downgrade", &maintenance_, &MaintenanceService::Downgrade);
    rpcs.AddServerStream("Maintenance/Snapshot", &maintenance_, &MaintenanceService::Snapshot);
  }

  void AddCluster() {
    RpcService rpcs = Add("etcdserverpb.Cluster");
    rpcs.AddUnary("Cluster/MemberList", &cluster_, &ClusterService::MemberList);
    rpcs.AddUnary("Cluster/MemberAdd", &cluster_, &ClusterService::MemberAdd);
    rpcs.AddUnary("Cluster/MemberRemove", &cluster_, &ClusterService::MemberRemove);
    rpcs.AddUnary("Cluster/MemberUpdate", &cluster_, &ClusterService::MemberUpdate);
    rpcs.AddUnary("Cluster/MemberPromote", &cluster_, &ClusterService::MemberPromote);
  }

  void AddWatch() {
    Add("etcdserverpb.Watch").AddBidiStream("Watch/Watch", &watch_, &WatchService::Watch);
  }

  void AddLock() {
    RpcService rpcs = Add("v3lockpb.Lock");
    rpcs.AddWaiting("Lock/Lock", &lock_, &LockService::Lock);
    rpcs.AddUnary("Lock/Unlock", &lock_, &LockService::Unlock);
  }

  void AddElection() {
    RpcService rpcs = Add("v3electionpb.Election");
    rpcs.AddWaiting("Election/Campaign", &election_, &ElectionService::Campaign);
    rpcs.AddUnary("Election/Proclaim", &election_, &ElectionService::Proclaim);
    rpcs.AddUnary("Election/Leader", &election_, &ElectionService::Leader);
    rpcs.AddServerStream("Election/Observe", &election_, &ElectionService::Observe);
    rpcs.AddUnary("Election/Resign", &election_, &ElectionService::Resign);
  }

  void AddAuth() {
    RpcService rpcs = Add("etcdserverpb.Auth");
    auth_.Start(rpcs);
  }

  void AddHealth() {
    using grpc::health::v1::HealthCheckRequest;
    using grpc::health::v1::HealthCheckResponse;
    RpcService rpcs = Add("grpc.health.v1.Health");
    rpcs.AddUnary<HealthCheckRequest, HealthCheckResponse>(
        "Health/Check", [this](const Call&, const HealthCheckRequest& request, auto done) {
          health_.Check(request, std::move(done));
        });
    rpcs.AddServerStream<HealthCheckRequest, HealthCheckResponse>(
        "Health/Watch", [this](const Call&, const HealthCheckRequest& request, auto* writer) {
          health_.Watch(request, writer);
        });
  }

  void AddReflection(const std::string& name) {
    Add(name).AddBidiStream<ReflectionService::Request, ReflectionService::Response>(
        "ServerReflection/ServerReflectionInfo",
        [this](const Call&, auto* reader, auto* writer) { reflection_.Info(reader, writer); });
  }

  // On the services loop.
  void Refresh() {
    context_.Refresh();
    memory_guard_.Measure();
    audit_.ReportDropped();
    Compact();
    FollowReplica();
    loop_->PostAfter(kRefreshInterval, [this] { Refresh(); });
  }

  // On the services loop: reacts to changes of the state and of the leader.
  void FollowReplica() {
    context_.space().KeepAlarm();
    if (auto users = parts_.machine->users(); users != users_) {
      users_ = std::move(users);
      hub_.CheckRights();
      if (users_->enabled) auth_.StartKeepingTokens();
    }
    const bool serving = !draining_ && parts_.replica->leader() != 0;
    if (serving != serving_) health_.SetServing(serving);
    serving_ = serving;
    if (context_.LeaderLost()) waiting_.EndWithoutLeader();
  }

  // On the services loop: compacts as --auto-compaction-* demands. If that fails, the next
  // compaction includes it.
  void Compact() {
    using Role = AutoCompactor::Role;
    const Head head = parts_.machine->head();
    const auto revision = compactor_.Next(parts_.runtime->Uptime(),
                                          parts_.replica->leading() ? Role::kLeader : Role::kOther,
                                          head.revision, head.compacted);
    if (!revision) return;
    CompactionRequest request;
    request.set_revision(*revision);
    parts_.replica->Propose(EncodeCommand(kvd::internal::COMPACT, request.SerializeAsString()),
                            RequestTimeout(context_.options()), [](const ProposalResult&) {});
  }

  AdminHandlers WithMemory(AdminHandlers handlers) const {
    handlers.memory = [this] {
      // Runs on a front loop, so it must not touch the disk.
      const ReplicaStatus replica = parts_.replica->Status();
      const DatabaseMemory state = parts_.machine->Memory();
      kvd::v1::Memory memory;
      memory.set_resident(ResidentBytes());
      memory.set_log(replica.log_bytes + replica.log_buffer_bytes);
      memory.set_write_buffers(state.write_buffers);
      memory.set_caches(state.caches);
      memory.set_clients(server_.client_bytes());
      return memory;
    };
    return handlers;
  }

  Gauges ReadGauges() const {
    const Head head = parts_.machine->head();
    return {.replica = parts_.replica->Status(),
            .member_id = parts_.replica->id(),
            .learner = context_.learner(),
            .db_bytes = parts_.machine->data_bytes(),
            .db_file_bytes = parts_.machine->SizeOnDisk(),
            .db_memory = parts_.machine->Memory(),
            .client_bytes = server_.client_bytes(),
            .db_bytes_max = context_.space().limit(),
            .revision = head.revision,
            .compact_revision = head.compacted,
            .watch = hub_.counts()};
  }

  void OpenProbes() {
    Probes::Set set;
    const auto add = [this, &set](ProbeKind kind, std::string name, auto ask) {
      const auto counted = [this, ask = std::move(ask)](Probe::Done done) {
        running_probes_.Begin();
        ask([this, done = std::move(done)](absl::Status status) mutable {
          std::move(done)(std::move(status));
          running_probes_.End();
        });
      };
      set.push_back({kind, {.name = std::move(name), .ask = counted}});
    };
    const auto local_read = [this](Probe::Done done) { ReadLocally(std::move(done)); };
    const auto shared_read = [this](Probe::Done done) { ReadLinearizably(std::move(done)); };
    add(ProbeKind::kLive, "serializable_read", local_read);
    add(ProbeKind::kLive, "raft_loop", [this](Probe::Done done) {
      // Any result, even an error, shows that the loop is alive.
      parts_.replica->Read(kProbeLoopTimeout, [done = std::move(done)](ReadResult) mutable {
        std::move(done)(absl::OkStatus());
      });
    });
    add(ProbeKind::kReady, "serializable_read", local_read);
    add(ProbeKind::kReady, "linearizable_read", shared_read);
    add(ProbeKind::kReady, "non_learner", [this](Probe::Done done) {
      std::move(done)(context_.learner() ? ToStatus(Error::kNotSupportedForLearner)
                                         : absl::OkStatus());
    });
    add(ProbeKind::kReady, "applied", [this](Probe::Done done) {
      const ReplicaStatus status = parts_.replica->Status();
      const Index lag = status.commit - std::min(status.commit, status.applied.index);
      std::move(done)(lag <= kLagMax
                          ? absl::OkStatus()
                          : MakeStatus(absl::StatusCode::kUnavailable,
                                       "{} committed entries are not applied yet, limit {}", lag,
                                       kLagMax));
    });
    add(ProbeKind::kReady, "not_draining", [this](Probe::Done done) {
      std::move(done)(
          draining_ ? MakeStatus(absl::StatusCode::kUnavailable, "the member is shutting down")
                    : absl::OkStatus());
    });
    const auto no_alarm = [this](etcdserverpb::AlarmType type, std::string_view text) {
      return [this, type, text](Probe::Done done) {
        std::move(done)(parts_.machine->maintenance().Raised(type)
                            ? MakeStatus(absl::StatusCode::kUnavailable, "{} {}", text,
                                         etcdserverpb::AlarmType_Name(type))
                            : absl::OkStatus());
      };
    };
    add(ProbeKind::kReady, "data_corruption", no_alarm(CORRUPT, "alarm activated:"));
    for (const ProbeKind kind : {ProbeKind::kHealth, ProbeKind::kHealthSerializable}) {
      add(kind, "NOSPACE", no_alarm(NOSPACE, "ALARM"));
      add(kind, "CORRUPT", no_alarm(CORRUPT, "ALARM"));
    }
    add(ProbeKind::kHealth, "health", [this, shared_read](Probe::Done done) {
      if (parts_.replica->leader() == 0) {
        std::move(done)(MakeStatus(absl::StatusCode::kUnavailable, "RAFT NO LEADER"));
        return;
      }
      shared_read([done = std::move(done)](absl::Status status) mutable {
        std::move(done)(status.ok() ? status
                                    : MakeStatus(status.code(), "RANGE ERROR:{}", Message(status)));
      });
    });
    add(ProbeKind::kHealthSerializable, "health", local_read);
    if (context_.users_required()) {
      add(ProbeKind::kReady, "users",
          [this](Probe::Done done) { std::move(done)(context_.CheckUsersReady()); });
    }
    probes_->Open(std::move(set));
  }

  absl::Status ReadOneKey() const {
    RangeRequest request;
    request.set_key("a");  // Any key; it need not exist.
    request.set_keys_only(true);
    return parts_.machine->Range(request).status();
  }

  void ReadLocally(Probe::Done done) {
    // Not through the ReadScheduler, where it would wait for the reads of all clients.
    point_pool_->Post([this, done = std::move(done)]() mutable { std::move(done)(ReadOneKey()); });
  }

  void ReadLinearizably(Probe::Done done) {
    parts_.replica->Read(kProbeReadTimeout,
                         [this, done = std::move(done)](ReadResult result) mutable {
                           if (result.error != ReplicaError::kNone) {
                             std::move(done)(ToStatus(result.error));
                           } else {
                             ReadLocally(std::move(done));
                           }
                         });
  }

  const Parts parts_;
  const std::shared_ptr<Probes> probes_ = std::make_shared<Probes>();
  const std::unique_ptr<Loop> point_pool_;  // Also reads history for watchers, and serves probes.
  const std::unique_ptr<Loop> long_pool_;
  ReadScheduler reads_;
  ServiceContext context_;
  WatchHub hub_;
  AutoCompactor compactor_;             // Only for the services loop.
  MemoryGuard memory_guard_;            // Likewise.
  std::shared_ptr<const Users> users_;  // Likewise: those that the hub was last told to check.
  auth::Tokens tokens_{context_.options().auth,
                       {.machine = parts_.machine,
                        .cluster_id = parts_.replica->cluster_id(),
                        .member_id = parts_.replica->id(),
                        .jwt = parts_.jwt,
                        .service_accounts = parts_.service_accounts,
                        .sources = parts_.sources}};
  AuditLog audit_{parts_.runtime};
  Authenticator authenticator_{&context_, &tokens_, &audit_};
  AuthService auth_{&context_, &tokens_, &audit_};
  KvService kv_{&context_};
  SmallKvService small_kv_{&context_, &kv_};
  AdminService admin_{WithMemory(parts_.admin)};
  WaitingCalls waiting_;
  LeaseService lease_{&context_, &waiting_, &authenticator_};
  MaintenanceService maintenance_{&context_};
  ClusterService cluster_{&context_};
  WatchService watch_{&context_, &hub_, &waiting_, &authenticator_};
  InnerCalls inner_{&kv_, &lease_};
  LockQueue lock_queue_{&context_, &inner_, &hub_, &waiting_};
  LockService lock_{&context_, &inner_, &lock_queue_};
  ElectionService election_{&context_, &inner_, &hub_, &waiting_, &lock_queue_};
  HealthService health_;
  ReflectionService reflection_;
  RpcMethods methods_;
  std::optional<JsonGateway> json_;
  HttpServer server_;
  Pending running_probes_;
  bool started_ = false;
  std::atomic<bool> draining_ = false;
  bool serving_ = false;  // Only for the services loop.
  const std::shared_ptr<LoopHandle> handle_ = std::make_shared<LoopHandle>();
  std::unique_ptr<Loop> loop_;
};

Services::Services(Options options, Parts parts)
    : running_(std::make_unique<Running>(std::move(options), parts)) {}
Services::~Services() = default;
absl::Status Services::Start() { return running_->Start(); }
void Services::Drain() { running_->Drain(); }
void Services::SetQuota(int64_t bytes) { running_->SetQuota(bytes); }
void Services::Stop(absl::Duration grace) { running_->Stop(grace); }
std::shared_ptr<Probes> Services::probes() const { return running_->probes(); }
int Services::port() const { return running_->port(); }

}  // namespace kv::api
