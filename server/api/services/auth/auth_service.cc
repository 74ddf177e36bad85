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
using HashOrError = absl::StatusOr<std::string>;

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
    const Role* role = state.roles.Find(request.role());
    if (role == nullptr) return ToStatus(Error::kRoleNotFound);
    const std::vector<Permission> all = {{authpb::Permission::READWRITE, "", std::string(1, '\0')}};
    for (const Permission& each : request.role() == kRoot ? all : role->permissions) {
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
      passwords_(&parts.runtime, parts.options.auth.bcrypt_cost,
                 static_cast<int>(std::clamp<uint64_t>(parts.options.processors / 4, 1, 8)),
                 parts.sources) {}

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
  if (parts_.context.auth_required()) actor_.Spawn(PollRootPassword());
  user_reconciler_.Start();
}

void AuthService::Stop() {
  user_reconciler_.Stop();
  actor_.Stop();
}

// Learners serve this method too, because a user must authenticate to query a learner's status.
void AuthService::Authenticate(const Call& call, pb::AuthenticateRequest request,
                               Done<pb::AuthenticateResponse> done) {
  actor_.Post([login = LogIn(call, std::move(request)), done = std::move(done)]() mutable {
    std::move(login).Start(std::move(done));
  });
}

Task<pb::AuthenticateResponse> AuthService::LogIn(Call call, pb::AuthenticateRequest request) {
  const std::string& name = request.name();
  absl::Status caught_up = co_await actor_.AwaitOnLoop<absl::Status>(
      [&](auto done) { parts_.context.CatchUp(std::move(done)); });
  if (!caught_up.ok() && parts_.context.MustCatchUp(name)) {
    // Try again, because the member may only be busy, or may not have noticed a quorum loss yet.
    // The wait ends after about half of the client's timeout, which leaves it time to try another
    // member.
    Call wait;
    const absl::Duration waited = parts_.options.election_timeout;
    wait.timeout = std::max(parts_.context.TimeoutFor(call) / 2 - waited, waited / 10);
    const absl::Status retried = co_await actor_.AwaitOnLoop<absl::Status>(
        [&](auto done) { parts_.context.Read(wait, std::move(done)); });
    if (!retried.ok() && parts_.context.MustCatchUp(name)) {
      co_return absl::UnavailableError(
          "this member cannot catch up with the leader, so its user data may "
          "be stale; authenticate with another member");
    }
    caught_up = retried;
  }

  CO_RETURN_IF_ERROR(parts_.context.CheckAuthReady());
  std::shared_ptr<const Users> state = parts_.store.users();
  if (!state->enabled) co_return ToStatus(Error::kAuthNotEnabled);
  const User* user = state->Find(name);
  if (user != nullptr && user->no_password) {
    parts_.audit.LoginFailed(call, name, "the user has no password");
    co_return ToStatus(Error::kNoPasswordUser);
  }
  // The users may change during bcrypt, so the token gets the revision that the hash comes from.
  const Principal principal{name, state->revision};
  const bool exists = user != nullptr;
  const std::string hash = exists ? user->password_hash : "";
  state.reset();  // Otherwise, queued logins could keep many old copies of the users in memory.
  const HashOrError verified = co_await actor_.AwaitOnLoop<HashOrError>([&](auto done) {
    passwords_.Verify(call, name, std::move(*request.mutable_password()), hash, std::move(done));
  });
  if (absl::IsUnauthenticated(verified.status())) {
    parts_.audit.LoginFailed(call, name, exists ? "wrong password" : "the user does not exist");
    co_return ToStatus(Error::kAuthFailed);
  }
  CO_RETURN_IF_ERROR(verified.status());
  OnLoggedIn(call, name);

  CO_ASSIGN_OR_RETURN(const std::string token, parts_.tokens.Issue(principal, parts_.tokens.Now()));
  pb::AuthenticateResponse response;
  parts_.context.FillCurrentHeader(response.mutable_header());
  response.set_token(token);
  // Delay the response until the token is recorded in the Raft log. Other members would reject an
  // unrecorded token after the next signing key rotation.
  if (caught_up.ok() && parts_.tokens.NeedsRecord(token)) {
    co_await Await<bool>([&](auto done) {
      waiting_logins_.emplace_back(std::bind_front(std::move(done), true));
      StartRecording();
    });
  }
  co_return response;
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

// Proposes a change to the users or roles. Some changes, such as deleting a role, visit all of
// them, so the throttle cost is high enough that only one runs at a time.
void AuthService::Change(const Call& call, Kind kind, std::string body, Changed done) {
  absl::Status status = CheckEntryBytes(body.size(), parts_.options.request_bytes_max);
  if (!status.ok()) return std::move(done)(std::move(status));
  parts_.context.ProposeThrottled(throttle_, call, kUsersBytesMax,
                                  EncodeCommand(kind, std::move(body)), std::move(done));
}

template <typename Request, typename Response>
void AuthService::Describe(const Call& call, Request request, Done<Response> done) {
  parts_.context.Read(
      call, OnLoop(actor_.handle(), [this, principal = call.principal, request = std::move(request),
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

void AuthService::StartTokenMaintenance() { actor_.Spawn(MaintainTokens()); }

Task<> AuthService::MaintainTokens() {
  if (std::exchange(maintaining_tokens_, true)) co_return absl::OkStatus();
  while (parts_.store.users()->enabled) {
    StartRecording();
    std::optional<std::string> command;
    if (parts_.replica.leading()) command = parts_.tokens.KeyCommand(parts_.tokens.Now());
    if (command) {
      const absl::Status rotated = co_await Propose(
          *std::move(command), RequestTimeout(parts_.options), Replica::Route::kThisLeader);
      if (rotated.ok()) spdlog::info("rotated the token signing key");
    }
    co_await actor_.Sleep(kTokenMaintenanceInterval);
  }
  maintaining_tokens_ = false;
  co_return absl::OkStatus();
}

void AuthService::StartRecording() {
  if (std::exchange(recording_, true)) return;
  RecordTokens().Start([this](const absl::Status&) { recording_ = false; });
}

// Proposes a command that records tokens in the Raft log, then resumes the logins that waited for
// it. Repeats that until no login is waiting.
Task<> AuthService::RecordTokens() {
  do {
    std::vector<Loop::Task> logins = std::exchange(waiting_logins_, {});
    // Propose nothing while there is no leader. The command drops tokens that have expired by this
    // member's clock, and without a leader that may be an incorrect wall clock instead of cluster
    // time.
    std::optional<std::string> command;
    if (parts_.replica.leader() != 0) command = parts_.tokens.RecordCommand(parts_.tokens.Now());
    if (command) {
      const absl::Status recorded = co_await Propose(
          *std::move(command), parts_.options.election_timeout, Replica::Route::kAnyLeader);
      recorded.IgnoreError();  // The logins succeed anyway, because MaintainTokens retries.
    }
    for (Loop::Task& resume : logins) std::move(resume)();
    const size_t tokens = parts_.store.token_expiries()->size();
    co_await actor_.Sleep(kRecordPausePerToken * tokens);
  } while (!waiting_logins_.empty());
  co_return absl::OkStatus();
}

Task<> AuthService::PollRootPassword() {
  absl::Status last_error;
  while (true) {
    const absl::Status error = co_await SyncRootPassword();
    if (!error.ok() && error != last_error) {
      spdlog::warn("--auth-root-password-file: {}", Message(error));
    }
    last_error = error;
    co_await actor_.Sleep(kRootPasswordPollInterval);
  }
}

// Reads --auth-root-password-file and updates the root password. Once authentication is enabled,
// only the leader updates it, because the members' files differ during a password change. Fails
// only if the file is unusable.
Task<> AuthService::SyncRootPassword() {
  const std::shared_ptr<const Users> state = parts_.store.users();
  CO_ASSIGN_OR_RETURN(const auth::PasswordFile password,
                      passwords_.ReadRootPassword(parts_.options.auth.root_password_file));
  const User* root = state->Find(kRoot);
  const std::string hash = root == nullptr ? "" : root->password_hash;
  const char* const flaw = FlawOfNewPassword(password.text);
  const auto may_replace = [&] { return parts_.replica.leading() && flaw == nullptr; };
  if (state->enabled || flaw != nullptr) {
    // A member that won't set the password skips the comparison if neither the stored hash nor the
    // file has changed since the last one, because every mismatch costs a bcrypt hash.
    if (!may_replace() && last_compared_ == hash + password.text) co_return absl::OkStatus();
    bool differs = password.text != hash;
    if (!password.is_hash) {
      const HashOrError verified = co_await actor_.AwaitOnLoop<HashOrError>(
          [&](auto done) { passwords_.Verify({}, kRoot, password.text, hash, std::move(done)); });
      differs = absl::IsUnauthenticated(verified.status());
      if (!differs && !verified.ok()) co_return absl::OkStatus();
    }
    // A flawed password may enable authentication if root already has it.
    const bool sets = differs ? may_replace() : !state->enabled;
    if (!sets) {
      last_compared_ = hash + password.text;
      root_file_flaw_ = differs ? flaw : nullptr;
      root_file_differs_ = differs;
      if (differs) spdlog::warn("{}", Message(CheckRootPasswordFile()));
      co_return absl::OkStatus();
    }
  }
  const absl::Status set = co_await SetRootPassword(password, hash);
  if (set.ok()) {
    spdlog::info("authentication is enabled, with the root password from {}",
                 parts_.options.auth.root_password_file);
  }
  co_return absl::OkStatus();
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

Task<> AuthService::SetRootPassword(const auth::PasswordFile& password,
                                    const std::string& replaced_hash) {
  std::string hash = password.text;
  if (!password.is_hash) {
    CO_ASSIGN_OR_RETURN(hash, co_await actor_.AwaitOnLoop<HashOrError>([&](auto done) {
      passwords_.Hash({}, password.text, std::move(done));
    }));
  }
  kvd::internal::Password body;
  body.set_hash(hash);
  body.set_replaced_hash(replaced_hash);
  std::string command = EncodeCommand(Kind::ROOT_PASSWORD, body.SerializeAsString());
  co_return co_await Propose(std::move(command), RequestTimeout(parts_.options),
                             Replica::Route::kAnyLeader);
}

Task<> AuthService::Propose(std::string command, absl::Duration timeout, Replica::Route route) {
  const ProposalResult result = co_await actor_.AwaitOnLoop<ProposalResult>([&](auto done) {
    parts_.replica.Propose(std::move(command), timeout, std::move(done), route);
  });
  co_return result.error == ReplicaError::kNone ? result.reply.status : ToStatus(result.error);
}

}  // namespace kv::api
