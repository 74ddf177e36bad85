#include <fmt/format.h>
#include <unistd.h>

#include <algorithm>
#include <string>
#include <string_view>
#include <vector>

#include "base/quoting.h"
#include "client/kvctl/cli/etcd_quirks.h"
#include "client/kvctl/keys/commands.h"
#include "client/kvctl/keys/kv_commands.h"
#include "client/kvctl/output/readable.h"
#include "client/kvctl/output/table.h"
#include "client/kvctl/remote/requests.h"
#include "client/kvctl/remote/session.h"
#include "client/kvctl/remote/single_key.h"

namespace kv::kvctl {
namespace {

constexpr std::string_view kEtcdctlGetText =
    "With [range_end], prints all keys from <key> (inclusive) to [range_end] (exclusive).";
constexpr std::string_view kGetText =
    "For a single key, prints the value exactly as stored, adding a newline only on a\n"
    "terminal. The exit code is 8 if the key doesn't exist.\n\n"
    "With --prefix, --from-key or [range_end], prints each key and its value on\n"
    "separate lines. The range includes <key> and excludes [range_end]. An empty\n"
    "range is not an error.\n\n"
    "Examples:\n"
    "  kvctl get greeting\n"
    "  kvctl get logo > logo.png\n"
    "  kvctl get greeting --rev 1000   # `kvctl history` shows the revisions of a key\n"
    "  kvctl get /registry/pods/default/web --decode\n"
    "  kvctl get /app/ --prefix -w table\n"
    "  kvctl get /debian/ --prefix --keys-only --limit 10\n"
    "  kvctl get a z --sort-by MODIFY --order DESCEND\n"
    "  kvctl get \"\" --prefix --count-only";

client::CallResult<pb::RangeResponse> RangeAsStream(const Session& session,
                                                    const pb::RangeRequest& request) {
  pb::RangeResponse whole;
  const auto answer =
      session.Connect()->StreamAndWait(client::kRangeStream, request, session.call_options(),
                                       // Merging appends the pairs and keeps the last count.
                                       [&whole](const pb::RangeStreamResponse& part) {
                                         whole.MergeFrom(part.range_response());
                                         return absl::OkStatus();
                                       });
  return {answer.status, answer.outcome, std::move(whole), answer.endpoint};
}

void SuggestDecode(const pb::RangeResponse& response, const Style& style) {
  if (!Interactive() || style.format != Format::kSimple || style.decode || style.hex) return;
  if (std::ranges::any_of(response.kvs(), [](const auto& pair) {
        return EscapeForTerminal(pair.value()) != pair.value();
      })) {
    Print("(Control characters are shown as \\xNN. Use --decode to make values readable.)\n");
  }
}

std::string PairsAsTable(const pb::RangeResponse& response, const Style& style, bool keys_only) {
  Row head = {"key", "mod revision", "version", "lease"};
  if (!keys_only) head.emplace_back("value");
  std::vector<Row> rows;
  for (const mvccpb::KeyValue& pair : response.kvs()) {
    Row row = {PrintableName(pair.key()), std::to_string(pair.mod_revision()),
               std::to_string(pair.version()),
               pair.lease() == 0 ? std::string("-") : fmt::format("{:016x}", pair.lease())};
    if (!keys_only) {
      row.push_back(FitsInLine(pair.value()) ? PrintableName(pair.value())
                                             : fmt::format("({} bytes)", pair.value().size()));
    }
    rows.push_back(std::move(row));
  }
  return Columns(head, rows, /*left=*/1,
                 {.width = style.width, .dispensable = {"lease", "version"}});
}

// Formats the result of a get when the program runs as kvctl rather than as etcdctl.
std::string GetOutput(const GetCommandArguments& arguments, const pb::RangeResponse& response,
                      Style style, bool single_key) {
  if (style.format != Format::kSimple && style.format != Format::kTable) {
    return *Show(response, style);
  }
  if (arguments.count_only) return fmt::format("{}\n", response.count());
  if (style.format == Format::kTable) return PairsAsTable(response, style, arguments.keys_only);
  if (!single_key || arguments.keys_only || response.kvs().empty()) return *Show(response, style);
  if (style.values_only || style.hex || style.decode) {
    style.values_only = true;
    return *Show(response, style);
  }
  const std::string& value = response.kvs(0).value();
  return isatty(STDOUT_FILENO) != 0 && !value.ends_with('\n') ? value + "\n" : value;
}

// Prints why a get of a single key returned nothing.
int FailGet(const Session& session, const pb::RangeRequest& request,
            const pb::RangeResponse& response) {
  const std::string key = GoQuoted(request.key());
  // The server counts keys before it applies filters such as --min-mod-rev, so a nonzero count
  // means that the key exists but was filtered out.
  if (response.count() > 0) {
    return Fail(kKeyNotFound, fmt::format("key {} doesn't match the revision filters", key));
  }
  if (request.revision() > 0) {
    return Fail(kKeyNotFound,
                fmt::format("key {} not found at revision {}", key, request.revision()));
  }
  return FailKeyNotFound(session, request.key());
}

Outcome GetKeys(const GetCommandArguments& arguments) {
  ASSIGN_OR_RETURN(const pb::RangeRequest request, GetRequestFrom(arguments));
  const std::vector<std::string>& words = arguments.rest;
  ASSIGN_OR_RETURN(Session session, Session::Open(arguments));
  Style& style = session.style();
  if (Quirks().count_needs_fields && request.count_only() && style.format != Format::kFields) {
    return InvalidArgument("--count-only is only for `--write-out=fields`");
  }
  RETURN_IF_ERROR(SetGetStyle(arguments, style));
  if (Quirks().etcd_output) RETURN_IF_ERROR(session.CanShow(pb::RangeResponse()));
  const auto answer =
      arguments.stream ? RangeAsStream(session, request) : session.Call(client::kRange, request);
  if (!answer.ok()) return Fail(answer);
  if (Quirks().etcd_output) {
    Print(*Show(answer.response, style));
    return kOk;
  }
  const bool single_key = request.range_end().empty();
  Print(GetOutput(arguments, answer.response, style, single_key));
  SuggestDecode(answer.response, style);
  if (single_key && !arguments.count_only && answer.response.kvs().empty()) {
    return FailGet(session, request, answer.response);
  }
  if (answer.response.count() == 0) WarnOfPattern(session, {request.key(), request.range_end()});
  if (words.size() == 2 && !single_key && Interactive()) {
    Warn(fmt::format("two arguments select the range from {} up to, but not including, {}",
                     GoQuoted(words[0]), GoQuoted(words[1])));
  }
  return kOk;
}

// Implements `kvctl ttl` with only the etcd API, so that it also works with etcd.
Outcome ShowKeyTtl(const Arguments& arguments) {
  ASSIGN_OR_RETURN(const Session session, Session::OpenForReport(arguments));
  const pb::RangeRequest range = client::RequestFor({arguments.rest[0]});
  const auto found = session.Call(client::kRange, range);
  if (!found.ok()) return Fail(found);
  if (found.response.kvs().empty()) {
    return Fail(kKeyNotFound, fmt::format("key {} not found", GoQuoted(range.key())));
  }
  pb::LeaseTimeToLiveRequest request;
  request.set_id(found.response.kvs(0).lease());
  if (request.id() == 0) {
    PrintResult(arguments, "never\n", {{"expires", false}});
    return kOk;
  }
  const auto lease = session.Call(client::kLeaseTimeToLive, request);
  if (!lease.ok()) return Fail(lease);
  // The server returns -1 if the lease has just expired.
  const int64_t seconds = std::max<int64_t>(lease.response.ttl(), 0);
  PrintResult(arguments, fmt::format("{}\n", seconds),
              {{"expires", true}, {"ttl_seconds", seconds}});
  return kOk;
}

struct CompactionArguments : Arguments {
  bool physical = Bind(&physical, "physical", "wait until the old versions are removed from disk");
};

Outcome CompactHistory(const CompactionArguments& arguments) {
  if (arguments.rest.size() != 1) return InvalidArgument("compaction command needs 1 argument");
  const std::string& text = arguments.rest[0];
  const auto revision = ParseNumber<int64_t>(text);
  if (!revision) {
    return Fail(ParseErrorCode(), fmt::format("bad revision \"{}\"; expected an integer", text));
  }
  ASSIGN_OR_RETURN(Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.ConfirmForCluster(
      fmt::format("Discard the history before revision {} in", *revision)));
  pb::CompactionRequest request;
  request.set_revision(*revision);
  request.set_physical(arguments.physical);
  auto answer = session.Call(client::kCompact, request);
  if (!answer.ok()) return Fail(answer);
  PrintResult(arguments, fmt::format("compacted revision {}\n", *revision),
              {{"compacted_revision", *revision}});
  return kOk;
}

}  // namespace

absl::StatusOr<pb::RangeRequest> GetRequestFrom(const GetArguments& arguments) {
  ASSIGN_OR_RETURN(pb::RangeRequest request, RangeRequestFrom(arguments));
  const std::vector<std::string>& words = arguments.rest;
  if (!Quirks().lenient_arguments && words.size() == 2 && !words[1].empty() &&
      words[1] < words[0]) {
    return InvalidArgument(
        "two arguments select a range, but {} sorts before {}; to read two keys, run get twice",
        GoQuoted(words[1]), GoQuoted(words[0]));
  }
  return request;
}

absl::Status SetGetStyle(const GetCommandArguments& arguments, Style& style) {
  style.values_only = arguments.print_value_only;
  if (style.values_only && style.format != Format::kSimple) {
    return InvalidArgument("print-value-only is only for `--write-out=simple`");
  }
  style.decode = arguments.decode;
  if (style.decode && (style.format != Format::kSimple || style.hex)) {
    return InvalidArgument("--decode is only for `--write-out=simple`, without --hex");
  }
  return absl::OkStatus();
}

std::vector<Command> KvCommands() {
  return {
      PutCommand(),
      {.name = "get",
       .summary = "Get the value of a key, or a range of keys and their values",
       .arguments = "<key> [range_end]",
       .text = Quirks().basic_key_commands ? kEtcdctlGetText : kGetText,
       .run = GetKeys},
      DeleteCommand(),
      {.name = "ttl",
       .summary = "Show the number of seconds until a key expires",
       .arguments = "<key>",
       .text =
           "Prints `never` if the key has neither a TTL nor a lease. If the key doesn't exist,\n"
           "the exit code is 8. To set a TTL, use `kvctl put --ttl`.\n\n"
           "Example:\n"
           "  kvctl ttl session/ann",
       .run = WithUsageCheck(ShowKeyTtl)},
      {.name = "compaction",
       .summary = "Discard the history before a revision",
       .arguments = "<revision>",
       .text = "Reads at older revisions will fail, but the latest version of each key is kept.\n"
               "Compaction cannot be undone, so in an interactive terminal kvctl asks for\n"
               "confirmation (skip this with --yes).\n\n"
               "Examples:\n"
               "  kvctl compaction 1000\n"
               "  kvctl compaction 1000 --physical",
       .run = CompactHistory},
  };
}

}  // namespace kv::kvctl
