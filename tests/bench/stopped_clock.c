// A library for LD_PRELOAD that stops the monotonic clocks of a process, so that no timer fires.
// They stop for good when the first byte of the file $STOPPED_CLOCK becomes '1'.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static const volatile char* flag = "0";
static struct timespec monotonic, boottime;

__attribute__((constructor)) static void MapFlag(void) {
  const int file = open(getenv("STOPPED_CLOCK"), O_RDONLY);
  flag = mmap(NULL, 1, PROT_READ, MAP_SHARED, file, 0);
  if (flag == MAP_FAILED) abort();
  close(file);
}

static void ReadLastTimes(void) {
  syscall(SYS_clock_gettime, CLOCK_MONOTONIC, &monotonic);
  syscall(SYS_clock_gettime, CLOCK_BOOTTIME, &boottime);
}

int clock_gettime(clockid_t clock, struct timespec* now) {
  static pthread_once_t once = PTHREAD_ONCE_INIT;
  if (*flag != '1' || (clock != CLOCK_MONOTONIC && clock != CLOCK_BOOTTIME)) {
    return (int)syscall(SYS_clock_gettime, clock, now);
  }
  pthread_once(&once, ReadLastTimes);
  *now = clock == CLOCK_MONOTONIC ? monotonic : boottime;
  return 0;
}

// The kernel's clock still runs, so waits must lose their timeouts.

int epoll_wait(int epoll, struct epoll_event* events, int count, int timeout) {
  return epoll_pwait(epoll, events, count, *flag == '1' && timeout > 0 ? -1 : timeout, NULL);
}

int pthread_cond_clockwait(pthread_cond_t* condition, pthread_mutex_t* mutex, clockid_t clock,
                           const struct timespec* deadline) {
  if (*flag == '1') return pthread_cond_wait(condition, mutex);
  __typeof__(&pthread_cond_clockwait) real = dlsym(RTLD_NEXT, "pthread_cond_clockwait");
  return real(condition, mutex, clock, deadline);
}
