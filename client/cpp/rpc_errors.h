// Interprets the errors of gRPC and of servers.
#pragma once

#include <grpcpp/support/status.h>

#include <string>
#include <string_view>

#include "absl/status/status.h"

namespace kv::client {

// Returned by a kvd process that is not a member yet (server/api/services/waiting_port.h). The
// request had no effect.
inline constexpr std::string_view kNoMemberHere = "no member serves here: ";

inline bool Contains(std::string_view text, std::string_view part) {
  return text.find(part) != std::string_view::npos;
}

// Converts a gRPC status. If an error has no message, it adds one.
absl::Status ToStatus(const grpc::Status& status);

// Removes the text that gRPC puts around the real reason, such as "Connection refused".
std::string Reason(const grpc::Status& status);

}  // namespace kv::client
