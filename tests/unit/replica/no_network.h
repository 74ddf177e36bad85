// A network without peers.
#pragma once

#include "server/replica/network.h"

namespace kv::test {

class NoNetwork final : public Network {
 public:
  void Start(const LocalIdentity&, Handlers given) override { handlers = std::move(given); }
  void SetReplacedUrls(std::vector<std::string>) override {}
  void SetPeers(std::vector<PeerAddress>) override {}
  void Send(std::vector<raft::Envelope>) override {}
  void SendSnapshot(raft::Envelope, Snapshot, SnapshotDone done) override {
    std::move(done)(false);
  }
  void Call(const std::string&, const std::string&, std::string, absl::Duration,
            CallDone done) override {
    std::move(done)(absl::UnavailableError("nobody is there"));
  }
  void Handle(const std::string&, Serve) override {}

  Handlers handlers;
};

}  // namespace kv::test
