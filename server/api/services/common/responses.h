// Helpers for services to build and convert their responses.
#pragma once

#include <string>
#include <utility>

#include "absl/status/statusor.h"
#include "base/status.h"
#include "proto/internal/command.pb.h"
#include "server/api/limits/read_scheduler.h"
#include "server/api/rpc/call.h"
#include "server/api/rpc/wire.h"
#include "server/api/services/common/context.h"

namespace kv::api {

template <typename Response>
absl::StatusOr<Encoded<Response>> EncodeResponse(const ServiceContext& context,
                                                 absl::StatusOr<Response> response) {
  if (!response.ok()) return response.status();
  context.FillHeader(response->mutable_header());
  return Encoded<Response>{response->SerializeAsString()};
}

// The coroutine version of ReadScheduler::Run.
template <typename Read>
auto RunRead(ReadScheduler& reads, const ReadScheduler::Request& request, Read&& read) {
  return Await<std::invoke_result_t<Read, ShouldContinue>>(
      [&](auto done) { reads.Run(request, std::forward<Read>(read), std::move(done)); });
}

// Sends the only message of a call, then ends the call.
template <typename Response>
void WriteLast(Writer<Response>* writer, Response response) {
  writer->Write(std::move(response), [writer](bool) { writer->Finish(absl::OkStatus()); });
}

// Pairs `message` with its encoding, so that one service can pass it to another's handler.
template <typename Message>
Received<Message> Receive(Message message) {
  std::string bytes = message.SerializeAsString();
  return {.message = std::move(message), .bytes = std::move(bytes)};
}

// Returns a callback that forwards errors to `done` unchanged and maps values through `convert`.
template <typename From, typename To, typename Convert>
Done<From> Mapped(Done<To> done, Convert convert) {
  return [done = std::move(done), convert = std::move(convert)](absl::StatusOr<From> from) mutable {
    if (!from.ok()) return std::move(done)(from.status());
    std::move(done)(convert(*std::move(from)));
  };
}

// Like Mapped, but first decodes the response of another service.
template <typename From, typename To, typename Convert>
Done<Encoded<From>> Converted(Done<To> done, Convert convert) {
  return Mapped<Encoded<From>>(std::move(done),
                               [convert](const Encoded<From>& encoded) -> absl::StatusOr<To> {
                                 From response;
                                 RETURN_IF_ERROR(Decode(encoded.bytes, &response));
                                 return convert(std::move(response));
                               });
}

// Returns a response that contains only the header of `from`.
template <typename To, typename From>
To WithHeaderOf(const From& from) {
  To response;
  *response.mutable_header() = from.header();
  return response;
}

}  // namespace kv::api
