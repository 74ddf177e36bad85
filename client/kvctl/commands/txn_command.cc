#include <fmt/format.h>

#include <algorithm>
#include <iostream>

#include "client/kvctl/cli/session.h"
#include "client/kvctl/cli/txn_syntax.h"
#include "client/kvctl/commands/commands.h"

namespace kv::kvctl {
namespace {

// Reads standard input up to the next empty line, and parses each line into an element of `list`.
template <typename List, typename Parser>
absl::Status ReadSection(std::string_view section, bool prompt, Parser parse, List* list) {
  if (prompt) {
    Print(fmt::format("{}{}:\n", section, section == "compares" ? "" : " (get, put, del)"));
    FlushOutput().IgnoreError();
  }
  // The eof() test drops a final line that lacks its newline, because it may be truncated.
  for (std::string line; std::getline(std::cin, line) && !std::cin.eof();) {
    if (Trim(line).empty()) return absl::OkStatus();
    ASSIGN_OR_RETURN(*list->Add(), parse(Trim(line)));
  }
  return OutOfRange("EOF: the {} must end with an empty line", section);
}

bool ReadOnly(const pb::TxnRequest& txn) {
  return std::ranges::all_of(txn.success(), &pb::RequestOp::has_request_range) &&
         std::ranges::all_of(txn.failure(), &pb::RequestOp::has_request_range);
}

struct TxnArguments : Arguments {
  bool interactive = Bind(&interactive, "interactive", "print a prompt for each section", "", 'i');
};

Outcome Txn(const TxnArguments& arguments) {
  if (!arguments.rest.empty()) return InvalidArgument("txn command does not accept argument");
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.CanShow(pb::TxnResponse()));
  const bool prompt = arguments.interactive;
  pb::TxnRequest request;
  RETURN_IF_ERROR(ReadSection("compares", prompt, ParseCompare, request.mutable_compare()));
  RETURN_IF_ERROR(
      ReadSection("success requests", prompt, ParseOperation, request.mutable_success()));
  RETURN_IF_ERROR(
      ReadSection("failure requests", prompt, ParseOperation, request.mutable_failure()));
  const auto answer =
      session.Call(ReadOnly(request) ? client::kReadOnlyTxn : client::kTxn, request);
  if (!answer.ok()) return Fail(answer);
  Print(*Show(answer.response, session.style()));
  if (answer.response.succeeded() || CalledAsEtcd()) return kOk;
  return kConflict;
}

}  // namespace

Command TxnCommand() {
  return {.name = "txn",
          .summary = "Run a transaction from standard input",
          .text =
              "The input has three sections, each followed by an empty line: the comparisons,\n"
              "the requests to run if they are all true, and the requests to run otherwise.\n"
              "Requests are put, get and del commands with their usual flags.\n\n"
              "A comparison has the form target(\"key\") operator \"value\". The target is\n"
              "version, create, mod, value or lease, and the operator is =, !=, > or <. If a\n"
              "comparison is false, the exit code is 9 (or 0 when invoked as etcdctl).\n\n"
              "Example:\n"
              "  $ kvctl txn -i\n"
              "  compares:\n"
              "  mod(\"key1\") > \"0\"\n\n"
              "  success requests (get, put, del):\n"
              "  put key1 \"overwritten\"\n\n"
              "  failure requests (get, put, del):\n"
              "  put key1 \"created\"\n"
              "  put key2 \"created too\"\n",
          .run = Txn};
}

}  // namespace kv::kvctl
