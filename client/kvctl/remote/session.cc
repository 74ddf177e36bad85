#include "client/kvctl/remote/session.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <iostream>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "client/kvctl/cli/contexts.h"
#include "client/kvctl/cli/etcd_quirks.h"
#include "client/kvctl/cli/global_flags.h"
#include "client/kvctl/cli/suggestions.h"
#include "client/kvctl/remote/connection_flags.h"
#include "client/kvctl/remote/survey.h"
#include "proto/etcd/errors.h"

namespace kv::kvctl {
namespace {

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
  const ErrorDetails::Reason reason = ReasonOf(error);
  return reason == ErrorDetails::REASON_TIMED_OUT || reason == ErrorDetails::REASON_NO_LEADER ||
         (absl::IsUnavailable(error) && Message(error).starts_with(api::Error::kTimeout.text));
}

}  // namespace

absl::StatusOr<Session> Session::OpenAt(Arguments arguments, const std::string& endpoints) {
  arguments.Set(&Globals::endpoints, endpoints);
  arguments.Set(&Globals::discovery_srv, "");
  return Open(arguments);
}

absl::StatusOr<Session> Session::OpenForReport(const Arguments& arguments) {
  ASSIGN_OR_RETURN(Session session, Open(arguments));
  if (session.style_.format == Format::kTable && !Quirks().etcd_output) {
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
                    .extra_tables = !Quirks().etcd_output};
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
      Quirks().plaintext_credentials && !options.tls &&
      !absl::StrContains(arguments.TextOf(&Globals::endpoints), "https:");
  session.protects_secrets_ = (has_credentials || sends_password) &&
                              !arguments.insecure_credentials && !is_plaintext_etcdctl;
  ASSIGN_OR_RETURN(options.endpoints, EndpointsFrom(arguments, session.protects_secrets_));
  // Verify certificates against the --discovery-srv domain, because SRV targets can be forged.
  if (!arguments.insecure_discovery) options.server_name = arguments.discovery_srv;
  if (options.endpoints.empty()) return Unavailable("no endpoints specified; set --endpoints");
  RETURN_IF_ERROR(client::RpcClient::Check(options));
  if (!Quirks().limits_request_size) {
    options.send_bytes_max = INT32_MAX;  // Leave the limit to the server.
  }
  ASSIGN_OR_RETURN(options.send_bytes_max, ByteLimit(arguments.max_request_bytes,
                                                     "max-request-bytes", options.send_bytes_max));
  ASSIGN_OR_RETURN(options.receive_bytes_max,
                   ByteLimit(arguments.max_recv_bytes, "max-recv-bytes", 0));
  options.dial_timeout = arguments.dial_timeout;
  options.wait_for_ready = Quirks().waits_for_connection;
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
  const bool suggests_recovery =
      Quirks().suggests_recovery && is_kvd && 2 * answering <= cluster->voters;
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
  if (!list.ok()) return Reworded(list.status, ErrorTextWithEndpoint(list));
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
    return Reworded(answer.status,
                    "failed to fetch endpoints from the member list: " + ErrorText(answer));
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
