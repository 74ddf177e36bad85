#include "client/cpp/rpc_errors.h"

#include <optional>

#include "client/cpp/rpc_client.h"
#include "client/cpp/tls_channel.h"
#include "proto/error_details.h"
#include "proto/etcd/errors.h"

namespace kv::client {
namespace {

using Code = absl::StatusCode;

constexpr std::string_view kNoConnection = "failed to connect to all addresses";

bool Contains(std::string_view text, std::string_view part) {
  return text.find(part) != std::string_view::npos;
}

// Whether an error without details shows that a write had no effect. gRPC libraries generate some
// of the documented codes too, for example for a response that is too large, so those count only
// with a text that etcd defines or that gRPC has for the request itself.
bool IsRejection(const absl::Status& error) {
  const std::string_view text = Message(error);
  switch (error.code()) {
    case Code::kInvalidArgument:
    case Code::kNotFound:
    case Code::kAlreadyExists:
    case Code::kPermissionDenied:
    case Code::kFailedPrecondition:
    case Code::kOutOfRange:
    case Code::kDataLoss:  // "corrupt cluster": the CORRUPT alarm rejects all writes.
    // Libraries generate these two only before a server has run the method.
    case Code::kUnauthenticated:
    case Code::kUnimplemented:
      return true;
    case Code::kResourceExhausted:
      // etcd may apply the write that fills its database, and still report that it has no space.
      return text.starts_with("grpc: received message larger") ||
             text.starts_with("Sent message larger") || text == api::Error::kTooManyRequests.text;
    default:
      // etcd sends these before it appends to its log, some of them with the code Unknown. With
      // kNoConnection, the server had just closed the connection and gRPC never sent the request.
      return text == api::Error::kTooManyRequests.text || text == api::Error::kNoLeader.text ||
             text == api::Error::kNotSupportedForLearner.text ||
             text == api::Error::kCorruptMember.text || text == api::Error::kUnhealthy.text ||
             text.starts_with(kNoConnection);
  }
}

}  // namespace

absl::Status ToStatus(const grpc::Status& status, const grpc::ClientContext& context) {
  const auto code = static_cast<Code>(status.error_code());
  std::string text = status.error_message();
  if (!status.ok() && text.empty()) {
    // The gRPC library sends no message if the port has no such service, as on kvd's peer port.
    text = code == Code::kUnimplemented
               ? "the server does not serve the etcd API on this port; use a member's client port "
                 "(2379 by default), not its peer port"
               : "the server sent no message with the error " + absl::StatusCodeToString(code);
  }
  absl::Status converted(code, text);
  if (converted.ok()) return converted;
  const auto& trailers = context.GetServerTrailingMetadata();
  const auto details = trailers.find(kErrorTrailer);
  if (details == trailers.end()) return converted;
  return kErrorDetailsTag.AddTo(converted, {details->second.begin(), details->second.end()});
}

bool IsClosedByServer(const absl::Status& status) {
  const std::string_view text = Message(status);
  return Contains(text, "Socket closed") || Contains(text, "Connection reset by peer") ||
         Contains(text, "Broken pipe") || Contains(text, "Endpoint read failed");
}

bool IsTlsAlert(const absl::Status& status) {
  return Contains(Message(status), " alert ") || Contains(Message(status), "Unwrap failed");
}

bool IsStreamReset(const absl::Status& status) {
  if (kErrorDetailsTag.IsOn(status)) return false;
  return absl::IsCancelled(status) || Contains(Message(status), "RST_STREAM") ||
         Contains(Message(status), "Stream removed");
}

std::string Reason(const absl::Status& status) {
  std::string text(Message(status));
  if (kErrorDetailsTag.IsOn(status)) return text;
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
  if (absl::IsDeadlineExceeded(status)) return "request timed out";
  return text.empty() ? "no answer" : text;
}

RetryDecision ClassifyError(Kind kind, const absl::Status& error) {
  if (error.ok()) return {.outcome = WriteOutcome::kDone, .retry = false};
  const ErrorDetails details = DetailsOf(error);
  const bool not_applied =
      kErrorDetailsTag.IsOn(error) ? IsNotApplied(details) : IsRejection(error);
  const bool is_identified = kind == Kind::kIdentifiedWrite;
  const bool may_repeat = is_identified && !details.is_final();
  if (kind != Kind::kRead && !not_applied) {
    return {.outcome = WriteOutcome::kUnknown, .retry = may_repeat};
  }
  if (details.is_final()) return {.outcome = WriteOutcome::kNotDone, .retry = false};
  const bool is_overloaded = details.reason() == ErrorDetails::REASON_OVERLOADED &&
                             (is_identified || api::FindEtcdError(Message(error)) != nullptr);
  const bool is_unavailable =
      absl::IsUnavailable(error) && details.reason() != ErrorDetails::REASON_WRONG_STATE;
  return {.outcome = WriteOutcome::kNotDone,
          .retry = is_overloaded || is_unavailable || absl::IsDeadlineExceeded(error)};
}

}  // namespace kv::client
