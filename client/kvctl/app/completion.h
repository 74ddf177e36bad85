// Shell completion of commands, flags and their values, and of keys, members and contexts.
//
// The shell's completion script calls `kvctl __complete WORDS...`. The script itself contains no
// list of commands, so it stays correct when kvctl is upgraded.
#pragma once

#include <functional>
#include <string>
#include <string_view>
#include <vector>

#include "client/kvctl/cli/arguments.h"

namespace kv::kvctl {

struct Candidate {
  std::string word;
  std::string_view help = {};

  friend bool operator==(const Candidate&, const Candidate&) = default;
};

enum class NameKind { kKey, kMember, kContext };
// Returns names that may complete the partial word `begun`; the caller discards those that don't
// start with it. `words` is the command line before that word.
using NameLookup = std::function<std::vector<std::string>(
    NameKind, const std::vector<std::string>& words, const std::string& begun)>;
// A NameLookup that queries the cluster or reads the contexts file. It completes keys up to the
// next '/'. It never prompts, times out after a few seconds, and reports no errors.
std::vector<std::string> LookUpNames(NameKind noun, const std::vector<std::string>& words,
                                     const std::string& begun);

// Returns completions for the last of `words`, which is "" if the user has not started typing it.
// If there are none, the shell offers file names. A command's first argument is completed through
// `lookup` if the usage line calls it a key, prefix, member or context.
std::vector<Candidate> Complete(const Command& root, const std::vector<Flag>& global,
                                const std::vector<std::string>& words,
                                const NameLookup& lookup = nullptr);

// The completion script for bash, zsh or fish; empty for any other shell.
std::string_view CompletionScript(std::string_view shell);

}  // namespace kv::kvctl
