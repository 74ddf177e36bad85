#include "client/kvctl/remote/admin_port.h"

#include <fmt/format.h>

#include <cstdlib>
#include <optional>
#include <string_view>
#include <utility>

#include "base/http_client.h"
#include "base/url.h"
#include "client/kvctl/cli/session.h"

namespace kv::kvctl {
namespace {

constexpr size_t kPageBytesMax = 16 << 20;
constexpr std::string_view kScheme = "http://";

// Returns the body of a GET of http://HOST:PORT[/PATH], or nullopt. The default path is /metrics.
std::optional<std::string> Fetch(const std::string& url) {
  const bool has_path = url.find('/', kScheme.size()) != std::string::npos;
  auto response = HttpClient({.response_bytes_max = kPageBytesMax})
                      .Send({.url = has_path ? url : url + "/metrics"});
  if (!response.ok() || response->code != 200) return std::nullopt;
  return std::move(response->body);
}

std::optional<double> Metric(std::string_view page, const std::string& name) {
  for (const std::string& line : Split(page, '\n')) {
    if (line.starts_with(name + " ")) return std::strtod(line.c_str() + name.size(), nullptr);
  }
  return std::nullopt;
}

// Whether the URL has the form http://HOST:PORT[/PATH].
bool IsValidUrl(std::string_view url) {
  return url.starts_with(kScheme) && ParseUrl(url.substr(0, url.find('/', kScheme.size()))).ok();
}

}  // namespace

absl::StatusOr<double> ResidentMemory(const std::string& endpoint, const std::string& url,
                                      uint64_t member_id) {
  if (!url.empty() && !IsValidUrl(url)) {
    return InvalidArgument("invalid --metrics-url {}; use http://HOST:PORT/metrics", url);
  }
  const std::string mine = fmt::format("server_id=\"{:x}\"", member_id);
  std::optional<std::string> page;
  if (!url.empty()) {
    page = Fetch(url);
  } else if (const auto own = ParseUrl(endpoint); own.ok() && !own->has_tls()) {
    page = Fetch(fmt::format("{}{}", kScheme, own->HostPort()));
  }
  if (page && (!url.empty() || page->find(mine) != std::string::npos)) {
    if (const auto bytes = Metric(*page, "process_resident_memory_bytes")) return *bytes;
  }
  return absl::UnavailableError(
      "cannot read process_resident_memory_bytes of " + endpoint +
      "; set --metrics-url to the metrics page of this member (see --listen-metrics-urls of kvd)");
}

}  // namespace kv::kvctl
