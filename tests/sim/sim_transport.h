// Connections between simulated processes, for the real code of server/replica/peers.
//
// The bytes of a connection arrive in order, late, and in other pieces than they were sent. A cut
// link holds them back, as TCP sends them again. If a process ends, the other ends of its
// connections learn it some time later. A link may be narrow.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "server/replica/peers/transport.h"
#include "tests/sim/sim_network.h"

namespace kv::sim {

class SimTransport final : public Transport {
 public:
  // `url`: of the process.
  SimTransport(Wire* wire, std::string url);
  ~SimTransport() override { Close(); }

  void Dial(const std::string& target, absl::Duration timeout, Loop& loop, Dialed dialed) override;
  absl::StatusOr<int> Listen(const std::string& url, Loop& loop, Accept accept) override;
  void StopListening() override;

  // Call before the process ends: nothing is sent or received any more.
  void Close();
  void Reset(const std::string& other_url);  // Ends this side of all connections with that URL.

 private:
  class End;
  struct Side;

  std::shared_ptr<Side> NewSide();

  Wire* const wire_;
  const std::string url_;
  // The loops of a process end with it. So tasks of the wire check first whether it still exists.
  std::shared_ptr<SimTransport*> alive_;
  Loop* accepting_ = nullptr;
  Accept accept_;
  std::vector<std::weak_ptr<Side>> sides_;
};

}  // namespace kv::sim
