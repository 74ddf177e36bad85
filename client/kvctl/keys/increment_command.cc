// The command `kvctl incr`.
#include <fmt/format.h>

#include <optional>

#include "base/text.h"
#include "client/cpp/native_methods.h"
#include "client/kvctl/keys/commands.h"
#include "client/kvctl/remote/session.h"
#include "proto/kvd/v1/kv.pb.h"

namespace kv::kvctl {
namespace {

Outcome IncrementKey(const Arguments& arguments) {
  kvd::v1::IncrementRequest request;
  request.set_key(arguments.rest[0]);
  if (arguments.rest.size() > 1) {
    const std::optional<int64_t> delta = ParseNumber<int64_t>(arguments.rest[1]);
    if (!delta) return InvalidArgument("{} is not a 64-bit integer", GoQuoted(arguments.rest[1]));
    request.set_delta(*delta);
  }
  ASSIGN_OR_RETURN(const Session session, Session::OpenForReport(arguments));
  const auto answer = session.Call(client::kIncrement, request);
  if (absl::IsUnimplemented(answer.status))
    return Fail(kError, "incr needs kvd 0.5 or later on all members");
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
