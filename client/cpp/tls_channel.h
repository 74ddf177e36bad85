// TLS support for RpcClient. Servers are verified by the same rules as in kvd (base/x509/chain.h).
#pragma once

#include <grpcpp/security/credentials.h>

#include <chrono>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/status.h"
#include "base/url.h"
#include "client/cpp/rpc_client.h"

namespace kv::client {

// InvalidArgument if the certificates or the key in `options` cannot be used.
absl::Status CheckTlsOptions(const Options& options);

// Returns credentials that accept a server whose certificate is valid for one of `hosts`. There
// must be at least one host.
std::shared_ptr<grpc::ChannelCredentials> TlsCredentials(const Options& options,
                                                         std::vector<std::string> hosts);
// If the gRPC error says that this client rejected the server's certificate, returns the reason.
std::optional<std::string> ExtractCertificateError(std::string_view error);

// Returns why the server rejects this client's TLS handshake, or nullopt if it doesn't. gRPC drops
// the server's alert, so this function performs its own handshake, without sending a request. It
// blocks for the DNS lookup, and then for up to `timeout` at each step of the connection.
std::optional<std::string> ProbeTlsRejection(const Options& options, const Url& server,
                                             std::chrono::seconds timeout);

}  // namespace kv::client
