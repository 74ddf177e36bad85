// Divides the file descriptor limit (ulimit -n) between storage, peers and clients.
//
// Storage has priority, because the process must exit if it cannot open a file. Client connections
// get what is left after the maximum needs of storage and peer connections.
#pragma once

#include <sys/resource.h>

#include <algorithm>

namespace kv {

struct DescriptorBudget {
  int limit = 0;     // The limit of the whole process.
  int database = 0;  // The maximum number of open table files in each of the two databases.
  int clients = 0;   // The maximum number of client connections on all ports together.
  // The number of descriptors held back from connections, so that storage can always open a file.
  int reserved = 0;
};

inline DescriptorBudget ComputeDescriptorBudget() {
  constexpr rlim_t kLimitMax = 1 << 30;  // Makes an unlimited ulimit fit in an int.
  rlimit limit{};
  getrlimit(RLIMIT_NOFILE, &limit);
  const int all = static_cast<int>(std::min(limit.rlim_cur, kLimitMax));
  const int database = std::clamp(all / 8, 24, 512);
  // Clients get what is left after three shares of size `database`: one for each database, and one
  // for other files and peers. If the limit is very low, they still get half of it.
  return {.limit = all,
          .database = database,
          .clients = std::max(all - 3 * database, all / 2),
          .reserved = std::min(database / 2, all / 8)};
}

}  // namespace kv
