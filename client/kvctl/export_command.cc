#include <cstdio>

#include "client/kvctl/commands.h"
#include "client/kvctl/json_lines.h"
#include "client/kvctl/pages.h"
#include "client/kvctl/requests.h"
#include "client/kvctl/session.h"

namespace kv::kvctl {
namespace {

Outcome RunExport(const Arguments& arguments) {
  Arguments ranged = arguments;
  bool everything = ranged.rest.empty();
  if (everything) ranged.rest.emplace_back();
  if (ranged.rest.size() > 2) return Refused("export command needs at most a key and a range_end");
  ASSIGN_OR_RETURN(pb::RangeRequest request, RangeRequestFrom(ranged));
  if (everything) {
    request.set_key(std::string(1, '\0'));
    request.set_range_end(std::string(1, '\0'));
  }
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));

  auto client = session.Connect();
  Pages pages(client.get(), request, session.call_options());
  pages.ShowProgress();
  for (;;) {
    absl::StatusOr<const mvccpb::KeyValue*> pair = pages.Next();
    RETURN_IF_ERROR(AsGeneralError(pair.status()));
    if (*pair == nullptr) break;
    Print(FormatLine(**pair));
    if (std::ferror(stdout) != 0) return kInputOutput;  // main() reports the error.
  }
  return kOk;
}

}  // namespace

Command ExportCommand() {
  return {.name = "export",
          .group = "Keys and values",
          .summary = "Exports key-value pairs as JSON lines",
          .arguments = "[key] [range_end]",
          .text =
              "Prints one JSON object per line, in key order, with keys and values in base64. All "
              "pairs are read at\nthe same revision. Without a key, exports everything. `kvctl "
              "import` reads this format.\n\n"
              "Examples:\n"
              "  kvctl export > backup.jsonl\n"
              "  kvctl export /debian/ --prefix | gzip > debian.jsonl.gz\n"
              "  kvctl export a b --rev 1000",
          .flags = WithRangeFlags({{.name = "limit",
                                    .type = FlagType::kInt,
                                    .help = "maximum number of pairs (0: no limit)"},
                                   RevisionFlag(),
                                   ConsistencyFlag()}),
          .run = RunExport};
}

}  // namespace kv::kvctl
