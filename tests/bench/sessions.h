// Client sessions of kvd.v1, for loads whose writes carry an identity.
#pragma once

#include <cstddef>
#include <deque>
#include <optional>
#include <vector>

#include "proto/kvd/v1/kv.pb.h"
#include "tests/bench/grpc_load.h"

namespace kv::bench {

// Opens `count` sessions over the plan's connections, and returns a WriteId with sequence number 0
// for each. Throws std::runtime_error if any of them can't be opened.
std::vector<kvd::v1::WriteId> OpenSessions(const LoadPlan& plan, size_t count);

// Lends sessions to the slots of a load, the least recently used one first. It needs at least as
// many sessions as the load has slots.
class SessionPool {
 public:
  SessionPool(const LoadPlan& plan, size_t sessions);

  // Returns the identity of the slot's next write, and takes back the session of its previous one.
  const kvd::v1::WriteId& Next(size_t slot);

 private:
  std::vector<kvd::v1::WriteId> sessions_;
  std::deque<size_t> idle_;
  std::vector<std::optional<size_t>> lent_;  // By slot.
};

}  // namespace kv::bench
