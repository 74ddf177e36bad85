// A command's connection to a cluster.
#pragma once

#include <kvd/client.h>

#include <functional>
#include <future>
#include <initializer_list>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <type_traits>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "base/quoting.h"
#include "client/cpp/rpc_client.h"
#include "client/kvctl/cli/arguments.h"
#include "client/kvctl/cli/exit_codes.h"
#include "client/kvctl/cli/printing.h"
#include "client/kvctl/cli/terminal.h"
#include "client/kvctl/output/output.h"
#include "client/kvctl/remote/call_errors.h"

namespace kv::kvctl {

// The resolved settings for one command: output style, endpoints, TLS, credentials and timeouts. A
// Session creates the RPC clients that use these settings.
class Session {
 public:
  // Does not connect yet. Set `sends_password` if a request will contain a password.
  static absl::StatusOr<Session> Open(Arguments arguments, bool sends_password = false);
  // Like Open, for commands that support only the simple and json output formats. `-w table` is
  // treated as simple, which is already a table for most of these commands.
  static absl::StatusOr<Session> OpenForReport(const Arguments& arguments);
  // Reads only the output style, for a command that does not connect.
  static absl::StatusOr<Session> OpenOffline(const Arguments& arguments);
  // Like Open, but connects to `endpoints` ("host:port,host:port") regardless of the flags.
  static absl::StatusOr<Session> OpenAt(Arguments arguments, const std::string& endpoints);

  const Style& style() const { return style_; }
  Style& style() { return style_; }
  // The name of the context (a saved connection profile) and any endpoints that override it, for
  // display. Empty if no context applies.
  const std::string& context() const { return context_; }
  // "kvctl" followed by the flags that select this cluster and user, for suggesting commands to the
  // user. It never includes a password.
  const std::string& command_line() const { return command_line_; }
  const client::Options& options() const { return options_; }
  client::CallOptions call_options() const;
  // Returns --command-timeout if a flag or an environment variable set it, and otherwise `usual`. A
  // timeout saved in a context does not count.
  absl::Duration TimeoutOr(absl::Duration usual) const { return given_timeout_.value_or(usual); }
  // Returns a client that fails over between all endpoints. If a call times out while the cluster
  // has no leader, the text of WhyNoLeader() replaces the error message.
  std::unique_ptr<client::RpcClient> Connect() const;
  // Returns a client for one endpoint, or an error if its URL is invalid. By default, the client
  // sends credentials only if the endpoint uses TLS or is in --endpoints.
  absl::StatusOr<std::unique_ptr<client::RpcClient>> Connect(const std::string& endpoint) const;
  // Returns the session's shared client, whose calls reuse one connection and one auth token. The
  // client lives as long as the session. This function is not thread-safe.
  client::RpcClient* rpc() const {
    if (client_ == nullptr) client_ = Connect();
    return client_.get();
  }
  // Sends one request through rpc() to any of the endpoints, and waits for the answer.
  template <typename Method>
  auto Call(const Method& method, const typename Method::Request& request) const {
    return rpc()->CallAndWait(method, request, call_options());
  }
  // Like Call, but asks only one endpoint, which gets the whole timeout. The default for
  // `timeout` is --command-timeout.
  template <typename Method>
  client::CallResult<typename Method::Response> CallAt(
      const std::string& endpoint, const Method& method, const typename Method::Request& request,
      std::optional<absl::Duration> timeout = {}) const {
    const auto to = Connect(endpoint);
    if (!to.ok()) return {.status = to.status(), .outcome = client::WriteOutcome::kNotDone};
    return (*to)->CallAndWait(method, request, {.timeout = timeout.value_or(command_timeout_)});
  }
  // Returns a client for another cluster ("host:port,host:port"). TLS settings and credentials come
  // from the --dest-… flags, while timeouts and the request size limit come from this session.
  absl::StatusOr<std::unique_ptr<client::RpcClient>> ConnectWithDestFlags(
      const Arguments& arguments, const std::string& endpoints) const;
  // Returns a client for another cluster that reuses all settings, including the credentials.
  absl::StatusOr<std::unique_ptr<client::RpcClient>> ConnectWithSameSettings(
      const std::string& endpoints) const;
  // Checks whether the cluster has a leader by asking its members, which can take seconds. If some
  // respond but none knows a leader, returns an error message with troubleshooting hints. That is
  // not proof, because the unreachable members might still have a leader.
  std::optional<std::string> WhyNoLeader() const;
  // Returns a callback for Watcher::OnOutage that prints a warning.
  std::function<void(const absl::Status&)> OutageWarning() const;
  // Returns the client URLs that the members advertise. They may be unreachable from here, so use
  // them only if the user passed --cluster.
  absl::StatusOr<std::vector<std::string>> MemberEndpoints() const;

  // Resolves the command's only argument, a member name or a hexadecimal ID, to a member ID.
  absl::StatusOr<uint64_t> MemberIdFrom(const Arguments& arguments) const;

  // Whether Confirm prompts the user, which it does on a terminal unless --yes is set.
  bool asks() const { return asks_; }
  // Prompts with "QUESTION (context NAME)? [y/N]", and fails unless the user answers yes. If asks()
  // is false, it returns OK without a prompt.
  absl::Status Confirm(std::string_view question) const;
  // Confirms a change that cannot be undone. Appends "cluster ID at ENDPOINT" to `question`.
  absl::Status ConfirmForCluster(std::string_view question) const;

  // Fails if responses of this type cannot be printed in the --write-out format. Call it with an
  // empty response before sending the request.
  template <typename Shown>
  absl::Status CanShow(const Shown& shape) const {
    // RequireFormat({}) allows no format, so it returns the "not supported" error.
    return Show(shape, style_) ? absl::OkStatus() : RequireFormat({});
  }
  absl::Status RequireFormat(std::initializer_list<Format> supported) const;

 private:
  bool MaySendCredentialsTo(const std::string& endpoint) const;

  Style style_;
  std::string context_;
  std::string command_line_;
  client::Options options_;
  absl::Duration command_timeout_;
  std::optional<absl::Duration> given_timeout_;
  bool protects_secrets_ = false;
  bool asks_ = false;
  // rpc() creates this client lazily, because OnInterrupt must run before gRPC starts threads.
  mutable std::shared_ptr<client::RpcClient> client_;
};

// Calls `ask` for all endpoints in parallel. The results are in the order of the endpoints.
template <typename Ask, typename Result = std::invoke_result_t<Ask, const std::string&>>
std::vector<Result> AskAll(const std::vector<std::string>& endpoints, Ask ask) {
  std::vector<std::future<Result>> asked;
  for (const std::string& endpoint : endpoints) {
    asked.push_back(std::async(std::launch::async, ask, endpoint));
  }
  std::vector<Result> results;
  for (auto& result : asked) results.push_back(result.get());
  return results;
}

// Sends the request, converts the response with `shown`, and prints the result.
template <typename Method, typename Shown = std::identity>
Outcome CallAndShow(const absl::StatusOr<Session>& session, const Method& method,
                    const typename Method::Request& request, Shown shown = {}) {
  RETURN_IF_ERROR(session.status());
  RETURN_IF_ERROR(session->CanShow(shown(typename Method::Response())));
  auto answer = session->Call(method, request);
  if (!answer.ok()) return Fail(answer);
  Print(*Show(shown(answer.response), session->style()));
  return kOk;
}

}  // namespace kv::kvctl
