// OnDisk gives a Bootstrap an identity of its own, and stores each change as the driver would.
#pragma once

#include <string>
#include <utility>

#include "server/member/cluster/bootstrap.h"

namespace kv::cluster {

struct StoredIdentity {
  Identity stored;
};

class OnDisk : private StoredIdentity, public Bootstrap {
 public:
  OnDisk(BootstrapOptions options, Identity identity, uint64_t seed)
      : StoredIdentity{std::move(identity)}, Bootstrap(std::move(options), &stored, seed) {}

  Output Tick() { return Store(Bootstrap::Tick()); }
  Output OnHelloRequest(const NodeStatus& from) { return Store(Bootstrap::OnHelloRequest(from)); }
  Output OnHelloResponse(const std::string& name, uint64_t round,
                         const absl::StatusOr<NodeStatus>& response) {
    return Store(Bootstrap::OnHelloResponse(name, round, response));
  }
  Output OnPrepareRequest(const BootstrapRecord& record) {
    return Store(Bootstrap::OnPrepareRequest(record));
  }
  Output OnJoinResponse(const std::string& name, const absl::StatusOr<JoinAnswer>& response) {
    return Store(Bootstrap::OnJoinResponse(name, response));
  }

 private:
  Output Store(Output output) {
    if (output.persist) stored = *output.persist;
    return output;
  }
};

}  // namespace kv::cluster
