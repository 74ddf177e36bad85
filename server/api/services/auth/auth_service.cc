#include "server/api/services/auth/auth_service.h"

#include <spdlog/spdlog.h>

#include <algorithm>
#include <functional>
#include <utility>

#include "absl/strings/escaping.h"
#include "base/new_password.h"
#include "base/status.h"
#include "server/api/services/common/validate.h"
#include "server/api/services/middleware/audit_log.h"
#include "server/api/services/middleware/authenticator.h"
#include "server/api/services/middleware/rpc_service.h"
#include "server/kv/kv_store.h"

namespace kv::api {
namespace {

namespace pb = etcdserverpb;
using kvd::internal::Kind;

constexpr absl::Duration kTokenMaintenanceInterval = absl::Milliseconds(250);
// After each command, RecordTokens pauses this long for every token in the store, because applying
// the command rewrites all of them.
constexpr absl::Duration kRecordPausePerToken = absl::Microseconds(2);
constexpr absl::Duration kRootPasswordPollInterval = absl::Milliseconds(500);

absl::Status ManagedByFlag(std::string_view rule) {
  return FailedPrecondition("this member runs with --auth-root-password-file: {}", rule);
}

// Returns the user and the role that a request changes or grants. Either name may be empty.
template <Kind kKind, typename Request>
std::pair<std::string_view, std::string_view> UserAndRoleOf(const Request& request) {
  if constexpr (kKind == Kind::USER_DELETE) return {request.name(), ""};
  if constexpr (kKind == Kind::USER_GRANT_ROLE) return {request.user(), request.role()};
  if constexpr (kKind == Kind::USER_REVOKE_ROLE) return {request.name(), ""};
  if constexpr (kKind == Kind::ROLE_ADD) return {"", request.name()};
  if constexpr (kKind == Kind::ROLE_DELETE) return {"", request.role()};
  if constexpr (kKind == Kind::ROLE_GRANT_PERMISSION) return {"", request.name()};
  if constexpr (kKind == Kind::ROLE_REVOKE_PERMISSION) return {"", request.role()};
  return {};
}

// Builds the responses of the read-only methods.
struct AuthReader {
  const Users& state;
  const Principal& principal;
  const Permissions& permissions;

  absl::Status Fill(const pb::AuthStatusRequest&, pb::AuthStatusResponse& response) const {
    response.set_enabled(state.enabled);
    response.set_authrevision(state.revision);
    return absl::OkStatus();
  }
  absl::Status Fill(const pb::AuthUserListRequest&, pb::AuthUserListResponse& response) const {
    for (const auto& [name, user] : state.users) response.add_users(name);
    return permissions.CheckRoot();
  }
  absl::Status Fill(const pb::AuthRoleListRequest&, pb::AuthRoleListResponse& response) const {
    for (const auto& [name, role] : state.roles) response.add_roles(name);
    return permissions.CheckRoot();
  }
  absl::Status Fill(const pb::AuthUserGetRequest& request,
                    pb::AuthUserGetResponse& response) const {
    RETURN_IF_ERROR(request.name() == principal.user ? permissions.CheckAuthenticated()
                                                     : permissions.CheckRoot());
    const User* user = state.Find(request.name());
    if (user == nullptr) return ToStatus(Error::kUserNotFound);
    for (const std::string& role : user->roles) response.add_roles(role);
    return absl::OkStatus();
  }
  absl::Status Fill(const pb::AuthRoleGetRequest& request,
                    pb::AuthRoleGetResponse& response) const {
    if (!permissions.HasRole(request.role())) RETURN_IF_ERROR(permissions.CheckRoot());
    const auto role = state.roles.find(request.role());
    if (role == state.roles.end()) return ToStatus(Error::kRoleNotFound);
    const std::vector<Permission> all = {{authpb::Permission::READWRITE, "", std::string(1, '\0')}};
    for (const Permission& each : request.role() == kRoot ? all : role->second.permissions) {
      authpb::Permission* added = response.add_perm();
      added->set_permtype(static_cast<authpb::Permission::Type>(each.type));
      added->set_key(each.key);
      added->set_range_end(each.range_end);
    }
    return absl::OkStatus();
  }
};

}  // namespace

AuthService::AuthService(const Parts& parts)
    : parts_(parts),
      loop_(parts.runtime.NewSequence("auth")),
      passwords_(&parts.runtime, parts.options.auth.bcrypt_cost,
                 static_cast<int>(std::clamp<uint64_t>(parts.options.processors / 4, 1, 8)),
                 parts.sources) {
  handle_->Open(loop_.get());
}

void AuthService::Start(RpcService& rpcs) {
  using Self = AuthService;
  rpcs.AddUnary("Auth/Authenticate", this, &Self::Authenticate);
  rpcs.AddUnary("Auth/UserAdd", this, &Self::UserAdd);
  rpcs.AddUnary("Auth/UserChangePassword", this, &Self::ChangePassword);
  rpcs.AddUnary("Auth/AuthEnable", this,
                &Self::ProposeUnchanged<Kind::AUTH_ENABLE, pb::AuthEnableRequest>);
  rpcs.AddUnary("Auth/AuthDisable", this,
                &Self::ProposeUnchanged<Kind::AUTH_DISABLE, pb::AuthDisableRequest>);
  rpcs.AddUnary("Auth/UserDelete", this,
                &Self::ProposeUnchanged<Kind::USER_DELETE, pb::AuthUserDeleteRequest>);
  rpcs.AddUnary("Auth/UserGrantRole", this,
                &Self::ProposeUnchanged<Kind::USER_GRANT_ROLE, pb::AuthUserGrantRoleRequest>);
  rpcs.AddUnary("Auth/UserRevokeRole", this,
                &Self::ProposeUnchanged<Kind::USER_REVOKE_ROLE, pb::AuthUserRevokeRoleRequest>);
  rpcs.AddUnary("Auth/RoleAdd", this,
                &Self::ProposeUnchanged<Kind::ROLE_ADD, pb::AuthRoleAddRequest>);
  rpcs.AddUnary("Auth/RoleDelete", this,
                &Self::ProposeUnchanged<Kind::ROLE_DELETE, pb::AuthRoleDeleteRequest>);
  rpcs.AddUnary(
      "Auth/RoleGrantPermission", this,
      &Self::ProposeUnchanged<Kind::ROLE_GRANT_PERMISSION, pb::AuthRoleGrantPermissionRequest>);
  rpcs.AddUnary(
      "Auth/RoleRevokePermission", this,
      &Self::ProposeUnchanged<Kind::ROLE_REVOKE_PERMISSION, pb::AuthRoleRevokePermissionRequest>);
  rpcs.AddUnary("Auth/AuthStatus", this,
                &Self::Describe<pb::AuthStatusRequest, pb::AuthStatusResponse>);
  rpcs.AddUnary("Auth/UserGet", this,
                &Self::Describe<pb::AuthUserGetRequest, pb::AuthUserGetResponse>);
  rpcs.AddUnary("Auth/UserList", this,
                &Self::Describe<pb::AuthUserListRequest, pb::AuthUserListResponse>);
  rpcs.AddUnary("Auth/RoleGet", this,
                &Self::Describe<pb::AuthRoleGetRequest, pb::AuthRoleGetResponse>);
  rpcs.AddUnary("Auth/RoleList", this,
                &Self::Describe<pb::AuthRoleListRequest, pb::AuthRoleListResponse>);
  if (parts_.context.auth_required()) After(absl::ZeroDuration(), &Self::SyncRootPassword);
  user_reconciler_.Start();
}

void AuthService::Stop() {
  user_reconciler_.Stop();
  handle_->Close();
  loop_->Stop();
}

// Learners serve this method too, because a user must authenticate to query a learner's status.
void AuthService::Authenticate(const Call& call, pb::AuthenticateRequest request, LoggedIn done) {
  parts_.context.CatchUp(
      OnLoop(handle_, [this, call, request = std::move(request),
                       done = std::move(done)](const absl::Status& caught_up) mutable {
        if (!caught_up.ok() && parts_.context.MustCatchUp(request.name()))
          return AwaitCurrentUsers(call, std::move(request), std::move(done));
        VerifyPassword(call, std::move(request), caught_up.ok(), std::move(done));
      }));
}

// Makes a second attempt to catch up with the leader before authenticating. The first may have
// failed only because the member is busy, or hasn't noticed a quorum loss yet. The wait ends after
// about half of the client's timeout, which leaves the client time to try another member.
void AuthService::AwaitCurrentUsers(const Call& call, pb::AuthenticateRequest request,
                                    LoggedIn done) {
  auto decide = [this, call, request = std::move(request),
                 done = std::move(done)](const absl::Status& caught_up) mutable {
    if (caught_up.ok() || !parts_.context.MustCatchUp(request.name()))
      return VerifyPassword(call, std::move(request), caught_up.ok(), std::move(done));
    std::move(done)(
        absl::UnavailableError("this member cannot catch up with the leader, so its user data may "
                               "be stale; authenticate with another member"));
  };
  Call wait;
  const absl::Duration waited = parts_.options.election_timeout;
  wait.timeout = std::max(parts_.context.TimeoutFor(call) / 2 - waited, waited / 10);
  parts_.context.Read(wait, OnLoop(handle_, std::move(decide)));
}

void AuthService::VerifyPassword(const Call& call, pb::AuthenticateRequest request, bool has_quorum,
                                 LoggedIn done) {
  if (absl::Status ready = parts_.context.CheckAuthReady(); !ready.ok())
    return std::move(done)(ready);
  const std::shared_ptr<const Users> state = parts_.store.users();
  if (!state->enabled) return std::move(done)(ToStatus(Error::kAuthNotEnabled));
  const User* user = state->Find(request.name());
  if (user != nullptr && user->no_password) {
    parts_.audit.LoginFailed(call, request.name(), "the user has no password");
    return std::move(done)(
        absl::UnknownError("auth: authentication failed, password was given for no password user"));
  }
  auto verified = [this, call, has_quorum, exists = user != nullptr,
                   principal = Principal{request.name(), state->revision},
                   done = std::move(done)](const absl::StatusOr<std::string>& hash) mutable {
    if (hash.ok()) {
      OnLoggedIn(call, principal.user);
      return IssueToken(principal, has_quorum, std::move(done));
    }
    if (!absl::IsUnauthenticated(hash.status())) return std::move(done)(hash.status());
    parts_.audit.LoginFailed(call, principal.user,
                             exists ? "wrong password" : "the user does not exist");
    std::move(done)(ToStatus(Error::kAuthFailed));
  };
  passwords_.Verify(call, request.name(), std::move(*request.mutable_password()),
                    user == nullptr ? "" : user->password_hash, std::move(verified));
}

void AuthService::IssueToken(const Principal& principal, bool has_quorum, LoggedIn done) {
  absl::StatusOr<std::string> token = parts_.tokens.Issue(principal, parts_.tokens.Now());
  if (!token.ok()) return std::move(done)(token.status());
  // Delay the response until the token is recorded in the Raft log. Other members would reject an
  // unrecorded token after the next signing key rotation.
  const bool waits_for_record = has_quorum && parts_.tokens.NeedsRecord(*token);
  pb::AuthenticateResponse response;
  parts_.context.FillCurrentHeader(response.mutable_header());
  response.set_token(*std::move(token));
  if (!waits_for_record) return std::move(done)(std::move(response));
  handle_->Post([this, respond = std::bind_front(std::move(done), std::move(response))]() mutable {
    waiting_logins_.emplace_back(std::move(respond));
    RecordTokens();
  });
}

// Proposes the request as it is. This serves the methods that have no password to hash first.
template <Kind kKind, typename Request>
void AuthService::ProposeUnchanged(const Call& call, Request request, Changed done) {
  if (kKind == Kind::AUTH_DISABLE && parts_.context.auth_required()) {
    return std::move(done)(ManagedByFlag("authentication cannot be disabled"));
  }
  // Check the port here and not when the command is applied, because members' ports may differ.
  if (kKind == Kind::AUTH_ENABLE && parts_.why_joins_bypass_auth &&
      !parts_.store.users()->enabled) {
    if (const std::string why = parts_.why_joins_bypass_auth(); !why.empty()) {
      return std::move(done)(FailedPrecondition(
          "authentication was not enabled, because joining the cluster would bypass it: {}", why));
    }
  }
  const auto [user, role] = UserAndRoleOf<kKind>(request);
  const absl::Status allowed = user_reconciler_.CheckChange(user, role);
  if (!allowed.ok()) return std::move(done)(allowed);
  Change(call, kKind, request.SerializeAsString(), std::move(done));
}

void AuthService::UserAdd(const Call& call, pb::AuthUserAddRequest request, Changed done) {
  if (!request.options().no_password()) {
    return ChangeWithHash(call, Kind::USER_ADD, std::move(request), std::move(done));
  }
  kvd::internal::Password body;
  body.set_user(request.name());
  body.set_no_password(true);
  Change(call, Kind::USER_ADD, body.SerializeAsString(), std::move(done));
}

void AuthService::ChangePassword(const Call& call, pb::AuthUserChangePasswordRequest request,
                                 Changed done) {
  if (request.name() == kRoot && parts_.context.auth_required()) {
    return std::move(done)(ManagedByFlag("change the root password in that file or its Secret"));
  }
  const absl::Status allowed = user_reconciler_.CheckChange(request.name(), "");
  if (!allowed.ok()) return std::move(done)(allowed);
  ChangeWithHash(call, Kind::USER_CHANGE_PASSWORD, std::move(request), std::move(done));
}

template <typename Request>
void AuthService::ChangeWithHash(const Call& call, Kind kind, Request request, Changed done) {
  auto change = [this, call, kind, name = request.name(),
                 done = std::move(done)](const absl::StatusOr<std::string>& hash) mutable {
    if (!hash.ok()) return std::move(done)(hash.status());
    kvd::internal::Password body;
    body.set_user(name);
    body.set_hash(*hash);
    Change(call, kind, body.SerializeAsString(), std::move(done));
  };
  if (request.password().empty() && !request.hashedpassword().empty()) {
    std::string hash;
    absl::Base64Unescape(request.hashedpassword(), &hash);
    const absl::Status valid = passwords_.CheckHash(hash);
    if (!valid.ok()) return change(valid);
    return change(hash);
  }
  // As in etcd, a change to the empty password locks the user out.
  if (request.password().empty() && kind != Kind::USER_ADD) return change(std::string());
  passwords_.Hash(call, std::move(*request.mutable_password()), std::move(change));
}

// Proposes a change to the users or roles. Each change rewrites all of them, so its throttle cost
// is high enough that only one runs at a time.
void AuthService::Change(const Call& call, Kind kind, std::string body, Changed done) {
  absl::Status status = CheckEntryBytes(body.size(), parts_.options.request_bytes_max);
  if (!status.ok()) return std::move(done)(std::move(status));
  parts_.context.ProposeThrottled(throttle_, call, kUsersBytesMax,
                                  EncodeCommand(kind, std::move(body)), std::move(done));
}

template <typename Request, typename Response>
void AuthService::Describe(const Call& call, Request request, Done<Response> done) {
  parts_.context.Read(
      call, OnLoop(handle_, [this, principal = call.principal, request = std::move(request),
                             done = std::move(done)](absl::Status status) mutable {
        const std::shared_ptr<const Users> state = parts_.store.users();
        Response response;
        if (status.ok()) {
          status =
              AuthReader{*state, principal, Permissions(state, principal)}.Fill(request, response);
        }
        if (!status.ok()) return std::move(done)(std::move(status));
        parts_.context.FillCurrentHeader(response.mutable_header());
        std::move(done)(std::move(response));
      }));
}

void AuthService::After(absl::Duration delay, void (AuthService::*step)()) {
  loop_->PostAfter(delay, [this, step] { (this->*step)(); });
}

void AuthService::StartTokenMaintenance() {
  handle_->Post([this] {
    if (!maintaining_tokens_) MaintainTokens();
  });
}

void AuthService::MaintainTokens() {
  maintaining_tokens_ = parts_.store.users()->enabled;
  if (!maintaining_tokens_) return;
  RecordTokens();
  std::optional<std::string> command;
  if (parts_.replica.leading()) command = parts_.tokens.KeyCommand(parts_.tokens.Now());
  if (!command) return After(kTokenMaintenanceInterval, &AuthService::MaintainTokens);
  const auto proposed = [this](const ProposalResult& result) {
    if (result.error == ReplicaError::kNone && result.reply.status.ok()) {
      spdlog::info("rotated the token signing key");
    }
    After(kTokenMaintenanceInterval, &AuthService::MaintainTokens);
  };
  parts_.replica.Propose(*std::move(command), RequestTimeout(parts_.options),
                         OnLoop(handle_, proposed), Replica::Route::kThisLeader);
}

// Proposes a command that records tokens in the Raft log, then responds to the waiting Authenticate
// calls. Those calls succeed even if the proposal fails, because MaintainTokens retries it.
void AuthService::RecordTokens() {
  if (recording_) return;
  recording_ = true;
  auto proposed = [this,
                   logins = std::exchange(waiting_logins_, {})](const ProposalResult&) mutable {
    for (Loop::Task& respond : logins) std::move(respond)();
    loop_->PostAfter(kRecordPausePerToken * parts_.store.token_expiries()->size(), [this] {
      recording_ = false;
      if (!waiting_logins_.empty()) RecordTokens();
    });
  };
  // Propose nothing while there is no leader. The command drops tokens that have expired by this
  // member's clock, and without a leader that may be an incorrect wall clock instead of cluster
  // time.
  if (parts_.replica.leader() == 0) return proposed({});
  std::optional<std::string> command = parts_.tokens.RecordCommand(parts_.tokens.Now());
  if (!command) return proposed({});
  parts_.replica.Propose(
      *std::move(command), parts_.options.election_timeout,
      [handle = handle_, proposed = std::move(proposed)](ProposalResult result) mutable {
        handle->Post(std::bind_front(std::move(proposed), std::move(result)));
      });
}

// Polls --auth-root-password-file and updates the root password. Once authentication is enabled,
// only the leader updates it, because the members' files differ during a password change.
void AuthService::SyncRootPassword() {
  const std::shared_ptr<const Users> state = parts_.store.users();
  const absl::StatusOr<auth::PasswordFile> password =
      passwords_.ReadRootPassword(parts_.options.auth.root_password_file);
  const bool status_changed = root_file_error_ != password.status();
  root_file_error_ = password.status();
  if (status_changed && !password.ok()) {
    spdlog::warn("--auth-root-password-file: {}", Message(password.status()));
  }
  if (!password.ok()) return After(kRootPasswordPollInterval, &AuthService::SyncRootPassword);
  const User* root = state->Find(kRoot);
  const std::string hash = root == nullptr ? "" : root->password_hash;
  const char* const flaw = FlawOfNewPassword(password->text);
  if (!state->enabled && flaw == nullptr) return SetRootPassword(*password, hash);
  // A member that won't set the password skips the comparison if neither the stored hash nor the
  // file has changed since the last one, because every mismatch costs a bcrypt hash.
  const bool may_set = parts_.replica.leading() && flaw == nullptr;
  if (!may_set && last_compared_ == hash + password->text) {
    return After(kRootPasswordPollInterval, &AuthService::SyncRootPassword);
  }
  const auto compared = [=, this](const absl::StatusOr<std::string>& verified) {
    const bool differs = absl::IsUnauthenticated(verified.status());
    // A flawed password may enable authentication if root already has it.
    if (verified.ok() && !state->enabled) return SetRootPassword(*password, hash);
    if (differs && parts_.replica.leading() && flaw == nullptr) {
      return SetRootPassword(*password, hash);
    }
    if (differs || verified.ok()) {
      last_compared_ = hash + password->text;
      root_file_flaw_ = differs ? flaw : nullptr;
      root_file_differs_ = differs;
    }
    if (differs) spdlog::warn("{}", Message(CheckRootPasswordFile()));
    After(kRootPasswordPollInterval, &AuthService::SyncRootPassword);
  };
  if (password->is_hash) {
    if (password->text == hash) return compared(hash);
    return compared(absl::UnauthenticatedError("differs"));
  }
  passwords_.Verify({}, kRoot, password->text, hash, OnLoop(handle_, compared));
}

// Unauthenticated clients can see this error, so it must not include a hash of the password, which
// would allow offline guessing.
absl::Status AuthService::CheckRootPasswordFile() const {
  if (!root_file_differs_) return absl::OkStatus();
  if (const char* const flaw = root_file_flaw_) {
    return FailedPrecondition(
        "the password in --auth-root-password-file is refused, because it {}; save it as a single "
        "line of UTF-8 without a byte order mark",
        flaw);
  }
  return absl::FailedPreconditionError(
      "--auth-root-password-file does not contain the current root password, so the password will "
      "change if this member becomes the leader; use the same file on all members");
}

void AuthService::SetRootPassword(auth::PasswordFile password, std::string replaced_hash) {
  const auto proposed = [this](const ProposalResult& result) {
    if (result.error == ReplicaError::kNone && result.reply.status.ok()) {
      spdlog::info("authentication is enabled, with the root password from {}",
                   parts_.options.auth.root_password_file);
    }
    After(kRootPasswordPollInterval, &AuthService::SyncRootPassword);
  };
  const auto hashed = [=, this](const absl::StatusOr<std::string>& hash) {
    if (!hash.ok()) return After(kRootPasswordPollInterval, &AuthService::SyncRootPassword);
    kvd::internal::Password body;
    body.set_hash(*hash);
    body.set_replaced_hash(replaced_hash);
    parts_.replica.Propose(EncodeCommand(Kind::ROOT_PASSWORD, body.SerializeAsString()),
                           RequestTimeout(parts_.options), OnLoop(handle_, proposed));
  };
  if (password.is_hash) return hashed(password.text);
  passwords_.Hash({}, std::move(password.text), OnLoop(handle_, hashed));
}

}  // namespace kv::api
