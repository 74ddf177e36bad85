// Runs a member's services (service_set.h) on the client port, along with their probes and gauges.
//
// A service validates a request (common/validate.h), calls the Replica or the KvStore, and
// responds. Services have no persistent state. Call Start() once the process has become a member,
// and Stop() before the Replica stops, because calls in flight still need it.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "base/runtime/runtime.h"
#include "server/api/admin/activity_recorder.h"
#include "server/api/admin/cluster_monitor.h"
#include "server/api/admin/metrics.h"
#include "server/api/admin/probes.h"
#include "server/api/auth/secrets.h"
#include "server/api/auth/settings.h"
#include "server/api/rpc/span_sink.h"
#include "server/api/services/cluster/admin_service.h"
#include "server/api/services/maintenance/auto_compactor.h"
#include "server/api/services/middleware/audit_log.h"
#include "server/net/http/server.h"
#include "server/replica/replica.h"
#include "storage/disk/disk_space.h"
#include "storage/mvcc/keys.h"
#include "storage/mvcc/quotas.h"
#include "storage/snapshot/snapshot_file.h"

namespace kv {
class KvBackend;
class KvStore;
class LeaseManager;
class View;
}  // namespace kv

namespace kv::auth {
class JwtKeys;
class ServiceAccounts;
}  // namespace kv::auth

namespace kv::api {

enum class SnapshotFormat { kKvd, kEtcd };

// Streams `view` as a snapshot file of etcd. See ExportToEtcd in storage/etcd/export.h.
using EtcdExporter = std::function<absl::StatusOr<std::unique_ptr<SnapshotFileSource>>(
    rocksdb::Env* env, const View& view, const std::string& scratch, const OnProgress& progress)>;

struct Options {
  // The client port's options. Services::Start derives some of them from the fields below.
  HttpOptions http = {};
  bool json_gateway = true;  // --enable-grpc-gateway
  bool console = true;       // --console
  HttpRoutes routes = {};    // Probes, metrics, version and console.
  // Measures the disk of the data directory (space_guard.h). If unset, the disk has no limit.
  std::function<std::optional<DiskSpace>()> measure_disk = {};
  absl::Duration election_timeout = absl::Seconds(1);
  size_t request_bytes_max = 1536 << 10;       // --max-request-bytes
  size_t key_bytes_max = kDefaultKeyBytesMax;  // --max-key-bytes
  size_t txn_ops_max = 128;                    // --max-txn-ops
  int64_t quota_bytes = 0;                     // --quota-backend-bytes; 0 or less means no quota.
  size_t learners_max = 1;                     // --max-learners
  AutoCompaction auto_compaction = {};         // --auto-compaction-*
  bool public_quota_prefixes = false;          // --public-quota-prefixes
  std::vector<Quota> quotas = {};              // --quotas

  absl::Duration watch_progress_interval = absl::Minutes(10);
  // The size limit of one response. It is at most half of http.memory_bytes_max.
  size_t range_bytes_max = size_t{256} << 20;
  // The most memory that a member may use to apply a single deletion of many keys.
  size_t deletion_bytes_max = size_t{1} << 30;
  // The higher limit that applies to deletions by root (admission.h). A member's available memory
  // can lower it.
  uint64_t large_deletion_bytes_max = uint64_t{8} << 30;
  SnapshotFormat snapshot_format = SnapshotFormat::kKvd;  // --snapshot-format
  EtcdExporter export_to_etcd = {};                       // Required for SnapshotFormat::kEtcd.
  bool etcd_probes = false;  // Limits /livez and /readyz to etcd's checks, for etcd tooling.
  auth::Settings auth = {};
  bool certificates_name_users = false;                   // --client-cert-auth
  uint64_t processors = 1;                                // The number of CPUs kvd may use.
  absl::Duration slow_request = absl::Milliseconds(300);  // --warning-unary-request-duration
  absl::Duration slow_tolerance = {};                     // --slow-member-tolerance
  AuditFile audit = {};
};

// The server's timeout for a request: 5 s + 2 * election_timeout, as in etcd.
absl::Duration RequestTimeout(const Options& options);

class Services {
 public:
  // The dependencies. They must outlive the services.
  struct Parts {
    Runtime* runtime = nullptr;
    Replica* replica = nullptr;
    KvStore* store = nullptr;
    KvBackend* backend = nullptr;
    Metrics* metrics = nullptr;
    Probes* probes = nullptr;  // Optional. Start registers the health checks here.
    LeaseManager* leases = nullptr;
    ActivityRecorder* activity = nullptr;
    ClusterMonitor* monitor = nullptr;  // May be null for a ServiceSet without a client port.
    AdminHandlers admin = {};
    // Each of these two token verifiers is set only if Options::auth enables it.
    const auth::JwtKeys* jwt = nullptr;
    auth::ServiceAccounts* service_accounts = nullptr;
    auth::Sources sources = {};
    Network* network = nullptr;  // For the UserReconciler's peer queries.
    SpanSink* spans = nullptr;   // Null if distributed tracing is off.
    // Whether the continuous backup's local journal still holds an entry at or below this index
    // (backup::Journal::Keeps). Optional.
    std::function<bool(Index)> journal_keeps = {};
  };
  Services(const Options& options, const Parts& parts);
  ~Services();  // Calls Stop with no grace period.

  // Opens the client port. Fails if a URL is invalid or cannot be listened on.
  absl::Status Start();

  // Replaces Options::quota_bytes.
  void SetQuota(int64_t bytes);
  void DeclareQuotas(const std::vector<Quota>& quotas);  // Replaces Options::quotas.

  // Reports "not ready" to probes and grpc.health.v1, but keeps serving requests.
  void Drain();

  // Accepts no new requests, lets running ones finish for at most `grace`, and cancels the rest.
  // Blocks until no service is running.
  void Stop(absl::Duration grace);

  int port() const;  // The port of the first URL.

 private:
  class Running;
  std::unique_ptr<Running> running_;
};

}  // namespace kv::api
