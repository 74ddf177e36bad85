// Runs data-driven tests. A script is a text file of blocks, each with its expected output:
//
//     # A comment between blocks.
//     command positional key=value "quoted words"
//     more input lines, if the command takes any
//     ----
//     expected output, up to the next blank line
//
// If the expected output contains blank lines, it is enclosed in double separators: two "----"
// lines before it and two after it. The runner knows no commands. The test supplies a vocabulary, a
// function that executes a block and returns its output.
//
// With KVD_REWRITE=1 in the environment, the runner writes the actual output into the scripts.
// Review the difference before you commit it.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace kv {

// A line of words. Quotes ("a b", with the escapes \" \\ \n \t \xHH) and brackets ([a b]) keep
// words together. Quotes are removed, brackets are not.
struct ScriptLine {
  std::string command;
  std::vector<std::string> args;                           // Positional arguments, in order.
  std::vector<std::pair<std::string, std::string>> named;  // key=value, in order.

  // The value of key=value, or nothing.
  std::optional<std::string> Find(std::string_view key) const;
  // The value of key=value, or `fallback`.
  std::string Get(std::string_view key, std::string_view fallback) const;
  // Whether `word` is one of the positional arguments.
  bool Has(std::string_view word) const;
};
ScriptLine ParseScriptLine(std::string_view text);

struct ScriptBlock {
  std::string file;                // The path that was passed to RunScript.
  int line = 0;                    // The number of the block's first line, counted from 1.
  std::vector<std::string> input;  // All lines above the separator. The first one has the command.

  ScriptLine Command() const { return ParseScriptLine(input.front()); }
};

// Executes a block and returns its output. The runner adds a missing newline at the end.
using ScriptVocabulary = std::function<std::string(const ScriptBlock&)>;

// Runs all blocks of a script in order. Returns a message for each block with unexpected output
// ("file:line" and a difference), or one message if the file cannot be read. `path` is absolute or
// relative to the source tree.
std::vector<std::string> RunScript(const std::string& path, const ScriptVocabulary& vocabulary);

// The *.txt files of a folder, sorted by name. `folder` is absolute or relative to the source tree.
std::vector<std::string> ListScripts(const std::string& folder);

// Runs all scripts of a folder, each with a new Vocabulary. Returns all failures, or an empty
// string. It is also a failure if there are no scripts.
template <typename Vocabulary>
std::string RunScripts(const std::string& folder) {
  const std::vector<std::string> scripts = ListScripts(folder);
  std::string failures = scripts.empty() ? folder + ": no scripts found" : "";
  for (const std::string& script : scripts) {
    Vocabulary vocabulary;
    const auto run = [&vocabulary](const ScriptBlock& block) { return vocabulary.Run(block); };
    for (const std::string& failure : RunScript(script, run)) failures += failure + "\n";
  }
  return failures;
}

// Compares line by line: "  same", "- only expected", "+ only actual".
std::string ScriptDifference(std::string_view expected, std::string_view actual);

}  // namespace kv
