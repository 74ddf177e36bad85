#include "client/kvctl/remote/undo.h"

#include <fmt/format.h>

namespace kv::kvctl {

void PrintUndo(const Session& session, const RangeArguments& arguments, int64_t revision) {
  if (!Interactive() || session.style().format != Format::kSimple) return;
  Print(fmt::format("To undo: {} revert --rev {} {}\n", session.command_line(), revision,
                    RangeAsArguments(arguments)));
}

}  // namespace kv::kvctl
