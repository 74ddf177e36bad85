// Helpers that services respond with: from the reply to a command, from a message of their own, or
// from the response of another service.
#pragma once

#include <cstdint>
#include <string>
#include <utility>

#include "absl/status/statusor.h"
#include "base/status.h"
#include "proto/internal/command.pb.h"
#include "server/kv/command.h"
#include "server/limits/throttle.h"
#include "server/rpc/call.h"
#include "server/rpc/errors.h"
#include "server/rpc/wire.h"
#include "server/services/common/context.h"

namespace kv::api {

// Proposes the command in the name of the client and responds with the machine's reply, after
// filling in its header.
template <typename Response>
void Propose(ServiceContext* context, const Call& call, std::string command,
             Done<Encoded<Response>> done) {
  context->replica().Propose(
      WithLogin(command, call.principal), context->TimeFor(call),
      [context, phases = call.phases, done = std::move(done)](ProposalResult result) mutable {
        if (phases != nullptr) phases->Add(result.phases);
        if (result.error != ReplicaError::kNone) {
          std::move(done)(ToStatus(result.error));
        } else if (!result.reply.status.ok()) {
          std::move(done)(std::move(result.reply.status));
        } else {
          std::move(done)(Encoded<Response>{context->WithHeader(std::move(result.reply.body))});
        }
      });
}

template <typename Response>
Task<Encoded<Response>> Propose(ServiceContext* context, const Call& call, std::string command) {
  co_return co_await Await<absl::StatusOr<Encoded<Response>>>(
      [&](auto done) { Propose<Response>(context, call, std::move(command), std::move(done)); });
}

// The same once `throttle` has given the command a ticket. A command of cost 0 needs none.
template <typename Response>
void ProposeThrottled(ServiceContext* context, Throttle& throttle, const Call& call, uint64_t cost,
                      std::string command, Done<Encoded<Response>> done) {
  if (cost == 0) return Propose(context, call, std::move(command), std::move(done));
  const absl::Duration deadline = context->runtime().Uptime() + context->TimeFor(call);
  const size_t bytes = command.size();
  throttle.Acquire(call.connection, cost, bytes,
                   [context, call = call, deadline, command = std::move(command),
                    done = std::move(done)](Throttle::Ticket ticket) mutable {
                     call.deadline = deadline - context->runtime().Uptime();
                     if (ticket == nullptr || call.deadline <= absl::ZeroDuration()) {
                       return std::move(done)(ToStatus(Error::kTooManyRequests));
                     }
                     if (!call.client_waits()) {
                       return std::move(done)(CanceledError());
                     }
                     Propose<Response>(context, call, std::move(command),
                                       [ticket = std::move(ticket), done = std::move(done)](
                                           absl::StatusOr<Encoded<Response>> response) mutable {
                                         ticket.reset();
                                         std::move(done)(std::move(response));
                                       });
                   });
}

template <typename Response>
absl::StatusOr<Encoded<Response>> EncodeAnswer(const ServiceContext& context,
                                               absl::StatusOr<Response> response) {
  if (!response.ok()) return OfRead(response.status());
  context.FillHeader(response->mutable_header());
  return Encoded<Response>{response->SerializeAsString()};
}

// The form of ReadScheduler::Run for coroutines.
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

// Makes a request of one service to another look as if it had come from a client.
template <typename Message>
Received<Message> Receive(Message message) {
  std::string bytes = message.SerializeAsString();
  return {.message = std::move(message), .bytes = std::move(bytes)};
}

// Returns a callback that passes an error to `done` as it is, and a value through `convert`.
template <typename From, typename To, typename Convert>
Done<From> Mapped(Done<To> done, Convert convert) {
  return [done = std::move(done), convert = std::move(convert)](absl::StatusOr<From> from) mutable {
    if (!from.ok()) return std::move(done)(from.status());
    std::move(done)(convert(*std::move(from)));
  };
}

// The same for the encoded response of another service.
template <typename From, typename To, typename Convert>
Done<Encoded<From>> Converted(Done<To> done, Convert convert) {
  return Mapped<Encoded<From>>(std::move(done),
                               [convert](const Encoded<From>& encoded) -> absl::StatusOr<To> {
                                 From response;
                                 RETURN_IF_ERROR(Decode(encoded.bytes, &response));
                                 return convert(std::move(response));
                               });
}

// A response that has only the header of another one.
template <typename To, typename From>
To WithHeaderOf(const From& from) {
  To response;
  *response.mutable_header() = from.header();
  return response;
}

}  // namespace kv::api
