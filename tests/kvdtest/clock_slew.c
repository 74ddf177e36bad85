// Makes the monotonic clocks and the timers of a process run at twice their speed, an extreme form of
// the slewing that a time daemon does. As in Linux, CLOCK_MONOTONIC_RAW is not affected. A test loads
// this library into kvd with LD_PRELOAD.
#define _GNU_SOURCE
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static long long loaded_at;

static long long read_nanoseconds(clockid_t clock) {
  struct timespec now;
  syscall(SYS_clock_gettime, clock, &now);
  return now.tv_sec * 1000000000LL + now.tv_nsec;
}

__attribute__((constructor)) static void begin(void) {
  loaded_at = read_nanoseconds(CLOCK_MONOTONIC);
}

int clock_gettime(clockid_t clock, struct timespec* now) {
  if (loaded_at == 0 || (clock != CLOCK_MONOTONIC && clock != CLOCK_BOOTTIME)) {
    return (int)syscall(SYS_clock_gettime, clock, now);
  }
  const long long real = read_nanoseconds(clock);
  const long long slewed = real + (read_nanoseconds(CLOCK_MONOTONIC) - loaded_at);
  now->tv_sec = slewed / 1000000000;
  now->tv_nsec = slewed % 1000000000;
  return 0;
}

int epoll_wait(int epoll, struct epoll_event* events, int count, int timeout) {
  return epoll_pwait(epoll, events, count, timeout > 1 ? timeout / 2 : timeout, NULL);
}
