// Sets the wall clock of a process back, as a time server or a resumed machine does. A test loads this
// library into kvd with LD_PRELOAD. While the file $CLOCK_STEP exists, the process sees a wall clock that
// is $CLOCK_STEP_SECONDS behind, or ahead if that is negative. The monotonic clocks stay as they are.
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static time_t step(void) {
  const char* file = getenv("CLOCK_STEP");
  const char* seconds = getenv("CLOCK_STEP_SECONDS");
  return file != NULL && seconds != NULL && access(file, F_OK) == 0 ? strtol(seconds, NULL, 10) : 0;
}

int clock_gettime(clockid_t clock, struct timespec* now) {
  const int result = (int)syscall(SYS_clock_gettime, clock, now);
  if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
    now->tv_sec -= step();
  }
  return result;
}

int gettimeofday(struct timeval* restrict now, void* restrict zone) {
  (void)zone;
  struct timespec precise;
  const int result = clock_gettime(CLOCK_REALTIME, &precise);
  now->tv_sec = precise.tv_sec;
  now->tv_usec = precise.tv_nsec / 1000;
  return result;
}

time_t time(time_t* out) {
  struct timespec now;
  clock_gettime(CLOCK_REALTIME, &now);
  if (out != NULL) *out = now.tv_sec;
  return now.tv_sec;
}
