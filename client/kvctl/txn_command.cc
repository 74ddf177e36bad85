#include <fmt/format.h>

#include <functional>
#include <iostream>

#include "client/kvctl/commands.h"
#include "client/kvctl/session.h"
#include "client/kvctl/txn_syntax.h"

namespace kv::kvctl {
namespace {

// Calls `take` for each line until an empty line.
absl::Status ReadSection(std::string_view section,
                         const std::function<absl::Status(std::string_view)>& take) {
  std::string line;
  while (std::getline(std::cin, line)) {
    if (std::cin.eof()) break;  // The last line has no newline: the input was cut off.
    size_t first = line.find_first_not_of(" \t\r\v\f");
    if (first == std::string::npos) return absl::OkStatus();
    size_t last = line.find_last_not_of(" \t\r\v\f");
    absl::Status status = take(std::string_view(line).substr(first, last - first + 1));
    if (!status.ok()) return status;
  }
  return Refused(fmt::format("EOF: the {} must end with an empty line", section),
                 absl::StatusCode::kOutOfRange);
}

// Stores the parsed message in the new element that `place` adds.
template <typename Message, typename Place>
absl::Status Store(absl::StatusOr<Message> read, Place place) {
  if (!read.ok()) return read.status();
  *place() = *std::move(read);
  return absl::OkStatus();
}

absl::Status ReadTxn(const std::function<void(std::string_view)>& prompt, pb::TxnRequest& txn) {
  prompt("compares:");
  absl::Status status = ReadSection("compares", [&](std::string_view line) {
    return Store(ParseCompare(line), [&] { return txn.add_compare(); });
  });
  if (!status.ok()) return status;
  prompt("success requests (get, put, del):");
  status = ReadSection("success requests", [&](std::string_view line) {
    return Store(ParseOperation(line), [&] { return txn.add_success(); });
  });
  if (!status.ok()) return status;
  prompt("failure requests (get, put, del):");
  return ReadSection("failure requests", [&](std::string_view line) {
    return Store(ParseOperation(line), [&] { return txn.add_failure(); });
  });
}

bool ReadOnly(const pb::TxnRequest& txn) {
  auto reads = [](const auto& ops) {
    for (const pb::RequestOp& op : ops) {
      if (!op.has_request_range()) return false;
    }
    return true;
  };
  return reads(txn.success()) && reads(txn.failure());
}

Outcome Txn(const Arguments& arguments) {
  if (!arguments.rest.empty()) return Fail(kBadArguments, "txn command does not accept argument");
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.CanShow(pb::TxnResponse()));
  bool interactive = arguments.Bool("interactive");
  pb::TxnRequest request;
  absl::Status status = ReadTxn(
      [interactive](std::string_view text) {
        if (!interactive) return;
        Print(fmt::format("{}\n", text));
        std::fflush(stdout);
      },
      request);
  if (!status.ok()) return Fail(status);
  return CallAndShow(session, ReadOnly(request) ? client::kReadOnlyTxn : client::kTxn, request);
}

}  // namespace

Command TxnCommand() {
  return {
      .name = "txn",
      .group = "Keys and values",
      .summary = "Runs a transaction that is read from standard input",
      .text =
          "The input has three sections, each followed by an empty line: the compares, the "
          "requests to run if\nall compares are true, and the requests to run otherwise. "
          "Requests are put, get and del with their\nflags. A compare is target(\"key\") "
          "operator \"value\". Targets: version, create, mod, value, lease.\nOperators: =, "
          "!=, >, <.\n\n"
          "Example:\n"
          "  $ kvctl txn -i\n"
          "  compares:\n"
          "  mod(\"key1\") > \"0\"\n\n"
          "  success requests (get, put, del):\n"
          "  put key1 \"overwritten\"\n\n"
          "  failure requests (get, put, del):\n"
          "  put key1 \"created\"\n"
          "  put key2 \"created too\"\n",
      .flags = {{.name = "interactive", .letter = 'i', .help = "print a prompt for each section"}},
      .run = Txn};
}

}  // namespace kv::kvctl
