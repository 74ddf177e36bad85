#include "client/kvctl/remote/key_changes.h"

#include <fmt/format.h>

#include "client/kvctl/cli/suggestions.h"
#include "client/kvctl/output/readable.h"
#include "client/kvctl/remote/pages.h"
#include "client/kvctl/remote/session.h"

namespace kv::kvctl {

absl::Status VisitBothSides(NextPair before, NextPair after,
                            absl::FunctionRef<absl::Status(const KeyChange&)> visit) {
  ASSIGN_OR_RETURN(const mvccpb::KeyValue* a, before());
  ASSIGN_OR_RETURN(const mvccpb::KeyValue* b, after());
  while (a != nullptr || b != nullptr) {
    const bool in_old = a != nullptr && (b == nullptr || a->key() <= b->key());
    const bool in_new = b != nullptr && (a == nullptr || b->key() <= a->key());
    RETURN_IF_ERROR(visit({.before = in_old ? a : nullptr, .after = in_new ? b : nullptr}));
    if (in_old) {
      ASSIGN_OR_RETURN(a, before());
    }
    if (in_new) {
      ASSIGN_OR_RETURN(b, after());
    }
  }
  return absl::OkStatus();
}

absl::Status VisitChanges(client::RpcClient* client, const client::CallOptions& call,
                          pb::RangeRequest range, int64_t before, int64_t after,
                          absl::FunctionRef<absl::Status(const KeyChange&)> visit) {
  range.set_revision(before);
  Pages old_side(client, range, call);
  range.set_revision(after);
  Pages new_side(client, range, call);
  bool first = true;
  const auto if_changed = [&](const KeyChange& key) {
    // Show progress for the larger side. Both totals are known once the first key is visited.
    if (first && !OutputIsPiped()) {
      auto& larger = old_side.total() > new_side.total() ? old_side : new_side;
      larger.ShowProgress();
    }
    first = false;
    const auto& [a, b] = key;
    const bool same = a != nullptr && b != nullptr && a->mod_revision() == b->mod_revision();
    return same ? absl::OkStatus() : visit(key);
  };
  return VisitBothSides([&] { return old_side.Next(); }, [&] { return new_side.Next(); },
                        if_changed);
}

void PrintDiff(const std::string& before, const std::string& after, size_t margin,
               size_t lines_max) {
  const std::vector<std::string> lines = DiffLines(before, after);
  const std::string indent(margin, ' ');
  for (size_t i = 0; i < lines.size(); ++i) {
    // If only one line is left, print it, because the note would take up a line too.
    if (i == lines_max && i + 1 < lines.size()) {
      return Print(fmt::format("{}  ({} more lines; use {} to see all)\n", indent, lines.size() - i,
                               WithClusterFlags("`kvctl diff`")));
    }
    const char sign = lines[i][0];
    Colour colour = Colour::kNone;
    if (sign == '-') colour = Colour::kRed;
    if (sign == '+') colour = Colour::kGreen;
    Print(indent + lines[i] + "\n", colour);
  }
}

}  // namespace kv::kvctl
