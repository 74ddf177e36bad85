// How the process shares its file descriptors, of which it has a limited number (ulimit -n).
//
// The storage has priority, because the process must exit if it cannot open a file. Client
// connections get the descriptors that the storage and peer connections never need.
#pragma once

#include <sys/resource.h>

#include <algorithm>

namespace kv {

struct DescriptorShares {
  int limit = 0;     // The limit of the whole process.
  int database = 0;  // The maximum number of open table files in each of the two databases.
  int clients = 0;   // The maximum number of client connections on all ports together.
  // A reserve that connections never use, so that the storage can always open its next file.
  int kept = 0;
};

inline DescriptorShares ShareDescriptors() {
  constexpr rlim_t kLimitMax = 1 << 30;  // The limit may be infinite.
  rlimit limit{};
  getrlimit(RLIMIT_NOFILE, &limit);
  const int all = static_cast<int>(std::min(limit.rlim_cur, kLimitMax));
  const int database = std::clamp(all / 8, 24, 512);
  // Clients leave 3 * `database`: two shares for the databases, one for other files and peers.
  return {.limit = all,
          .database = database,
          .clients = std::max(all - 3 * database, all / 2),
          .kept = std::min(database / 2, all / 8)};
}

}  // namespace kv
