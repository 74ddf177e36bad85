// Makes the disk of a process fail. A test loads this library into kvd with LD_PRELOAD, which works on
// any machine and without root.
//
// $DISK_FAULTS is a folder. While it contains the file "hang", syncs wait. While it contains "eio",
// reads of RocksDB's tables (*.sst) and of large values (*.blob) fail. With "slow", a sync takes
// 300 ms longer, and with "very-slow" a second. With "no-links", there are no hard links and no
// preallocation, as in a folder that a virtual machine shares with its host.
// With "slow-reads", a read of those files takes 300 ms longer. With "hanging-reads", it waits.
// With "hanging-values", only the reads of large values wait, so that flushes still finish.
// With "unreadable", reads fail if the path contains the text in that file. With "unreadable-once",
// only the next such read fails, and removes that file. With "failing-syncs", all syncs fail.
// With "no-locks", locking a file fails. With "inaccessible", access() and stat() fail if the path
// contains the text in that file. With "stale", each EIO becomes ESTALE, as on NFS.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/types.h>
#include <unistd.h>

static int has(const char* fault) {
  const char* folder = getenv("DISK_FAULTS");
  char path[4096];
  if (folder == NULL) return 0;
  snprintf(path, sizeof path, "%s/%s", folder, fault);
  return faccessat(AT_FDCWD, path, F_OK, 0) == 0;
}

static int has_suffix(int file, const char* suffix) {
  char name[64];
  char path[4096];
  snprintf(name, sizeof name, "/proc/self/fd/%d", file);
  const ssize_t start = readlink(name, path, sizeof path - 1) - (ssize_t)strlen(suffix);
  return start > 0 && memcmp(path + start, suffix, strlen(suffix)) == 0;
}

static int has_data(int file) { return has_suffix(file, ".sst") || has_suffix(file, ".blob"); }

static int is_named_in(const char* fault, const char* path, int once) {
  if (!has(fault)) return 0;
  char name[4096], part[256] = {0};
  snprintf(name, sizeof name, "%s/%s", getenv("DISK_FAULTS"), fault);
  const int order = open(name, O_RDONLY);
  const int named = read(order, part, sizeof part - 1) > 0 && strstr(path, part) != NULL;
  close(order);
  return named && (!once || unlink(name) == 0);
}

static int is_unreadable(int file) {
  if (!has("unreadable") && !has("unreadable-once")) return 0;
  char name[64], path[4096] = {0};
  snprintf(name, sizeof name, "/proc/self/fd/%d", file);
  if (readlink(name, path, sizeof path - 1) < 0) return 0;
  return is_named_in("unreadable", path, 0) || is_named_in("unreadable-once", path, 1);
}

static int fail(int error) {
  errno = error == EIO && has("stale") ? ESTALE : error;
  return -1;
}

// kvd reaches the files of its data directory as /proc/self/fd/N/NAME.
static int is_inaccessible(const char* path) {
  if (!has("inaccessible")) return 0;
  char link[64], real[4096] = {0};
  int end = 0;
  sscanf(path, "/proc/self/fd/%*d%n", &end);
  snprintf(link, sizeof link, "%.*s", end, path);
  if (end > 0 && readlink(link, real, sizeof real - 1) < 0) return 0;
  strncat(real, path + end, sizeof real - 1 - strlen(real));
  return is_named_in("inaccessible", real, 0);
}

int access(const char* path, int mode) {
  return is_inaccessible(path) ? fail(EIO) : faccessat(AT_FDCWD, path, mode, 0);
}

int stat(const char* path, struct stat* about) {
  return is_inaccessible(path) ? fail(EIO) : fstatat(AT_FDCWD, path, about, 0);
}

// RocksDB reads whole files with this function.
#undef fread_unlocked
size_t fread_unlocked(void* buffer, size_t size, size_t count, FILE* file) {
  if (!is_unreadable(fileno(file))) return fread(buffer, size, count, file);
  fail(EIO);
  return 0;
}

int fcntl(int file, int command, ...) {
  va_list rest;
  va_start(rest, command);
  void* argument = va_arg(rest, void*);
  va_end(rest);
  if (command == F_SETLK && has("no-locks")) return fail(ENOLCK);
  return (int)syscall(SYS_fcntl, file, command, argument);
}

static void delay_sync(void) {
  while (has("hang")) usleep(10000);
  if (has("slow")) usleep(300000);
  if (has("very-slow")) sleep(1);
}

int fsync(int file) {
  delay_sync();
  if (has("failing-syncs")) return fail(EIO);
  return (int)syscall(SYS_fsync, file);
}

int fdatasync(int file) {
  delay_sync();
  if (has("failing-syncs")) return fail(EIO);
  return (int)syscall(SYS_fdatasync, file);
}

int link(const char* from, const char* to) {
  if (!has("no-links")) return linkat(AT_FDCWD, from, AT_FDCWD, to, 0);
  errno = EPERM;
  return -1;
}

int fallocate(int file, int mode, off_t offset, off_t bytes) {
  if (!has("no-links")) return (int)syscall(SYS_fallocate, file, mode, offset, bytes);
  errno = EOPNOTSUPP;
  return -1;
}

ssize_t pread64(int file, void* buffer, size_t bytes, off64_t offset) {
  while (has("hanging-values") && has_suffix(file, ".blob")) usleep(10000);
  while (has("hanging-reads") && has_data(file)) usleep(10000);
  if (has("slow-reads") && has_data(file)) usleep(300000);
  if ((has("eio") && has_data(file)) || is_unreadable(file)) return fail(EIO);
  return syscall(SYS_pread64, file, buffer, bytes, offset);
}

ssize_t pread(int file, void* buffer, size_t bytes, off_t offset) {
  return pread64(file, buffer, bytes, offset);
}
