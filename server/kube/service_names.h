// Finds the pods of a headless Service through DNS (cluster::NamesSource). Kubernetes keeps an SRV
// record for each ready pod that the Service selects, and for others if publishNotReadyAddresses is
// set. Source: the DNS specification of kubernetes/dns, 2.4.2.
#pragma once

#include <atomic>
#include <memory>
#include <string>

#include "absl/time/time.h"
#include "server/cluster/platform.h"
#include "server/runtime/runtime.h"

namespace kv::kube {

struct ServiceNamesOptions {
  std::string record;  // _port._tcp.service.namespace.svc; the resolver's search list completes it.
  std::string servers{};                      // host:port,…; empty: those of /etc/resolv.conf.
  absl::Duration timeout = absl::Seconds(3);  // For one Read in total.
};

class ServiceNames final : public cluster::NamesSource {
 public:
  // `runtime` must outlive it. The destructor aborts the current Read, which then returns an error.
  ServiceNames(Runtime* runtime, ServiceNamesOptions options);
  ~ServiceNames() override;
  void Read(absl::AnyInvocable<void(absl::StatusOr<std::vector<std::string>>) &&> done) override;

 private:
  absl::StatusOr<std::vector<std::string>> ReadNow() const;

  const ServiceNamesOptions options_;
  Runtime* const runtime_;
  std::atomic<bool> ending_ = false;
  std::unique_ptr<Loop> loop_;  // Its own, because a Read blocks while it waits for the network.
};

}  // namespace kv::kube
