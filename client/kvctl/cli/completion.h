// Shell completion of commands, flags and their values, and of keys, members and contexts.
//
// The shell's completion script calls `kvctl __complete WORDS...`. It contains no list of commands,
// so an installed script stays correct when kvctl is upgraded.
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
// Returns the names that start with the partial word `begun`, and possibly others. `words` is the
// command line before that word.
using NameLookup = std::function<std::vector<std::string>(
    NameKind, const std::vector<std::string>& words, const std::string& begun)>;
// A NameLookup that queries the cluster or reads the contexts file. It completes keys up to the
// next '/'. It never prompts, times out after a few seconds, and reports no errors.
std::vector<std::string> LookUpNames(NameKind noun, const std::vector<std::string>& words,
                                     const std::string& begun);

// Returns completions for the last of `words`, which is "" if the user has not typed it yet. If
// there are none, the shell offers file names. A command's usage line determines which NameKind its
// first argument is.
std::vector<Candidate> Complete(const Command& root, const std::vector<Flag>& global,
                                const std::vector<std::string>& words,
                                const NameLookup& lookup = nullptr);

// The completion script for bash, zsh or fish; empty for any other shell.
std::string_view CompletionScript(std::string_view shell);

}  // namespace kv::kvctl
