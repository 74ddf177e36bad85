// Detects whether kvctl runs on a terminal, and how wide that terminal is.
#pragma once

#include <cstddef>

namespace kv::kvctl {

// Whether standard input and standard output are both terminals. Only then may kvctl ask a question
// or print something else than etcdctl would.
bool Interactive();
// Whether stdout is a pipe. The reading program may print to the terminal at any time, so the
// caller should not draw a progress line.
bool OutputIsPiped();
size_t TerminalWidth();  // The number of columns, or 0 unless Interactive().

}  // namespace kv::kvctl
