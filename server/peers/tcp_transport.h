// Connections over TCP, for production. The loops that are passed to it must come from a
// ThreadRuntime.
#pragma once

#include <string>
#include <vector>

#include "server/peers/transport.h"

namespace kv {

class TcpTransport final : public Transport {
 public:
  void Dial(const std::string& target, absl::Duration timeout, Loop& loop, Dialed dialed) override;
  absl::StatusOr<int> Listen(const std::string& url, Loop& loop, Accept accept) override;
  void StopListening() override;

 private:
  class Listener;
  std::vector<std::shared_ptr<Listener>> listeners_;
};

}  // namespace kv
