// Formats stored values and their diffs for display. The input may be arbitrary bytes, and control
// characters are escaped in the output.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace kv::kvctl {

// Formats a value as the web console does. JSON is indented, a Kubernetes object is shown in a
// YAML-like form, text is left as it is, and anything else becomes a hex dump.
std::string ReadableValue(std::string_view value);

// Like GoEscaped and GoQuoted, but keeps the zero-width joiners and non-joiners that emoji, Persian
// and Indic text need. A joiner with only ASCII around it is still escaped.
std::string ReadableEscaped(std::string_view text);
std::string ReadableQuoted(std::string_view text);

// Whether the value is short enough to print inline, in quotes.
bool FitsInLine(std::string_view value);
// Whether a change can be shown inline. Both values must be short, and neither may be JSON, which
// is hard to read once its quotes are escaped.
bool ChangeFitsInLine(std::string_view before, std::string_view after);

// Returns a line diff of two values as formatted by ReadableValue. Removed lines start with "- ",
// added lines with "+ ", and context lines with two spaces. The context consists of the lines next
// to a change and those that enclose it by indentation. Long lines are shortened to the changed
// part.
std::vector<std::string> DiffLines(std::string_view before, std::string_view after);

}  // namespace kv::kvctl
