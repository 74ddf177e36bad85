#include <fmt/format.h>

#include <algorithm>
#include <iostream>
#include <iterator>

#include "base/quoting.h"
#include "client/kvctl/cli/requests.h"
#include "client/kvctl/cli/session.h"
#include "client/kvctl/commands/commands.h"

namespace kv::kvctl {
namespace {

// Grants a lease of --ttl seconds, and puts the key with it.
Outcome PutWithTtl(const Arguments& arguments, pb::PutRequest request, int64_t ttl) {
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.CanShow(pb::PutResponse()));
  pb::LeaseGrantRequest grant;
  grant.set_ttl(ttl);
  const auto lease = session.Call(client::kLeaseGrant, grant);
  if (!lease.ok()) {
    return Fail(kError, "cannot grant a lease, so the key was not written: " + Text(lease.status));
  }
  request.set_lease(lease.response.id());
  const auto put = session.Call(client::kPut, request);
  // Keep the lease if the put may have happened, because a revocation would delete the key.
  if (put.outcome == client::WriteOutcome::kNotDone) {
    pb::LeaseRevokeRequest revoke;
    revoke.set_id(request.lease());
    session.Call(client::kLeaseRevoke, revoke);  // If this fails, the lease expires anyway.
  }
  if (!put.ok()) return Fail(put);
  Print(*Show(put.response, session.style()));
  return kOk;
}

struct PutCommandArguments : PutArguments {
  std::optional<int64_t> ttl =
      Bind(&ttl, "ttl", "attach a new lease that ends after this many seconds");
};

Outcome PutKey(const PutCommandArguments& arguments) {
  ASSIGN_OR_RETURN(pb::PutRequest request, PutRequestFrom(arguments));
  const std::optional<int64_t> ttl = arguments.ttl;
  if (ttl && *ttl < 1) return InvalidArgument("--ttl must be at least 1 second");
  if (ttl && (request.lease() != 0 || request.ignore_lease())) {
    return InvalidArgument(
        "--ttl grants a new lease; do not use it with --lease or --ignore-lease");
  }
  if (LacksValue(arguments)) {
    request.set_value(std::string(std::istreambuf_iterator<char>(std::cin), {}));
    if (request.value().empty()) {
      return InvalidArgument("put command needs 1 argument and input from stdin or 2 arguments");
    }
  }
  if (ttl) return PutWithTtl(arguments, std::move(request), *ttl);
  return CallAndShow(Session::Open(arguments), client::kPut, request);
}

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
    Print("(Control characters are shown as \\xNN. --decode makes values readable.)\n");
  }
}

struct GetCommandArguments : GetArguments {
  bool decode = Bind(&decode, "decode",
                     "indent JSON, show Kubernetes objects as YAML, dump other bytes in hex");
};

Outcome GetKeys(const GetCommandArguments& arguments) {
  ASSIGN_OR_RETURN(pb::RangeRequest request, RangeRequestFrom(arguments));
  ASSIGN_OR_RETURN(Session session, Session::Open(arguments));
  Style& style = session.style();
  if (request.count_only() && style.format != Format::kFields) {
    return InvalidArgument("--count-only is only for `--write-out=fields`");
  }
  style.values_only = arguments.print_value_only;
  if (style.values_only && style.format != Format::kSimple) {
    return InvalidArgument("print-value-only is only for `--write-out=simple`");
  }
  if (arguments.rev < 0 && Interactive()) {
    Warn("a negative --rev means the latest revision; `kvctl history KEY` shows the older ones");
  }
  style.decode = arguments.decode;
  if (style.decode && (style.format != Format::kSimple || style.hex)) {
    return InvalidArgument("--decode is only for `--write-out=simple`, without --hex");
  }
  RETURN_IF_ERROR(session.CanShow(pb::RangeResponse()));
  const auto answer =
      arguments.stream ? RangeAsStream(session, request) : session.Call(client::kRange, request);
  if (!answer.ok()) return Fail(answer);
  Print(*Show(answer.response, style));
  SuggestDecode(answer.response, style);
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
    return Fail(kError, fmt::format("bad revision \"{}\"; write a whole number", text));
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

std::vector<Command> KvCommands() {
  return {
      {.name = "put",
       .summary = "Sets the value of a key",
       .arguments = "<key> [value]",
       .text = "Reads the value from standard input if it is not given. Put `--` before a key or "
               "value that\nbegins with a dash.\n\n"
               "Examples:\n"
               "  kvctl put greeting hello\n"
               "  kvctl put config < config.json\n"
               "  kvctl put session/ann online --ttl 60\n"
               "  kvctl put offset -- -5\n"
               "  kvctl put greeting hi --prev-kv -w json",
       .run = PutKey,
       .suggested_for = {"set"}},
      {.name = "get",
       .summary = "Prints a key or a range of keys with their values",
       .arguments = "<key> [range_end]",
       .text =
           "With [range_end], prints all keys from <key> (included) to [range_end] (excluded).\n\n"
           "Examples:\n"
           "  kvctl get greeting\n"
           "  kvctl get greeting --print-value-only\n"
           "  kvctl get greeting --rev 1000   # `kvctl history` shows the revisions of a key\n"
           "  kvctl get /registry/pods/default/web --decode\n"
           "  kvctl get /debian/ --prefix --keys-only --limit 10\n"
           "  kvctl get a z --sort-by MODIFY --order DESCEND\n"
           "  kvctl get \"\" --prefix --count-only -w fields",
       .run = GetKeys},
      DeleteCommand(),
      {.name = "compaction",
       .summary = "Discards old versions of keys up to a revision",
       .arguments = "<revision>",
       .text = "Afterwards, reads at older revisions fail. The latest version of each key stays.\n"
               "That cannot be undone, so on a terminal it needs a yes (or --yes).\n\n"
               "Examples:\n"
               "  kvctl compaction 1000\n"
               "  kvctl compaction 1000 --physical",
       .run = CompactHistory},
  };
}

}  // namespace kv::kvctl
