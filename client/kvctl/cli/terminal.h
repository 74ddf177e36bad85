// Detects whether kvctl is attached to a terminal, and what that terminal can do.
#pragma once

#include <cstddef>

namespace kv::kvctl {

// Whether the program was invoked as kvctl with both stdin and stdout on a terminal. Only then may
// it prompt the user or deviate from etcdctl's output.
bool Interactive();
// Whether to use colours and progress bars on this descriptor. They require a capable terminal, and
// are disabled by NO_COLOR and when running as etcdctl or etcdutl.
bool SupportsColour(int descriptor);
// Whether stdout is a pipe. The reading program may print to the terminal at any time, so the
// caller should not draw a progress line.
bool OutputIsPiped();
size_t TerminalWidth();  // The number of columns, or 0 unless Interactive().

}  // namespace kv::kvctl
