// OnDisk gives a Bootstrap an identity of its own, and stores each change as the driver would.
#pragma once

#include <string>
#include <utility>

#include "server/cluster/bootstrap.h"

namespace kv::cluster {

struct StoredIdentity {
  Identity stored;
};

// `Machine` is Bootstrap or DiscoveryBootstrap.
template <typename Machine>
class OnDisk : private StoredIdentity, public Machine {
 public:
  using Output = Bootstrap::Output;
  OnDisk(BootstrapOptions options, Identity identity, uint64_t seed)
      : StoredIdentity{std::move(identity)}, Machine(std::move(options), &stored, seed) {}

  Output Tick() override { return Store(Machine::Tick()); }
  Output OnHelloRequest(const NodeStatus& from) { return Store(Machine::OnHelloRequest(from)); }
  Output OnHelloResponse(const std::string& name, uint64_t round,
                         const absl::StatusOr<NodeStatus>& response) {
    return Store(Machine::OnHelloResponse(name, round, response));
  }
  Output OnPrepareRequest(const FoundingRecord& record) {
    return Store(Machine::OnPrepareRequest(record));
  }
  Output OnJoinResponse(const std::string& name, const absl::StatusOr<JoinAnswer>& response) {
    return Store(Machine::OnJoinResponse(name, response));
  }

 private:
  Output Store(Output output) {
    if (output.persist) stored = *output.persist;
    return output;
  }
};

}  // namespace kv::cluster
