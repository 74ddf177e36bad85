// Ends the time in which a cluster that has just got a peer secret also uses connections without
// TLS. A member that refuses such connections is called sealed.
//
// Until it is sealed, a member calls all others over TLS once a second. The leader seals itself
// when all have answered, because then all have the secret. Any member seals itself when the leader
// answers that it is sealed. The seal of a follower proves nothing, because a blank disk starts
// sealed.
//
// The seal is a file of each member and not an entry of the log, for two reasons. A member must
// know it before it opens its peer port, which is before it reads the log. And a cluster that is
// restored from a backup must not inherit it.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <string>

#include "absl/status/statusor.h"
#include "server/raft/members.h"
#include "server/replica/loop_handle.h"
#include "server/replica/network.h"

namespace kv {

class Sealer {
 public:
  struct Parts {
    Network* network = nullptr;
    std::shared_ptr<LoopHandle> loop;  // Runs the sealer. It is closed before the sealer ends.
    MemberId self = 0;
    std::function<raft::Members()> members;
    std::function<bool()> leading;
    std::function<bool()> sealed;
    std::function<void()> seal;
  };
  explicit Sealer(Parts parts);

  void Tick();  // Call it about once a second.
  // Names the members that have not answered the last calls, with the reasons.
  const std::string& missing() const { return missing_; }

 private:
  void OnAnswer(const std::string& name, const absl::StatusOr<std::string>& answer);
  void EndRound();

  const Parts parts_;
  raft::Members asked_;
  int awaited_ = 0;
  std::map<std::string, std::string> failures_;  // Of this round, by name.
  std::string missing_;
};

}  // namespace kv
