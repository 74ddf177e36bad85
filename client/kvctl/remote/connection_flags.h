// Converts the flags for endpoints, TLS and credentials into the options of an RPC client.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "client/cpp/rpc_client.h"
#include "client/kvctl/cli/arguments.h"

namespace kv::kvctl {

inline constexpr std::string_view kCredentialsWithheldText =
    "kvctl does not send passwords or tokens to a non-TLS URL unless it is listed in --endpoints; "
    "add the URL there, or set --insecure-credentials";

bool HasCredentials(const Arguments& arguments);

// Sets the user, password or token in `options`. Error messages put `prefix`, which is empty or
// "dest-", in front of flag names.
absl::Status AddUser(const Arguments& arguments, const std::string& prefix,
                     client::Options& options);
// Like AddUser, but sets the certificates and whether to use TLS.
absl::Status AddTls(const Arguments& arguments, const std::string& prefix,
                    client::Options& options);

// Returns --endpoints, or the result of --discovery-srv. If `protect_secrets` is set, it drops
// discovered http:// endpoints, because they would receive a password or token in clear text.
absl::StatusOr<std::vector<std::string>> EndpointsFrom(const Arguments& arguments,
                                                       bool protect_secrets);

}  // namespace kv::kvctl
