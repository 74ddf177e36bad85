// The command `kvctl find`.
#include <fmt/format.h>
#include <fnmatch.h>
#include <unistd.h>

#include <algorithm>
#include <optional>
#include <string>

#include "base/byte_size.h"
#include "client/kvctl/keys/commands.h"
#include "client/kvctl/remote/pages.h"
#include "client/kvctl/remote/requests.h"
#include "client/kvctl/remote/session.h"
#include "client/kvctl/remote/single_key.h"

namespace kv::kvctl {
namespace {

constexpr std::string_view kWildcards = "*?[";

// The numbers from `min` to `max`, both included.
struct Bounds {
  int64_t min = 0;
  int64_t max = INT64_MAX;

  bool Contains(int64_t value) const { return min <= value && value <= max; }
};

struct KeyFilter {
  std::string prefix;
  std::optional<std::string> pattern;
  // The length of the prefix argument. The pattern may match either the whole key or
  // key.substr(skippable_bytes), so that it need not repeat the prefix.
  size_t skippable_bytes = 0;
  Bounds size;
  Bounds mod_revision;
  Bounds create_revision;
  std::optional<bool> has_lease;
  std::optional<int64_t> lease;

  bool Passes(const mvccpb::KeyValue& pair) const {
    return size.Contains(std::ssize(pair.value())) && mod_revision.Contains(pair.mod_revision()) &&
           create_revision.Contains(pair.create_revision()) &&
           (!has_lease || *has_lease == (pair.lease() != 0)) &&
           (!lease || *lease == pair.lease()) && Matches(pair.key());
  }

  bool Matches(std::string key) const {
    if (!pattern) return true;
    std::ranges::replace(key, '\0', '\1');  // fnmatch would stop at a zero byte.
    return fnmatch(pattern->c_str(), key.c_str(), 0) == 0 ||
           fnmatch(pattern->c_str(), key.c_str() + skippable_bytes, 0) == 0;
  }
};

absl::StatusOr<int64_t> SizeFrom(const std::optional<std::string>& text, std::string_view flag,
                                 int64_t fallback) {
  if (!text) return fallback;
  if (const auto bytes = ParseBytes(*text)) return *bytes;
  return InvalidArgument("--{}={} is not a valid size; use a whole number, such as 500, 10k or 1M",
                         flag, *text);
}

struct FindArguments : FilterArguments {
  std::optional<std::string> min_size =
      Bind(&min_size, "min-size", "minimum value size in bytes, such as 500, 10k or 1M");
  std::optional<std::string> max_size = Bind(&max_size, "max-size", "maximum value size in bytes");
  std::optional<std::string> lease =
      Bind(&lease, "lease", "filter by lease: a hexadecimal ID, any or none", "", 0, "any,none");
  bool long_format = Bind(&long_format, "long", "also print revision, size and lease", "", 'l');
};

absl::StatusOr<KeyFilter> FilterFrom(const FindArguments& arguments) {
  const std::vector<std::string>& rest = arguments.rest;
  if (rest.size() > 2) {
    return InvalidArgument(
        "find takes a prefix and a pattern; quote the pattern so that the shell does not expand "
        "it");
  }
  KeyFilter filter;
  if (!rest.empty()) filter.prefix = rest[0];
  if (rest.size() == 2) {
    filter.pattern = rest[1];
    filter.skippable_bytes = filter.prefix.size();
  } else if (const size_t wildcard = filter.prefix.find_first_of(kWildcards);
             wildcard != std::string::npos) {
    // The only argument is a pattern. Use its literal beginning as the prefix to scan.
    filter.pattern = rest[0];
    filter.prefix.resize(std::min(wildcard, filter.prefix.find('\\')));
  }
  ASSIGN_OR_RETURN(filter.size.min, SizeFrom(arguments.min_size, "min-size", 0));
  ASSIGN_OR_RETURN(filter.size.max, SizeFrom(arguments.max_size, "max-size", INT64_MAX));
  const auto bounds = [](int64_t min, int64_t max) {
    return Bounds{min, max > 0 ? max : INT64_MAX};
  };
  filter.mod_revision = bounds(arguments.min_mod_rev, arguments.max_mod_rev);
  filter.create_revision = bounds(arguments.min_create_rev, arguments.max_create_rev);
  const std::string lease = arguments.lease.value_or("");
  if (lease == "any" || lease == "none") {
    filter.has_lease = lease == "any";
  } else if (arguments.lease) {
    filter.lease = ParseNumber<int64_t>(lease, 16);
    if (!filter.lease) {
      return InvalidArgument("--lease must be a hexadecimal lease ID, any or none");
    }
  }
  return filter;
}

std::string FoundLine(const mvccpb::KeyValue& pair, const FindArguments& arguments) {
  const std::string lease = pair.lease() == 0 ? "" : fmt::format("{:016x}", pair.lease());
  if (WantsJson(arguments)) {
    return JsonLine({{"key", Base64(pair.key())},
                     {"size", pair.value().size()},
                     {"create_revision", pair.create_revision()},
                     {"mod_revision", pair.mod_revision()},
                     {"version", pair.version()},
                     {"lease", lease}});
  }
  static const bool to_terminal = isatty(STDOUT_FILENO) != 0;
  const std::string key = to_terminal ? PrintableName(pair.key()) : pair.key();
  if (!arguments.long_format) return key + "\n";
  return fmt::format("{:10}  {:>7}  {:16}  {}\n", pair.mod_revision(),
                     HumanBytes(pair.value().size()), lease.empty() ? "-" : lease, key);
}

void ExplainNoMatch(const KeyFilter& filter, int64_t keys) {
  const bool has_prefix = !filter.prefix.empty();
  Print(keys == 0 && has_prefix ? fmt::format("No key begins with {}.\n", GoQuoted(filter.prefix))
                                : fmt::format("No match among {}.\n", CountOfKeys(keys)));
  if (filter.pattern || (keys == 0 && has_prefix)) {
    Print("To find a word anywhere in a key, use the pattern '*word*'.\n");
  }
}

Outcome FindKeys(const FindArguments& arguments) {
  ASSIGN_OR_RETURN(const KeyFilter filter, FilterFrom(arguments));
  ASSIGN_OR_RETURN(const Session session, Session::OpenForReport(arguments));
  WarnOfPattern(session, kvd::KeyRange::Prefix(filter.prefix));
  const bool json = WantsJson(arguments);
  pb::RangeRequest request = PrefixRequest(filter.prefix);
  request.set_revision(arguments.rev);
  // keys_only omits values and leases, so set it only if no output or filter needs them.
  request.set_keys_only(!json && !arguments.long_format && !arguments.lease &&
                        !arguments.min_size && !arguments.max_size);
  Pages pages(session.rpc(), request, session.call_options());
  if (!OutputIsPiped()) pages.ShowProgress();
  int64_t found = 0;
  while (arguments.limit == 0 || found < arguments.limit) {
    // Flush before fetching another page, because the next match may take a while to find.
    if (pages.ends_page() && !FlushOutput().ok()) return kInputOutput;  // main() reports it.
    const absl::StatusOr<const mvccpb::KeyValue*> pair = pages.Next();
    RETURN_IF_ERROR(AsGeneralError(pair.status()));
    if (*pair == nullptr) break;
    if (!filter.Passes(**pair)) continue;
    ++found;
    if (found == 1 && arguments.long_format && !json) {
      Print(fmt::format("{:>10}  {:>7}  {:16}  KEY\n", "REVISION", "SIZE", "LEASE"));
    }
    Print(FoundLine(**pair, arguments));
  }
  if (found == 0 && Interactive() && !json) ExplainNoMatch(filter, pages.total());
  return kOk;
}

}  // namespace

Command FindCommand() {
  return {.name = "find",
          .summary = "Find keys by pattern, size, revision or lease",
          .arguments = "[prefix] [pattern]",
          .text =
              "Scans the keys under the prefix at a single revision, and prints those that\n"
              "match. The pattern must match either the whole key or the part after the prefix:\n"
              "* matches any text (including slashes), ? matches one byte, and [a-c] matches\n"
              "one byte in that range. If the only argument contains *, ? or [, it is treated\n"
              "as a pattern.\n\n"
              "Examples:\n"
              "  kvctl find /registry/ '*widget-7'\n"
              "  kvctl find '*.json'\n"
              "  kvctl find /registry/ --min-size 100k --long\n"
              "  kvctl find --lease any --min-mod-rev 1000",
          .run = FindKeys,
          .suggested_for = {"keys", "scan", "search", "grep"}};
}

}  // namespace kv::kvctl
