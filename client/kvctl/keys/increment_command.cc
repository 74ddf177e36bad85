// The command `kvctl incr`.
#include <fmt/format.h>

#include <algorithm>
#include <chrono>
#include <optional>
#include <thread>

#include "base/text.h"
#include "client/kvctl/keys/commands.h"
#include "client/kvctl/remote/session.h"
#include "proto/error_details.h"
#include "proto/kvd/v1/kv.pb.h"

namespace kv::kvctl {
namespace {

// An unused session does no harm, so opening one is retried like a read.
constexpr client::Method<kvd::v1::OpenSessionRequest, kvd::v1::OpenSessionResponse> kOpenSession{
    "/kvd.v1.KV/OpenSession", client::Kind::kRead};
constexpr client::Method<kvd::v1::IncrementRequest, kvd::v1::IncrementResponse> kIncrement{
    "/kvd.v1.KV/Increment", client::Kind::kWrite};
constexpr auto kIncrementRetryPause = std::chrono::milliseconds(100);

// Sends the request until it has a final result, or --command-timeout has passed.
client::CallResult<kvd::v1::IncrementResponse> SendUntilFinal(
    const Session& session, const kvd::v1::IncrementRequest& request) {
  const client::CallOptions call = session.call_options();
  const auto began = std::chrono::steady_clock::now();
  const auto time_left = [&] {
    return call.timeout - absl::FromChrono(std::chrono::steady_clock::now() - began);
  };
  std::optional<client::CallResult<kvd::v1::IncrementResponse>> in_doubt;
  while (true) {
    auto answer = session.rpc()->CallAndWait(
        kIncrement, request,
        {.timeout = std::min(call.attempt_timeout, time_left()), .diagnose = false});
    if (answer.ok() || DetailsOf(answer.status).is_final()) return answer;
    const bool is_unknown = answer.outcome == client::WriteOutcome::kUnknown;
    if (is_unknown) in_doubt = answer;
    const bool may_pass =
        is_unknown || client::ClassifyError(client::Kind::kRead, answer.status).retry;
    if (!may_pass || time_left() <= absl::FromChrono(kIncrementRetryPause))
      return in_doubt.value_or(answer);
    std::this_thread::sleep_for(kIncrementRetryPause);
  }
}

Outcome IncrementKey(const Arguments& arguments) {
  kvd::v1::IncrementRequest request;
  request.set_key(arguments.rest[0]);
  if (arguments.rest.size() > 1) {
    const std::optional<int64_t> delta = ParseNumber<int64_t>(arguments.rest[1]);
    if (!delta) return InvalidArgument("{} is not a 64-bit integer", GoQuoted(arguments.rest[1]));
    request.set_delta(*delta);
  }
  ASSIGN_OR_RETURN(const Session session, Session::OpenForReport(arguments));
  const auto opened = session.Call(kOpenSession, {});
  if (absl::IsUnimplemented(opened.status))
    return Fail(kError, "incr needs kvd 0.5 or later on all members");
  if (!opened.ok()) return Fail(opened);
  request.mutable_write_id()->set_session(opened.response.session());
  request.mutable_write_id()->set_sequence(1);
  const auto answer = SendUntilFinal(session, request);
  if (!answer.ok()) return Fail(answer);
  PrintResult(arguments, fmt::format("{}\n", answer.response.value()),
              {{"value", answer.response.value()}, {"revision", answer.response.revision()}});
  return kOk;
}

}  // namespace

Command IncrementCommand() {
  return {.name = "incr",
          .summary = "Add to the number in a key, and print the sum",
          .arguments = "<key> [delta]",
          .text =
              "Adds 1 unless you give a delta. A missing key counts as 0, and an existing key\n"
              "keeps its TTL. The increment takes effect exactly once, even if kvctl has to\n"
              "send it again.\n\n"
              "Examples:\n"
              "  kvctl incr visits\n"
              "  kvctl incr visits -- -5",
          .run = WithUsageCheck(IncrementKey)};
}

}  // namespace kv::kvctl
