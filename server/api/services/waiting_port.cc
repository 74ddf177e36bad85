#include "server/api/services/waiting_port.h"

#include <fmt/format.h>

#include <string_view>
#include <utility>

#include "absl/strings/escaping.h"
#include "absl/strings/str_split.h"
#include "base/status.h"
#include "base/status_tag.h"
#include "proto/error_details.h"
#include "proto/kvd/v1/kv.pb.h"
#include "server/api/auth/jwt.h"
#include "server/api/auth/secrets.h"
#include "server/api/auth/service_accounts.h"
#include "server/api/rpc/errors.h"
#include "server/api/services/middleware/rpc_service.h"
#include "server/api/services/native/native_errors.h"

namespace kv::api {

WaitingPort::WaitingPort(Runtime* runtime, Metrics* metrics, AdminHandlers handlers,
                         std::function<std::string()> reason, const auth::Settings& settings,
                         AuditFile audit)
    : runtime_(runtime),
      metrics_(metrics),
      audit_(runtime, std::move(audit)),
      admin_(std::move(handlers)),
      reason_(std::move(reason)),
      root_password_file_(settings.root_password_file) {
  if (!root_password_file_.empty())
    passwords_.emplace(runtime, settings.bcrypt_cost, /*threads=*/1);
}

WaitingPort::~WaitingPort() { Stop(); }

void WaitingPort::CheckRoot(const Call& call, absl::AnyInvocable<void(absl::Status) &&> done) {
  constexpr std::string_view kScheme = "Basic ";
  // Ask for the root password if the client sent no token, or sent a ServiceAccount token. This
  // process can't verify the latter, so telling the client to get a new one wouldn't help.
  if (call.token.empty() ||
      auth::NamesServiceAccount(auth::PeekClaims(call.token).value_or(auth::Claims()))) {
    return std::move(done)(WithReason(
        ErrorDetails::REASON_CREDENTIALS_MISSING,
        absl::UnauthenticatedError(
            "this process runs with --auth-root-password-file, so the command requires the root "
            "password; add --user root --password-file FILE")));
  }
  std::string credentials;
  if (!call.token.starts_with(kScheme) ||
      !absl::Base64Unescape(call.token.substr(kScheme.size()), &credentials)) {
    // Reject a token from a member as invalid, which makes the client log in again.
    return std::move(done)(ToStatus(Error::kInvalidAuthToken));
  }
  const std::pair<std::string, std::string> given =
      absl::StrSplit(credentials, absl::MaxSplits(':', 1));
  const auto root = passwords_->ReadRootPassword(root_password_file_);
  if (!root.ok()) {
    return std::move(done)(
        FailedPrecondition("cannot check the root password: {}", Message(root.status())));
  }
  auto hashed = [this, call, given, root = *root,
                 done = std::move(done)](const absl::StatusOr<std::string>& hash) mutable {
    // Unauthenticated means that the password didn't match. Other errors mean that it wasn't
    // checked.
    if (!hash.ok() && !absl::IsUnauthenticated(hash.status()))
      return std::move(done)(hash.status());
    const bool is_root = given.first == kRoot;
    if (is_root) {
      const bool matches =
          root.is_hash ? hash.ok() : auth::ConstantTimeEquals(given.second, root.text);
      if (matches) return std::move(done)(absl::OkStatus());
    }
    audit_.LoginFailed(call, given.first,
                       is_root ? "wrong password"
                               : "only root can authenticate while this process is not a member");
    std::move(done)(ToStatus(is_root ? Error::kAuthFailed : Error::kPermissionDenied));
  };
  // Run bcrypt even for a plaintext password, so that guessing is as slow here as on a member.
  passwords_->Verify(call, kRoot, given.second, root->is_hash ? root->text : "", std::move(hashed));
}

RpcMethod WaitingPort::Guard(const Method& rule, RpcMetrics* metrics, RpcMethod method) {
  if (!passwords_ || rule.need() != Need::kRoot) return method;
  method.start = [this, rule, metrics, start = std::move(method.start)](
                     const std::shared_ptr<RpcCall>& call, std::string message) {
    auto decide = [=, this, message = std::move(message)](absl::Status status) mutable {
      if (status.ok()) {
        call->call().principal.user = kRoot;
        return start(call, std::move(message));
      }
      // Log only missing or malformed credentials here. CheckRoot has already logged a wrong
      // password.
      if (absl::IsUnauthenticated(status)) audit_.Rejected(call->call(), rule, status);
      RejectCall(*call, metrics, std::move(status));
    };
    CheckRoot(call->call(), [call, decide = std::move(decide)](absl::Status status) mutable {
      call->Post(std::bind_front(std::move(decide), std::move(status)));
    });
  };
  return method;
}

absl::Status WaitingPort::Start(const HttpOptions& port) {
  RpcMethods methods;
  RpcService rpcs(kvd::v1::NodeStatusRequest::descriptor()->file()->FindServiceByName("Admin"),
                  runtime_, metrics_, &methods, std::bind_front(&WaitingPort::Guard, this),
                  &tracer_);
  admin_.AddTo(rpcs);
  const auto reject = [this](const auto& call, const auto&) {
    const std::string reason = reason_();
    const absl::Status error = Unavailable("no member serves here; waiting for: {}",
                                           reason.empty() ? "its startup" : reason);
    call->Send(
        OnlyStatus(kTryAnotherMemberTag.AddTo(WithReason(ErrorDetails::REASON_NO_MEMBER, error))));
  };
  methods.emplace(kAnyPath, RpcMethod{.takes_stream = true, .start = reject});
  // kvd.v1.KV rejects its calls in the same way, but needs the error in its own format.
  const auto* native = kvd::v1::PutRequest::descriptor()->file()->FindServiceByName("KV");
  for (int i = 0; i < native->method_count(); ++i) {
    methods.emplace(fmt::format("/{}/{}", native->full_name(), native->method(i)->name()),
                    RpcMethod{.takes_stream = true, .start = reject, .translate = ToNativeError});
  }
  HttpOptions options;
  options.listen_urls = port.listen_urls;
  options.tls = port.tls;
  options.memory_bytes_max = port.memory_bytes_max;
  options.budget = port.budget;
  return server_.Start(runtime_, options, std::move(methods));
}

void WaitingPort::Stop() { server_.Stop(absl::ZeroDuration()); }

}  // namespace kv::api
