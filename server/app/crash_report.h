// The report of a crash: two log lines with the signal, the version, the thread and its stack.
//
// The report has only addresses of code. It has no registers and no address of the fault, because
// those can contain keys or secrets. Afterwards the same signal ends the process, even if an output
// blocks. docs/repair.md says how to resolve the addresses.
//
// Abseil's handler does not fit: it needs frame pointers, and its absolute addresses cannot be
// resolved for a program without symbols that was loaded at a random address.
#pragma once

#include <string>
#include <vector>

namespace kv {

// Installs the signal handlers, unless a sanitizer has its own. `outputs` are those of
// --log-outputs. A later call replaces them. Call it only during startup.
void ReportCrashes(std::vector<std::string> outputs, bool json);

}  // namespace kv
