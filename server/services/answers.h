// Helpers that services respond with: from the reply to a command, from a message of their own, or
// from the response of another service.
#pragma once

#include <cstdint>
#include <string>
#include <utility>

#include "absl/status/statusor.h"
#include "proto/internal/command.pb.h"
#include "server/kv/command.h"
#include "server/rpc/call.h"
#include "server/rpc/wire.h"
#include "server/services/edge.h"
#include "server/services/errors.h"

namespace kv::api {

// Proposes the command and responds with the machine's reply, after filling in its header.
template <typename Response>
void Propose(Edge* edge, const Call& call, std::string command, Done<Encoded<Response>> done) {
  edge->replica().Propose(
      std::move(command), edge->TimeFor(call),
      [edge, done = std::move(done)](ProposalResult result) mutable {
        if (result.error != ReplicaError::kNone) {
          std::move(done)(ToStatus(result.error));
        } else if (!result.reply.status.ok()) {
          std::move(done)(std::move(result.reply.status));
        } else {
          std::move(done)(Encoded<Response>{edge->WithHeader(std::move(result.reply.body))});
        }
      });
}

template <typename Response>
absl::StatusOr<Encoded<Response>> EncodeAnswer(const Edge& edge,
                                               absl::StatusOr<Response> response) {
  if (!response.ok()) return OfRead(response.status());
  edge.FillHeader(response->mutable_header());
  return Encoded<Response>{response->SerializeAsString()};
}

// Sends the only message of a call, then ends the call.
template <typename Response>
void WriteLast(Writer<Response>* writer, Response response) {
  writer->Write(std::move(response), [writer](bool) { writer->Finish(absl::OkStatus()); });
}

// Makes a request of one service to another look as if it had come from a client.
template <typename Message>
Received<Message> Receive(Message message) {
  std::string bytes = message.SerializeAsString();
  return {.message = std::move(message), .bytes = std::move(bytes)};
}

// Returns a callback for another service: it passes the response through `convert` to `done`.
template <typename From, typename To, typename Convert>
Done<Encoded<From>> Converted(Done<To> done, Convert convert) {
  return [done = std::move(done),
          convert = std::move(convert)](absl::StatusOr<Encoded<From>> answer) mutable {
    From response;
    absl::Status status = answer.status();
    if (status.ok()) status = Decode(answer->bytes, &response);
    if (!status.ok()) return std::move(done)(std::move(status));
    std::move(done)(convert(std::move(response)));
  };
}

}  // namespace kv::api
