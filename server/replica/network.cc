#include "server/replica/network.h"

#include <fmt/format.h>

#include <algorithm>

#include "base/url.h"

namespace kv {

std::vector<std::string> PeerAddress::AllUrls() const {
  std::vector<std::string> all = urls;
  all.insert(all.end(), handshake_urls.begin(), handshake_urls.end());
  return all;
}

bool PeerAddress::IsTrustedAt(const std::string& url) const {
  return urls.empty() || std::ranges::find(urls, url) != urls.end();
}

bool HasAddress(const std::vector<std::string>& urls, const std::string& url) {
  const auto without_tls = [](const std::string& text) {
    const absl::StatusOr<Url> parsed = ParseUrlOrSocket(text, /*port_min=*/0);
    return parsed.ok() ? parsed->WithTls(false).Text() : text;
  };
  return std::ranges::find(urls, without_tls(url), without_tls) != urls.end();
}

std::string StaleEvidence(const PeerObservation& known, Index last_index, uint64_t boot_epoch) {
  if (last_index < known.acknowledged) {
    return fmt::format(
        "its log ends at entry {}, but member {:x} knows that it acknowledged entry {}", last_index,
        known.by, known.acknowledged);
  }
  if (boot_epoch < known.newest_boot_epoch) {
    return fmt::format("its start count is {}, but member {:x} has seen start count {}", boot_epoch,
                       known.by, known.newest_boot_epoch);
  }
  return {};
}

}  // namespace kv
