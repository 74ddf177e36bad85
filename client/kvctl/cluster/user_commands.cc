// The commands `kvctl auth`, `kvctl user`, `kvctl role` and `kvctl hash-password`.
#include <fmt/format.h>
#include <unistd.h>

#include <iostream>

#include "absl/strings/ascii.h"
#include "base/new_password.h"
#include "base/principal.h"
#include "base/text.h"
#include "client/cpp/auth_methods.h"
#include "client/kvctl/cli/etcd_quirks.h"
#include "client/kvctl/cli/password.h"
#include "client/kvctl/cluster/commands.h"
#include "client/kvctl/remote/requests.h"
#include "client/kvctl/remote/session.h"
#include "client/kvctl/remote/single_key.h"
#include "proto/etcd/errors.h"

namespace kv::kvctl {
namespace {

// Sends a request that changes users or roles. On success, the default output format prints `text`.
template <typename Method>
Outcome ChangeUsers(const Arguments& arguments, const Method& method,
                    const typename Method::Request& request, const std::string& text) {
  bool has_password = false;
  if constexpr (requires { request.password(); }) has_password = !request.password().empty();
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments, has_password));
  if constexpr (requires { request.perm(); }) {
    RETURN_IF_ERROR(CheckNotPattern(session, {request.perm().key(), request.perm().range_end()}));
  }
  return CallAndShow(session, method, request, [&](const auto& response) {
    return Change{.response = response, .text = text + "\n", .has_fields = true};
  });
}

Outcome EnableAuth(const Arguments& arguments) {
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  auto enabled = session.Call(client::kAuthEnable, {});
  // If the root user lacks the root role, create and grant that role, and try again.
  if (Message(enabled.status) == api::Error::kRootRoleNotExist.text) {
    pb::AuthRoleAddRequest role;
    role.set_name("root");
    const auto added = session.Call(client::kRoleAdd, role);
    if (!added.ok()) return Fail(added);
    pb::AuthUserGrantRoleRequest grant;
    grant.set_user("root");
    grant.set_role("root");
    const auto granted = session.Call(client::kUserGrantRole, grant);
    if (!granted.ok()) return Fail(granted);
    enabled = session.Call(client::kAuthEnable, {});
  }
  if (!enabled.ok()) return Fail(enabled);
  PrintResult(arguments, "Authentication Enabled\n", {{"enabled", true}});
  return kOk;
}

Outcome DisableAuth(const Arguments& arguments) {
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  const auto disabled = session.Call(client::kAuthDisable, {});
  if (!disabled.ok()) return Fail(disabled);
  PrintResult(arguments, "Authentication Disabled\n", {{"enabled", false}});
  return kOk;
}

Outcome ShowAuthStatus(const Arguments& arguments) {
  return CallAndShow(Session::Open(arguments), client::kAuthStatus, {}, [](const auto& response) {
    return Change{.response = response,
                  .text = fmt::format("Authentication Status: {}\nAuthRevision: {}\n",
                                      response.enabled(), response.authrevision())};
  });
}

Outcome PrintToken(const Arguments& arguments) {
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  if (session.options().user.empty()) return InvalidArgument("auth token requires --user");
  pb::AuthenticateRequest request;
  request.set_name(session.options().user);
  request.set_password(session.options().password);
  const auto login = session.Call(client::kAuthenticate, request);
  if (!login.ok()) return Fail(login);
  PrintResult(arguments, login.response.token() + "\n", {{"token", login.response.token()}});
  return kOk;
}

struct PasswordArguments : Arguments {
  bool interactive = Bind(&interactive, "interactive",
                          "prompt for the password; if false, read it from standard input", "true");
};

absl::Status CheckNewPassword(std::string_view password) {
  const char* const flaw = FlawOfNewPassword(password);
  if (flaw == nullptr || Quirks().lenient_passwords) return absl::OkStatus();
  return InvalidArgument(
      "the new password {}; give it as a single line of UTF-8 without a byte order mark", flaw);
}

// Reads a file or pipe in the way that --password-file later will, and one line from a terminal.
std::string PasswordFromInput() {
  constexpr size_t kInputBytesMax = 4096;
  std::string text;
  if (Quirks().lenient_passwords || isatty(STDIN_FILENO) != 0) {
    std::getline(std::cin, text);
  } else {
    text.resize(kInputBytesMax);
    std::cin.read(text.data(), std::ssize(text));
    text.resize(static_cast<size_t>(std::cin.gcount()));
  }
  return WithoutLineEnd(std::move(text));
}

absl::StatusOr<std::string> ReadNewPassword(const PasswordArguments& arguments) {
  if (!arguments.interactive) {
    std::string line = PasswordFromInput();
    if (line.empty()) return InvalidArgument("standard input contains no password");
    return line;
  }
  const std::string name = arguments.rest.empty() ? "the user" : arguments.rest[0];
  const std::optional<std::string> password = AskPassword(fmt::format("Password of {}: ", name));
  if (!password) {
    return InvalidArgument(
        "cannot prompt for the password without a terminal; use --interactive=false to read it "
        "from standard input");
  }
  if (password->empty()) return InvalidArgument("the password is empty");
  if (password != AskPassword(fmt::format("Type password of {} again for confirmation: ", name))) {
    return InvalidArgument("the passwords do not match");
  }
  return *password;
}

Outcome PrintPasswordHash(const PasswordArguments& arguments) {
  constexpr size_t kBytesMax = 72;  // bcrypt ignores all bytes after this limit or after a NUL.
  DisableCoreFiles();
  ASSIGN_OR_RETURN(const std::string password, ReadNewPassword(arguments));
  RETURN_IF_ERROR(CheckNewPassword(password));
  if (password.size() > kBytesMax || password.find('\0') != password.npos) {
    return InvalidArgument("the password must be at most {} bytes long and must not contain NUL",
                           kBytesMax);
  }
  const std::string file = HashFileOf(password);
  PrintResult(arguments, file, {{"hash", std::string(Trim(file))}});
  return kOk;
}

// Returns true if the role exists with `wanted` as its only permission, and false if it doesn't
// exist. Fails if its permissions differ, because reusing it could give the new user or the role's
// current users unintended access.
absl::StatusOr<bool> CanReuseRole(const Session& session, const std::string& name,
                                  const authpb::Permission& wanted) {
  if (name == "root" || name == kObserverRole) {
    return InvalidArgument("the role {} cannot be limited to a prefix; choose another name", name);
  }
  pb::AuthRoleGetRequest request;
  request.set_role(name);
  const auto role = session.Call(client::kRoleGet, request);
  if (Message(role.status) == api::Error::kRoleNotFound.text) return false;
  RETURN_IF_ERROR(StatusOf(role));
  const auto& granted = role.response.perm();
  if (granted.size() == 1 && granted[0].SerializeAsString() == wanted.SerializeAsString()) {
    return true;
  }
  return AlreadyExists(
      "the role {0} already exists with different permissions, so nothing was changed; choose "
      "another name, or, if no user needs the role, run `{1} role delete {0}`",
      ShellQuoted(name), session.command_line());
}

absl::Status AddRoleWith(const Session& session, const std::string& name,
                         const authpb::Permission& permission) {
  pb::AuthRoleAddRequest role;
  role.set_name(name);
  RETURN_IF_ERROR(StatusOf(session.Call(client::kRoleAdd, role)));
  pb::AuthRoleGrantPermissionRequest grant;
  grant.set_name(name);
  *grant.mutable_perm() = permission;
  return StatusOf(session.Call(client::kRoleGrantPermission, grant));
}

absl::Status GiveRole(const Session& session, const std::string& user, const std::string& role) {
  pb::AuthUserGrantRoleRequest grant;
  grant.set_user(user);
  grant.set_role(role);
  return StatusOf(session.Call(client::kUserGrantRole, grant));
}

absl::Status MakeObserver(const Session& session, const std::string& user) {
  pb::AuthRoleAddRequest role;
  role.set_name(kObserverRole);
  const auto added = session.Call(client::kRoleAdd, role);
  if (Message(added.status) != api::Error::kRoleAlreadyExists.text) {
    RETURN_IF_ERROR(StatusOf(added));
  }
  return GiveRole(session, user, kObserverRole);
}

struct UserAddArguments : PasswordArguments {
  std::optional<std::string> prefix =
      Bind(&prefix, "prefix", "grant read and write access to the keys under this prefix");
  bool observe = Bind(&observe, "observe",
                      "grant access to load statistics, key names and user names, but not values");
  std::string new_user_password =
      Bind(&new_user_password, "new-user-password", "password of the new user");
  bool no_password =
      Bind(&no_password, "no-password",
           "create a user that authenticates with a certificate or a ServiceAccount");
};

// Runs `user add` with --prefix or --observe. etcd's API needs several requests for that, so a
// failure can leave the user without its roles.
Outcome CreateUserWithRoles(const UserAddArguments& arguments,
                            const pb::AuthUserAddRequest& request) {
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments, !request.password().empty()));
  const auto change = [](const pb::AuthUserAddResponse& response, const std::string& lines) {
    return Change{.response = response, .text = lines, .has_fields = true};
  };
  // Reject an unsupported output format before changing anything.
  RETURN_IF_ERROR(session.CanShow(change({}, "")));
  const std::string& name = request.name();
  const std::string prefix = arguments.prefix.value_or("");
  auto permission = PrefixRequest<authpb::Permission>(prefix);
  permission.set_permtype(authpb::Permission::READWRITE);
  bool has_role = false;
  if (!prefix.empty()) {
    RETURN_IF_ERROR(CheckNotPattern(session, kvd::KeyRange::Prefix(prefix)));
    ASSIGN_OR_RETURN(has_role, CanReuseRole(session, name, permission));
  }
  const auto user = session.Call(client::kUserAdd, request);
  if (!user.ok()) return Fail(user);
  std::string text = fmt::format("User {} created\n", name);
  absl::Status status;
  if (!prefix.empty()) {
    if (!has_role) status = AddRoleWith(session, name, permission);
    if (status.ok()) status = GiveRole(session, name, name);
    text += fmt::format("Role {} grants read and write access to keys that begin with {}\n", name,
                        GoQuoted(prefix));
  }
  if (arguments.observe && status.ok()) {
    status = MakeObserver(session, name);
    text += fmt::format("Role {} grants access to the cluster's load statistics\n", kObserverRole);
  }
  if (!status.ok()) {
    return Fail(ExitCodeOf(status),
                fmt::format("the user {0} was created, but may lack its roles: {1}; run "
                            "`{2} user delete {0}`, and try again",
                            ShellQuoted(name), Text(status), session.command_line()));
  }
  Print(*Show(change(user.response, text), session.style()));
  return kOk;
}

Outcome CreateUser(const UserAddArguments& arguments) {
  DisableCoreFiles();
  if (arguments.prefix && arguments.prefix->empty()) {
    return InvalidArgument(
        "--prefix is empty; specify the user's key prefix, such as --prefix /shop/");
  }
  if (arguments.no_password && !arguments.new_user_password.empty() &&
      !Quirks().lenient_arguments) {
    return InvalidArgument("--no-password cannot be combined with --new-user-password");
  }
  const std::string& word = arguments.rest[0];
  pb::AuthUserAddRequest request;
  request.set_name(word);
  if (arguments.no_password) {
    request.mutable_options()->set_no_password(true);
  } else if (!arguments.new_user_password.empty()) {
    request.set_password(arguments.new_user_password);
  } else if (word.starts_with("system:serviceaccount:")) {
    // Reject this name, because parsing it as name:password would create the user "system" with a
    // guessable password.
    return InvalidArgument("a ServiceAccount has no password; add --no-password");
  } else if (const size_t colon = word.find(':'); colon != std::string::npos) {
    if (colon == 0) return InvalidArgument("the user name is empty");
    request.set_name(word.substr(0, colon));
    request.set_password(word.substr(colon + 1));
  } else {
    ASSIGN_OR_RETURN(*request.mutable_password(), ReadNewPassword(arguments));
  }
  RETURN_IF_ERROR(CheckNewPassword(request.password()));
  if (arguments.observe || arguments.prefix) return CreateUserWithRoles(arguments, request);
  return ChangeUsers(arguments, client::kUserAdd, request, "User " + request.name() + " created");
}

Outcome DeleteUser(const Arguments& arguments) {
  pb::AuthUserDeleteRequest request;
  request.set_name(arguments.rest[0]);
  return ChangeUsers(arguments, client::kUserDelete, request,
                     "User " + request.name() + " deleted");
}

Outcome ChangePassword(const PasswordArguments& arguments) {
  DisableCoreFiles();
  pb::AuthUserChangePasswordRequest request;
  request.set_name(arguments.rest[0]);
  ASSIGN_OR_RETURN(*request.mutable_password(), ReadNewPassword(arguments));
  RETURN_IF_ERROR(CheckNewPassword(request.password()));
  return ChangeUsers(arguments, client::kUserChangePassword, request, "Password updated");
}

Outcome ShowRole(const absl::StatusOr<Session>& session, const std::string& name) {
  pb::AuthRoleGetRequest request;
  request.set_role(name);
  return CallAndShow(session, client::kRoleGet, request, [&](const auto& response) {
    return NamedRole{.name = name, .response = response};
  });
}

struct UserGetArguments : Arguments {
  bool detail = Bind(&detail, "detail", "also show each role's permissions");
};

Outcome GetUser(const UserGetArguments& arguments) {
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  pb::AuthUserGetRequest request;
  request.set_name(arguments.rest[0]);
  const std::string title = "User: " + request.name() + "\n";
  if (!arguments.detail) {
    return CallAndShow(session, client::kUserGet, request, [&](const auto& response) {
      std::string text = title + "Roles:";
      for (const std::string& role : response.roles()) text += " " + role;
      return Change{.response = response, .text = text + "\n"};
    });
  }
  const auto user = session.Call(client::kUserGet, request);
  if (!user.ok()) return Fail(user);
  Print(title);
  for (const std::string& role : user.response.roles()) {
    Print("\n");
    ASSIGN_OR_RETURN(const int code, ShowRole(session, role));
    if (code != kOk) return code;
  }
  return kOk;
}

Outcome ListUsers(const Arguments& arguments) {
  return CallAndShow(Session::Open(arguments), client::kUserList, {});
}

Outcome GrantRole(const Arguments& arguments) {
  pb::AuthUserGrantRoleRequest request;
  request.set_user(arguments.rest[0]);
  request.set_role(arguments.rest[1]);
  return ChangeUsers(arguments, client::kUserGrantRole, request,
                     "Role " + request.role() + " is granted to user " + request.user());
}

Outcome RevokeRole(const Arguments& arguments) {
  pb::AuthUserRevokeRoleRequest request;
  request.set_name(arguments.rest[0]);
  request.set_role(arguments.rest[1]);
  return ChangeUsers(arguments, client::kUserRevokeRole, request,
                     "Role " + request.role() + " is revoked from user " + request.name());
}

Outcome CreateRole(const Arguments& arguments) {
  pb::AuthRoleAddRequest request;
  request.set_name(arguments.rest[0]);
  return ChangeUsers(arguments, client::kRoleAdd, request, "Role " + request.name() + " created");
}

Outcome DeleteRole(const Arguments& arguments) {
  pb::AuthRoleDeleteRequest request;
  request.set_role(arguments.rest[0]);
  return ChangeUsers(arguments, client::kRoleDelete, request,
                     "Role " + request.role() + " deleted");
}

Outcome GetRole(const Arguments& arguments) {
  return ShowRole(Session::Open(arguments), arguments.rest[0]);
}

Outcome ListRoles(const Arguments& arguments) {
  return CallAndShow(Session::Open(arguments), client::kRoleList, {});
}

struct PermissionArguments : Arguments {
  bool prefix = Bind(&prefix, "prefix", "select all keys that begin with <key>");
  bool from_key =
      Bind(&from_key, "from-key", "select all keys that are greater than or equal to <key>");
};

// Returns a permission with only its key range set. `at` is the index of the key among the
// positional arguments, and the range end may follow it.
absl::StatusOr<authpb::Permission> PermittedKeys(const PermissionArguments& arguments, size_t at) {
  const bool has_end = arguments.rest.size() > at + 1;
  if (arguments.prefix + arguments.from_key + has_end > 1) {
    return InvalidArgument("use only one of --prefix, --from-key and a range end");
  }
  auto keys = PrefixRequest<authpb::Permission>(arguments.rest[at]);
  if (arguments.from_key) {
    keys.set_range_end(std::string(1, '\0'));
  } else if (!arguments.prefix) {
    keys.set_range_end(has_end ? arguments.rest[at + 1] : "");
  }
  return keys;
}

Outcome GrantPermission(const PermissionArguments& arguments) {
  authpb::Permission::Type type{};
  if (!authpb::Permission::Type_Parse(absl::AsciiStrToUpper(arguments.rest[1]), &type)) {
    return InvalidArgument("invalid permission type {}; use read, write or readwrite",
                           GoQuoted(arguments.rest[1]));
  }
  pb::AuthRoleGrantPermissionRequest request;
  request.set_name(arguments.rest[0]);
  ASSIGN_OR_RETURN(*request.mutable_perm(), PermittedKeys(arguments, 2));
  request.mutable_perm()->set_permtype(type);
  return ChangeUsers(arguments, client::kRoleGrantPermission, request,
                     "Role " + request.name() + " updated");
}

Outcome RevokePermission(const PermissionArguments& arguments) {
  ASSIGN_OR_RETURN(const authpb::Permission keys, PermittedKeys(arguments, 1));
  pb::AuthRoleRevokePermissionRequest request;
  request.set_role(arguments.rest[0]);
  request.set_key(keys.key());
  request.set_range_end(keys.range_end());
  return ChangeUsers(
      arguments, client::kRoleRevokePermission, request,
      fmt::format("Permission of {} {} is revoked from role {}",
                  keys.range_end().empty() ? "key" : "range",
                  KeyRangeText(arguments.rest[1], keys.range_end()), request.role()));
}

Command AuthCommand() {
  return {
      .name = "auth",
      .summary = "Enable or disable authentication",
      .children = {
          {.name = "enable",
           .summary = "Require all clients to authenticate",
           .text = "The root user must already exist. This command grants it the root role.\n\n"
                   "Example:\n"
                   "  kvctl user add root\n"
                   "  kvctl auth enable",
           .run = WithUsageCheck(EnableAuth)},
          {.name = "disable",
           .summary = "Give all clients full access; users and roles are kept",
           .run = WithUsageCheck(DisableAuth)},
          {.name = "status",
           .summary = "Show whether authentication is enabled",
           .run = WithUsageCheck(ShowAuthStatus)},
          {.name = "token",
           .summary = "Log in and print a token for tools such as grpcurl and curl",
           .text =
               "Send the token in the gRPC metadata \"token\" or the HTTP header Authorization.\n"
               "By default, it expires five minutes after its last use.\n\n"
               "Example:\n"
               "  kvctl --user root --password-file root.password auth token",
           .run = WithUsageCheck(PrintToken)}}};
}

Command UserCommand() {
  return {
      .name = "user",
      .summary = "Manage users and their roles",
      .children = {
          {.name = "add",
           .summary = "Create a user",
           .arguments = "<name[:password]>",
           .text =
               "A new user has no permissions until you grant it a role. --prefix creates and\n"
               "grants a role named after the user, and --observe grants the kvd:observer role.\n\n"
               "Examples:\n"
               "  kvctl user add shop --prefix /shop/\n"
               "  kvctl user add oncall --observe\n"
               "  kvctl user add ann --interactive=false < password.txt",
           .run = WithUsageCheck(CreateUser)},
          {.name = "delete",
           .summary = "Delete a user",
           .arguments = "<name>",
           .run = WithUsageCheck(DeleteUser)},
          {.name = "get",
           .summary = "Show a user's roles",
           .arguments = "<name>",
           .run = WithUsageCheck(GetUser)},
          {.name = "list", .summary = "List all users", .run = WithUsageCheck(ListUsers)},
          {.name = "passwd",
           .summary = "Change a user's password",
           .arguments = "<name>",
           .run = WithUsageCheck(ChangePassword)},
          {.name = "grant-role",
           .summary = "Grant a role to a user",
           .arguments = "<user> <role>",
           .run = WithUsageCheck(GrantRole)},
          {.name = "revoke-role",
           .summary = "Revoke a role from a user",
           .arguments = "<user> <role>",
           .run = WithUsageCheck(RevokeRole)}}};
}

Command RoleCommand() {
  return {
      .name = "role",
      .summary = "Manage roles and their permissions",
      .children = {{.name = "add",
                    .summary = "Create a role",
                    .arguments = "<role>",
                    .run = WithUsageCheck(CreateRole)},
                   {.name = "delete",
                    .summary = "Delete a role and revoke it from all users",
                    .arguments = "<role>",
                    .run = WithUsageCheck(DeleteRole)},
                   {.name = "get",
                    .summary = "Show a role's permissions",
                    .arguments = "<role>",
                    .run = WithUsageCheck(GetRole)},
                   {.name = "list", .summary = "List all roles", .run = WithUsageCheck(ListRoles)},
                   {.name = "grant-permission",
                    .summary = "Grant a role access to a key or a range of keys",
                    .arguments = "<role> <read|write|readwrite> <key> [range_end]",
                    .text = "Example:\n"
                            "  kvctl role grant-permission shop readwrite /shop/ --prefix",
                    .run = WithUsageCheck(GrantPermission)},
                   {.name = "revoke-permission",
                    .summary = "Revoke a permission from a role",
                    .arguments = "<role> <key> [range_end]",
                    .text = "The key or range must be exactly the one that was granted.",
                    .run = WithUsageCheck(RevokePermission)}}};
}

}  // namespace

std::vector<Command> UserCommands() {
  return {
      AuthCommand(),
      UserCommand(),
      RoleCommand(),
      {.name = "hash-password",
       .summary = "Print a password hash for a member's password file",
       .text = "To keep plaintext passwords off kvd's hosts, put the hash in the file named by\n"
               "--auth-root-password-file, or in the password-file of a user listed in\n"
               "--auth-users-file. Each run prints a different hash, so generate it once and\n"
               "copy it to every member.\n\n"
               "Example:\n"
               "  kvctl hash-password --interactive=false < shop.password > shop.hash",
       .run = WithUsageCheck(PrintPasswordHash),
       .offline = true}};
}

}  // namespace kv::kvctl
