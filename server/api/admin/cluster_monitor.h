// The interface through which the services query cluster-wide status and activity. It is
// implemented in server/ops/monitor.
#pragma once

#include <functional>
#include <future>
#include <string>

#include "proto/kvd/v1/admin.pb.h"
#include "server/api/admin/metrics.h"
#include "server/api/rpc/call.h"
#include "server/kv/watch/watch_hub.h"

namespace kv::api {

// The parts of a member's status that only its services know.
struct MonitoredServices {
  WatchHub* hub = nullptr;
  // Adds limits, disk, memory, certificates and warnings to this member's status.
  std::function<void(kvd::v1::MemberStatus&)> describe;
  std::function<QuotaReport()> quotas;
};

// The services start and stop the monitor together with the client port. ClusterStatus and
// ClusterActivity are thread-safe, and call `done` exactly once, on any thread.
class ClusterMonitor {
 public:
  virtual ~ClusterMonitor() = default;

  // `services` must stay valid until Stop returns.
  virtual void Start(MonitoredServices services) = 0;
  virtual void Stop() = 0;  // Fails all pending and future queries.
  // Notifies the other members of this member's shutdown. Call it once, right after Stop. The
  // future becomes ready when all notifications have finished. Call wait() on it, not get(), which
  // would throw because the promise is destroyed without a value.
  virtual std::future<void> AnnounceStop() = 0;

  // kWithClients is like kProtobuf but also identifies clients, so only root and users with the
  // kvd:observer role may receive it. kJson is for anonymous callers, so it omits settings and
  // the backup URL if the cluster authenticates clients.
  enum class Encoding { kProtobuf, kWithClients, kJson };
  // Yields an encoded kvd.v1.ClusterStatusResponse.
  virtual void ClusterStatus(Encoding encoding, Done<std::string> done) = 0;
  // Yields a kvd.v1.ActivityResponse in protobuf.
  virtual void ClusterActivity(Done<std::string> done) = 0;
};

}  // namespace kv::api
