#include "client/kvctl/remote/session.h"

#include <fmt/format.h>
#include <fmt/ranges.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <condition_variable>
#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <iostream>
#include <mutex>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "base/file.h"
#include "base/password_hash.h"
#include "client/kvctl/cli/contexts.h"
#include "client/kvctl/cli/password.h"
#include "client/kvctl/cli/progress_line.h"
#include "client/kvctl/cli/suggestions.h"
#include "client/kvctl/remote/discovery.h"
#include "client/kvctl/remote/survey.h"
#include "proto/error_texts.h"
#include "proto/etcd/errors.h"

namespace kv::kvctl {
namespace {

constexpr std::string_view kCredentialsWithheldText =
    "kvctl does not send passwords or tokens to a non-TLS URL unless it is listed in --endpoints; "
    "add the URL there, or set --insecure-credentials";

absl::StatusOr<std::string> ReadFlagFile(const std::string& path, std::string_view flag) {
  if (path.empty()) return InvalidArgument("empty string is passed to --{} option", flag);
  absl::StatusOr<std::string> content = ReadWholeFile(path);
  if (!content.ok()) return InvalidArgument("--{}: {}", flag, Message(content.status()));
  return content;
}

bool HasCredentials(const Arguments& arguments) {
  return !arguments.user.empty() || !arguments.auth_jwt_token.empty() ||
         !arguments.token_file.empty();
}

// Sets the user, password or token in `options`. Error messages put `prefix`, which is empty or
// "dest-", in front of flag names.
absl::Status AddUser(const Arguments& arguments, const std::string& prefix,
                     client::Options& options) {
  for (const char* name : {"password", "password-file", "password-command"}) {
    const Field field = GlobalFlag(name).field;
    if (!arguments.user.empty() || CalledAsEtcd() || !arguments.OnCommandLine(field) ||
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

// Returns --endpoints, or the result of --discovery-srv. If `protect_secrets` is set, it drops
// discovered http:// endpoints, because they would receive a password or token in clear text.
absl::StatusOr<std::vector<std::string>> EndpointsFrom(const Arguments& arguments,
                                                       bool protect_secrets) {
  const std::string& domain = arguments.discovery_srv;
  if (domain.empty() && !arguments.discovery_srv_name.empty() &&
      arguments.OnCommandLine(&Globals::discovery_srv_name) && !CalledAsEtcd()) {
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

absl::StatusOr<int> ByteLimit(int64_t bytes, std::string_view flag, int fallback) {
  if (bytes < 0 || bytes > INT32_MAX) {
    return InvalidArgument("--{} is {}; it must be between 0 and {}", flag, bytes, INT32_MAX);
  }
  return bytes == 0 ? fallback : static_cast<int>(bytes);
}

// Returns the servers that a flag or a variable names, or an empty string.
std::string ServersNamedIn(const Arguments& arguments) {
  if (!arguments.discovery_srv.empty()) return arguments.discovery_srv;
  return arguments.Given(&Globals::endpoints) ? arguments.TextOf(&Globals::endpoints) : "";
}

bool MayLackLeader(const absl::Status& error) {
  const auto says = [&error](const char* words) {
    return absl::StrContains(error.message(), words);
  };
  return absl::IsDeadlineExceeded(error) ||
         (absl::IsUnavailable(error) &&
          (says("timed out") || says("timeout") || says("no leader")));
}

std::string Coloured(std::string_view text, Colour colour) {
  const size_t end = text.find_last_not_of('\n') + 1;
  return fmt::format("\033[{}m{}\033[0m{}", static_cast<int>(colour), text.substr(0, end),
                     text.substr(end));
}

void PrintLabelled(std::string_view label, Colour colour, std::string_view message) {
  const std::string text = WithClusterFlags(message);
  FlushOutput().IgnoreError();
  ProgressLine::Clear();
  fmt::print(stderr, "{} {}\n", SupportsColour(STDERR_FILENO) ? Coloured(label, colour) : label,
             isatty(STDERR_FILENO) != 0 ? EscapeForTerminal(text) : text);
}

std::atomic<bool> interrupted = false;
std::atomic<int> output_error = EIO;  // The errno of the last failed write to stdout.

void WriteOutput(std::string_view text) {
  static const bool shares_screen = isatty(STDOUT_FILENO) != 0;
  if (shares_screen) ProgressLine::Clear();
  if (std::fwrite(text.data(), 1, text.size(), stdout) < text.size()) output_error = errno;
}

}  // namespace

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

void Print(std::string_view text, Colour colour) {
  if (!Interactive()) return WriteOutput(text);
  const bool use_colour = colour != Colour::kNone && SupportsColour(STDOUT_FILENO);
  WriteOutput(use_colour ? Coloured(EscapeForTerminal(text), colour) : EscapeForTerminal(text));
}

void ClearScreen() { WriteOutput("\033[H\033[2J"); }

bool WantsJson(const Arguments& arguments) {
  // The real etcdctl ignores --write-out in the commands that call this, so imitate it.
  return arguments.write_out == "json" && !CalledAsEtcd();
}

void PrintResult(const Arguments& arguments, std::string_view text, const JsonFields& fields) {
  if (!WantsJson(arguments)) return Print(text);
  if (!fields.empty()) Print(JsonLine(fields));
}

absl::Status FlushOutput() {
  if (std::fflush(stdout) != 0) output_error = errno;
  if (std::ferror(stdout) == 0) return absl::OkStatus();
  return absl::ErrnoToStatus(output_error, "cannot write to standard output");
}

bool SupportsColour(int descriptor) {
  return isatty(descriptor) != 0 && EnvironmentVariable("NO_COLOR").empty() &&
         EnvironmentVariable("TERM") != "dumb" && !CalledAsEtcd();
}

int Fail(Exit code, std::string_view text) {
  PrintLabelled("Error:", Colour::kRed, text);
  // etcdctl authenticates while connecting, so it reports bad credentials as a connection error.
  return CalledAsEtcd() && text.starts_with(api::Error::kAuthFailed.text) ? kBadConnection : code;
}

int Fail(const absl::Status& status) {
  Exit code = kError;
  if (absl::IsInvalidArgument(status)) code = kBadArguments;
  if (absl::IsOutOfRange(status)) code = kInvalidInput;
  if (absl::IsUnimplemented(status)) code = kBadFeature;
  if (absl::IsUnavailable(status)) code = kBadConnection;
  return Fail(code, Message(status));
}

void Warn(std::string_view text) { PrintLabelled("Warning:", Colour::kYellow, text); }

void OnInterrupt(std::function<void()> then) {
  sigset_t stop_signals;
  sigemptyset(&stop_signals);
  sigaddset(&stop_signals, SIGINT);
  sigaddset(&stop_signals, SIGTERM);
  pthread_sigmask(SIG_BLOCK, &stop_signals, nullptr);
  std::thread([stop_signals, then = std::move(then)] {
    int signal = 0;
    while (sigwait(&stop_signals, &signal) != 0) {
    }
    then();
  }).detach();
}

std::string ErrorText(const absl::Status& status, client::WriteOutcome outcome,
                      const std::string& endpoint) {
  std::string text = Text(status);
  if (outcome == client::WriteOutcome::kUnknown) {
    text += " (" + endpoint + "; the write may have been applied, so check before you retry)";
  } else if (client::WhyUnreachable(status) && text.find("certificate") == std::string::npos) {
    text += ". Check --endpoints, and that the members are running";
  } else if (!CalledAsEtcd() && absl::StrContains(text, "database space exceeded")) {
    // Keep the server's text, because scripts search for it.
    text =
        fmt::format("the store is full, so the write was rejected ({}); see `kvctl status`", text);
  }
  return text;
}

bool IsRateLimited(const absl::Status& status) {
  return absl::IsResourceExhausted(status) &&
         Text(status).find(kRateLimitText) != std::string::npos;
}

void CatchInterrupts() {
  struct sigaction action{};
  action.sa_handler = [](int) { interrupted = true; };
  sigaction(SIGINT, &action, nullptr);
  sigaction(SIGTERM, &action, nullptr);
}

bool Interrupted() { return interrupted; }
const std::atomic<bool>& InterruptFlag() { return interrupted; }

std::jthread RunEvery(absl::Duration period, std::function<void()> task) {
  return std::jthread([period, task = std::move(task)](const std::stop_token& stop) {
    std::mutex mutex;
    std::unique_lock lock(mutex);
    std::condition_variable_any timer;
    const auto stopped = [&stop] { return stop.stop_requested(); };
    while (!timer.wait_for(lock, stop, absl::ToChronoNanoseconds(period), stopped)) task();
  });
}

std::string EnvironmentVariable(const char* name, const std::string& otherwise) {
  const char* value = std::getenv(name);
  return value == nullptr || *value == 0 ? otherwise : value;
}

absl::StatusOr<Session> Session::OpenAt(Arguments arguments, const std::string& endpoints) {
  arguments.Set(&Globals::endpoints, endpoints);
  arguments.Set(&Globals::discovery_srv, "");
  return Open(arguments);
}

absl::StatusOr<Session> Session::OpenForReport(const Arguments& arguments) {
  ASSIGN_OR_RETURN(Session session, Open(arguments));
  if (session.style_.format == Format::kTable && !CalledAsEtcd()) {
    session.style_.format = Format::kSimple;
  }
  RETURN_IF_ERROR(session.RequireFormat({Format::kSimple, Format::kJson}));
  return session;
}

absl::StatusOr<Session> Session::OpenOffline(const Arguments& arguments) {
  const std::optional<Format> format = ParseFormat(arguments.write_out);
  if (!format) {
    return Unimplemented(
        "unsupported output format \"{}\"; use fields, json, protobuf, simple or table",
        arguments.write_out);
  }
  Session session;
  session.style_ = {.format = *format,
                    .hex = arguments.hex,
                    .width = TerminalWidth(),
                    .extra_tables = !CalledAsEtcd()};
  return session;
}

absl::StatusOr<Session> Session::Open(Arguments arguments, bool sends_password) {
  ASSIGN_OR_RETURN(Session session, OpenOffline(arguments));
  ASSIGN_OR_RETURN(const NamedContext context, ChooseCluster(ProcessEnvironment(), arguments));
  // Remember the settings as they were before the context was applied.
  const Arguments given = arguments;
  ApplyContext(context.settings, arguments);
  // Reject a context's password command or password file if another user can edit the contexts
  // file. That user could make kvctl run any command or send any file as a password.
  for (const Flag& flag : {GlobalFlag("password-command"), GlobalFlag("password-file")}) {
    if (!context.foreign || given.Given(flag.field) || !arguments.Given(flag.field)) continue;
    return InvalidArgument(
        "cannot use the {0} of context {1} because another user owns or can write {2}; use a file "
        "that you own with mode 0644, or pass --{0} on the command line",
        flag.name, context.name, Contexts::Path());
  }
  session.context_ = context.name;
  if (const std::string servers = ServersNamedIn(given);
      !servers.empty() && !session.context_.empty()) {
    session.context_ += " at " + servers;
  }
  session.asks_ = Interactive() && !arguments.yes;
  session.command_timeout_ = arguments.command_timeout;
  if (given.Given(&Globals::command_timeout)) session.given_timeout_ = given.command_timeout;

  client::Options& options = session.options_;
  RETURN_IF_ERROR(AddTls(arguments, "", options));
  const bool has_credentials = HasCredentials(arguments);
  // Normally kvctl sends credentials to a plaintext URL only if it is in --endpoints. But etcdctl
  // scripts combine a password with --cluster, which contacts every member, so make an exception
  // for scripts that use no TLS anyway.
  const bool is_plaintext_etcdctl =
      CalledAsEtcd() && !options.tls &&
      !absl::StrContains(arguments.TextOf(&Globals::endpoints), "https:");
  session.protects_secrets_ = (has_credentials || sends_password) &&
                              !arguments.insecure_credentials && !is_plaintext_etcdctl;
  ASSIGN_OR_RETURN(options.endpoints, EndpointsFrom(arguments, session.protects_secrets_));
  // Verify certificates against the --discovery-srv domain, because SRV targets can be forged.
  if (!arguments.insecure_discovery) options.server_name = arguments.discovery_srv;
  if (options.endpoints.empty()) return Unavailable("no endpoints specified; set --endpoints");
  RETURN_IF_ERROR(client::RpcClient::Check(options));
  if (!CalledAsEtcd()) options.send_bytes_max = INT32_MAX;  // Leave the limit to the server.
  ASSIGN_OR_RETURN(options.send_bytes_max, ByteLimit(arguments.max_request_bytes,
                                                     "max-request-bytes", options.send_bytes_max));
  ASSIGN_OR_RETURN(options.receive_bytes_max,
                   ByteLimit(arguments.max_recv_bytes, "max-recv-bytes", 0));
  options.dial_timeout = arguments.dial_timeout;
  options.wait_for_ready = CalledAsEtcd();
  options.keepalive_time = arguments.keepalive_time;
  options.keepalive_timeout = arguments.keepalive_timeout;
  RETURN_IF_ERROR(AddUser(arguments, "", options));
  ClusterFlags flags = ClusterFlagsOf(given, context.name, options.password);
  session.command_line_ = "kvctl";
  for (const std::string& flag : flags) session.command_line_ += " " + flag;
  SetCurrentClusterFlags(std::move(flags));
  // The message begins with etcd's text, because scripts search for that text.
  if (!has_credentials) {
    options.missing_credentials_message =
        fmt::format("{}; log in with --user", api::Error::kUserEmpty.text);
  }
  return session;
}

client::CallOptions Session::call_options() const {
  return client::SplitTimeout(command_timeout_, options_.endpoints.size());
}

std::unique_ptr<client::RpcClient> Session::Connect() const {
  client::Options options = options_;
  options.diagnose = [session = *this](const absl::Status& error) {
    return MayLackLeader(error) ? session.WhyNoLeader() : std::nullopt;
  };
  return std::make_unique<client::RpcClient>(std::move(options));
}

absl::StatusOr<std::unique_ptr<client::RpcClient>> Session::Connect(
    const std::string& endpoint) const {
  client::Options options = options_;
  options.endpoints = {endpoint};
  RETURN_IF_ERROR(client::RpcClient::Check(options));
  if (!MaySendCredentialsTo(endpoint)) {
    options.user = options.password = options.token = options.token_file = "";
    options.missing_credentials_message =
        fmt::format("{} requires authentication, but {}", endpoint, kCredentialsWithheldText);
  }
  return std::make_unique<client::RpcClient>(std::move(options));
}

std::function<void(const absl::Status&)> Session::OutageWarning() const {
  return [session = *this](const absl::Status& failure) {
    Warn(fmt::format("{}. Retrying; the watch will resume where it left off",
                     session.WhyNoLeader().value_or(Text(failure))));
  };
}

absl::Status Session::Confirm(std::string_view question) const {
  if (!asks_) return absl::OkStatus();
  std::string where;
  if (!context_.empty()) {
    where = fmt::format(" (context {})", context_);
  } else if (const auto contexts = Contexts::Load(); contexts.ok() && !contexts->by_name.empty()) {
    // Say that no context applies, because the user has contexts and may assume that one does.
    where = fmt::format(" (at {}, without a context)", fmt::join(options_.endpoints, ","));
  }
  Print(fmt::format("{}{}? [y/N] ", question, where));
  RETURN_IF_ERROR(FlushOutput());
  std::string line;
  if (!std::getline(std::cin, line)) Print("\n");
  const std::string answer = absl::AsciiStrToLower(std::string(Trim(line)));
  if (answer == "y" || answer == "yes") return absl::OkStatus();
  return absl::CancelledError("not confirmed, so nothing was changed");
}

absl::Status Session::ConfirmForCluster(std::string_view question) const {
  if (!asks_) return absl::OkStatus();
  const auto status = Call(client::kStatus, pb::StatusRequest());
  RETURN_IF_ERROR(StatusOf(status));
  return Confirm(fmt::format("This cannot be undone.\n{} cluster {:x} at {}", question,
                             status.response.header().cluster_id(), status.endpoint));
}

absl::Status Session::RequireFormat(std::initializer_list<Format> supported) const {
  if (std::ranges::count(supported, style_.format) > 0) return absl::OkStatus();
  return Unimplemented("{} not supported as output format", Name(style_.format));
}

std::optional<std::string> Session::WhyNoLeader() const {
  Session quick = *this;
  quick.command_timeout_ = absl::Seconds(1);
  quick.options_.wait_for_ready = false;
  quick.options_.dial_timeout = absl::Milliseconds(500);
  // Ask the configured endpoints first, and the other members only if no leader is known.
  const ClusterSurvey endpoints = SurveyEndpoints(quick);
  if (!endpoints.any_status || endpoints.leader != 0) return std::nullopt;
  const absl::StatusOr<ClusterSurvey> cluster = CompleteSurvey(quick, endpoints);
  if (!cluster.ok() || cluster->leader != 0 || cluster->voters == 0) return std::nullopt;
  // Use this session's own flags, because a command may have opened several sessions.
  const std::string flags = command_line_.substr(std::string_view("kvctl").size());
  if (!std::ranges::all_of(cluster->members, &MemberSurvey::asked)) {
    return fmt::format("no leader found: no endpoint knows a leader; see `kvctl status{}`", flags);
  }
  const auto answering = std::ranges::count_if(cluster->members, [](const MemberSurvey& member) {
    return member.status && member.error.empty() && !member.status->islearner();
  });
  const bool is_kvd =
      std::ranges::any_of(cluster->members, [](auto& member) { return member.memory.has_value(); });
  // Members are usually down only for a while, so kvctl points to `kvctl status` rather than to a
  // recovery. As etcdctl, it suggests `recover plan` directly if a kvd cluster lacks a quorum.
  const bool suggests_recovery = CalledAsEtcd() && is_kvd && 2 * answering <= cluster->voters;
  return fmt::format("no leader found: {} of {} members reachable; see `kvctl {}{}`", answering,
                     cluster->voters, suggests_recovery ? "recover plan" : "status", flags);
}

bool Session::MaySendCredentialsTo(const std::string& endpoint) const {
  return !protects_secrets_ || client::RpcClient::IsEncryptedOrListed(options_, endpoint);
}

absl::StatusOr<std::unique_ptr<client::RpcClient>> Session::ConnectWithDestFlags(
    const Arguments& arguments, const std::string& endpoints) const {
  const std::string prefix = "dest-";
  // Translate the --dest-… flags to global flags: --dest-user becomes --user, and so on.
  Arguments other;
  for (const Flag& flag : DestinationFlags()) {
    other.Set(GlobalFlag(flag.name.substr(prefix.size())).field, arguments.TextOf(flag.field),
              arguments.Given(flag.field) ? Source::kCommandLine : Source::kDefault);
  }
  client::Options options;
  options.endpoints = SplitAtCommas(endpoints);
  RETURN_IF_ERROR(AddTls(other, prefix, options));
  RETURN_IF_ERROR(client::RpcClient::Check(options));
  options.dial_timeout = options_.dial_timeout;
  options.keepalive_time = options_.keepalive_time;
  options.keepalive_timeout = options_.keepalive_timeout;
  options.send_bytes_max = options_.send_bytes_max;
  RETURN_IF_ERROR(AddUser(other, prefix, options));
  return std::make_unique<client::RpcClient>(std::move(options));
}

absl::StatusOr<std::unique_ptr<client::RpcClient>> Session::ConnectWithSameSettings(
    const std::string& endpoints) const {
  client::Options options = options_;
  options.endpoints = SplitAtCommas(endpoints);
  RETURN_IF_ERROR(client::RpcClient::Check(options));
  return std::make_unique<client::RpcClient>(std::move(options));
}

absl::StatusOr<uint64_t> Session::MemberIdFrom(const Arguments& arguments) const {
  if (arguments.rest.size() != 1 || arguments.rest[0].empty()) {
    return InvalidArgument("{} expects one argument: a member name or ID", arguments.path);
  }
  const std::string& text = arguments.rest[0];
  // Match both IDs and names, because a name such as "db1" is also valid hexadecimal.
  const std::optional<uint64_t> id = ParseNumber<uint64_t>(text, 16);
  const auto list = Call(client::kMemberList, pb::MemberListRequest());
  if (!list.ok()) return absl::UnknownError(ErrorTextWithEndpoint(list));
  std::vector<std::string> names;
  std::vector<uint64_t> named;
  for (const pb::Member& member : list.response.members()) {
    if (member.id() == id) return *id;
    if (member.name() == text) named.push_back(member.id());
    names.push_back(member.name().empty() ? fmt::format("{:x}", member.id()) : member.name());
  }
  if (named.size() == 1) return named[0];
  if (!named.empty()) {
    return InvalidArgument("several members are named {}; use one of their IDs: {:x}",
                           GoQuoted(text), fmt::join(named, ", "));
  }
  if (id) return *id;  // Accept an unknown ID, because the member list may be stale.
  std::ranges::sort(names);
  return InvalidArgument("no member is named {}; the members are: {}", GoQuoted(text),
                         fmt::join(names, ", "));
}

absl::StatusOr<std::vector<std::string>> Session::MemberEndpoints() const {
  pb::MemberListRequest request;
  request.set_linearizable(true);
  auto answer = Call(client::kMemberList, request);
  if (!answer.ok()) {
    return UnknownError("failed to fetch endpoints from the member list: {}", ErrorText(answer));
  }
  std::vector<std::string> endpoints;
  const auto may_log_in = [this](const std::string& url) { return MaySendCredentialsTo(url); };
  for (const pb::Member& member : answer.response.members()) {
    // Prefer the URLs that kvctl may send credentials to. If the member has none, take all of them.
    const bool takes_all = std::ranges::none_of(member.clienturls(), may_log_in);
    for (const std::string& url : member.clienturls()) {
      if (takes_all || may_log_in(url)) endpoints.push_back(url);
    }
  }
  return endpoints;
}

}  // namespace kv::kvctl
