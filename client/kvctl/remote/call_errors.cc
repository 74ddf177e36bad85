#include "client/kvctl/remote/call_errors.h"

#include <fmt/format.h>

#include "client/kvctl/cli/etcd_quirks.h"
#include "proto/error_details.h"
#include "proto/etcd/errors.h"

namespace kv::kvctl {

std::string ErrorText(const absl::Status& status, client::WriteOutcome outcome,
                      const std::string& endpoint) {
  std::string text = Text(status);
  if (outcome == client::WriteOutcome::kUnknown) {
    text += " (" + endpoint + "; the write may have been applied, so check before you retry)";
  } else if (client::WhyUnreachable(status) && !client::IsTlsRejection(status)) {
    text += ". Check --endpoints, and that the members are running";
  } else if (!Quirks().terse_errors && Message(status) == api::Error::kNoSpace.text) {
    // Keep the server's text, because scripts search for it.
    text =
        fmt::format("the store is full, so the write was rejected ({}); see `kvctl status`", text);
  }
  return text;
}

bool IsRateLimited(const absl::Status& status) {
  return ReasonOf(status) == ErrorDetails::REASON_RATE_LIMITED;
}

}  // namespace kv::kvctl
