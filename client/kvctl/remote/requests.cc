#include "client/kvctl/remote/requests.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <map>

#include "absl/strings/ascii.h"
#include "base/quoting.h"
#include "base/text.h"
#include "client/kvctl/cli/etcd_quirks.h"
#include "client/kvctl/remote/session.h"

namespace kv::kvctl {
namespace {

constexpr char kZero = '\0';

// Sets key and range end from the arguments <key> [range_end], --prefix and --from-key.
template <typename Request>
absl::Status SetRange(const RangeArguments& arguments, Request& request) {
  if (arguments.prefix && arguments.from_key) {
    return InvalidArgument(
        "`--prefix` and `--from-key` cannot be set at the same time, choose one");
  }
  std::string key = arguments.rest[0];
  if (arguments.rest.size() > 1) {
    if (arguments.prefix || arguments.from_key) {
      return InvalidArgument(
          "too many arguments, only accept one argument when `--prefix` or `--from-key` is set");
    }
    request.set_range_end(arguments.rest[1]);
  }
  // In etcd's API, "\0" is the smallest key, and as a range end it means "no upper bound".
  if (arguments.from_key || (arguments.prefix && key.empty())) {
    if (key.empty()) key = kZero;
    request.set_range_end(std::string(1, kZero));
  } else if (arguments.prefix) {
    request.set_range_end(EndOfPrefix(key));
  }
  request.set_key(key);
  return absl::OkStatus();
}

absl::Status SetSort(const GetArguments& arguments, pb::RangeRequest& request) {
  using Range = pb::RangeRequest;
  static const std::map<std::string, Range::SortOrder> orders = {
      {"", Range::NONE}, {"ASCEND", Range::ASCEND}, {"DESCEND", Range::DESCEND}};
  static const std::map<std::string, Range::SortTarget> targets = {
      {"", Range::KEY},       {"KEY", Range::KEY},     {"CREATE", Range::CREATE},
      {"MODIFY", Range::MOD}, {"VALUE", Range::VALUE}, {"VERSION", Range::VERSION}};
  const auto order = orders.find(absl::AsciiStrToUpper(arguments.order));
  if (order == orders.end()) {
    return Unimplemented("bad sort order {}; use ASCEND or DESCEND", arguments.order);
  }
  const auto target = targets.find(absl::AsciiStrToUpper(arguments.sort_by));
  if (target == targets.end()) {
    return Unimplemented("bad sort target {}; use CREATE, KEY, MODIFY, VALUE or VERSION",
                         arguments.sort_by);
  }
  request.set_sort_target(target->second);
  // Ascending by key is the default order. Send NONE, so that the server does not sort again.
  const bool is_default = target->second == Range::KEY && order->second == Range::ASCEND;
  request.set_sort_order(is_default ? Range::NONE : order->second);
  return absl::OkStatus();
}

absl::Status CheckBounds(std::string_view kind, int64_t least, int64_t most) {
  if (most <= 0 || least <= most) return absl::OkStatus();
  return Unimplemented("--min-{0}-rev ({1}) is greater than --max-{0}-rev ({2})", kind, least,
                       most);
}

}  // namespace

std::string DescribeKeyRange(const RangeArguments& arguments) {
  const std::string key = ShellQuoted(arguments.rest[0]);
  if (arguments.rest.size() > 1) {
    return fmt::format("from {} to {}", key, ShellQuoted(arguments.rest[1]));
  }
  if (arguments.rest[0].empty()) return "in the whole store";
  if (arguments.from_key) return fmt::format("from {} onward", key);
  return (arguments.prefix ? "under " : "named ") + key;
}

std::string RangeAsArguments(const RangeArguments& arguments) {
  std::vector<std::string> words;
  for (const std::string& key : arguments.rest) words.push_back(ShellQuoted(key));
  const bool dashed =
      std::ranges::any_of(arguments.rest, [](auto& key) { return key.starts_with('-'); });
  // A key that starts with a dash needs `--` before it, and then the flags must come first.
  if (dashed) words.insert(words.begin(), "--");
  if (arguments.prefix) words.insert(dashed ? words.begin() : words.end(), "--prefix");
  if (arguments.from_key) words.insert(dashed ? words.begin() : words.end(), "--from-key");
  return fmt::format("{}", fmt::join(words, " "));
}

absl::StatusOr<bool> Serializable(const std::string& consistency) {
  if (consistency == "s") return true;
  if (consistency == "l") return false;
  return Unimplemented("unknown consistency flag \"{}\"; use l or s", consistency);
}

absl::StatusOr<int64_t> ParseTtlSeconds(const std::string& text) {
  if (const std::optional<int64_t> seconds = ParseNumber<int64_t>(text)) return *seconds;
  if (Quirks().plain_numbers) return InvalidArgument("bad TTL \"{}\"; use whole seconds", text);
  if (const auto duration = ParseDuration(text); duration && *duration >= absl::ZeroDuration()) {
    return absl::ToInt64Seconds(absl::Ceil(*duration, absl::Seconds(1)));
  }
  return InvalidArgument("invalid TTL \"{}\"; use a duration such as 30s, 5m or 7d", text);
}

absl::StatusOr<pb::PutRequest> PutRequestFrom(const PutArguments& arguments) {
  const std::vector<std::string>& rest = arguments.rest;
  if (rest.empty()) {
    return InvalidArgument("put command needs 1 argument and input from stdin or 2 arguments");
  }
  if (rest.size() > 2 && !Quirks().lenient_arguments) {
    return InvalidArgument("put expects <key> [value]; quote a value that contains spaces");
  }
  pb::PutRequest request;
  request.set_key(rest[0]);
  request.set_ignore_value(arguments.ignore_value);
  request.set_ignore_lease(arguments.ignore_lease);
  request.set_prev_kv(arguments.prev_kv);
  if (request.ignore_value() && rest.size() > 1) {
    return InvalidArgument("put command needs only 1 argument when 'ignore-value' is set");
  }
  if (rest.size() > 1) request.set_value(rest[1]);
  const std::string& text = arguments.lease;
  const auto lease = ParseNumber<int64_t>(text, 16);
  if (!lease) return InvalidArgument("bad lease ID \"{}\"; write it in hexadecimal", text);
  request.set_lease(*lease);
  return request;
}

absl::StatusOr<pb::RangeRequest> RangeRequestFrom(const GetArguments& arguments) {
  if (arguments.rest.empty()) {
    return InvalidArgument(
        "get command needs one argument as key and an optional argument as range_end");
  }
  if (arguments.rest.size() > 2 && !Quirks().lenient_arguments) {
    return InvalidArgument("get expects <key> [range_end]; quote a key that contains spaces");
  }
  pb::RangeRequest request;
  request.set_keys_only(arguments.keys_only);
  request.set_count_only(arguments.count_only);
  if (request.keys_only() && request.count_only()) {
    return InvalidArgument(
        "`--keys-only` and `--count-only` cannot be set at the same time, choose one");
  }
  ASSIGN_OR_RETURN(const bool serializable, Serializable(arguments.consistency));
  request.set_serializable(serializable);
  RETURN_IF_ERROR(SetRange(arguments, request));
  RETURN_IF_ERROR(SetSort(arguments, request));
  request.set_limit(arguments.limit);
  request.set_revision(std::max<int64_t>(0, arguments.rev));
  RETURN_IF_ERROR(CheckBounds("create", arguments.min_create_rev, arguments.max_create_rev));
  RETURN_IF_ERROR(CheckBounds("mod", arguments.min_mod_rev, arguments.max_mod_rev));
  request.set_min_create_revision(std::max<int64_t>(0, arguments.min_create_rev));
  request.set_max_create_revision(std::max<int64_t>(0, arguments.max_create_rev));
  request.set_min_mod_revision(std::max<int64_t>(0, arguments.min_mod_rev));
  request.set_max_mod_revision(std::max<int64_t>(0, arguments.max_mod_rev));
  return request;
}

absl::StatusOr<pb::RangeRequest> KeysFrom(const RangeArguments& arguments) {
  pb::RangeRequest request;
  RETURN_IF_ERROR(SetRange(arguments, request));
  return request;
}

absl::StatusOr<pb::DeleteRangeRequest> DeleteRequestFrom(const DeleteArguments& arguments) {
  if (arguments.rest.empty() || arguments.rest.size() > 2) {
    return InvalidArgument(
        "del command needs one argument as key and an optional argument as range_end");
  }
  pb::DeleteRangeRequest request;
  RETURN_IF_ERROR(SetRange(arguments, request));
  request.set_prev_kv(arguments.prev_kv);
  return request;
}

absl::StatusOr<pb::WatchCreateRequest> WatchRequestFrom(const WatchArguments& arguments) {
  if (arguments.rest.empty() || arguments.rest.size() > 2) {
    if (Quirks().terse_errors) return InvalidArgument("bad number of arguments");
    return InvalidArgument("watch expects <key> [range_end]; to watch all keys, use \"\" --prefix");
  }
  pb::WatchCreateRequest request;
  RETURN_IF_ERROR(SetRange(arguments, request));
  request.set_start_revision(arguments.rev);
  request.set_prev_kv(arguments.prev_kv);
  request.set_progress_notify(arguments.progress_notify);
  return request;
}

}  // namespace kv::kvctl
