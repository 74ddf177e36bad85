// Parsers for the values of settings. Errors only name the allowed values ("must be …"); the caller
// adds the setting and its value.
#pragma once

#include <fmt/format.h>

#include <charconv>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "server/config.h"

namespace kv {

absl::Status Wrong(std::string_view rule);  // InvalidArgument.

template <typename Number>
absl::Status ReadNumber(std::string_view text, Number low, Number high, std::string_view unit,
                        Number& target) {
  Number number{};
  const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), number);
  if (error != std::errc() || end != text.data() + text.size() || number < low || number > high) {
    return Wrong(fmt::format("must be a whole number{}{} from {} to {}", unit.empty() ? "" : " of ",
                             unit, low, high));
  }
  target = number;
  return absl::OkStatus();
}

absl::Status ReadMilliseconds(std::string_view text, int64_t high, absl::Duration& target);
// From `low` to one year.
absl::Status ReadDuration(std::string_view text, absl::Duration low, absl::Duration& target);
// Reads 0.05 to 0.9 and returns it as a percentage.
absl::Status ReadFraction(std::string_view text, uint64_t& percent);
absl::StatusOr<bool> ReadBool(std::string_view text);

std::vector<std::string> Split(std::string_view text, char separator);
std::string_view Trim(std::string_view text);  // Removes spaces and newlines at both ends.

// Whether the host is 0.0.0.0 or ::, to which nobody can connect.
bool IsWildcard(const Url& url);
std::string NotReachable(const Url& url);  // The error text for such a URL.
// The scheme of the URLs that kvd chooses itself: https if the port has a certificate.
Url::Scheme DefaultScheme(const tls::Settings& port);
// URLs at which clients are served may name a Unix socket. Others begin with http:// or https://.
enum class UrlUse { kAny, kClients };
absl::StatusOr<Url> ReadUrl(std::string_view text, UrlUse use = UrlUse::kAny);
absl::Status ReadUrls(std::string_view text, std::vector<Url>& target, UrlUse use = UrlUse::kAny);
// Only accepts IP addresses and localhost, because a host name may resolve differently later.
absl::Status ReadListenUrls(std::string_view text, std::vector<Url>& target,
                            UrlUse use = UrlUse::kAny);
// Refuses wildcard addresses, because other machines connect to these URLs.
absl::Status ReadAdvertisedUrls(std::string_view text, std::vector<Url>& target);
// Checks the name of a member.
absl::Status CheckName(std::string_view name);

}  // namespace kv
