// The command `kvctl del`.
#include <fmt/format.h>

#include <algorithm>
#include <chrono>
#include <optional>
#include <thread>
#include <utility>
#include <vector>

#include "client/cpp/backend.h"
#include "client/kvctl/cli/etcd_quirks.h"
#include "client/kvctl/keys/commands.h"
#include "client/kvctl/keys/delete_command.h"
#include "client/kvctl/remote/pages.h"
#include "client/kvctl/remote/requests.h"
#include "client/kvctl/remote/session.h"
#include "client/kvctl/remote/single_key.h"
#include "client/kvctl/remote/store_queries.h"
#include "client/kvctl/remote/undo.h"

namespace kv::kvctl {
namespace {

constexpr size_t kGroupsMax = 20;

// Groups keys by their first path segment after the prefix, and counts them. If there are more than
// kGroupsMax groups, it omits those in the middle. The first and last groups matter most, because
// that is where the user can see that a range is too wide.
class KeyGroups {
 public:
  explicit KeyGroups(size_t prefix_bytes) : prefix_bytes_(std::max<size_t>(prefix_bytes, 1)) {}

  void Add(std::string_view key) {  // The keys must come in order.
    const size_t slash = key.find('/', prefix_bytes_);
    const std::string_view name = slash == std::string_view::npos ? key : key.substr(0, slash + 1);
    if (groups_.empty() || groups_.back().first != name) {
      if (groups_.size() == kGroupsMax) {
        unlisted_ += groups_.back().second;
        groups_.pop_back();
      }
      groups_.emplace_back(name, 0);
    }
    ++groups_.back().second;
  }

  void PrintAll(const Arguments& arguments) const {
    for (const auto& [name, keys] : groups_) {
      if (unlisted_ > 0 && name == groups_.back().first) {
        PrintResult(arguments, fmt::format("{:9}  ...\n", unlisted_), {{"other_keys", unlisted_}});
      }
      PrintResult(arguments, fmt::format("{:9}  {}\n", keys, PrintableName(name)),
                  {{"prefix", Base64(name)}, {"keys", keys}});
    }
  }

 private:
  const size_t prefix_bytes_;
  std::vector<std::pair<std::string, int64_t>> groups_;
  int64_t unlisted_ = 0;
};

// Returns the number of keys that the request would delete. If that number exceeds `unlisted_max`,
// also prints a breakdown by prefix.
absl::StatusOr<int64_t> PreviewDeletion(const RangeArguments& arguments, const Session& session,
                                        const pb::DeleteRangeRequest& request,
                                        int64_t unlisted_max) {
  pb::RangeRequest range = client::RequestFor({request.key(), request.range_end()});
  range.set_keys_only(true);
  Pages pages(session.rpc(), range, session.call_options());
  pages.ShowProgress();
  ASSIGN_OR_RETURN(const mvccpb::KeyValue* pair, pages.Next());
  if (pages.total() <= unlisted_max) return pages.total();
  KeyGroups groups(arguments.prefix ? arguments.rest[0].size() : 0);
  while (pair != nullptr) {
    groups.Add(pair->key());
    ASSIGN_OR_RETURN(pair, pages.Next());
  }
  groups.PrintAll(arguments);
  return pages.total();
}

Outcome DeleteKeys(const DeleteCommandArguments& arguments) {
  ASSIGN_OR_RETURN(const pb::DeleteRangeRequest request, DeleteRequestFrom(arguments));
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.CanShow(pb::DeleteRangeResponse()));
  const client::CallOptions call = session.call_options();
  if (arguments.prefix) WarnOfPattern(session, {request.key(), request.range_end()});
  if (arguments.dry_run) {
    RETURN_IF_ERROR(session.RequireFormat({Format::kSimple, Format::kJson}));
    const absl::StatusOr<int64_t> keys =
        PreviewDeletion(arguments, session, request, /*unlisted_max=*/0);
    RETURN_IF_ERROR(AsGeneralError(keys.status()));
    PrintResult(
        arguments,
        fmt::format("Would delete {} {}.\n", CountOfKeys(*keys), DescribeKeyRange(arguments)),
        {{"would_delete", *keys}});
    return kOk;
  }
  ASSIGN_OR_RETURN(const bool asked, ConfirmDeletion(arguments, session, request));
  if (arguments.rest.size() > 1 && !arguments.range && !asked) {
    Warn(
        fmt::format("Keys between {} and {} will be deleted. Please interrupt the command within "
                    "next 2 seconds to cancel. You can provide `--range` flag to avoid the delay.",
                    GoQuoted(arguments.rest[0]), GoQuoted(arguments.rest[1])));
    std::this_thread::sleep_for(std::chrono::seconds(2));
  }
  const bool in_parts = arguments.in_parts;
  int64_t undo_revision = 0;  // The revision before the deletion, or 0 if it is unknown.
  if (in_parts && Interactive()) {
    undo_revision = StoreQueries(session.rpc(), call).LatestRevision(request.key()).value_or(0);
  }
  const auto answer = in_parts ? DeleteInParts(session.rpc(), request, call)
                               : session.Call(client::kDeleteRange, request);
  if (!in_parts) undo_revision = answer.response.header().revision() - 1;
  if (answer.ok()) Print(*Show(answer.response, session.style()));
  const int code = answer.ok() ? kOk : Fail(answer);
  if (answer.response.deleted() > 0 && undo_revision > 0) {
    PrintUndo(session, arguments, undo_revision);
  }
  // If a single key was not found, the user may have forgotten --prefix.
  if (!Quirks().terse_errors && answer.ok() && answer.response.deleted() == 0 &&
      request.range_end().empty()) {
    if (const std::string hint = PrefixHint(session, request.key()); !hint.empty()) {
      Warn(fmt::format("key {} not found. {}", GoQuoted(request.key()), hint));
    }
  }
  return code;
}

Outcome DeleteIfUnchanged(const KvctlDeleteArguments& arguments,
                          const pb::DeleteRangeRequest& request, int64_t mod_revision) {
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.CanShow(pb::DeleteRangeResponse()));
  pb::TxnRequest txn = IfModRevision(request.key(), mod_revision);
  *txn.add_success()->mutable_request_delete_range() = request;
  const auto answer = session.Call(client::kTxn, txn);
  if (!answer.ok()) return Fail(answer);
  if (!answer.response.succeeded()) {
    return FailConflict(request.key(), mod_revision, answer.response);
  }
  pb::DeleteRangeResponse shown;
  if (answer.response.responses_size() > 0) {
    shown = answer.response.responses(0).response_delete_range();
  }
  *shown.mutable_header() = answer.response.header();
  Print(*Show(shown, session.style()));
  return kOk;
}

Outcome DeleteAsKvctl(const KvctlDeleteArguments& arguments) {
  ASSIGN_OR_RETURN(const pb::DeleteRangeRequest request, GuardedDeleteFrom(arguments));
  if (!arguments.if_mod_revision) return DeleteKeys(arguments);
  return DeleteIfUnchanged(arguments, request, *arguments.if_mod_revision);
}

}  // namespace

absl::StatusOr<bool> ConfirmDeletion(const RangeArguments& arguments, const Session& session,
                                     const pb::DeleteRangeRequest& request) {
  if (!session.asks() || request.range_end().empty()) return false;
  const absl::StatusOr<int64_t> keys =
      PreviewDeletion(arguments, session, request, kConfirmationThreshold);
  if (absl::IsPermissionDenied(keys.status())) {
    Print("Cannot count the keys, because you don't have permission to read them.\n");
  } else {
    RETURN_IF_ERROR(AsGeneralError(keys.status()));
    if (*keys <= kConfirmationThreshold) return false;
  }
  RETURN_IF_ERROR(session.Confirm(fmt::format(
      "Delete {} {}", keys.ok() ? CountOfKeys(*keys) : "all keys", DescribeKeyRange(arguments))));
  return true;
}

absl::StatusOr<pb::DeleteRangeRequest> GuardedDeleteFrom(const KvctlDeleteArguments& arguments) {
  ASSIGN_OR_RETURN(pb::DeleteRangeRequest request, DeleteRequestFrom(arguments));
  if (arguments.if_mod_revision && (!request.range_end().empty() || arguments.dry_run)) {
    return InvalidArgument(
        "--if-mod-revision requires a single key and cannot be combined with --dry-run");
  }
  if (arguments.range && request.range_end().empty()) {
    return InvalidArgument("--range requires a range end after the key");
  }
  if (arguments.dry_run) return request;
  if (arguments.rest.size() > 1 && !arguments.range) {
    return InvalidArgument("del takes one key; add --range to delete all keys from {} up to {}",
                           GoQuoted(arguments.rest[0]), GoQuoted(arguments.rest[1]));
  }
  if (arguments.rest[0].empty() && (arguments.prefix || arguments.from_key) && !arguments.yes) {
    return InvalidArgument("an empty key selects all keys; add --yes to delete them");
  }
  return request;
}

Command DeleteCommand() {
  return {.name = "del",
          .summary = "Delete a key or a range of keys",
          .arguments = "<key> [range_end]",
          .text =
              "Prints the number of deleted keys. Deleting a key that doesn't exist is not an\n"
              "error. A prefix is not a directory: /app also matches /apple, and \"\" matches\n"
              "all keys.\n\n"
              "In an interactive terminal, kvctl asks for confirmation before deleting more\n"
              "than 100 keys (skip this with --yes), and prints the `kvctl revert` command that\n"
              "undoes the deletion.\n\n"
              "Examples:\n"
              "  kvctl del greeting\n"
              "  kvctl del /tmp/ --prefix --dry-run\n"
              "  kvctl del /tmp/ --prefix --prev-kv\n"
              "  kvctl del a b --range",
          .run = Quirks().basic_key_commands ? Handler(DeleteKeys) : Handler(DeleteAsKvctl),
          .suggested_for = {"delete", "rm", "remove"}};
}

}  // namespace kv::kvctl
