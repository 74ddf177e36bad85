// Turns failed calls into messages for the user.
#pragma once

#include <string>

#include "absl/status/status.h"
#include "client/cpp/rpc_client.h"
#include "client/kvctl/cli/printing.h"

namespace kv::kvctl {

// Returns a user-facing message that explains why a call failed and what to do about it.
std::string ErrorText(const absl::Status& status, client::WriteOutcome outcome,
                      const std::string& endpoint);
template <typename Response>
std::string ErrorText(const client::CallResult<Response>& answer) {
  return ErrorText(answer.status, answer.outcome, answer.endpoint);
}

// Whether a quota's rate limit rejected a write. Bulk commands then back off and retry.
bool IsRateLimited(const absl::Status& status);

// Returns OK if the call succeeded, and otherwise its ErrorText as an error with the same details.
template <typename Response>
absl::Status StatusOf(const client::CallResult<Response>& answer) {
  return answer.ok() ? absl::OkStatus() : Reworded(answer.status, ErrorText(answer));
}

// Returns the ErrorText, and adds the endpoint if the text does not name it.
template <typename Response>
std::string ErrorTextWithEndpoint(const client::CallResult<Response>& answer) {
  std::string text = ErrorText(answer);
  if (text.find(answer.endpoint) == std::string::npos) text += " (from " + answer.endpoint + ")";
  return text;
}

// Prints why a call failed, and at which endpoint.
template <typename Response>
int Fail(const client::CallResult<Response>& answer) {
  return Fail(ExitCodeOf(answer.status), ErrorTextWithEndpoint(answer));
}

}  // namespace kv::kvctl
