#include "client/kvctl/cli/global_flags.h"

#include <algorithm>

namespace kv::kvctl {

const std::vector<Flag>& GlobalFlags() {
  static const std::vector<Flag> flags = {
      {"context", &Globals::context, "use this context instead of the current one"},
      {"endpoints", &Globals::endpoints, "comma-separated list of member endpoints",
       "127.0.0.1:2379"},
      {"write-out", &Globals::write_out, "output format: fields, json, protobuf, simple or table",
       "simple", 'w', "fields,json,protobuf,simple,table"},
      {"yes", &Globals::yes, "skip confirmation prompts, which appear only in a terminal", "", 'y'},
      {"hex", &Globals::hex, "print byte strings and IDs in hexadecimal"},
      {"dial-timeout", &Globals::dial_timeout, "timeout for connecting to an endpoint", "2s"},
      {"command-timeout", &Globals::command_timeout, "timeout for a request, including retries",
       "5s"},
      {"keepalive-time", &Globals::keepalive_time,
       "interval between keepalive pings; values below 10s are treated as 10s", "2s"},
      {"keepalive-timeout", &Globals::keepalive_timeout,
       "close a connection if a ping is not answered for this long", "6s"},
      {"insecure-transport", &Globals::insecure_transport,
       "disable TLS for endpoints without a scheme", "true"},
      {"insecure-skip-tls-verify", &Globals::insecure_skip_tls_verify,
       "accept any server certificate (insecure, for tests only)"},
      {"cert", &Globals::cert, "client certificate for TLS (PEM file)"},
      {"key", &Globals::key, "client key for TLS (PEM file)"},
      {"cacert", &Globals::cacert, "CA certificates to verify servers (PEM file)"},
      {"user", &Globals::user, "name[:password]; prompts if the password is missing"},
      {"password", &Globals::password, "password for --user"},
      {"password-file", &Globals::password_file, "file that contains the password for --user"},
      {"password-command", &Globals::password_command,
       "shell command whose first line of output is the password for --user"},
      {"auth-jwt-token", &Globals::auth_jwt_token, "authentication token, instead of --user"},
      {"token-file", &Globals::token_file,
       "file that contains the token, such as a ServiceAccount token"},
      {"discovery-srv", &Globals::discovery_srv,
       "domain to query for DNS SRV records that list the endpoints", "", 'd'},
      {"discovery-srv-name", &Globals::discovery_srv_name,
       "service name suffix for --discovery-srv"},
      {"insecure-discovery", &Globals::insecure_discovery,
       "accept endpoints without TLS from --discovery-srv", "true"},
      {"insecure-credentials", &Globals::insecure_credentials,
       "allow sending passwords and tokens to non-TLS URLs that are not in --endpoints"},
      {"max-request-bytes", &Globals::max_request_bytes,
       "maximum request size in bytes (0: no limit, or 2 MiB when run as etcdctl)"},
      {"max-recv-bytes", &Globals::max_recv_bytes, "maximum response size in bytes (0: no limit)"},
      {"debug", &Globals::debug, "log connection details to stderr"},
  };
  return flags;
}

const Flag& GlobalFlag(std::string_view name) {
  return *std::ranges::find(GlobalFlags(), name, &Flag::name);
}

const std::vector<Flag>& DestinationFlags() {
  static const std::vector<Flag> flags = {
      {"dest-insecure-transport", cli::Type::kBool,
       "disable TLS for a destination without a scheme", "true"},
      {"dest-cacert", cli::Type::kString, "CA certificates to verify the destination (PEM file)"},
      {"dest-cert", cli::Type::kString, "client certificate for the destination (PEM file)"},
      {"dest-key", cli::Type::kString, "client key for the destination (PEM file)"},
      {"dest-user", cli::Type::kString,
       "name[:password] at the destination; prompts if the password is missing"},
      {"dest-password", cli::Type::kString, "password for --dest-user"}};
  return flags;
}

}  // namespace kv::kvctl
