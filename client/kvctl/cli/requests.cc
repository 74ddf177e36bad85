#include "client/kvctl/cli/requests.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include "absl/strings/ascii.h"
#include "base/quoting.h"
#include "client/kvctl/cli/session.h"

namespace kv::kvctl {
namespace {

constexpr char kZero = '\0';

// Sets key and range end from the arguments <key> [range_end], --prefix and --from-key.
template <typename Request>
absl::Status SetRange(const Arguments& arguments, Request& request) {
  bool prefix = arguments.Bool("prefix");
  bool from_key = arguments.Bool("from-key");
  if (prefix && from_key) {
    return Refused("`--prefix` and `--from-key` cannot be set at the same time, choose one");
  }
  std::string key = arguments.rest[0];
  if (arguments.rest.size() > 1) {
    if (prefix || from_key) {
      return Refused(
          "too many arguments, only accept one argument when `--prefix` or `--from-key` "
          "is set");
    }
    request.set_range_end(arguments.rest[1]);
  }
  if (from_key || (prefix && key.empty())) {
    if (key.empty()) key = kZero;
    request.set_range_end(std::string(1, kZero));
  } else if (prefix) {
    request.set_range_end(PrefixEnd(key));
  }
  request.set_key(key);
  return absl::OkStatus();
}

absl::Status SetSort(const Arguments& arguments, pb::RangeRequest& request) {
  std::string order = absl::AsciiStrToUpper(arguments.String("order"));
  if (order == "ASCEND") {
    request.set_sort_order(pb::RangeRequest::ASCEND);
  } else if (order == "DESCEND") {
    request.set_sort_order(pb::RangeRequest::DESCEND);
  } else if (!order.empty()) {
    return Refused("bad sort order " + arguments.String("order") + "; use ASCEND or DESCEND",
                   absl::StatusCode::kUnimplemented);
  }
  std::string target = absl::AsciiStrToUpper(arguments.String("sort-by"));
  if (target == "CREATE") {
    request.set_sort_target(pb::RangeRequest::CREATE);
  } else if (target == "MODIFY") {
    request.set_sort_target(pb::RangeRequest::MOD);
  } else if (target == "VALUE") {
    request.set_sort_target(pb::RangeRequest::VALUE);
  } else if (target == "VERSION") {
    request.set_sort_target(pb::RangeRequest::VERSION);
  } else if (target != "KEY" && !target.empty()) {
    return Refused("bad sort target " + arguments.String("sort-by") +
                       "; use CREATE, KEY, MODIFY, VALUE or VERSION",
                   absl::StatusCode::kUnimplemented);
  }
  // This is the default order. Requesting it would make the server sort the result.
  if (request.sort_target() == pb::RangeRequest::KEY &&
      request.sort_order() == pb::RangeRequest::ASCEND) {
    request.set_sort_order(pb::RangeRequest::NONE);
  }
  return absl::OkStatus();
}

absl::Status CheckBounds(const Arguments& arguments, std::string_view low, std::string_view high) {
  int64_t least = arguments.Int(low);
  int64_t most = arguments.Int(high);
  if (most <= 0 || least <= most) return absl::OkStatus();
  return Refused(fmt::format("--{} ({}) is greater than --{} ({})", low, least, high, most),
                 absl::StatusCode::kUnimplemented);
}

}  // namespace

Flag ConsistencyFlag() {
  return {.name = "consistency",
          .type = FlagType::kString,
          .fallback = "l",
          .help = "l: linearizable; s: serializable (local data of one member, possibly old)",
          .choices = {"l", "s"}};
}

Flag RevisionFlag() {
  return {.name = "rev", .type = FlagType::kInt, .help = "read at this revision (0: latest)"};
}

std::vector<Flag> WithRangeFlags(std::vector<Flag> flags) {
  flags.insert(flags.begin(),
               {{.name = "prefix", .help = "select all keys that begin with <key>"},
                {.name = "from-key",
                 .help = "select all keys that are greater than or equal to <key> in byte order"}});
  return flags;
}

std::vector<Flag> PutFlags() {
  return {
      {.name = "lease",
       .type = FlagType::kString,
       .fallback = "0",
       .help = "lease ID (in hexadecimal) to attach to the key"},
      {.name = "prev-kv", .help = "print the previous key-value pair"},
      {.name = "ignore-value", .help = "keep the current value"},
      {.name = "ignore-lease", .help = "keep the current lease"},
  };
}

std::vector<Flag> GetFlags() {
  return WithRangeFlags({
      ConsistencyFlag(),
      {.name = "order",
       .type = FlagType::kString,
       .help = "order of results: ASCEND or DESCEND",
       .choices = {"ASCEND", "DESCEND"}},
      {.name = "sort-by",
       .type = FlagType::kString,
       .help = "sort by CREATE, KEY, MODIFY, VALUE or VERSION",
       .choices = {"CREATE", "KEY", "MODIFY", "VALUE", "VERSION"}},
      {.name = "limit", .type = FlagType::kInt, .help = "maximum number of results (0: no limit)"},
      RevisionFlag(),
      {.name = "keys-only", .help = "print only the keys"},
      {.name = "count-only", .help = "print only the number of keys (requires --write-out=fields)"},
      {.name = "print-value-only", .help = "print only the values (requires --write-out=simple)"},
      {.name = "min-create-rev", .type = FlagType::kInt, .help = "minimum create revision"},
      {.name = "max-create-rev", .type = FlagType::kInt, .help = "maximum create revision"},
      {.name = "min-mod-rev", .type = FlagType::kInt, .help = "minimum modification revision"},
      {.name = "max-mod-rev", .type = FlagType::kInt, .help = "maximum modification revision"},
      {.name = "stream", .help = "receive the result as a stream, for large ranges"},
  });
}

std::vector<Flag> DeleteFlags() {
  return WithRangeFlags({
      {.name = "prev-kv", .help = "print the deleted key-value pairs"},
      {.name = "range", .help = "delete [key, range_end) without the delay of 2 seconds"},
  });
}

std::vector<Flag> WatchFlags() {
  return WithRangeFlags({
      {.name = "rev", .type = FlagType::kInt, .help = "start at this revision (0: now)"},
      {.name = "prev-kv", .help = "print the previous key-value pair as well"},
      {.name = "progress-notify",
       .help = "print the current revision periodically while nothing changes"},
  });
}

std::string RangeInWords(const Arguments& arguments) {
  const std::string key = ShellQuoted(arguments.rest[0]);
  if (arguments.rest.size() > 1)
    return fmt::format("from {} to {}", key, ShellQuoted(arguments.rest[1]));
  if (arguments.rest[0].empty()) return "in the whole store";
  if (arguments.Bool("from-key")) return fmt::format("from {} on", key);
  return (arguments.Bool("prefix") ? "under " : "named ") + key;
}

std::string RangeAsArguments(const Arguments& arguments) {
  std::vector<std::string> words;
  for (const std::string& key : arguments.rest) words.push_back(ShellQuoted(key));
  const bool dashed =
      std::ranges::any_of(arguments.rest, [](auto& key) { return key.starts_with('-'); });
  if (dashed) words.insert(words.begin(), "--");
  for (const std::string_view flag : {"prefix", "from-key"}) {
    if (arguments.Bool(flag))
      words.insert(dashed ? words.begin() : words.end(), fmt::format("--{}", flag));
  }
  return fmt::format("{}", fmt::join(words, " "));
}

absl::StatusOr<bool> Serializable(const std::string& consistency) {
  if (consistency == "s") return true;
  if (consistency == "l") return false;
  return Refused(fmt::format("unknown consistency flag \"{}\"; use l or s", consistency),
                 absl::StatusCode::kUnimplemented);
}

std::string PrefixEnd(std::string prefix) {
  while (!prefix.empty()) {
    auto last = static_cast<unsigned char>(prefix.back());
    if (last < 0xFF) {
      prefix.back() = static_cast<char>(last + 1);
      return prefix;
    }
    prefix.pop_back();
  }
  return std::string(1, kZero);  // All bytes are 0xFF: the range has no end.
}

absl::StatusOr<pb::PutRequest> PutRequestFrom(const Arguments& arguments, bool* value_missing) {
  *value_missing = false;
  const std::vector<std::string>& rest = arguments.rest;
  if (rest.empty()) {
    return Refused("put command needs 1 argument and input from stdin or 2 arguments");
  }
  pb::PutRequest request;
  request.set_key(rest[0]);
  request.set_ignore_value(arguments.Bool("ignore-value"));
  request.set_ignore_lease(arguments.Bool("ignore-lease"));
  request.set_prev_kv(arguments.Bool("prev-kv"));
  if (request.ignore_value() && rest.size() > 1) {
    return Refused("put command needs only 1 argument when 'ignore-value' is set");
  }
  if (rest.size() > 1) {
    request.set_value(rest[1]);
  } else {
    *value_missing = !request.ignore_value();
  }
  const std::string& text = arguments.String("lease");
  const auto lease = ParseNumber<int64_t>(text, 16);
  if (!lease) return Refused(fmt::format("bad lease ID \"{}\"; write it in hexadecimal", text));
  request.set_lease(*lease);
  return request;
}

absl::StatusOr<pb::RangeRequest> RangeRequestFrom(const Arguments& arguments) {
  if (arguments.rest.empty()) {
    return Refused("get command needs one argument as key and an optional argument as range_end");
  }
  pb::RangeRequest request;
  request.set_keys_only(arguments.Bool("keys-only"));
  request.set_count_only(arguments.Bool("count-only"));
  if (request.keys_only() && request.count_only()) {
    return Refused("`--keys-only` and `--count-only` cannot be set at the same time, choose one");
  }
  ASSIGN_OR_RETURN(const bool serializable, Serializable(arguments.String("consistency")));
  request.set_serializable(serializable);
  RETURN_IF_ERROR(SetRange(arguments, request));
  RETURN_IF_ERROR(SetSort(arguments, request));
  request.set_limit(arguments.Int("limit"));
  auto positive = [&](std::string_view flag) { return std::max<int64_t>(0, arguments.Int(flag)); };
  request.set_revision(positive("rev"));
  for (auto [low, high] :
       {std::pair{"min-create-rev", "max-create-rev"}, std::pair{"min-mod-rev", "max-mod-rev"}}) {
    RETURN_IF_ERROR(CheckBounds(arguments, low, high));
  }
  request.set_min_create_revision(positive("min-create-rev"));
  request.set_max_create_revision(positive("max-create-rev"));
  request.set_min_mod_revision(positive("min-mod-rev"));
  request.set_max_mod_revision(positive("max-mod-rev"));
  return request;
}

absl::StatusOr<pb::RangeRequest> KeysFrom(const Arguments& arguments) {
  pb::RangeRequest request;
  RETURN_IF_ERROR(SetRange(arguments, request));
  return request;
}

absl::StatusOr<pb::DeleteRangeRequest> DeleteRequestFrom(const Arguments& arguments) {
  if (arguments.rest.empty() || arguments.rest.size() > 2) {
    return Refused("del command needs one argument as key and an optional argument as range_end");
  }
  pb::DeleteRangeRequest request;
  RETURN_IF_ERROR(SetRange(arguments, request));
  request.set_prev_kv(arguments.Bool("prev-kv"));
  return request;
}

absl::StatusOr<pb::WatchCreateRequest> WatchRequestFrom(const Arguments& arguments) {
  if (arguments.rest.empty() || arguments.rest.size() > 2) {
    return Refused("bad number of arguments");
  }
  pb::WatchCreateRequest request;
  RETURN_IF_ERROR(SetRange(arguments, request));
  request.set_start_revision(arguments.Int("rev"));
  request.set_prev_kv(arguments.Bool("prev-kv"));
  request.set_progress_notify(arguments.Bool("progress-notify"));
  return request;
}

}  // namespace kv::kvctl
