// Parsers for the values of settings. Their errors only describe the allowed values ("must be …"),
// and the caller adds the setting's name and the given value.
#pragma once

#include <fmt/format.h>

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "base/text.h"
#include "server/app/config/config.h"
#include "storage/mvcc/quotas.h"

namespace kv {

// The result of reading a value. An accepted value may come with a warning.
struct FlagResult {
  // NOLINTNEXTLINE(google-explicit-constructor): most readers return only a status.
  FlagResult(absl::Status result = {}, std::optional<std::string> note = {})
      : status(std::move(result)), warning(std::move(note)) {}
  absl::Status status;
  std::optional<std::string> warning;
};
// Returns the result for a value that kvd accepts but does not use as given. `how` becomes a
// warning that says what kvd does instead.
inline FlagResult Adjusted(std::string how) { return {absl::OkStatus(), std::move(how)}; }

// Parses an integer in Go or YAML syntax: 1000, +1000, 1_000, 0x3e8, 0o1750, 01750, 0b1 or 1e3.
// Values from 2^63 to 2^64 - 1 saturate, because etcd accepts them for its unsigned flags.
std::optional<int64_t> ParseInteger(std::string_view text);
// Reads digits only. A leading zero does not mean octal.
std::optional<int64_t> ParseDecimal(std::string_view text);

template <typename Number>
absl::Status ReadNumber(std::string_view text, Number low, Number high, std::string_view unit,
                        Number& target) {
  const std::optional<int64_t> number = ParseInteger(text);
  if (!number || std::cmp_less(*number, low) || std::cmp_greater(*number, high)) {
    return InvalidArgument("must be a whole number{}{} from {} to {}", unit.empty() ? "" : " of ",
                           unit, low, high);
  }
  target = static_cast<Number>(*number);
  return absl::OkStatus();
}

// Like ReadNumber, but clamps to [low, high] with a warning, because etcd has no such limits. A
// negative number below `low` is still an error.
template <typename Number>
FlagResult ReadClampedNumber(std::string_view text, Number low, Number high, std::string_view unit,
                             Number& target) {
  absl::Status status = ReadNumber(text, low, high, unit, target);
  const int64_t number = ParseInteger(text).value_or(-1);
  if (status.ok() || number < 0) return status;
  target = std::cmp_less(number, low) ? low : high;
  return Adjusted(
      fmt::format("outside the supported range of {} to {}; using {}", low, high, target));
}

using FlagReader = std::function<FlagResult(std::string_view text)>;
// These let a reader of plain numbers accept a size such as 2Gi, or a duration that is a multiple
// of `unit`. A plain number is passed on unchanged, so it means what it does in etcd.
FlagResult ReadWithSizeUnit(std::string_view text, const FlagReader& read_bytes);
FlagResult ReadWithTimeUnit(std::string_view text, absl::Duration unit,
                            const FlagReader& read_count);

absl::Status ReadMilliseconds(std::string_view text, int64_t high, absl::Duration& target);
// Reads a duration from `low` to one year.
absl::Status ReadDuration(std::string_view text, absl::Duration low, absl::Duration& target);
// Like ReadDuration, but without an upper limit.
absl::Status ReadLongDuration(std::string_view text, absl::Duration low, absl::Duration& target);
// Like ReadDuration, but clamps to [low, one year] with a warning. A zero or negative duration that
// is out of range leaves `target` unchanged.
FlagResult ReadClampedDuration(std::string_view text, absl::Duration low, absl::Duration& target);

// Splits at commas, trims the items, and drops empty ones and duplicates.
std::vector<std::string> SplitList(std::string_view text);
// Reads an allowlist. An empty list allows everything, and causes a warning.
FlagResult ReadAllowlist(std::string_view text, std::vector<std::string>& target);

// Whether the host is 0.0.0.0 or ::, to which other machines cannot connect.
bool IsWildcard(const Url& url);
std::string NotReachable(const Url& url);  // The error text for a wildcard URL.
// The scheme of the URLs that kvd chooses itself: https if the port has a certificate.
Url::Scheme DefaultScheme(const tls::Settings& port);
// Parses comma-separated URLs, and drops duplicates. The list may be empty.
absl::Status ReadUrls(std::string_view text, std::vector<Url>& target);
// Like ReadUrls, but rejects host names other than localhost, because they may resolve to a
// different address later.
absl::Status ReadListenUrls(std::string_view text, std::vector<Url>& target);

// Parses --quotas, a YAML map from prefixes to their limits (docs/reference/limits.md#quotas), and
// sorts the result by prefix. Fails, naming the quota, if one is invalid or overlaps another.
absl::Status ReadDeclaredQuotas(std::string_view text, std::vector<Quota>& target);

}  // namespace kv
