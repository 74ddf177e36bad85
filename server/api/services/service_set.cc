#include "server/api/services/service_set.h"

#include <google/protobuf/descriptor.h>

#include <algorithm>
#include <utility>

#include "proto/grpc/reflection_v1alpha.pb.h"
#include "server/api/services/middleware/client_errors.h"
#include "server/api/services/middleware/new_voter.h"

namespace kv::api {
namespace {

// How often the cached disk usage, database size and membership are updated.
constexpr absl::Duration kRefreshInterval = absl::Seconds(1);

// How far a slow member may fall behind before it ends its watches.
absl::Duration WatchLagMax(const Options& options) {
  return std::max({absl::Seconds(3), 3 * options.election_timeout, options.slow_tolerance});
}

ReadScheduler::Limits ReadLimits(const Options& options) {
  return ReadScheduler::Limits::For(options.processors, options.http.memory_bytes_max);
}

const google::protobuf::ServiceDescriptor* FindService(const std::string& name) {
  // Nothing else refers to this .proto file, so the linker would drop its descriptors.
  static_cast<void>(grpc::reflection::v1alpha::Anchor::descriptor());
  return google::protobuf::DescriptorPool::generated_pool()->FindServiceByName(name);
}

}  // namespace

ServiceSet::ServiceSet(const Options& options, const Services::Parts& parts,
                       Environment environment)
    : options_(options),
      parts_(parts),
      environment_(std::move(environment)),
      point_pool_(
          parts.runtime->NewWorkQueue("point-read", ReadLimits(options).point_pool_threads())),
      long_pool_(parts.runtime->NewWorkQueue("read", ReadLimits(options).long_pool_threads())),
      reads_({.runtime = parts.runtime,
              .point_pool = point_pool_.get(),
              .long_pool = long_pool_.get(),
              .limits = ReadLimits(options)}),
      stale_watches_(*parts.runtime, *parts.replica, waiting_, WatchLagMax(options)),
      context_(options_, *parts.runtime, *parts.replica, *parts.store, *point_pool_),
      hub_(parts.runtime, parts.store, point_pool_.get(), environment_.watch),
      compactor_(options.auto_compaction),
      loop_(parts.runtime->NewSequence("services")) {}

RpcMethods ServiceSet::TakeMethods() {
  AddStoreServices();
  AddOperatorServices();
  for (auto& [path, method] : methods_) method = RetryAfterPromotion(&context_, std::move(method));
  return std::move(methods_);
}

void ServiceSet::Start() {
  handle_->Open(loop_.get());
  loop_->Post([this] { Refresh(); });
  stale_watches_.Start();
  parts_.replica->NotifyWhenActive(OnLoop(handle_, [this] { SyncWithReplica(); }));
}

void ServiceSet::Drain() {
  draining_ = true;
  handle_->Post([this] { SyncWithReplica(); });
}

void ServiceSet::BeginStop() {
  draining_ = true;
  context_.BeginStop();
  handle_->Close();
  loop_->Stop();  // The loop calls `health_`, so it must stop first.
  health_.Stop();
  maintenance_.Stop();
  eraser_.Stop();
  quota_reconciler_.Stop();
  stale_watches_.Stop();
  waiting_.Stop();
}

void ServiceSet::Stop() {
  auth_.Stop();
  hub_.Stop();
  reads_.Stop();
  point_pool_->Stop();
  long_pool_->Stop();
}

RpcService ServiceSet::Add(const std::string& name) {
  return Add(name, std::bind_front(&Authenticator::Guard, &authenticator_));
}

RpcService ServiceSet::Add(const std::string& name, AccessGuard guard) {
  health_.AddService(name);
  reflection_.AddService(name);
  auto with_errors = [this, guard = std::move(guard)](const Method& rule, RpcMetrics* metrics,
                                                      RpcMethod method) {
    method.translate =
        ClientErrors{.effect = rule.effect(), .options = &options_, .store = parts_.store};
    return guard(rule, metrics, std::move(method));
  };
  return RpcService(FindService(name), parts_.runtime, parts_.metrics, &methods_,
                    std::move(with_errors), &tracer_);
}

void ServiceSet::AddStoreServices() {
  RpcService kv = Add("etcdserverpb.KV");
  kv.AddUnary("KV/Range", &kv_, &KvService::Range);
  kv.AddUnary("KV/Put", &kv_, &KvService::Put);
  kv.AddUnary("KV/DeleteRange", &kv_, &KvService::DeleteRange);
  kv.AddUnary("KV/Txn", &kv_, &KvService::Txn);
  kv.AddUnary("KV/Compact", &kv_, &KvService::Compact);
  kv.AddServerStream("KV/RangeStream", &kv_, &KvService::RangeStream);

  RpcService native =
      Add("kvd.v1.KV", [this](const Method& rule, RpcMetrics* metrics, RpcMethod method) {
        return native_kv_.WithNativeErrors(rule,
                                           authenticator_.Guard(rule, metrics, std::move(method)));
      });
  native_kv_.AddTo(native);

  RpcService lease = Add("etcdserverpb.Lease");
  lease.AddUnary("Lease/LeaseGrant", &lease_, &LeaseService::Grant);
  lease.AddUnary("Lease/LeaseRevoke", &lease_, &LeaseService::Revoke);
  lease.AddBidiStream("Lease/LeaseKeepAlive", &lease_, &LeaseService::KeepAlive);
  lease.AddUnary("Lease/LeaseTimeToLive", &lease_, &LeaseService::TimeToLive);
  lease.AddUnary("Lease/LeaseLeases", &lease_, &LeaseService::Leases);

  Add("etcdserverpb.Watch").AddBidiStream("Watch/Watch", &watch_, &WatchService::Watch);

  RpcService lock = Add("v3lockpb.Lock");
  lock.AddWaiting("Lock/Lock", &lock_, &LockService::Lock);
  lock.AddUnary("Lock/Unlock", &lock_, &LockService::Unlock);

  RpcService election = Add("v3electionpb.Election");
  election.AddWaiting("Election/Campaign", &election_, &ElectionService::Campaign);
  election.AddUnary("Election/Proclaim", &election_, &ElectionService::Proclaim);
  election.AddUnary("Election/Leader", &election_, &ElectionService::Leader);
  election.AddServerStream("Election/Observe", &election_, &ElectionService::Observe);
  election.AddUnary("Election/Resign", &election_, &ElectionService::Resign);
}

void ServiceSet::AddOperatorServices() {
  RpcService admin = Add("kvd.v1.Admin");
  admin_.AddTo(admin);
  admin.AddServerStream("Admin/Erase", &eraser_, &Eraser::Erase);

  RpcService browse = Add("kvd.v1.Browse");
  browse_.AddTo(browse);

  RpcService quotas = Add("kvd.v1.Quotas");
  quotas.AddUnary("Quotas/Set", &quotas_, &QuotaService::Set);
  quotas.AddUnary("Quotas/Remove", &quotas_, &QuotaService::Remove);
  quotas.AddUnary("Quotas/List", &quotas_, &QuotaService::List);

  RpcService users = Add("etcdserverpb.Auth");
  auth_.Start(users);

  RpcService maintenance = Add("etcdserverpb.Maintenance");
  maintenance.AddUnary("Maintenance/Status", &maintenance_, &MaintenanceService::Status);
  maintenance.AddUnary("Maintenance/Alarm", &maintenance_, &MaintenanceService::Alarm);
  maintenance.AddUnary("Maintenance/HashKV", &maintenance_, &MaintenanceService::HashKv);
  maintenance.AddUnary("Maintenance/Hash", &maintenance_, &MaintenanceService::Hash);
  maintenance.AddUnary("Maintenance/Defragment", &maintenance_, &MaintenanceService::Defragment);
  maintenance.AddUnary("Maintenance/MoveLeader", &maintenance_, &MaintenanceService::MoveLeader);
  maintenance.AddUnary("Maintenance/Downgrade", &maintenance_, &MaintenanceService::Downgrade);
  maintenance.AddServerStream("Maintenance/Snapshot", &maintenance_, &MaintenanceService::Snapshot);

  RpcService cluster = Add("etcdserverpb.Cluster");
  cluster.AddUnary("Cluster/MemberList", &cluster_, &ClusterService::MemberList);
  cluster.AddUnary("Cluster/MemberAdd", &cluster_, &ClusterService::MemberAdd);
  cluster.AddUnary("Cluster/MemberRemove", &cluster_, &ClusterService::MemberRemove);
  cluster.AddUnary("Cluster/MemberUpdate", &cluster_, &ClusterService::MemberUpdate);
  cluster.AddUnary("Cluster/MemberPromote", &cluster_, &ClusterService::MemberPromote);

  RpcService health = Add("grpc.health.v1.Health");
  health.AddUnary("Health/Check", &health_, &HealthService::Check);
  health.AddServerStream("Health/Watch", &health_, &HealthService::Watch);

  for (const char* name :
       {"grpc.reflection.v1.ServerReflection", "grpc.reflection.v1alpha.ServerReflection"}) {
    Add(name).AddBidiStream("ServerReflection/ServerReflectionInfo", &reflection_,
                            &ReflectionService::Info);
  }
}

void ServiceSet::Refresh() {
  context_.Refresh();
  activity_.Tick(parts_.runtime->Uptime());
  space_.Measure();
  environment_.each_second();
  audit_.ReportDropped();
  Compact();
  quota_reconciler_.Tick();
  SyncWithReplica();
  loop_->PostAfter(kRefreshInterval, [this] { Refresh(); });
}

// Updates the disk limit, NOSPACE alarm, watch permissions and gRPC health. If this member has lost
// its leader, also ends the waiting calls that require a leader. Runs on the services loop.
void ServiceSet::SyncWithReplica() {
  space_.NoticeStops();
  space_.UpdateAlarm();
  if (auto users = parts_.store->users(); users != users_) {
    users_ = std::move(users);
    hub_.CheckPermissions();
    if (users_->enabled) auth_.StartTokenMaintenance();
  }
  const bool serving =
      !draining_ && parts_.replica->leader() != 0 && context_.CheckStateUsable().ok();
  if (serving != serving_) health_.SetServing(serving);
  serving_ = serving;
  if (context_.LeaderLost()) waiting_.EndWithoutLeader();
}

// Runs auto-compaction. A failure is not retried, because the next compaction covers it.
void ServiceSet::Compact() {
  using Role = AutoCompactor::Role;
  const AppliedState state = parts_.store->applied_state();
  const auto revision = compactor_.Next(parts_.runtime->Uptime(),
                                        parts_.replica->leading() ? Role::kLeader : Role::kOther,
                                        state.revision, state.compacted);
  if (!revision) return;
  etcdserverpb::CompactionRequest request;
  request.set_revision(*revision);
  parts_.replica->Propose(EncodeCommand(kvd::internal::COMPACT, request.SerializeAsString()),
                          RequestTimeout(options_), [](const ProposalResult&) {});
}

}  // namespace kv::api
