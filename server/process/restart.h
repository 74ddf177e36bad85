// Restarts kvd without the help of an init system.
#pragma once

#include <string_view>

namespace kv {

// Logs `reason`, and executes the program again with the same arguments and process id. For the
// disk and the other members, that is a crash and a start. If it fails, kvd exits with status 1.
[[noreturn]] void RestartProcess(std::string_view reason, bool disk_full);

// Whether RestartProcess has started this program because the disk was full.
bool RestartedForFullDisk();

}  // namespace kv
