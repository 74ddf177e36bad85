#include "base/url.h"

#include <arpa/inet.h>
#include <fmt/format.h>

#include <algorithm>

#include "absl/strings/ascii.h"
#include "absl/strings/str_replace.h"
#include "base/status.h"
#include "base/text.h"

namespace kv {
namespace {

constexpr std::string_view kEscapedPercent = "%25";

// Converts the IPv6 address between the brackets to the form that Url::host uses. The % before a
// zone must be escaped as %25 in a URL (RFC 6874); in a plain host:port, escaping is optional.
absl::StatusOr<std::string> ParseIpv6(std::string_view text, bool in_url) {
  const size_t percent = std::min(text.find('%'), text.size());
  std::string address = absl::AsciiStrToLower(std::string(text.substr(0, percent)));
  if (in6_addr parsed{}; inet_pton(AF_INET6, address.c_str(), &parsed) != 1) {
    return absl::InvalidArgumentError("has an invalid IPv6 address");
  }
  std::string_view zone = text.substr(percent);
  if (zone.empty()) return address;
  const bool escaped = zone.starts_with(kEscapedPercent);
  zone.remove_prefix(escaped ? kEscapedPercent.size() : 1);
  const auto is_allowed = [](unsigned char c) {
    return absl::ascii_isalnum(c) || c == '-' || c == '.' || c == '_' || c == '~';
  };
  if ((in_url && !escaped) || zone.empty() || !std::ranges::all_of(zone, is_allowed)) {
    return absl::InvalidArgumentError("has an invalid IPv6 zone (use the form [fe80::1%25eth0])");
  }
  return fmt::format("{}%{}", address, zone);
}

}  // namespace

std::string Url::HostPort() const {
  if (host.find(':') == std::string::npos) return fmt::format("{}:{}", host, port);
  return fmt::format("[{}]:{}", absl::StrReplaceAll(host, {{"%", "%25"}}), port);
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
  // Strip an IPv6 zone, because certificates never contain one.
  if (!is_unix()) return host.substr(0, host.find('%'));
  const absl::StatusOr<Url> named = ParseUrl(host, 0);
  return named.ok() ? named->host : "localhost";
}

bool Url::IsLocal() const {
  in_addr address{};
  if (inet_pton(AF_INET, host.c_str(), &address) == 1 && !is_unix()) {
    return ntohl(address.s_addr) >> 24 == IN_LOOPBACKNET;
  }
  return is_unix() || host == "localhost" || host == "::1" || host.starts_with("::1%");
}

std::vector<std::string> UrlStrings(const std::vector<Url>& urls) {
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
    return absl::InvalidArgumentError("must contain only a host and a port");
  }
  const size_t colon = rest.rfind(':');
  if (colon == std::string_view::npos || rest.ends_with(']')) {
    return absl::InvalidArgumentError("has no port");
  }
  std::string_view host = rest.substr(0, colon);
  const std::string_view port = rest.substr(colon + 1);
  const bool bracketed = host.starts_with('[') && host.ends_with(']');
  if (bracketed) host = host.substr(1, host.size() - 2);
  if (host.empty()) return absl::InvalidArgumentError("has no host");
  // An IPv6 address must be in brackets, and nothing else may be.
  if (bracketed != (host.find(':') != std::string_view::npos)) {
    return absl::InvalidArgumentError("has an IPv6 address without brackets");
  }
  const std::optional<uint16_t> number = ParseNumber<uint16_t>(port);
  if (!number || *number < port_min) {
    return absl::InvalidArgumentError("has a port that is not between 1 and 65535");
  }
  url.port = *number;
  url.host = absl::AsciiStrToLower(std::string(host));
  if (bracketed) {
    ASSIGN_OR_RETURN(url.host, ParseIpv6(host, url.scheme != Url::Scheme::kNone));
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
