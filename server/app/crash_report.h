// Logs a crash as two lines with the signal, the version, the thread and its stack trace.
//
// The report contains only code addresses, because registers and the fault address could reveal
// keys or secrets. The original signal then terminates the process, even if a log output blocks.
// docs/operate/troubleshooting.md explains how to symbolize the addresses.
//
// Abseil's handler is unsuitable because it needs frame pointers and prints absolute addresses,
// which cannot be symbolized for a stripped binary that was loaded at a random address.
#pragma once

#include <string>
#include <vector>

namespace kv {

// Installs the signal handlers, unless a sanitizer has its own. Reports go to `outputs`, the values
// of --log-outputs. A later call replaces the outputs. Call it only during startup.
void ReportCrashes(std::vector<std::string> outputs, bool json);

}  // namespace kv
