// Finds the pods of a headless Service through DNS (cluster::PodNameSource). Kubernetes keeps an
// SRV record for each ready pod that the Service selects, and also for unready pods if
// publishNotReadyAddresses is set. See section 2.4.2 of the Kubernetes DNS specification.
#pragma once

#include <string>
#include <utility>
#include <vector>

#include "absl/time/time.h"
#include "base/runtime/runtime.h"
#include "server/member/cluster/platform.h"
#include "server/member/kube/worker.h"

namespace kv::kube {

struct ServiceNamesOptions {
  std::string record;  // _port._tcp.service.namespace.svc; the resolver's search list completes it.
  std::string servers{};  // DNS servers as host:port,…. The default is /etc/resolv.conf.
  // The timeout of a whole Read, which may need one slow query per domain in the search list.
  absl::Duration timeout = absl::Seconds(10);
};

class ServiceNames final : public cluster::PodNameSource {
 public:
  // `worker` must be stopped before this object is destroyed.
  ServiceNames(Runtime* runtime, Worker* worker, ServiceNamesOptions options)
      : runtime_(runtime), worker_(worker), options_(std::move(options)) {}
  void Read(absl::AnyInvocable<void(absl::StatusOr<std::vector<std::string>>) &&> done) override;

 private:
  absl::StatusOr<std::vector<std::string>> ReadNow() const;

  Runtime* const runtime_;
  Worker* const worker_;
  const ServiceNamesOptions options_;
};

}  // namespace kv::kube
