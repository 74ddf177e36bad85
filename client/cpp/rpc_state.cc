#include "client/cpp/rpc_state.h"

#include <unistd.h>

#include <algorithm>
#include <utility>

#include "base/status.h"
#include "base/text.h"
#include "proto/error_details.h"

namespace kv::client {
namespace {

// The minimum interval for rereading the token file.
constexpr auto kTokenRereadInterval = std::chrono::seconds(1);

std::string RereadLine(const std::string& path, const std::string& old) {
  const std::string line = WithoutLineEnd(Reread(path, ""));
  return line.empty() ? old : line;
}

}  // namespace

absl::Status CheckToken(const std::string& token) {
  const auto bad = std::ranges::find_if(token, [](char c) { return c < ' ' || c > '~'; });
  if (bad == token.end()) return absl::OkStatus();
  return InvalidArgument(
      "byte {} of the authentication token is {:#04x}; a token may contain only printable ASCII "
      "characters and no line breaks",
      bad - token.begin() + 1, static_cast<unsigned char>(*bad));
}

std::optional<kvd::v1::WriteId> RpcClient::State::TakeSession() {
  std::lock_guard lock(mutex);
  // Processes that shared a session would get each other's results.
  if (const pid_t pid = getpid(); std::exchange(sessions_pid, pid) != pid) idle_sessions.clear();
  if (idle_sessions.empty()) return std::nullopt;
  // The most recently used session is the least likely to have expired.
  kvd::v1::WriteId id = std::move(idle_sessions.back());
  idle_sessions.pop_back();
  id.set_sequence(id.sequence() + 1);
  return id;
}

void RpcClient::State::ReturnSession(kvd::v1::WriteId last_write) {
  std::lock_guard lock(mutex);
  idle_sessions.push_back(std::move(last_write));
}

absl::Status RpcClient::State::StatusFrom(const absl::Status& status) const {
  if (ReasonOf(status) != ErrorDetails::REASON_LEARNER) return status;
  if (endpoints.size() > 1) return WithTagsOf(status, Unavailable(Message(status)));
  if (!absl::IsUnavailable(status)) return status;
  return WithTagsOf(status, FailedPrecondition(Message(status)));
}

bool RpcClient::State::TokenIsStale(const absl::Status& status) const {
  if (options.user.empty() && options.token_file.empty()) return false;
  // Members of 0.4.0 send no details, and their kvd.v1 errors don't have etcd's texts.
  if (absl::IsUnauthenticated(status) && !kErrorDetailsTag.IsOn(status)) return true;
  const ErrorDetails::Reason reason = ReasonOf(status);
  return reason == ErrorDetails::REASON_TOKEN_INVALID ||
         reason == ErrorDetails::REASON_CREDENTIALS_MISSING;
}

void RpcClient::State::ForgetToken(const std::string& rejected) {
  std::lock_guard lock(mutex);
  if (token == rejected && options.token.empty()) token.clear();
  reread_token_at = {};
  authentication_off = false;
}

std::string RpcClient::State::AddToken(grpc::ClientContext* context) {
  std::lock_guard lock(mutex);
  if (!options.token_file.empty() && Clock::now() >= reread_token_at) {
    reread_token_at = Clock::now() + kTokenRereadInterval;
    if (std::string now = RereadLine(options.token_file, token); CheckToken(now).ok()) {
      token = std::move(now);
    }
  }
  if (!token.empty()) context->AddMetadata("token", token);
  return token;
}

std::string RpcClient::State::RereadPassword() {
  std::lock_guard lock(mutex);
  password = RereadLine(options.password_file, password);
  return password;
}

}  // namespace kv::client
