// Stored values, and the differences between two of them, as text for people. Pure functions.
// Any bytes are safe as input, and the results are Visible (terminal.h).
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace kv::kvctl {

// As in the console: JSON with indentation, a Kubernetes object like YAML, text as it is, and
// anything else as a hex dump.
std::string ReadableValue(std::string_view value);

// Whether the value is short enough to stand in quotes within a line.
bool FitsInLine(std::string_view value);
// Whether both values are, and neither is JSON, whose quotes would need escapes.
bool ChangeFitsInLine(std::string_view before, std::string_view after);

// The lines in which the ReadableValue of two values differs. A line begins with "- " if it was
// removed, with "+ " if it was added, and otherwise with two spaces. The latter say where a change
// is: its neighbours, and the lines that enclose it by their indentation. A long line is cut to its
// changed part, or to the beginning of that.
std::vector<std::string> DiffLines(std::string_view before, std::string_view after);

}  // namespace kv::kvctl
