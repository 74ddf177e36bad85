// Interprets the errors of gRPC and of servers.
#pragma once

#include <grpcpp/client_context.h>
#include <grpcpp/support/status.h>

#include <string>

#include "absl/status/status.h"

namespace kv::client {

// Converts the status of a finished call, and attaches the details that a member sent with it
// (proto/error_details.h). If an error has no message, it adds one.
absl::Status ToStatus(const grpc::Status& status, const grpc::ClientContext& context);

// Whether gRPC reports that the server closed the connection, or that the TLS session failed.
bool IsClosedByServer(const absl::Status& status);
bool IsTlsAlert(const absl::Status& status);

// Whether the call's stream broke before the server had sent a status, as when a proxy resets it.
bool IsStreamReset(const absl::Status& status);

// Removes the text that gRPC puts around the real reason, such as "Connection refused".
std::string Reason(const absl::Status& status);

}  // namespace kv::client
