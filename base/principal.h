// The identity that a request's token or certificate proves. See also server/kv/permissions.h.
#pragma once

#include <cstdint>
#include <string>

namespace kv {

// Users with this role may see which clients cause the cluster's load. It is an ordinary role, so
// etcd's tools can manage it. The "kvd:" prefix avoids a clash with an existing role's name.
inline constexpr char kObserverRole[] = "kvd:observer";

struct Principal {
  // Values of `revision` for a principal that authenticated without a password.
  static constexpr uint64_t kByCertificate = UINT64_MAX;
  static constexpr uint64_t kByServiceAccount = UINT64_MAX - 1;

  // Returns the principal of a request with an invalid token. The nonzero revision distinguishes it
  // from an anonymous principal.
  static Principal Invalid() { return {.user = {}, .revision = 1}; }
  bool anonymous() const { return user.empty() && revision == 0; }

  std::string user = {};
  // The auth revision (Users::revision) at which the user's password was checked. If the password
  // changes at a later revision, the principal becomes invalid.
  uint64_t revision = 0;
  // If true, open streams also lose access when the token expires. Only used by the RPC services.
  bool expires_with_token = false;
};

}  // namespace kv
