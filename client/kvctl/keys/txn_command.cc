#include <fmt/format.h>
#include <unistd.h>

#include <algorithm>
#include <array>

#include "client/kvctl/cli/etcd_quirks.h"
#include "client/kvctl/keys/commands.h"
#include "client/kvctl/keys/delete_command.h"
#include "client/kvctl/keys/txn_requests.h"
#include "client/kvctl/keys/txn_syntax.h"
#include "client/kvctl/remote/session.h"
#include "client/kvctl/remote/single_key.h"

namespace kv::kvctl {
namespace {

struct TxnArguments : Arguments {
  bool interactive = Bind(&interactive, "interactive", "print a prompt for each section", "", 'i');
};

constexpr std::array<std::string_view, 3> kTxnSections = {"compares", "success requests",
                                                          "failure requests"};
using TxnBranch = std::vector<TxnOperation>;

struct TxnInput {
  std::vector<pb::Compare> compares;
  TxnBranch success;
  TxnBranch failure;
};

bool LooksLikeCompare(std::string_view line) { return line.find('(') < line.find_first_of(" \t"); }

// Adds a line of the given section to `input`.
absl::Status AddTxnLine(const std::string& line, size_t section, const Style& style, bool yes,
                        TxnInput& input) {
  if (section == kTxnSections.size()) {
    return OutOfRange(
        "text follows the third section; each empty line ends a section, and txn runs only one "
        "transaction");
  }
  if (section == 0) {
    if (!Quirks().lenient_input && !LooksLikeCompare(line) &&
        ParseOperation(line, style, true).ok()) {
      return OutOfRange("an empty line must come before the requests, even without comparisons");
    }
    ASSIGN_OR_RETURN(input.compares.emplace_back(), ParseCompare(line));
    return absl::OkStatus();
  }
  if (section == 2 && input.compares.empty() && !Quirks().lenient_input) {
    return OutOfRange(
        "this failure request would never run, because there are no comparisons; is there an "
        "extra empty line before it?");
  }
  ASSIGN_OR_RETURN((section == 1 ? input.success : input.failure).emplace_back(),
                   ParseOperation(line, style, yes));
  return absl::OkStatus();
}

absl::StatusOr<TxnInput> ReadTxn(const TxnArguments& arguments, const Style& style) {
  // A person at a terminal ends the input with the third section. Other input is read to its end.
  const bool reads_all = !Quirks().lenient_input && isatty(STDIN_FILENO) == 0;
  InputLines lines;
  TxnInput input;
  size_t section = 0;
  for (size_t prompts = 0; section < kTxnSections.size() || reads_all;) {
    if (arguments.interactive && prompts == section && section < kTxnSections.size()) {
      Print(
          fmt::format("{}{}:\n", kTxnSections[prompts++], section == 0 ? "" : " (get, put, del)"));
      FlushOutput().IgnoreError();
    }
    ASSIGN_OR_RETURN(const std::optional<std::string> line, lines.Next());
    if (!line && section == kTxnSections.size()) break;
    // Without its empty line, a section may have been cut off.
    if (!line) {
      return lines.AtLine(
          OutOfRange("EOF: the {} must end with an empty line", kTxnSections[section]));
    }
    if (line->empty()) {
      section = std::min(section + 1, kTxnSections.size());
      continue;
    }
    // A comparison can't be mistaken for a request, so empty lines before it end no section.
    if (reads_all && LooksLikeCompare(*line) && input.success.empty() && input.failure.empty()) {
      section = 0;
    }
    RETURN_IF_ERROR(lines.AtLine(AddTxnLine(*line, section, style, arguments.yes, input)));
  }
  return input;
}

// Asks the questions and prints the hints that the lines would get outside a transaction.
absl::Status ConfirmBranch(const Session& session, const TxnBranch& branch) {
  for (const TxnOperation& op : branch) {
    const auto keys = op.arguments.As<RangeArguments>();
    if (op.request.has_request_put()) continue;
    const pb::RangeRequest range = *KeysFrom(keys);
    WarnOfPattern(session, {range.key(), range.range_end()});
    if (!op.request.has_request_delete_range() || keys.yes) continue;
    RETURN_IF_ERROR(ConfirmDeletion(keys, session, op.request.request_delete_range()).status());
  }
  return absl::OkStatus();
}

// Gives each put with --ttl a lease of its own.
absl::Status GrantTxnLeases(const Session& session, TxnBranch& branch) {
  for (TxnOperation& op : branch) {
    if (!op.ttl_seconds) continue;
    pb::LeaseGrantRequest grant;
    grant.set_ttl(*op.ttl_seconds);
    const auto lease = session.Call(client::kLeaseGrant, grant);
    if (!lease.ok()) {
      return Reworded(WithOutcome(ErrorDetails::OUTCOME_NOT_APPLIED, lease.status),
                      "cannot grant a lease, so nothing was changed: " + Text(lease.status));
    }
    op.request.mutable_request_put()->set_lease(lease.response.id());
  }
  return absl::OkStatus();
}

// Revokes the leases of a branch that has not run. If that fails, they expire anyway.
void RevokeTxnLeases(const Session& session, const TxnBranch& branch) {
  for (const TxnOperation& op : branch) {
    pb::LeaseRevokeRequest revoke;
    revoke.set_id(op.request.request_put().lease());
    if (op.ttl_seconds && revoke.id() != 0) session.Call(client::kLeaseRevoke, revoke);
  }
}

const std::string& WrittenKey(const TxnOperation& op) { return op.arguments.rest[0]; }

// If lines have conditions such as --if-absent, the whole branch goes into a nested transaction, so
// that it runs completely or not at all. If it doesn't run, it reads the keys of those lines.
void AddBranch(const TxnBranch& branch, google::protobuf::RepeatedPtrField<pb::RequestOp>& list) {
  pb::TxnRequest nested;
  for (const TxnOperation& op : branch) {
    if (op.if_mod_revision) nested.MergeFrom(IfModRevision(WrittenKey(op), *op.if_mod_revision));
    *nested.add_success() = op.request;
  }
  if (nested.compare().empty()) {
    list = nested.success();
  } else {
    *list.Add()->mutable_request_txn() = std::move(nested);
  }
}

// Reports the first line of `branch` whose condition was false. `nested` has the keys' states.
int FailBranch(const TxnBranch& branch, const pb::TxnResponse& nested) {
  int index = 0;
  for (const TxnOperation& op : branch) {
    if (!op.if_mod_revision || index == nested.responses_size()) continue;
    pb::TxnResponse read;
    *read.add_responses() = nested.responses(index++);
    const auto& found = read.responses(0).response_range().kvs();
    if ((found.empty() ? 0 : found[0].mod_revision()) == *op.if_mod_revision) continue;
    return FailConflict(WrittenKey(op), *op.if_mod_revision, read);
  }
  return Fail(kConflict, "the condition of a request is false; nothing was changed");
}

// Like Show, but follows the output flags of each get.
std::string TxnOutput(const pb::TxnResponse& response, const TxnBranch& branch,
                      const Style& style) {
  if (Quirks().etcd_output || style.format != Format::kSimple ||
      response.responses_size() != std::ssize(branch)) {
    return *Show(response, style);
  }
  pb::TxnResponse verdict;
  verdict.set_succeeded(response.succeeded());
  std::string text = *Show(verdict, style);
  int index = 0;
  for (const TxnOperation& op : branch) {
    const pb::ResponseOp& result = response.responses(index++);
    text += '\n';
    if (op.request.has_request_put()) {
      text += *Show(result.response_put(), style);
    } else if (op.request.has_request_delete_range()) {
      text += *Show(result.response_delete_range(), style);
    } else if (op.request.request_range().count_only()) {
      text += fmt::format("{}\n", result.response_range().count());
    } else {
      text += *Show(result.response_range(), op.style);
    }
  }
  return text;
}

bool ReadOnly(const pb::TxnRequest& txn) {
  return std::ranges::all_of(txn.success(), &pb::RequestOp::has_request_range) &&
         std::ranges::all_of(txn.failure(), &pb::RequestOp::has_request_range);
}

Outcome Txn(const TxnArguments& arguments) {
  if (!arguments.rest.empty()) return InvalidArgument("txn command does not accept argument");
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.CanShow(pb::TxnResponse()));
  ASSIGN_OR_RETURN(TxnInput input, ReadTxn(arguments, session.style()));
  RETURN_IF_ERROR(ConfirmBranch(session, input.success));
  RETURN_IF_ERROR(ConfirmBranch(session, input.failure));
  const auto revoke_all = [&] {
    RevokeTxnLeases(session, input.success);
    RevokeTxnLeases(session, input.failure);
  };
  absl::Status granted = GrantTxnLeases(session, input.success);
  if (granted.ok()) granted = GrantTxnLeases(session, input.failure);
  if (!granted.ok()) {
    revoke_all();
    return granted;
  }
  pb::TxnRequest request;
  request.mutable_compare()->Add(input.compares.begin(), input.compares.end());
  AddBranch(input.success, *request.mutable_success());
  AddBranch(input.failure, *request.mutable_failure());
  auto answer = session.Call(ReadOnly(request) ? client::kReadOnlyTxn : client::kTxn, request);
  if (!answer.ok()) {
    // Keep the leases if the puts may have happened, because a revocation would delete their keys.
    if (answer.outcome == client::WriteOutcome::kNotDone) revoke_all();
    return Fail(answer);
  }
  pb::TxnResponse& response = answer.response;
  const TxnBranch& taken = response.succeeded() ? input.success : input.failure;
  if (response.responses_size() == 1 && response.responses(0).has_response_txn()) {
    const pb::TxnResponse nested = response.responses(0).response_txn();
    if (!nested.succeeded()) {
      revoke_all();
      return FailBranch(taken, nested);
    }
    *response.mutable_responses() = nested.responses();
  }
  RevokeTxnLeases(session, response.succeeded() ? input.failure : input.success);
  Print(TxnOutput(response, taken, session.style()));
  return response.succeeded() || Quirks().etcd_exit_codes ? kOk : kConflict;
}

}  // namespace

Command TxnCommand() {
  return {.name = "txn",
          .summary = "Run a transaction from standard input",
          .text =
              "The input has three sections, each followed by an empty line: the comparisons,\n"
              "the requests to run if they are all true, and the requests to run otherwise.\n"
              "Requests are put, get and del commands with their usual flags, except\n"
              "--dry-run, --in-parts and --stream. If a request's own condition, such as\n"
              "--if-absent, is false, nothing is changed and the exit code is 9.\n\n"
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
