#include "base/url.h"

#include <arpa/inet.h>
#include <fmt/format.h>

#include <array>

#include "absl/strings/ascii.h"
#include "base/text.h"

namespace kv {

std::string Url::HostPort() const {
  return host.find(':') == std::string::npos ? fmt::format("{}:{}", host, port)
                                             : fmt::format("[{}]:{}", host, port);
}

std::string Url::Text() const {
  if (is_unix()) return (has_tls() ? "unixs://" : "unix://") + host;
  return (has_tls() ? "https://" : "http://") + HostPort();
}

Url Url::WithTls(bool tls) const {
  if (is_unix()) return {host, port, tls ? Scheme::kUnixs : Scheme::kUnix};
  return {host, port, tls ? Scheme::kHttps : Scheme::kHttp};
}

std::string Url::TlsName() const {
  if (!is_unix()) return host;
  const absl::StatusOr<Url> named = ParseUrl(host, 0);
  return named.ok() ? named->host : "localhost";
}

bool Url::IsLocal() const {
  in_addr address{};
  if (inet_pton(AF_INET, host.c_str(), &address) == 1 && !is_unix()) {
    return ntohl(address.s_addr) >> 24 == IN_LOOPBACKNET;
  }
  return is_unix() || host == "localhost" || host == "::1";
}

std::vector<std::string> Texts(const std::vector<Url>& urls) {
  std::vector<std::string> texts;
  for (const Url& url : urls) texts.push_back(url.Text());
  return texts;
}

absl::StatusOr<Url> ParseUrl(std::string_view text, uint16_t port_min) {
  Url url;
  std::string_view rest = text;
  if (rest.starts_with("http://")) {
    rest.remove_prefix(7);
  } else if (rest.starts_with("https://")) {
    rest.remove_prefix(8);
    url.scheme = Url::Scheme::kHttps;
  } else if (rest.find("://") != std::string_view::npos) {
    return absl::InvalidArgumentError("has an unknown scheme");
  } else {
    url.scheme = Url::Scheme::kNone;
  }
  if (rest.ends_with('/')) rest.remove_suffix(1);
  if (rest.find_first_of("/?#@ ") != std::string_view::npos) {
    return absl::InvalidArgumentError("has more than a host and a port");
  }
  const size_t colon = rest.rfind(':');
  if (colon == std::string_view::npos || rest.ends_with(']'))
    return absl::InvalidArgumentError("has no port");
  std::string_view host = rest.substr(0, colon);
  const std::string_view port = rest.substr(colon + 1);
  const bool bracketed = host.starts_with('[') && host.ends_with(']');
  if (bracketed) host = host.substr(1, host.size() - 2);
  if (host.empty()) return absl::InvalidArgumentError("has no host");
  if (bracketed != (host.find(':') != std::string_view::npos)) {
    return absl::InvalidArgumentError("has an IPv6 address without brackets");
  }
  const std::optional<uint16_t> number = ParseNumber<uint16_t>(port);
  if (!number || *number < port_min) {
    return absl::InvalidArgumentError("has a port that is not between 1 and 65535");
  }
  url.port = *number;
  url.host = absl::AsciiStrToLower(std::string(host));
  std::array<unsigned char, sizeof(in6_addr)> address{};
  if (bracketed && inet_pton(AF_INET6, url.host.c_str(), address.data()) != 1) {
    return absl::InvalidArgumentError("has no valid IPv6 address in its brackets");
  }
  return url;
}

absl::StatusOr<Url> ParseUrlOrSocket(std::string_view text, uint16_t port_min) {
  const bool tls = text.starts_with("unixs:");
  if (!tls && !text.starts_with("unix:")) return ParseUrl(text, port_min);
  text.remove_prefix(text.find(':') + 1);
  if (text.starts_with("//")) text.remove_prefix(2);
  if (text.empty()) return absl::InvalidArgumentError("has no path");
  return Url{std::string(text), 0, tls ? Url::Scheme::kUnixs : Url::Scheme::kUnix};
}

}  // namespace kv
