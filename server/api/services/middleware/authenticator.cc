#include "server/api/services/middleware/authenticator.h"

#include <memory>
#include <string_view>
#include <utility>

#include "base/status.h"
#include "base/status_tag.h"
#include "proto/error_details.h"
#include "server/api/services/middleware/rpc_service.h"
#include "server/kv/kv_store.h"

namespace kv::api {
namespace {

// A per-thread cache of the last accepted token, which saves verifying it again. The calls of a
// connection arrive together, so most have the same token as the previous call.
struct AcceptedToken {
  std::shared_ptr<const Users> users;  // The auth state in which the token was accepted.
  // A reading of the coarse clock. The entry expires at its next tick, a few milliseconds later.
  absl::Time time;
  ConnectionId connection;  // Compared first, to prevent timing attacks on `token`.
  std::string token;
  Principal principal;
};
thread_local AcceptedToken last_accepted;

uint64_t ClientIdOf(const std::string& user) {
  // Anonymous clients are identified by their IP address. With these bits set, a user's ID looks
  // like an IPv6 multicast network, so it can't collide with the ID of an anonymous client.
  constexpr uint64_t kNoAddress = 0xff00'0000'0000'00ff;
  return std::hash<std::string>()(user) | kNoAddress;
}

void SetClientOfConnection(const Call& call, uint64_t client) {
  if (const auto memory = call.memory.lock()) memory->connection->SetClient(client);
}

// Makes memory budgets and queues charge the call and its connection to the call's user.
void AttributeToUser(Call& call) {
  const uint64_t user = ClientIdOf(call.principal.user);
  if (call.connection.client == user) return;
  call.connection.client = user;
  SetClientOfConnection(call, user);
}

// Keep the beginning of this message unchanged: the client library recognizes it and then retries,
// even for a write.
absl::Status CannotVerify(std::string_view reason) {
  return kTryAnotherMemberTag.AddTo(
      Unavailable("cannot verify the token: {}; try again, or use another member", reason));
}

}  // namespace

void OnLoggedIn(const Call& call, const std::string& user) {
  SetClientOfConnection(call, ClientIdOf(user));
}

Authenticator::AuthResult Authenticator::Authenticate(Call& call, Need need) const {
  std::shared_ptr<const Users> users = parts_.store.users();
  bool behind = false;
  absl::Time time;
  if (!call.token.empty()) {
    time = parts_.sources.now();
    const bool needs_role = need == Need::kRoot || need == Need::kObserver;
    if (!needs_role && last_accepted.users == users && last_accepted.time == time &&
        last_accepted.connection == call.connection && last_accepted.token == call.token) {
      call.principal = last_accepted.principal;
      AttributeToUser(call);
      return {};
    }
    absl::StatusOr<Principal> principal = parts_.tokens.Use(call.token, parts_.tokens.Now());
    if (!principal.ok() && users->enabled) {
      call.principal = Principal::Invalid();
      return {.status = CannotVerify(Message(principal.status())), .undecided = true};
    }
    call.principal = std::move(principal).value_or(Principal::Invalid());
    const uint64_t token_revision = call.principal.user.empty()
                                        ? auth::TokenProvider::RevisionOf(call.token)
                                        : call.principal.revision;
    // This member is behind if the token has a newer auth revision. While authentication is still
    // disabled here, an equal revision counts as newer, because AuthEnable doesn't raise the
    // revision. ServiceAccount tokens have no revision.
    behind =
        token_revision != Principal::kByServiceAccount &&
        (users->enabled ? token_revision > users->revision : token_revision >= users->revision);
  } else if (parts_.options.certificates_name_users && !call.common_name.empty()) {
    call.principal = {call.common_name, Principal::kByCertificate};
  }
  if (!users->enabled) {
    // Nobody has to log in, so lift the limits on anonymous connections, keeping the client ID.
    if (call.anonymous) SetClientOfConnection(call, call.connection.client);
    return {parts_.context.CheckAuthReady(), behind};
  }
  const Permissions permissions(users, call.principal);
  if (!call.token.empty() && !behind && permissions.CheckAuthenticated().ok()) {
    last_accepted.users = std::move(users);
    last_accepted.time = time;
    last_accepted.connection = call.connection;
    last_accepted.token = call.token;
    last_accepted.principal = call.principal;
  }
  if (permissions.CheckAuthenticated().ok()) AttributeToUser(call);
  if (need == Need::kUser) return {permissions.CheckUser(), behind};
  if (need == Need::kObserver) return {permissions.CheckObserver(), behind};
  if (need == Need::kRoot) return {permissions.CheckRoot(), behind};
  return {permissions.CheckAuthenticated(), behind};
}

// Whether the call's invalid token might become valid once this member catches up. Log entries that
// it hasn't applied yet could register the token, extend its expiry, or add its user.
bool Authenticator::MayHaveMissedToken(const Call& call) const {
  const std::string user =
      call.principal.user.empty() ? auth::TokenProvider::UserOf(call.token) : call.principal.user;
  return !user.empty() && parts_.context.MustCatchUp(user);
}

// Authenticates the call again after an attempt to catch up, whose result is `caught_up`.
absl::Status Authenticator::Reauthenticate(Call& call, Need need,
                                           const absl::Status& caught_up) const {
  const auto [status, behind, undecided] = Authenticate(call, need);
  if (!caught_up.ok() && behind) return caught_up;
  if (!caught_up.ok() && absl::IsUnauthenticated(status) && MayHaveMissedToken(call)) {
    return CannotVerify("this member cannot catch up with the leader");
  }
  // Accept such a stream even with bad credentials, because the service checks each request on it.
  if (need == Need::kPermissionsForEachMessage && !undecided)
    return parts_.context.CheckAuthReady();
  return status;
}

std::function<bool()> Authenticator::TokenEnded(const Call& call) const {
  if (!call.principal.expires_with_token) return [] { return false; };
  return [this, token = call.token] {
    // The token was verified before, so if its key is unknown now, Kubernetes has withdrawn it.
    const absl::StatusOr<Principal> principal = parts_.tokens.Use(token, parts_.tokens.Now());
    return (!principal.ok() || principal->user.empty()) && parts_.store.users()->enabled;
  };
}

// Decides whether to accept a request larger than kAnonymousBytesMax on a connection that hasn't
// authenticated yet. Such a request needs valid credentials.
void Authenticator::CheckLargeRequest(const Method& rule, const std::shared_ptr<RpcCall>& call,
                                      RpcMethod::Checked done) const {
  if (rule.need() == Need::kNothing) {
    return std::move(done)(WithReason(ErrorDetails::REASON_REQUEST_TOO_LARGE,
                                      ResourceExhausted("a request to {} may have at most {} bytes",
                                                        rule.full_name(), kAnonymousBytesMax),
                                      kAnonymousBytesMax));
  }
  // Authenticate a copy of the Call, because for a stream the service is already using the
  // original.
  Call copy = call->call();
  if (Authenticate(copy, Need::kAuthenticated).status.ok())
    return std::move(done)(absl::OkStatus());
  auto decide = [this, call, done = std::move(done)](const absl::Status& caught_up) mutable {
    Call later = call->call();
    std::move(done)(Reauthenticate(later, Need::kAuthenticated, caught_up));
  };
  parts_.context.CatchUp([call, decide = std::move(decide)](absl::Status caught_up) mutable {
    call->Post(std::bind_front(std::move(decide), std::move(caught_up)));
  });
}

RpcMethod Authenticator::Guard(const Method& rule, RpcMetrics* metrics, RpcMethod method) const {
  const Need need = rule.need();
  // Admit treats Authenticate like a stream, because etcd's client calls it before opening a
  // stream, with that stream's metadata.
  const bool for_stream = method.takes_stream || rule.full_name() == "Auth/Authenticate";
  // The inner wrapper checks that this member is able to serve the call.
  method.start = [=, this, start = std::move(method.start)](auto call, std::string message) {
    absl::Status status = parts_.context.Admit(call->call(), rule.served_by(), for_stream);
    const bool uses_keys = need == Need::kPermissions || need == Need::kUser ||
                           need == Need::kPermissionsForEachMessage;
    if (uses_keys && !parts_.store.IsTrusted()) status.Update(CorruptMemberError());
    // Free an unneeded token, so that copies of the Call don't duplicate it.
    if (need == Need::kNothing) std::exchange(call->call().token, {});
    if (status.ok()) return start(std::move(call), std::move(message));
    parts_.audit.Rejected(call->call(), rule, status);
    RejectCall(*call, metrics, std::move(status));
  };
  method.authenticate = [this, rule, metrics, is_unary = !method.takes_stream](
                            const auto& call, RpcMethod::Checked done) {
    CheckLargeRequest(rule, call, [=, this, done = std::move(done)](absl::Status status) mutable {
      if (!status.ok() && is_unary) {  // For a stream, the service reports the error.
        parts_.audit.Rejected(call->call(), rule, status);
        metrics->Started();
        metrics->Handled(status, absl::ZeroDuration());
      }
      std::move(done)(std::move(status));
    });
  };
  if (need == Need::kNothing) return method;
  // The outer wrapper runs first and authenticates the call. If that fails or this member is
  // behind, it catches up with the leader and tries once more.
  auto start = std::make_shared<decltype(method.start)>(std::move(method.start));
  method.start = [this, rule, need, metrics, start](auto call, std::string message) {
    const AuthResult first = Authenticate(call->call(), need);
    if (first.status.ok() && !first.behind) return (*start)(std::move(call), std::move(message));
    auto decide = [=, this, message = std::move(message)](const absl::Status& caught_up) mutable {
      absl::Status status = Reauthenticate(call->call(), need, caught_up);
      if (status.ok()) return (*start)(std::move(call), std::move(message));
      parts_.audit.Rejected(call->call(), rule, status);
      RejectCall(*call, metrics, std::move(status));
    };
    parts_.context.CatchUp([call, decide = std::move(decide)](absl::Status caught_up) mutable {
      call->Post(std::bind_front(std::move(decide), std::move(caught_up)));
    });
  };
  return method;
}

}  // namespace kv::api
