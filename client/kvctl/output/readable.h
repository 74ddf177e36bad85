// Pure functions that format stored values and their diffs for people. Any bytes are safe as input.
// Control characters are escaped in the results.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace kv::kvctl {

// Formats a value as the console does: JSON with indentation, a Kubernetes object like YAML, text
// as it is, and anything else as a hex dump.
std::string ReadableValue(std::string_view value);

// Whether the value is short enough to stand in quotes within a line.
bool FitsInLine(std::string_view value);
// Whether both values fit in a line, and neither is JSON, whose quotes would need escapes.
bool ChangeFitsInLine(std::string_view before, std::string_view after);

// The lines in which the ReadableValue of two values differs. A line begins with "- " if it was
// removed, with "+ " if it was added, and otherwise with two spaces. Unchanged lines are shown if
// they are next to a change, or enclose it by their indentation. A long line is cut to its changed
// part.
std::vector<std::string> DiffLines(std::string_view before, std::string_view after);

}  // namespace kv::kvctl
