// Finds endpoints through DNS SRV records, as etcdctl does with --discovery-srv.
#pragma once

#include <string>
#include <vector>

#include "absl/status/statusor.h"

namespace kv::kvctl {

// Makes gRPC try the next name server before a command times out. Call before starting any thread.
void ShortenDnsTimeout();

// The targets of the SRV records `_etcd-client-ssl._tcp.DOMAIN` (as https://…), then those of
// `_etcd-client._tcp.DOMAIN` (as http://…), each sorted by priority. With a service name the
// records are `_etcd-client-NAME._tcp.DOMAIN`. NotFound if there are no records.
absl::StatusOr<std::vector<std::string>> DiscoverEndpoints(const std::string& domain,
                                                           const std::string& service_name);

}  // namespace kv::kvctl
