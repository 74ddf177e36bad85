// A library for LD_PRELOAD. While the file $OVERFLOW exists, a thread that syncs a file overflows its
// stack.
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int Recurse(int depth) { return depth < 0 ? 0 : Recurse(depth + 1) + 1; }

int fdatasync(int file) {
  return access(getenv("OVERFLOW"), F_OK) == 0 ? Recurse(0) : (int)syscall(SYS_fdatasync, file);
}
