// Blocking queries to an etcd or kvd store, most of which take several requests. Errors keep the
// server's status code, but have a user-facing message.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "client/cpp/rpc_client.h"

namespace kv::kvctl {

class StoreQueries {
 public:
  // `client` must outlive this object.
  StoreQueries(client::RpcClient* client, client::CallOptions call)
      : client_(client), call_(call) {}

  // The revision that a linearizable read sees. The user must be allowed to read `key`.
  absl::StatusOr<int64_t> LatestRevision(const std::string& key = {'\0'}) const;
  // Whether `revision` has been compacted.
  absl::StatusOr<bool> IsCompacted(int64_t revision, const std::string& key = {'\0'}) const;
  // Returns the revision of the last compaction, which the server reports when it rejects a watch
  // from revision 1. Call this only if IsCompacted(1) is true.
  absl::StatusOr<int64_t> CompactedRevision(const std::string& key = {'\0'}) const;

  using Ttls = std::map<int64_t, int64_t>;  // Maps lease IDs to granted TTLs in seconds.
  absl::StatusOr<Ttls> Leases() const;
  absl::StatusOr<Ttls> Leases(const std::vector<int64_t>& ids) const;  // Skips expired leases.

  // Returns nullopt for etcd 3.4, which does not have this method.
  absl::StatusOr<std::optional<etcdserverpb::AuthStatusResponse>> AuthStatus() const;
  // Each user with its roles, and each role with its permissions, as text. The keys are, for
  // example, `user "alice"` and `role "reader"`.
  absl::StatusOr<std::map<std::string, std::string>> UsersAndRoles() const;

 private:
  template <typename Method>
  absl::StatusOr<typename Method::Response> Ask(const Method& method,
                                                const typename Method::Request& request) const;

  client::RpcClient* client_;
  client::CallOptions call_;
};

}  // namespace kv::kvctl
