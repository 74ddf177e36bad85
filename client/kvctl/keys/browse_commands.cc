#include <fmt/format.h>

#include <cstdio>
#include <string>
#include <utility>

#include "client/kvctl/keys/commands.h"
#include "client/kvctl/output/readable.h"
#include "client/kvctl/output/tree.h"
#include "client/kvctl/remote/key_changes.h"
#include "client/kvctl/remote/pages.h"
#include "client/kvctl/remote/requests.h"
#include "client/kvctl/remote/session.h"
#include "client/kvctl/remote/single_key.h"

namespace kv::kvctl {
namespace {

constexpr size_t kTreeLinesMax = 10'000;

struct TreeArguments : Arguments {
  int64_t depth = Bind(&depth, "depth", "maximum number of levels (0: all)");
  bool sizes = Bind(&sizes, "sizes", "also show sizes (reads all values)");
  int64_t rev = Bind(&rev, "rev", "read at this revision (0: latest)");
};

Outcome ShowTree(const TreeArguments& arguments) {
  ASSIGN_OR_RETURN(const Session session, Session::OpenForReport(arguments));

  const std::string prefix = arguments.rest.empty() ? "" : arguments.rest[0];
  WarnOfPattern(session, kvd::KeyRange::Prefix(prefix));
  pb::RangeRequest request = PrefixRequest(prefix);
  request.set_keys_only(!arguments.sizes);
  request.set_revision(arguments.rev);
  Pages pages(session.rpc(), request, session.call_options());
  pages.ShowProgress();
  Tree tree(static_cast<size_t>(arguments.depth), kTreeLinesMax);
  for (;;) {
    absl::StatusOr<const mvccpb::KeyValue*> pair = pages.Next();
    RETURN_IF_ERROR(AsGeneralError(pair.status()));
    if (*pair == nullptr) break;
    const std::string_view key = (*pair)->key();
    tree.Add(key.substr(prefix.size()), key.size() + (*pair)->value().size());
  }
  const std::string root = tree.RemoveLeadingSlash() ? prefix + '/' : prefix;
  Print(WantsJson(arguments) ? TreeJson(tree, root, arguments.sizes)
                             : TreeText(tree, root, arguments.sizes));
  if (tree.omits_top_level_names()) {
    Warn(
        fmt::format("the top level has more than {0} names, so only the first {0} are shown; use a "
                    "longer prefix",
                    kTreeLinesMax));
  } else if (tree.cut()) {
    Warn(fmt::format(
        "the tree has more than {} lines, so only depth {} is shown; use a longer prefix "
        "or --depth",
        kTreeLinesMax, tree.depth()));
  }
  return kOk;
}

std::string ChangeJson(const KeyChange& change, bool keys_only) {
  const bool added = change.before == nullptr;
  const bool removed = change.after == nullptr;
  const char* kind = "changed";
  if (added) kind = "added";
  if (removed) kind = "removed";
  JsonFields fields = {{"change", kind}, {"key", Base64(change.key())}};
  if (!added && !keys_only) fields.emplace_back("before", Base64(change.before->value()));
  if (!removed && !keys_only) fields.emplace_back("after", Base64(change.after->value()));
  return JsonLine(fields);
}

// Returns the value in quotes if it fits on a line, and otherwise its size.
std::string ValueOrSize(const std::string& value) {
  return FitsInLine(value) ? ReadableQuoted(value) : fmt::format("({})", HumanBytes(value.size()));
}

void PrintChange(const KeyChange& change, bool keys_only) {
  const auto& [before, after] = change;
  std::pair marker{'~', Colour::kYellow};
  if (before == nullptr) marker = {'+', Colour::kGreen};
  if (after == nullptr) marker = {'-', Colour::kRed};
  const auto [sign, colour] = marker;
  const std::string line = fmt::format("{} {}", sign, ReadableQuoted(change.key()));
  if (keys_only) return Print(line + "\n", colour);
  if (before == nullptr || after == nullptr) {
    const std::string& value = (before != nullptr ? before : after)->value();
    return Print(fmt::format("{} {}\n", line, ValueOrSize(value)), colour);
  }
  if (ChangeFitsInLine(before->value(), after->value())) {
    return Print(fmt::format("{} {} -> {}\n", line, ReadableQuoted(before->value()),
                             ReadableQuoted(after->value())),
                 colour);
  }
  Print(line + "\n", colour);
  PrintDiff(before->value(), after->value(), /*margin=*/4);
}

struct DiffArguments : Arguments {
  int64_t rev = Bind(&rev, "rev", "the older revision (required)");
  int64_t rev2 = Bind(&rev2, "rev2", "the newer revision (0: latest)");
  bool keys_only = Bind(&keys_only, "keys-only", "compare and print only the keys");
};

Outcome ShowDiff(const DiffArguments& arguments) {
  if (arguments.rest.size() > 1) {
    return InvalidArgument(
        "diff accepts only a prefix; specify the revisions with --rev and --rev2");
  }
  if (arguments.rev == 0) {
    return InvalidArgument(
        "diff requires --rev to be at least 1; use `kvctl history KEY` to find a revision");
  }
  ASSIGN_OR_RETURN(const Session session, Session::OpenForReport(arguments));
  const bool keys_only = arguments.keys_only;
  const std::string prefix = arguments.rest.empty() ? "" : arguments.rest[0];
  WarnOfPattern(session, kvd::KeyRange::Prefix(prefix));
  pb::RangeRequest range = PrefixRequest(prefix);
  range.set_keys_only(keys_only);
  const auto print = [&](const KeyChange& change) {
    const bool exists_in_both = change.before != nullptr && change.after != nullptr;
    if (exists_in_both && !keys_only && change.before->value() == change.after->value()) {
      return absl::OkStatus();
    }
    if (WantsJson(arguments)) {
      Print(ChangeJson(change, keys_only));
    } else {
      PrintChange(change, keys_only);
    }
    return std::ferror(stdout) == 0 ? absl::OkStatus() : absl::CancelledError();
  };
  const absl::Status status = VisitChanges(session.rpc(), session.call_options(), range,
                                           arguments.rev, arguments.rev2, print);
  if (std::ferror(stdout) != 0) return kInputOutput;  // main() reports the error.
  RETURN_IF_ERROR(AsGeneralError(status));
  return kOk;
}

}  // namespace

std::vector<Command> BrowseCommands() {
  return {
      {.name = "tree",
       .summary = "Show keys as a directory tree, with key counts",
       .arguments = "[prefix]",
       .text = "Reads all keys at a single revision and splits them at each /. If the tree\n"
               "exceeds 10,000 lines, only its top levels are shown. Use -w json in scripts.\n\n"
               "Examples:\n"
               "  kvctl tree /registry/ --depth 1\n"
               "  kvctl tree --sizes",
       .run = WithUsageCheck(ShowTree),
       .suggested_for = {"ls", "list"}},
      {.name = "diff",
       .summary = "Show what changed between two revisions",
       .arguments = "[prefix]",
       .text = "Prints one line for each key that was added (+), removed (-) or changed (~).\n"
               "For long values, it also prints a diff of the decoded text (as shown by\n"
               "`kvctl get --decode`). With --keys-only, ~ also marks keys that were rewritten\n"
               "with the same value. The command fails if either revision has been compacted.\n\n"
               "Examples:\n"
               "  kvctl diff /config/ --rev 1000\n"
               "  kvctl diff --rev 1000 --rev2 1200 --keys-only",
       .run = ShowDiff},
      {.name = "edit",
       .summary = "Edit a key's value in a text editor",
       .arguments = "<key>",
       .text = "Opens the value in $VISUAL, $EDITOR or vi, and saves it only if the key hasn't\n"
               "changed in the meantime. On a conflict, kvctl keeps your text in a file and\n"
               "prints its path. The key keeps its lease. A trailing newline added by the editor\n"
               "is removed, unless the original value ended with one.\n\n"
               "Examples:\n"
               "  EDITOR=nano kvctl edit /config/app",
       .run = WithUsageCheck(Edit)},
  };
}

}  // namespace kv::kvctl
