// Detects how kvctl was started: under which name, and on what terminal.
#pragma once

#include <cstddef>
#include <string_view>

namespace kv::kvctl {

// Returns "etcdctl" or "etcdutl" if the program was called by that name, and otherwise "kvctl".
std::string_view ProgramName();
inline bool CalledAsEtcd() { return ProgramName() != "kvctl"; }

// Whether standard input and standard output are both terminals, and the name is kvctl. Only then
// may kvctl ask a question or print something else than etcdctl would.
bool Interactive();
// Whether stdout is a pipe. The reading program may print to the terminal at any time, so the
// caller should not draw a progress line.
bool OutputIsPiped();
size_t TerminalWidth();  // The number of columns, or 0 unless Interactive().

}  // namespace kv::kvctl
