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

enum class Noun { kKey, kMember, kContext };
// Returns at least the names that begin with `begun`. `words` are the preceding words.
using NameLookup = std::function<std::vector<std::string>(
    Noun, const std::vector<std::string>& words, const std::string& begun)>;
// A NameLookup that queries the cluster or reads the contexts file. It completes keys up to the
// next '/'. It never prompts, times out after a few seconds, and reports no errors.
std::vector<std::string> LookUpNames(Noun noun, const std::vector<std::string>& words,
                                     const std::string& begun);

// Completions of the last word of `words`, which is "" if nothing is typed yet. If the result is
// empty, the shell offers file names. The usage line of a command says which Noun its first
// argument is.
std::vector<Candidate> Complete(const Command& root, const std::vector<Flag>& global,
                                const std::vector<std::string>& words,
                                const NameLookup& lookup = nullptr);

// The completion script for bash, zsh or fish; empty for any other shell.
std::string_view CompletionScript(std::string_view shell);

}  // namespace kv::kvctl
