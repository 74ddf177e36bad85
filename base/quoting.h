// Makes text safe to show on a terminal, or to paste into a shell.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace kv {

// Escapes as \xNN any bytes that could control a terminal or hide text: invalid UTF-8, control
// characters other than newline and tab, and bidirectional text marks.
std::string EscapeForTerminal(std::string_view text);

// Returns one shell word that means exactly `text`. Adds quotes only if necessary.
std::string ShellQuoted(std::string_view text);
// Joins the items with commas, and quotes the result as one shell word.
std::string ShellQuotedList(const std::vector<std::string>& items);

}  // namespace kv
