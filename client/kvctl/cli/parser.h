// Parses a command line with CLI11. Every Command becomes a subcommand, and every Flag an option.
//
// The syntax is that of etcdctl: `--flag value`, `--flag=value`, `-w json`, `-wjson` or `-w=json`.
// Everything after `--` is a positional argument. A command may be abbreviated as long as it stays
// unambiguous. Arguments and flag values are passed on byte for byte.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "client/kvctl/cli/arguments.h"

namespace kv::kvctl {

// Parses `words`, the command line without the program name, and returns user-facing errors. `root`
// must have no flags of its own and must outlive the result.
absl::StatusOr<Arguments> Parse(const Command& root, const std::vector<Flag>& global,
                                const std::vector<std::string>& words);

// The beginning of a command line that the user is still typing.
struct PartialLine {
  Arguments arguments;
  std::vector<Flag> accepted;   // The flags that may follow, including the global ones.
  std::optional<Flag> awaited;  // Set if the next word is the value of this flag.
};

// Like Parse, but ignores errors. Shell completion uses it.
PartialLine ParsePartial(const Command& root, const std::vector<Flag>& global,
                         const std::vector<std::string>& words);

// Reorders `words` so that the command and subcommand come before all flags, because etcdctl
// accepts a command's flags before its name. As in etcdctl, a flag that is not recognized at its
// position is assumed to take the next word as its value.
void MoveCommandToFront(const Command& root, const std::vector<Flag>& global,
                        std::vector<std::string>& words);

}  // namespace kv::kvctl
