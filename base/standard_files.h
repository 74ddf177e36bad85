// File descriptors 0 to 2: standard input, output and error.
#pragma once

#include <fcntl.h>
#include <unistd.h>

#include <initializer_list>

namespace kv {

// Opens /dev/null for each of the descriptors 0 to 2 that is closed. Otherwise a data file or
// socket could get that number and receive log lines. Input is opened write-only and output
// read-only, so that I/O still fails and the program can report it.
inline void OpenStandardFiles() {
  for (const int file : {STDIN_FILENO, STDOUT_FILENO, STDERR_FILENO}) {
    if (fcntl(file, F_GETFD) >= 0) continue;
    // open() returns the lowest free descriptor, which is `file`.
    (void)!open("/dev/null", file == STDIN_FILENO ? O_WRONLY : O_RDONLY);
  }
}

}  // namespace kv

// Calls OpenStandardFiles at program startup; use it once, in the file that defines main(). Calling
// it from main() would be too late, because static initializers in libraries open files.
#define KV_OPEN_STANDARD_FILES                                                   \
  __attribute__((section(".preinit_array"), used)) static void (*open_files)() = \
      ::kv::OpenStandardFiles
