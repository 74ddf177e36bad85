// SecondVoter keeps clients away from a newly restored cluster while its data is on only one disk.
//
// If a backup was restored on one member, that member starts as the only voter, so it would
// acknowledge writes that no other disk has. A cluster that is configured for several voters
// therefore serves only once a second member has caught up and been promoted. The wait survives
// restarts, and never returns once it has ended. A forced recovery doesn't wait.
//
// It runs on the node's loop.
#pragma once

#include <cstddef>
#include <optional>
#include <string>

#include "base/log_limit.h"
#include "server/member/data_directory.h"

namespace kv {

class SecondVoter {
 public:
  SecondVoter(NodeContext& context, DataDirectory& disk, size_t max_voters)
      : context_(context), disk_(disk), max_voters_(max_voters) {}

  // Returns why clients must still wait, or nullopt if they may be served. `members` is the applied
  // configuration. Call it repeatedly.
  std::optional<std::string> Poll(const raft::Members& members);

 private:
  bool WantsSeveralVoters(const raft::Members& members) const;
  void ReadDesiredCount();

  NodeContext& context_;
  DataDirectory& disk_;
  const size_t max_voters_;
  bool one_pod_desired_ = false;
  absl::Duration next_read_at_;  // Infinite while a read is in flight.
  LogLimit log_limit_;
};

}  // namespace kv
