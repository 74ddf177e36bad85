#include "client/cpp/rpc_errors.h"

#include <optional>

#include "client/cpp/rpc_client.h"
#include "client/cpp/tls_channel.h"
#include "proto/etcd/errors.h"

namespace kv::client {
namespace {

using Code = absl::StatusCode;

// Returned by a member that is unable to verify auth tokens. The request had no effect.
constexpr std::string_view kCannotVerifyToken = "cannot verify the token: ";
constexpr std::string_view kNoConnection = "failed to connect to all addresses";

}  // namespace

absl::Status ToStatus(const grpc::Status& status) {
  const auto code = static_cast<Code>(status.error_code());
  std::string text = status.error_message();
  if (!status.ok() && text.empty()) {
    // The gRPC library sends no message if the port has no such service, as on kvd's peer port.
    text = code == Code::kUnimplemented
               ? "the server does not serve the etcd API on this port; use a member's client port "
                 "(2379 by default), not its peer port"
               : "the server sent no message with the error " + absl::StatusCodeToString(code);
  }
  return absl::Status(code, text);
}

std::string Reason(const grpc::Status& status) {
  std::string text = status.error_message();
  if (text.starts_with(kNoMemberHere)) return text;
  if (Contains(text, "http1.x server")) {
    return "the server speaks HTTP/1.1 instead of gRPC; use a member's client port (2379 by "
           "default), not its admin port";
  }
  if (Contains(text, "Failed parsing HTTP/2")) {
    return "the server does not speak gRPC; use a member's client port (2379 by default), and "
           "prefix the endpoint with https:// if it uses TLS";
  }
  if (Contains(text, "WRONG_VERSION_NUMBER") || Contains(text, "wrong version number")) {
    return "the server does not use TLS; prefix the endpoint with http://";
  }
  for (std::string_view silent : {"handshaker shutdown", "connection attempt timed out"}) {
    if (text.find(silent) != std::string::npos) return "connection timed out";
  }
  if (Contains(text, "Handshake read failed")) {
    return "the server did not respond to the TLS handshake; if it does not use TLS, prefix the "
           "endpoint with http://";
  }
  if (std::optional<std::string> rejection = ExtractCertificateError(text)) return *rejection;
  // The reason is the last part, after the address and gRPC's own words.
  for (std::string_view prefix : {std::string_view("DNS resolution failed"), kNoConnection}) {
    if (!Contains(text, prefix)) continue;
    const size_t at = text.rfind(": ");
    return at == std::string::npos ? text : text.substr(at + 2);
  }
  if (status.error_code() == grpc::StatusCode::DEADLINE_EXCEEDED) return "request timed out";
  return text.empty() ? "no answer" : text;
}

RetryDecision ClassifyError(Kind kind, Code code, std::string_view text) {
  constexpr RetryDecision kRetry{.outcome = WriteOutcome::kNotDone, .retry = true};
  constexpr RetryDecision kRejected{.outcome = WriteOutcome::kNotDone, .retry = false};
  if (code == Code::kOk) return {.outcome = WriteOutcome::kDone, .retry = false};
  // "Too many requests" is safe to retry. Match the text, because etcd sends the code Unknown.
  if (text == api::Error::kTooManyRequests.text) return kRetry;
  if (kind == Kind::kRead) {
    return code == Code::kUnavailable || code == Code::kDeadlineExceeded ? kRetry : kRejected;
  }
  switch (code) {
    case Code::kInvalidArgument:
    case Code::kNotFound:
    case Code::kAlreadyExists:
    case Code::kPermissionDenied:
    case Code::kUnauthenticated:
    case Code::kResourceExhausted:
    case Code::kFailedPrecondition:
    case Code::kOutOfRange:
    case Code::kUnimplemented:
    case Code::kDataLoss:  // "corrupt cluster": the CORRUPT alarm rejects all writes.
      return kRejected;
    case Code::kUnavailable:
      // Retry these errors, because the server sends them before it appends to the Raft log.
      if (text == api::Error::kNoLeader.text || text.starts_with(kNoMemberHere) ||
          text.starts_with(kCannotVerifyToken) ||
          text == api::Error::kNotSupportedForLearner.text ||
          text == api::Error::kCorruptMember.text) {
        return kRetry;
      }
      // Retry, because the server had just closed the connection and gRPC never sent the request.
      if (text.starts_with(kNoConnection)) return kRetry;
      if (text == api::Error::kUnhealthy.text) return kRejected;
      [[fallthrough]];
    default:
      return {.outcome = WriteOutcome::kUnknown, .retry = false};
  }
}

}  // namespace kv::client
