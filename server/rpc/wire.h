// Converts between the bytes of a call and protobuf messages, for all adapters.
#pragma once

#include <google/protobuf/message.h>

#include <string>
#include <utility>

#include "absl/status/status.h"
#include "server/http/call.h"
#include "server/rpc/call.h"

namespace kv::api {

// Fails with Internal, as gRPC libraries do, if `bytes` cannot be parsed.
absl::Status Decode(const std::string& bytes, google::protobuf::Message* message);
// The same for bytes from a client. Refuses more than Call::fields_max before it parses them,
// because a field of two bytes can become an object of a hundred.
absl::Status DecodeRequest(const Call& call, const std::string& bytes,
                           google::protobuf::Message* message);

// A service function takes its request as a message, or as Received<Message> with its bytes.
template <typename Request>
struct RequestShape {
  static absl::Status Fill(const Call& call, std::string bytes, Request* request) {
    return DecodeRequest(call, bytes, request);
  }
};
template <typename Message>
struct RequestShape<Received<Message>> {
  static absl::Status Fill(const Call& call, std::string bytes, Received<Message>* request) {
    request->bytes = std::move(bytes);
    return DecodeRequest(call, request->bytes, &request->message);
  }
};

template <typename Message>
Outgoing Encode(const Message& message) {
  Outgoing outgoing;
  outgoing.message = message.SerializeAsString();
  return outgoing;
}
template <typename Message>
Outgoing Encode(Encoded<Message> response) {
  Outgoing outgoing;
  outgoing.message = std::move(response.bytes);
  return outgoing;
}

}  // namespace kv::api
