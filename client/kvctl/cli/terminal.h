// The terminal of a person who runs kvctl.
#pragma once

#include <cstddef>

namespace kv::kvctl {

// Whether standard input and standard output are both terminals. Only then may kvctl ask a question
// or print something else than etcdctl would.
bool Interactive();
// Whether another program reads standard output. It may print to the terminal at any time, and
// would garble a progress line.
bool OutputIsPiped();
size_t TerminalWidth();  // The number of columns, or 0 unless Interactive().

}  // namespace kv::kvctl
