// The terminal of a person who runs kvctl, and text that is safe to show there.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

namespace kv::kvctl {

// Whether standard input and standard output are both terminals. Only then may kvctl ask a question
// or print something else than etcdctl would.
bool Interactive();
// Whether another program reads standard output. It may print to the terminal at any time, and
// would garble a progress line.
bool OutputIsPiped();
size_t TerminalWidth();  // In columns. 0 unless Interactive().

// Replaces bytes that could control a terminal or hide text by \xNN: invalid UTF-8, control
// characters except newline and tab, and marks that change the direction of text.
std::string Visible(std::string_view text);

// One word for a shell that means exactly `text`. Quotes it only if necessary.
std::string ShellQuoted(std::string_view text);

}  // namespace kv::kvctl
