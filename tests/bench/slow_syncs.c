// slow_syncs FILE PROGRAM [ARGUMENT...] becomes PROGRAM. While FILE exists, each sync of PROGRAM
// first waits for the number of milliseconds in FILE, and adds a dot to FILE.
//
// A seccomp filter passes only the syncs to a child process, so other system calls do not stop.
// strace stops at each of them, and LD_PRELOAD does not reach a Go program. Needs Linux 5.19.
#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <sys/poll.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

static int InterceptSyncs(void) {
  struct sock_filter rules[] = {
      BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
      BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 3, 0),
      BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 2, 0),
      BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_sync_file_range, 1, 0),
      BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
      BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
  };
  struct sock_fprog filter = {.len = sizeof rules / sizeof *rules, .filter = rules};
  // Without the second flag, each signal of Go's scheduler would restart the wait.
  const long flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
  if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0) err(1, "prctl");
  const int listener = (int)syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter);
  if (listener < 0) err(1, "cannot install a seccomp filter, which needs Linux 5.19");
  return listener;
}

// Returns 1 in the child, which ends with its parent, and 0 in the parent.
static int ForkChild(void) {
  const pid_t parent = getpid();
  const pid_t child = fork();
  if (child < 0) err(1, "fork");
  if (child == 0 && (prctl(PR_SET_PDEATHSIG, SIGKILL) != 0 || getppid() != parent)) _exit(1);
  return child == 0;
}

static int TakeDelay(const char* path) {
  FILE* file = fopen(path, "r+");
  if (file == NULL) return 0;
  int milliseconds = 0;
  if (fscanf(file, "%d", &milliseconds) == 1 && fseek(file, 0, SEEK_END) == 0) fputc('.', file);
  fclose(file);
  return milliseconds;
}

static void DelaySyncs(int listener, const char* path) {
  signal(SIGCHLD, SIG_IGN);
  for (;;) {
    struct seccomp_notif call = {0};
    if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call) != 0) {
      if (errno == EINTR || errno == ENOENT) continue;
      err(1, "cannot receive a sync");
    }
    struct seccomp_notif_resp proceed = {.id = call.id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
    const int milliseconds = TakeDelay(path);
    if (milliseconds == 0) {
      ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &proceed);
    } else if (ForkChild()) {  // The syncs of several threads wait at the same time.
      poll(NULL, 0, milliseconds);
      ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &proceed);
      _exit(0);
    }
  }
}

int main(int argc, char** argv) {
  if (argc < 3) errx(2, "usage: slow_syncs FILE PROGRAM [ARGUMENT...]");
  const int listener = InterceptSyncs();
  if (ForkChild()) DelaySyncs(listener, argv[1]);
  execvp(argv[2], argv + 2);
  err(1, "cannot run %s", argv[2]);
}
