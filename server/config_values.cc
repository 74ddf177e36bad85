#include "server/config_values.h"

#include <arpa/inet.h>

#include <algorithm>
#include <array>
#include <utility>

#include "storage/status.h"

namespace kv {
namespace {

constexpr size_t kNameBytesMax = 128;

bool IsIp(const std::string& host) {
  std::array<unsigned char, sizeof(in6_addr)> address{};
  return inet_pton(AF_INET, host.c_str(), address.data()) == 1 ||
         inet_pton(AF_INET6, host.c_str(), address.data()) == 1;
}

}  // namespace

absl::Status Wrong(std::string_view rule) {
  return MakeStatus(absl::StatusCode::kInvalidArgument, "{}", rule);
}

absl::Status ReadMilliseconds(std::string_view text, int64_t high, absl::Duration& target) {
  int64_t milliseconds = 0;
  RETURN_IF_ERROR(ReadNumber<int64_t>(text, 1, high, "milliseconds", milliseconds));
  target = absl::Milliseconds(milliseconds);
  return absl::OkStatus();
}

absl::Status ReadDuration(std::string_view text, absl::Duration low, absl::Duration& target) {
  absl::Duration duration;
  if (!absl::ParseDuration(absl::string_view(text.data(), text.size()), &duration) ||
      duration < low || duration > absl::Hours(24 * 365)) {
    return Wrong(fmt::format("must be a duration such as 5s or 2h, from {} to one year",
                             absl::FormatDuration(low)));
  }
  target = duration;
  return absl::OkStatus();
}

std::vector<std::string> Split(std::string_view text, char separator) {
  std::vector<std::string> parts;
  while (true) {
    const size_t at = text.find(separator);
    parts.emplace_back(text.substr(0, at));
    if (at == std::string_view::npos) return parts;
    text.remove_prefix(at + 1);
  }
}

std::string_view Trim(std::string_view text) {
  const size_t first = text.find_first_not_of(" \n");
  if (first == std::string_view::npos) return "";
  return text.substr(first, text.find_last_not_of(" \n") - first + 1);
}

bool IsWildcard(const Url& url) { return url.host == "0.0.0.0" || url.host == "::"; }

Url::Scheme DefaultScheme(const tls::Settings& port) {
  return port.has_certificate() ? Url::Scheme::kHttps : Url::Scheme::kHttp;
}

std::string NotReachable(const Url& url) {
  return fmt::format("others cannot connect to {}; give the IP address or host name of the machine",
                     url.Text());
}

absl::Status ReadUrls(std::string_view text, std::vector<Url>& target, UrlUse use) {
  std::vector<Url> urls;
  for (const std::string& part : Split(text, ',')) {
    ASSIGN_OR_RETURN(Url url, ReadUrl(Trim(part), use));
    if (std::ranges::find(urls, url) != urls.end()) {
      return Wrong(fmt::format("{} is listed twice", url.Text()));
    }
    urls.push_back(std::move(url));
  }
  target = std::move(urls);
  return absl::OkStatus();
}

absl::Status ReadListenUrls(std::string_view text, std::vector<Url>& target, UrlUse use) {
  std::vector<Url> urls;
  RETURN_IF_ERROR(ReadUrls(text, urls, use));
  for (const Url& url : urls) {
    if (url.scheme != Url::Scheme::kUnix && url.host != "localhost" && !IsIp(url.host)) {
      return Wrong(
          fmt::format("\"{}\" must be localhost or an IP address of this machine, for example "
                      "http://127.0.0.1:{} or http://0.0.0.0:{}",
                      url.host, url.port, url.port));
    }
  }
  target = std::move(urls);
  return absl::OkStatus();
}

absl::Status ReadAdvertisedUrls(std::string_view text, std::vector<Url>& target) {
  std::vector<Url> urls;
  RETURN_IF_ERROR(ReadUrls(text, urls));
  for (const Url& url : urls) {
    if (IsWildcard(url)) return Wrong(NotReachable(url));
  }
  target = std::move(urls);
  return absl::OkStatus();
}

absl::Status CheckName(std::string_view name) {
  const bool good =
      !name.empty() && name.size() <= kNameBytesMax && std::ranges::all_of(name, [](char c) {
        return c > ' ' && c < 0x7f && std::string_view("=,/\\\"").find(c) == std::string_view::npos;
      });
  if (good) return absl::OkStatus();
  return Wrong(fmt::format(
      "must have 1 to {} printable ASCII characters except space, comma, =, /, \\ and \"",
      kNameBytesMax));
}

absl::Status ReadFraction(std::string_view text, uint64_t& percent) {
  const bool shaped = text.starts_with("0.") && text.size() >= 3 && text.size() <= 4;
  uint64_t digits = 0;
  const bool read = shaped && ReadNumber<uint64_t>(text.substr(2), 0, 99, "", digits).ok();
  if (text.size() == 3) digits *= 10;
  if (!read || digits < 5 || digits > 90) {
    return Wrong("must be a number from 0.05 to 0.9 with at most two decimals");
  }
  percent = digits;
  return absl::OkStatus();
}

absl::StatusOr<bool> ReadBool(std::string_view text) {
  if (text == "true" || text == "1" || text == "t" || text == "TRUE" || text == "True") return true;
  if (text == "false" || text == "0" || text == "f" || text == "FALSE" || text == "False") {
    return false;
  }
  return Wrong("must be true or false");
}

absl::StatusOr<Url> ReadUrl(std::string_view text, UrlUse use) {
  absl::StatusOr<Url> url = use == UrlUse::kClients ? ParseClientUrl(text) : ParseUrl(text);
  if (url.ok() && url->scheme != Url::Scheme::kNone) return url;
  const std::string_view what = url.ok() ? "is not an http URL" : Message(url.status());
  return Wrong(fmt::format("\"{}\" {}; write http://host:port", text, what));
}

}  // namespace kv
