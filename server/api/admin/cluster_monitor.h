// The interface through which the services ask about the whole cluster. server/ops/monitor
// implements it.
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

// The services start and stop the monitor together with the client port. The two queries are
// thread-safe, and call `done` exactly once, on any thread.
class ClusterMonitor {
 public:
  virtual ~ClusterMonitor() = default;

  // `services` must stay valid until Stop returns.
  virtual void Start(MonitoredServices services) = 0;
  virtual void Stop() = 0;  // Answers the callers that wait, and all later ones, with an error.
  // Sends the event of this member's shutdown to the others. Call it once, right after Stop. The
  // result becomes ready when all calls have ended. It has no value, so only wait for it.
  virtual std::future<void> AnnounceStop() = 0;

  // Only kWithClients names clients. It is in protobuf, for callers that may observe the load.
  enum class Encoding { kProtobuf, kWithClients, kJson };
  // Yields an encoded kvd.v1.ClusterStatusResponse.
  virtual void ClusterStatus(Encoding encoding, Done<std::string> done) = 0;
  // Yields a kvd.v1.ActivityResponse in protobuf.
  virtual void ClusterActivity(Done<std::string> done) = 0;
};

}  // namespace kv::api
