// The sender of a request, as far as its token or certificate proves it. The user's rights are in
// server/kv/permissions.h.
#pragma once

#include <cstdint>
#include <string>

namespace kv {

struct Principal {
  // Values of `revision` for a login that does not depend on a password.
  static constexpr uint64_t kByCertificate = UINT64_MAX;
  static constexpr uint64_t kByServiceAccount = UINT64_MAX - 1;

  // The request has a token that proves nothing.
  static Principal Invalid() { return {.user = {}, .revision = 1}; }
  bool anonymous() const { return user.empty() && revision == 0; }

  std::string user = {};
  // The revision of users and roles (Users::revision) at which the password was checked. A later
  // change of this password ends the login.
  uint64_t revision = 0;
  // The login ends with its token, even on a stream that is open. Only for the services.
  bool ends_with_token = false;
};

}  // namespace kv
