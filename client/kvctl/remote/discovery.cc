#include "client/kvctl/remote/discovery.h"

// Silence the deprecation of ares_parse_srv_reply, because Debian 12's c-ares has no replacement.
#define CARES_NO_DEPRECATED
#include <ares.h>
#include <fmt/format.h>
#include <netinet/in.h>
#include <resolv.h>

#include <algorithm>
#include <array>
#include <utility>

// <resolv.h> defines DELETE as a macro, which would break mvccpb::Event::DELETE in a unity build.
#undef DELETE

namespace kv::kvctl {
namespace {

using Record = std::pair<uint16_t, std::string>;  // The priority and the endpoint.

// Returns the SRV records of `name`, sorted by priority.
std::vector<Record> Lookup(const std::string& name, std::string_view scheme) {
  std::array<unsigned char, NS_MAXMSG> answer{};
  int size =
      res_query(name.c_str(), ns_c_in, ns_t_srv, answer.data(), static_cast<int>(answer.size()));
  std::vector<Record> records;
  ares_srv_reply* first = nullptr;
  if (size < 0 || ares_parse_srv_reply(answer.data(), size, &first) != ARES_SUCCESS) return records;
  for (const ares_srv_reply* at = first; at != nullptr; at = at->next) {
    records.emplace_back(at->priority, fmt::format("{}://{}:{}", scheme, at->host, at->port));
  }
  ares_free_data(first);
  std::ranges::sort(records);
  return records;
}

}  // namespace

// gRPC resolves names with c-ares. Version 1.18 ignores the resolver option `timeout` and waits 5 s
// for a dead name server, so set `retrans`, which it reads as milliseconds. Newer versions read
// `retrans` as seconds, but let `timeout` override it, so set both.
void ShortenDnsTimeout() {
  if (res_init() != 0) return;
  // Limit the attempts, because all of them time out if the name server drops IPv6 queries. Three
  // attempts take 4 s in total, and four take 8 s. `_res.retrans` is the `timeout` in resolv.conf.
  const int tries = _res.retrans <= 2 ? 3 : 4;
  const std::string options = fmt::format("retrans:400 timeout:{} retry:{}", _res.retrans, tries);
  setenv("RES_OPTIONS", options.c_str(), 0);
}

absl::StatusOr<std::vector<std::string>> DiscoverEndpoints(const std::string& domain,
                                                           const std::string& service_name) {
  std::string suffix = service_name.empty() ? "" : "-" + service_name;
  std::string secure = fmt::format("_etcd-client-ssl{}._tcp.{}", suffix, domain);
  std::string plain = fmt::format("_etcd-client{}._tcp.{}", suffix, domain);
  std::vector<std::string> endpoints;
  for (const auto& [name, scheme] : {std::pair{secure, "https"}, {plain, "http"}}) {
    for (Record& record : Lookup(name, scheme)) endpoints.push_back(std::move(record.second));
  }
  if (endpoints.empty()) {
    return absl::NotFoundError(
        fmt::format("no DNS SRV records found for {} or {}; check the domain in --discovery-srv",
                    secure, plain));
  }
  return endpoints;
}

}  // namespace kv::kvctl
