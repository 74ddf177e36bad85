// Makes TLS mandatory between members once all of them have the peer secret. Until then, a cluster
// that has just got a secret also uses connections without TLS.
//
// The leader calls all members over TLS once a second. When all have answered, all have the secret,
// and the leader proposes the command REQUIRE_TLS. Each member requires TLS when it has applied
// that entry. Until then the followers make the same calls, to tell the operator which members are
// missing.
//
// Each member also records the requirement in a file (port_security.h), because it opens its peer
// port before it reads its state. A blank disk starts with that file, so the file proves nothing
// about other members.
#pragma once

#include <functional>
#include <memory>
#include <string>

#include "base/runtime/loop_handle.h"
#include "server/raft/members.h"
#include "server/replica/network.h"
#include "server/replica/peer_poll.h"

namespace kv {

class KvMachine;
class Replica;

class TlsEnforcer {
 public:
  struct Parts {
    Network* network = nullptr;
    std::shared_ptr<LoopHandle> loop;  // The loop must be closed before the enforcer is destroyed.
    Replica* replica = nullptr;
    const KvMachine* machine = nullptr;
    std::function<bool()> tls_required;
    std::function<void()> require_tls;
  };
  explicit TlsEnforcer(Parts parts);

  void Tick();  // Call it about once a second.
  // Names the members that have not answered the last calls, with the reasons.
  const std::string& missing() const { return missing_; }

 private:
  void EndRound(const raft::Members& asked, const PeerAnswers& answers);

  const Parts parts_;
  bool polling_ = false;
  std::string missing_;
};

}  // namespace kv
