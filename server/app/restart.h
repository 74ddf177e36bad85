// Restarts kvd without the help of an init system, and tells the new process what it must wait for.
#pragma once

#include <string_view>

namespace kv {

// Logs `reason` and re-executes the program with the same arguments and PID. To the disk and the
// other members, this looks like a crash and a restart. Exits with status 1 if exec fails.
[[noreturn]] void RestartProcess(std::string_view reason, bool disk_full);

// Makes RestartProcess exit with `exit_status` instead of restarting. Call it before consuming a
// stop signal, so that the signal cannot be lost: if a restart has already begun, this call never
// returns, and the signal stays pending for the new process.
void ExitInsteadOfRestarting(int exit_status);

// Whether RestartProcess has started this program because the disk was full.
bool RestartedForFullDisk();

// Whether this process must wait for data instead of starting the member, because the data
// directory was replaced or emptied before RestartProcess started this process. Always false after
// a start by an operator or an init system. Call only after the directory is pinned.
bool MustAwaitData();

// Records that the member is running on the data directory with this ID. RestartProcess passes the
// record on to the new process.
void RecordDirectoryInUse(std::string_view id);
// Whether the member ran on the directory with this ID before a restart, and on another one since.
bool WasLeftForAnotherDirectory(std::string_view id);
// Whether the member ran on the directory with this ID before a restart, and on no other since.
bool WasLastDirectoryInUse(std::string_view id);

}  // namespace kv
