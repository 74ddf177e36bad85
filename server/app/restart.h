// Restarts kvd without the help of an init system, and tells the new process what it must wait for.
#pragma once

#include <string_view>

namespace kv {

// Logs `reason`, and executes the program again with the same arguments and process id. For the
// disk and the other members, that is a crash and a start. If it fails, kvd exits with status 1.
[[noreturn]] void RestartProcess(std::string_view reason, bool disk_full);

// Makes RestartProcess exit with `exit_status` from now on. Call it before reading a stop signal:
// if a restart has begun, this function does not return, and the new process gets the signal.
void ExitInsteadOfRestarting(int exit_status);

// Whether RestartProcess has started this program because the disk was full.
bool RestartedForFullDisk();

// Whether this process must wait for data instead of starting its member, because the data
// directory has changed or lost its data since the process that restarted it. A start by an
// operator or an init system never waits. Call it only once the directory is pinned.
bool MustAwaitData();

// Records that the member runs on the directory with this ID. Restarts keep the record.
void RecordDirectoryInUse(std::string_view id);
// Whether the member ran on the directory with this ID before a restart, and on another one since.
bool WasLeftForAnotherDirectory(std::string_view id);

}  // namespace kv
