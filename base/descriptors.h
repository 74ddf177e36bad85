// How the process shares its file descriptors, of which it has a limited number (ulimit -n).
//
// The store comes first: if it cannot open a file, the process must end. Client connections get
// what the store and the other members will never need.
#pragma once

#include <sys/resource.h>

#include <algorithm>

namespace kv {

struct DescriptorShares {
  int limit = 0;     // Of the process.
  int database = 0;  // Tables that each of the two databases may keep open.
  int clients = 0;   // Client connections, on all ports.
  // Never used for connections, so that the store can open its next file at any time.
  int kept = 0;
};

inline DescriptorShares ShareDescriptors() {
  constexpr rlim_t kLimitMax = 1 << 30;  // The limit may be infinite.
  rlimit limit{};
  getrlimit(RLIMIT_NOFILE, &limit);
  const int all = static_cast<int>(std::min(limit.rlim_cur, kLimitMax));
  const int database = std::clamp(all / 8, 24, 512);
  // The third share is for files being written, copies of the state, and other members.
  return {.limit = all,
          .database = database,
          .clients = std::max(all - 3 * database, all / 2),
          .kept = std::min(database / 2, all / 8)};
}

}  // namespace kv
