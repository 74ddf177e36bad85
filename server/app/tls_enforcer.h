// Makes TLS mandatory between members once all of them have the peer secret. Until then, a cluster
// that was only just given a secret still allows plaintext connections.
//
// The leader probes all members over TLS once a second. An answer proves that the member has the
// secret, so once all have answered, the leader proposes REQUIRE_TLS, which takes effect on each
// member when it is applied. Followers probe too, but only to report which members are missing.
//
// Each member also records the requirement in a file (port_security.h), because the peer port opens
// before the replicated state is read. A new member with a peer secret creates this file right
// away, so the file does not prove that the other members have the secret.
#pragma once

#include <functional>
#include <memory>
#include <string>

#include "base/runtime/loop_handle.h"
#include "server/raft/members.h"
#include "server/replica/network.h"
#include "server/replica/peer_poll.h"

namespace kv {

class KvStateMachine;
class Replica;

class TlsEnforcer {
 public:
  struct Parts {
    Network* network = nullptr;
    std::shared_ptr<LoopHandle> loop;  // The loop must be closed before the enforcer is destroyed.
    Replica* replica = nullptr;
    const KvStateMachine* machine = nullptr;
    std::function<bool()> tls_required;
    std::function<void()> require_tls;
  };
  explicit TlsEnforcer(Parts parts);

  void Tick();  // Call it about once a second.
  // Lists the members that didn't answer the last round of probes, and why.
  const std::string& missing() const { return missing_; }

 private:
  void EndRound(const raft::Members& asked, const PeerAnswers& answers);

  const Parts parts_;
  bool polling_ = false;
  std::string missing_;
};

}  // namespace kv
