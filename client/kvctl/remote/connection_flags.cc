#include "client/kvctl/remote/connection_flags.h"

#include <fmt/format.h>

#include <optional>
#include <tuple>

#include "base/file.h"
#include "base/password_hash.h"
#include "base/quoting.h"
#include "client/kvctl/cli/etcd_quirks.h"
#include "client/kvctl/cli/global_flags.h"
#include "client/kvctl/cli/password.h"
#include "client/kvctl/cli/printing.h"
#include "client/kvctl/remote/discovery.h"

namespace kv::kvctl {
namespace {

absl::StatusOr<std::string> ReadFlagFile(const std::string& path, std::string_view flag) {
  if (path.empty()) return InvalidArgument("empty string is passed to --{} option", flag);
  absl::StatusOr<std::string> content = ReadWholeFile(path);
  if (!content.ok()) return InvalidArgument("--{}: {}", flag, Message(content.status()));
  return content;
}

}  // namespace

bool HasCredentials(const Arguments& arguments) {
  return !arguments.user.empty() || !arguments.auth_jwt_token.empty() ||
         !arguments.token_file.empty();
}

absl::Status AddUser(const Arguments& arguments, const std::string& prefix,
                     client::Options& options) {
  for (const char* name : {"password", "password-file", "password-command"}) {
    const Field field = GlobalFlag(name).field;
    if (!arguments.user.empty() || Quirks().lenient_arguments || !arguments.OnCommandLine(field) ||
        arguments.TextOf(field).empty()) {
      continue;
    }
    return InvalidArgument("--{0}{1} is for logging in, so it requires --{0}user", prefix, name);
  }
  options.token = arguments.auth_jwt_token;
  const std::string& user = arguments.user;
  if (HasCredentials(arguments) || arguments.Given(&Globals::password)) DisableCoreFiles();
  if (options.token.empty() && !arguments.token_file.empty()) {
    ASSIGN_OR_RETURN(const std::string token, ReadFlagFile(arguments.token_file, "token-file"));
    options.token = WithoutLineEnd(token);
    options.token_file = arguments.token_file;
    if (options.token.empty()) return InvalidArgument("--token-file: the file is empty");
  }
  if (!options.token.empty()) return client::RpcClient::Check(options);
  if (user.empty()) return absl::OkStatus();
  const size_t colon = user.find(':');
  options.user = user.substr(0, colon);
  options.password = arguments.password;
  const bool from_same_source =
      arguments.OnCommandLine(&Globals::user) == arguments.OnCommandLine(&Globals::password);
  // As in etcdctl, if the user and password are given together, a colon is part of the user name.
  if (!options.password.empty() && from_same_source) {
    options.user = user;
    return absl::OkStatus();
  }
  const bool has_password_flag = arguments.OnCommandLine(&Globals::password) ||
                                 arguments.OnCommandLine(&Globals::password_file) ||
                                 arguments.OnCommandLine(&Globals::password_command);
  // Take the password from "name:password", unless that came from the environment and a password
  // flag on the command line overrides it.
  if (colon != std::string::npos &&
      (arguments.OnCommandLine(&Globals::user) || !has_password_flag)) {
    options.password = user.substr(colon + 1);
    return absl::OkStatus();
  }
  if (!options.password.empty()) return absl::OkStatus();
  if (arguments.Given(&Globals::password_file)) {
    absl::StatusOr<std::string> content =
        ReadFlagFile(arguments.password_file, prefix + "password-file");
    if (content.ok()) options.password = WithoutLineEnd(*content);
    if (options.password.starts_with(kPasswordHashPrefix)) {
      return InvalidArgument(
          "{} contains only a password hash; use the plaintext password, such as root.password in "
          "the `kvctl init` directory",
          arguments.password_file);
    }
    options.password_file = arguments.password_file;
    return content.status();
  }
  if (arguments.Given(&Globals::password_command)) {
    ASSIGN_OR_RETURN(options.password, RunPasswordCommand(arguments.password_command));
    return absl::OkStatus();
  }
  std::optional<std::string> password = AskPassword("Password: ");
  if (!password) {
    return InvalidArgument(
        "cannot prompt for the password without a terminal; use --{0}user name:password or "
        "--{0}password",
        prefix);
  }
  options.password = *std::move(password);
  return absl::OkStatus();
}

absl::Status AddTls(const Arguments& arguments, const std::string& prefix,
                    client::Options& options) {
  for (auto [flag, path, content] : {std::tuple{"cacert", &Globals::cacert, &options.ca_pem},
                                     {"cert", &Globals::cert, &options.cert_pem},
                                     {"key", &Globals::key, &options.key_pem}}) {
    if (!arguments.Given(path)) continue;
    ASSIGN_OR_RETURN(*content, ReadFlagFile(arguments.*path, prefix + flag));
    // Reject an empty file, because it would turn TLS off and expose the password.
    if (content->empty()) return InvalidArgument("--{}{}: the file is empty", prefix, flag);
  }
  if (options.cert_pem.empty() != options.key_pem.empty()) {
    return InvalidArgument("--{0}cert and --{0}key must be used together", prefix);
  }
  options.ca_file = arguments.cacert;
  options.cert_file = arguments.cert;
  options.key_file = arguments.key;
  options.skip_verify = arguments.insecure_skip_tls_verify;
  options.tls = !arguments.insecure_transport || options.skip_verify || !options.ca_pem.empty() ||
                !options.cert_pem.empty();
  return absl::OkStatus();
}

absl::StatusOr<std::vector<std::string>> EndpointsFrom(const Arguments& arguments,
                                                       bool protect_secrets) {
  const std::string& domain = arguments.discovery_srv;
  if (domain.empty() && !arguments.discovery_srv_name.empty() &&
      arguments.OnCommandLine(&Globals::discovery_srv_name) && !Quirks().lenient_arguments) {
    return InvalidArgument("--discovery-srv-name requires --discovery-srv");
  }
  if (domain.empty()) return arguments.endpoints;
  absl::StatusOr<std::vector<std::string>> found =
      DiscoverEndpoints(domain, arguments.discovery_srv_name);
  const bool allows_plaintext = arguments.insecure_discovery;
  if (!found.ok() || (allows_plaintext && !protect_secrets)) return found;
  std::vector<std::string> secure;
  for (const std::string& endpoint : *found) {
    if (endpoint.starts_with("http://")) {
      Warn(fmt::format("ignoring discovered insecure endpoint {}{}", GoQuoted(endpoint),
                       allows_plaintext ? fmt::format(": {}", kCredentialsWithheldText) : ""));
    } else {
      secure.push_back(endpoint);
    }
  }
  return secure;
}

}  // namespace kv::kvctl
