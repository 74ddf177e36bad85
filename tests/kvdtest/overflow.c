// A library for LD_PRELOAD. While the file $OVERFLOW exists, the thread of the Raft log overflows its
// stack when it syncs a file. RocksDB's threads sync files too, but they have no stack for signals.
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

static int Recurse(int depth) { return depth < 0 ? 0 : Recurse(depth + 1) + 1; }

int fdatasync(int file) {
  char thread[16] = "";
  prctl(PR_GET_NAME, thread);
  if (strcmp(thread, "kvd-log") == 0 && access(getenv("OVERFLOW"), F_OK) == 0) return Recurse(0);
  return (int)syscall(SYS_fdatasync, file);
}
