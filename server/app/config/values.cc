#include "server/app/config/values.h"

#include <arpa/inet.h>

#include <algorithm>
#include <array>
#include <cctype>
#include <cerrno>
#include <cmath>
#include <cstdlib>
#include <set>

#include "base/byte_size.h"
#include "base/status.h"
#include "base/yaml.h"
#include "server/kv/quota_commands.h"

namespace kv {
namespace {

constexpr absl::Duration kOneYear = absl::Hours(24 * 365);

bool IsIp(const std::string& host) {
  std::array<unsigned char, sizeof(in6_addr)> address{};
  return inet_pton(AF_INET, host.c_str(), address.data()) == 1 ||
         inet_pton(AF_INET6, host.substr(0, host.find('%')).c_str(), address.data()) == 1;
}

absl::Status ReadQuotaLimits(const YamlNode& limits, Quota& quota) {
  if (!limits.IsMap()) return InvalidArgument("must be a map such as {bytes: 1GiB}");
  for (const YamlNode& entry : limits.items) {
    const std::string& name = entry.key;
    const std::string& text = entry.text;
    const bool is_size = name == "bytes";
    if (!is_size && name != "keys" && name != "writes-per-second") {
      return InvalidArgument("\"{}\" must be bytes, keys or writes-per-second", name);
    }
    const int64_t limit = (is_size ? ParseBytes(text) : ParseNumber<int64_t>(text)).value_or(-1);
    if (limit < 0) {
      return InvalidArgument("{} must be a whole number such as 500{}", name, is_size ? "MiB" : "");
    }
    if (is_size) {
      quota.bytes = limit;
    } else if (name == "keys") {
      quota.keys = limit;
    } else {
      quota.writes_per_second = limit;
    }
  }
  return CheckQuota(quota);
}

}  // namespace

std::optional<int64_t> ParseDecimal(std::string_view text) {
  if (text.empty() || text.find_first_not_of("0123456789") != std::string_view::npos) {
    return std::nullopt;
  }
  return ParseNumber<int64_t>(text);
}

std::optional<int64_t> ParseInteger(std::string_view text) {
  std::string number(text);
  std::erase(number, '_');
  const size_t sign_length = number.starts_with('-') || number.starts_with('+') ? 1 : 0;
  if (number.size() == sign_length ||
      std::isdigit(static_cast<unsigned char>(number[sign_length])) == 0) {
    return std::nullopt;
  }
  // Handle the prefixes 0b and 0o here, because strtoll detects only 0 and 0x.
  const std::string prefix = number.substr(sign_length, 2);
  int base = 0;
  if (prefix == "0b" || prefix == "0B") base = 2;
  if (prefix == "0o" || prefix == "0O") base = 8;
  if (base != 0) number.erase(sign_length + 1, 1);
  char* end = nullptr;
  errno = 0;
  const int64_t whole = std::strtoll(number.c_str(), &end, base);
  if (end == number.c_str() + number.size()) {
    if (errno != ERANGE) return whole;
    errno = 0;
    const bool fits_unsigned = whole > 0 && std::strtoull(number.c_str(), nullptr, base) > 0;
    return fits_unsigned && errno == 0 ? std::optional(whole) : std::nullopt;
  }
  // Fall back to floating point, because Helm and others write large integers as 8.589934592e+09.
  const double real = std::strtod(number.c_str(), &end);
  if (base != 0 || end != number.c_str() + number.size() || real != std::trunc(real) ||
      std::abs(real) >= 0x1p63) {
    return std::nullopt;
  }
  return static_cast<int64_t>(real);
}

FlagResult ReadWithSizeUnit(std::string_view text, const FlagReader& read_bytes) {
  const std::optional<int64_t> bytes = ParseInteger(text) ? std::nullopt : ParseBytes(text);
  FlagResult result = read_bytes(bytes ? std::to_string(*bytes) : std::string(text));
  if (result.status.ok() || bytes || ParseInteger(text)) return result;
  return InvalidArgument("must be a number of bytes, or a size such as 512Mi or 2GB");
}

FlagResult ReadWithTimeUnit(std::string_view text, absl::Duration unit,
                            const FlagReader& read_count) {
  if (ParseInteger(text)) return read_count(text);
  const std::optional<absl::Duration> duration = ParseDuration(text);
  if (duration && *duration % unit == absl::ZeroDuration()) {
    return read_count(std::to_string(*duration / unit));
  }
  return InvalidArgument("must be a duration such as 5s in steps of {}, or a number of such steps",
                         absl::FormatDuration(unit));
}

absl::Status ReadMilliseconds(std::string_view text, int64_t high, absl::Duration& target) {
  int64_t milliseconds = 0;
  RETURN_IF_ERROR(ReadNumber<int64_t>(text, 1, high, "milliseconds", milliseconds));
  target = absl::Milliseconds(milliseconds);
  return absl::OkStatus();
}

absl::Status ReadDuration(std::string_view text, absl::Duration low, absl::Duration& target) {
  const std::optional<absl::Duration> duration = ParseDuration(text);
  if (!duration || *duration < low || *duration > kOneYear) {
    return InvalidArgument("must be a duration such as 5s or 2h, from {} to one year",
                           absl::FormatDuration(low));
  }
  target = *duration;
  return absl::OkStatus();
}

FlagResult ReadClampedDuration(std::string_view text, absl::Duration low, absl::Duration& target) {
  absl::Status status = ReadDuration(text, low, target);
  const std::optional<absl::Duration> duration = ParseDuration(text);
  if (status.ok() || !duration) return status;
  if (*duration <= absl::ZeroDuration()) return absl::OkStatus();
  target = std::clamp(*duration, low, kOneYear);
  return Adjusted(fmt::format("outside the supported range of {} to one year; using {}",
                              absl::FormatDuration(low), absl::FormatDuration(target)));
}

std::vector<std::string> SplitList(std::string_view text) {
  std::vector<std::string> items = SplitAtCommas(text);
  std::set<std::string> seen;
  std::erase_if(items, [&seen](const std::string& item) { return !seen.insert(item).second; });
  return items;
}

// A list of only empty entries, such as ",", is rejected as ambiguous: kvd would allow everything,
// whereas some etcd releases allow nothing.
FlagResult ReadAllowlist(std::string_view text, std::vector<std::string>& target) {
  target = SplitList(text);
  if (!target.empty()) return absl::OkStatus();
  if (text.empty()) return Adjusted("the list is empty, so everything is allowed");
  return InvalidArgument("has only empty entries");
}

bool IsWildcard(const Url& url) { return url.host == "0.0.0.0" || url.host == "::"; }

Url::Scheme DefaultScheme(const tls::Settings& port) {
  return port.has_certificate() ? Url::Scheme::kHttps : Url::Scheme::kHttp;
}

std::string NotReachable(const Url& url) {
  return fmt::format("other hosts cannot connect to {}; use this machine's IP address or host name",
                     url.Text());
}

absl::Status ReadUrls(std::string_view text, std::vector<Url>& target) {
  std::vector<Url> urls;
  for (const std::string& item : SplitList(text)) {
    ASSIGN_OR_RETURN(Url url, ReadUrl(item));
    if (std::ranges::find(urls, url) == urls.end()) urls.push_back(std::move(url));
  }
  target = std::move(urls);
  return absl::OkStatus();
}

absl::Status ReadListenUrls(std::string_view text, std::vector<Url>& target) {
  RETURN_IF_ERROR(ReadUrls(text, target));
  for (const Url& url : target) {
    if (!url.is_unix() && url.host != "localhost" && !IsIp(url.host)) {
      return InvalidArgument(
          "\"{}\" must be localhost or an IP address of this machine, for example "
          "http://127.0.0.1:{} or http://0.0.0.0:{}",
          url.host, url.port, url.port);
    }
  }
  return absl::OkStatus();
}

absl::Status ReadLongDuration(std::string_view text, absl::Duration low, absl::Duration& target) {
  const std::optional<absl::Duration> duration = ParseDuration(text);
  if (!duration || *duration < low) {
    return InvalidArgument("must be a duration such as 12h or 7d, of at least {}",
                           absl::FormatDuration(low));
  }
  target = *duration;
  return absl::OkStatus();
}

absl::Status ReadDeclaredQuotas(std::string_view text, std::vector<Quota>& target) {
  target.clear();
  ASSIGN_OR_RETURN(const YamlNode map, LoadYaml(text));
  if (!map.IsNull() && !map.IsMap()) {
    return InvalidArgument("must be a map such as {/shop/: {bytes: 1GiB}}");
  }
  if (map.items.size() > kQuotasMax) {
    return InvalidArgument("must have at most {} quotas", kQuotasMax);
  }
  for (const YamlNode& entry : map.items) {
    Quota& quota = target.emplace_back(Quota{.prefix = entry.key});
    const absl::Status read = ReadQuotaLimits(entry, quota);
    if (!read.ok()) return InvalidArgument("quota for {}: {}", quota.prefix, Message(read));
  }
  std::ranges::sort(target, {}, &Quota::prefix);
  // After sorting, any overlap shows up as a prefix directly followed by a longer form of itself.
  const auto outer = std::ranges::adjacent_find(
      target, [](const Quota& a, const Quota& b) { return b.prefix.starts_with(a.prefix); });
  if (outer == target.end()) return absl::OkStatus();
  return InvalidArgument("the prefixes {} and {} overlap", outer[0].prefix, outer[1].prefix);
}

}  // namespace kv
