// A library for LD_PRELOAD that imitates a network volume: each read that misses the page cache
// first waits for a delay. The file that SLOW_READS names holds two uint64_t values, the delay in
// microseconds and a count of the delayed reads, so another process can change the delay at any
// time.
//
// It affects only programs that read with libc's pread, so not etcd. Needs Linux 6.5 for cachestat.
#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { kCachestat = 451 };  // The same on all architectures, but missing from older headers.

static struct {
  _Atomic uint64_t microseconds;
  _Atomic uint64_t delayed_reads;
}* shared;

__attribute__((constructor)) static void MapSharedFile(void) {
  const int file = open(getenv("SLOW_READS"), O_RDWR | O_CLOEXEC);
  shared = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
  if (shared == MAP_FAILED) err(1, "cannot map the file that SLOW_READS names");
  close(file);
}

static void DelayIfNotCached(int file, uint64_t offset, uint64_t bytes) {
  if (shared->microseconds == 0 || bytes == 0) return;
  const uint64_t range[2] = {offset, bytes};
  uint64_t counts[5];  // The first is the number of cached pages.
  if (syscall(kCachestat, file, range, counts, 0) != 0) {
    if (errno == ENOSYS) errx(1, "delaying reads needs Linux 6.5");
    return;
  }
  const uint64_t page = (uint64_t)getpagesize();
  if (counts[0] > (offset + bytes - 1) / page - offset / page) return;
  // The missing pages may just be past the end of the file.
  struct stat status;
  if (fstat(file, &status) != 0 || !S_ISREG(status.st_mode)) return;
  const uint64_t size = (uint64_t)status.st_size;
  if (offset >= size || (offset + bytes > size && counts[0] > (size - 1) / page - offset / page)) {
    return;
  }
  ++shared->delayed_reads;
  usleep((useconds_t)shared->microseconds);
}

ssize_t pread(int file, void* buffer, size_t bytes, off_t offset) {
  DelayIfNotCached(file, (uint64_t)offset, bytes);
  return syscall(SYS_pread64, file, buffer, bytes, offset);
}
ssize_t pread64(int, void*, size_t, off_t) __attribute__((alias("pread")));

// RocksDB calls this during scans. It would otherwise fill the cache without a delay.
ssize_t readahead(int file, off_t offset, size_t bytes) {
  DelayIfNotCached(file, (uint64_t)offset, bytes);
  return syscall(SYS_readahead, file, offset, bytes);
}
