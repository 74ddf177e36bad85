// Finds endpoints through DNS SRV records, as etcdctl does with --discovery-srv.
#pragma once

#include <string>
#include <vector>

#include "absl/status/statusor.h"

namespace kv::kvctl {

// Shortens gRPC's DNS timeout, so that it can try a second name server before the command times
// out. Call this before starting any thread.
void ShortenDnsTimeout();

// Returns the targets of the SRV records `_etcd-client-ssl._tcp.DOMAIN` (as https://…), then those
// of `_etcd-client._tcp.DOMAIN` (as http://…), each sorted by priority. A service name adds a
// suffix, as in `_etcd-client-NAME._tcp.DOMAIN`. Fails with NotFound if there are no records.
absl::StatusOr<std::vector<std::string>> DiscoverEndpoints(const std::string& domain,
                                                           const std::string& service_name);

}  // namespace kv::kvctl
