// Owns a member's services, their shared dependencies and their RPC method table. It does no
// networking itself: Services (services.h) or the simulator dispatches calls to the methods.
#pragma once

#include <atomic>
#include <functional>
#include <memory>
#include <string>

#include "base/runtime/loop_handle.h"
#include "server/api/limits/quota_reconciler.h"
#include "server/api/services/auth/auth_service.h"
#include "server/api/services/cluster/cluster_service.h"
#include "server/api/services/grpc/health_service.h"
#include "server/api/services/grpc/reflection_service.h"
#include "server/api/services/kv/browse_service.h"
#include "server/api/services/kv/quota_service.h"
#include "server/api/services/lock/election_service.h"
#include "server/api/services/lock/lock_service.h"
#include "server/api/services/maintenance/eraser.h"
#include "server/api/services/maintenance/maintenance_service.h"
#include "server/api/services/middleware/authenticator.h"
#include "server/api/services/middleware/rpc_service.h"
#include "server/api/services/native/native_kv_service.h"
#include "server/api/services/watch/stale_watch_guard.h"
#include "server/api/services/watch/watch_service.h"

namespace kv::api {

class ServiceSet {
 public:
  struct Environment {
    std::function<void()> each_second = [] {};  // Runs on the services loop.
    WatchHubOptions watch = {};
  };
  ServiceSet(const Options& options, const Services::Parts& parts, Environment environment);

  RpcMethods TakeMethods();  // Call it once. The set must outlive every call.
  void Start();              // Starts the periodic work.
  void Drain();              // Reports NOT_SERVING to health checks, but keeps serving.
  void BeginStop();          // Ends the periodic work, and the calls that have no time limit.
  void Stop();               // Call it after BeginStop, when the last call has ended.

  ServiceContext& context() { return context_; }
  SpaceGuard& space() { return space_; }
  QuotaReporter& quota_reporter() { return quota_reporter_; }
  QuotaReconciler& quota_reconciler() { return quota_reconciler_; }
  WatchHub& hub() { return hub_; }
  const AuditLog& audit() const { return audit_; }
  const AuthService& auth_service() const { return auth_; }
  const MaintenanceService& maintenance() const { return maintenance_; }
  bool draining() const { return draining_; }

 private:
  RpcService Add(const std::string& name);
  RpcService Add(const std::string& name, AccessGuard guard);
  void AddStoreServices();
  void AddOperatorServices();
  void Refresh();
  void SyncWithReplica();
  void Compact();

  const Options options_;
  const Services::Parts parts_;
  const Environment environment_;
  // The pool for single-key reads. It also reads history for watchers, and serves health probes.
  const std::unique_ptr<Executor> point_pool_;
  const std::unique_ptr<Executor> long_pool_;
  ReadScheduler reads_;
  SpaceGuard space_{
      {parts_.runtime, parts_.replica, parts_.store, parts_.backend, options_.measure_disk},
      options_.quota_bytes};
  QuotaReporter quota_reporter_{parts_.store};
  QuotaReconciler quota_reconciler_{{parts_.runtime, parts_.replica, parts_.store},
                                    options_.quotas};
  ActivityRecorder& activity_ = *parts_.activity;
  WaitingCalls waiting_;
  StaleWatchGuard stale_watches_;
  ServiceContext context_;
  const CommonParts common_{options_, context_, *parts_.runtime, *parts_.replica, *parts_.store};
  WatchHub hub_;
  AutoCompactor compactor_;             // Only the services loop uses it.
  std::shared_ptr<const Users> users_;  // The users that SyncWithReplica saw last.
  auth::TokenProvider tokens_{options_.auth,
                              {.store = parts_.store,
                               .cluster_id = parts_.replica->cluster_id(),
                               .member_id = parts_.replica->id(),
                               .jwt = parts_.jwt,
                               .service_accounts = parts_.service_accounts,
                               .sources = parts_.sources,
                               .cluster_time = [this] { return parts_.replica->ClusterTime(); }}};
  AuditLog audit_{parts_.runtime, options_.audit};
  RequestTracer tracer_{
      {parts_.runtime, parts_.metrics, &audit_, &activity_, parts_.sources.now, parts_.spans},
      options_.slow_request};
  Authenticator authenticator_{{common_, parts_.sources, tokens_, audit_}};
  AuthService auth_{{common_, parts_.sources, tokens_, audit_, parts_.network,
                     parts_.admin.why_joins_bypass_auth}};
  KvService kv_{{common_, *parts_.backend, *parts_.metrics, reads_, space_, quota_reporter_,
                 waiting_, parts_.monitor}};
  QuotaService quotas_{{common_, reads_, quota_reporter_}};
  BrowseService browse_{{common_, *parts_.leases, reads_}};
  AdminService admin_{parts_.admin, parts_.monitor, &context_};
  LeaseService lease_{
      {common_, *parts_.leases, reads_, space_, activity_, waiting_, authenticator_}};
  MaintenanceService maintenance_{{common_, *parts_.backend, reads_, space_}};
  Eraser eraser_{{common_, *parts_.backend, parts_.journal_keeps}};
  ClusterService cluster_{common_};
  WatchService watch_{{common_, activity_, waiting_, hub_, authenticator_, audit_}};
  InProcessClient inner_{&kv_, &lease_};
  const LockParts lock_parts_{common_, waiting_, inner_, hub_};
  NativeKvService native_kv_{{common_, kv_, lease_, watch_, auth_, lock_parts_}};
  LockService lock_{lock_parts_};
  ElectionService election_{lock_parts_};
  HealthService health_;
  ReflectionService reflection_;
  RpcMethods methods_;
  std::atomic<bool> draining_ = false;
  bool serving_ = false;  // Only the services loop uses it.
  const std::shared_ptr<LoopHandle> handle_ = std::make_shared<LoopHandle>();
  const std::unique_ptr<Loop> loop_;
};

}  // namespace kv::api
