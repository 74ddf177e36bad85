// Chooses the addresses that a member listens on with --join, if the listen flags are not set.
#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <utility>

#include "base/status.h"
#include "server/app/config/flags.h"
#include "server/app/config/values.h"

namespace kv {
namespace {

bool IsLoopbackHost(const std::string& host) { return Url{.host = host}.IsLocal(); }

// Returns the addresses of `host` that belong to this machine.
std::vector<std::string> OwnAddressesOf(const ConfigSources& sources, const std::string& host) {
  std::vector<std::string> addresses = sources.resolve(host);
  std::erase_if(addresses, [&sources](const std::string& ip) {
    return !IsLoopbackHost(ip) && !sources.is_own_address(ip);
  });
  return addresses;
}

// Returns the hosts that may connect from another machine, judging by the list of members.
std::vector<std::string> RemotePeers(const ConfigSources& sources, const Config& config) {
  std::vector<std::string> remote;
  for (const ListedMember& listed : config.discovery.join) {
    const std::string& host = listed.peer_urls.front().host;
    if (OwnAddressesOf(sources, host).empty()) remote.push_back(host);
  }
  return remote;
}

// Returns the addresses at which other members reach `host`, which is this member's own. Errors end
// with `advice`.
absl::StatusOr<std::vector<std::string>> ListedAddresses(const ConfigSources& sources,
                                                         const Config& config,
                                                         const std::string& host,
                                                         std::string_view advice) {
  std::vector<std::string> own = OwnAddressesOf(sources, host);
  if (own.empty() && sources.resolve(host).empty()) {
    return Unavailable("cannot resolve {}, the host name of this member; {}", host, advice);
  }
  if (own.empty()) {
    // At boot, DHCP or a VPN may not have assigned the address yet.
    return Unavailable("this member's address is {}, but no interface of this machine has it; {}",
                       host, advice);
  }
  if (!std::ranges::all_of(own, IsLoopbackHost)) return own;
  const std::vector<std::string> remote = RemotePeers(sources, config);
  if (remote.empty()) return own;
  return InvalidArgument(
      "this member's address is {}, which is the loopback address {} on this machine (see "
      "/etc/hosts), so {} could not connect to it; {}",
      host, own.front(), remote.front(), advice);
}

// Adds the addresses of --advertise-client-urls. A URL that names another machine is taken for a
// proxy or NAT, which can't forward to a port that is only open on loopback.
absl::Status AddAdvertisedAddresses(const ConfigSources& sources, const Config& config,
                                    std::vector<std::string>& addresses) {
  for (const Url& url : config.advertise_client_urls) {
    if (url.IsLocal()) continue;
    const std::vector<std::string> own = OwnAddressesOf(sources, url.host);
    if (own.empty() && std::ranges::all_of(addresses, IsLoopbackHost)) {
      return InvalidArgument(
          "--advertise-client-urls={} is not an address of this machine; set --listen-client-urls "
          "to the address that it leads to",
          url.Text());
    }
    addresses.insert(addresses.end(), own.begin(), own.end());
  }
  return absl::OkStatus();
}

// Returns `like` with each of `addresses` as its host, and then with "localhost".
std::vector<Url> WithLoopback(const std::vector<std::string>& addresses, const Url& like) {
  std::vector<Url> urls;
  for (const std::string& ip : addresses) {
    const Url url{ip, like.port, like.scheme};
    const bool is_localhost = ip == "127.0.0.1" || ip == "::1";
    if (!is_localhost && std::ranges::count(urls, url) == 0) urls.push_back(url);
  }
  urls.push_back({"localhost", like.port, like.scheme});
  return urls;
}

std::string HowToListen(bool clients, const Url& client, bool peers, const Url& peer) {
  std::vector<std::string> flags;
  if (clients) flags.push_back("--listen-client-urls=" + client.Text());
  if (peers) flags.push_back("--listen-peer-urls=" + peer.Text());
  return fmt::format(
      "correct the address, or choose where to listen. Without TLS or a peer secret, kvd listens "
      "on "
      "all interfaces only if you set {}",
      fmt::join(flags, " "));
}

}  // namespace

absl::Status FillJoinListenUrls(const ConfigSources& sources, Config& config) {
  const Url& own = config.initial_advertise_peer_urls.front();
  const Url any_client{kAllAddresses, kDefaultClientPort, DefaultScheme(config.client_tls)};
  const Url any_peer{kAllAddresses, own.port, own.scheme};
  std::vector<Url>& clients = config.listen_client_urls;
  std::vector<Url>& peers = config.listen_peer_urls;

  if (own.IsLocal() && ListsOnlyLoopback(config.discovery)) {
    if (peers.empty()) peers = {own};
    if (clients.empty() && std::ranges::all_of(config.advertise_client_urls, &Url::IsLocal)) {
      clients = {{own.host, any_client.port, any_client.scheme}};
    }
  }
  const bool has_peer_tls = config.HasPeerSecret() || config.peer_tls.has_certificate();
  if (peers.empty() && has_peer_tls) peers = {any_peer};
  if (clients.empty() && (has_peer_tls || config.client_tls.has_certificate())) {
    clients = {any_client};
  }
  if (!clients.empty() && !peers.empty()) return absl::OkStatus();

  ASSIGN_OR_RETURN(
      std::vector<std::string> addresses,
      ListedAddresses(sources, config, own.host,
                      HowToListen(clients.empty(), any_client, peers.empty(), any_peer)));
  if (peers.empty()) peers = WithLoopback(addresses, any_peer);
  if (!clients.empty()) return absl::OkStatus();
  RETURN_IF_ERROR(AddAdvertisedAddresses(sources, config, addresses));
  clients = WithLoopback(addresses, any_client);
  if (config.advertise_client_urls.empty()) {
    config.advertise_client_urls = {{own.host, any_client.port, any_client.scheme}};
  }
  return absl::OkStatus();
}

}  // namespace kv
