// Converts between the bytes of a call and protobuf messages, for all adapters.
#pragma once

#include <google/protobuf/message.h>

#include <string>
#include <utility>

#include "absl/status/status.h"
#include "server/api/rpc/call.h"

namespace kv::api {

// Fails with Internal, as gRPC libraries do, if `bytes` cannot be parsed.
absl::Status Decode(const std::string& bytes, google::protobuf::Message* message);
// Decodes a client's request and drops unknown fields. Rejects more than Call::fields_max fields
// before parsing, because a two-byte field can expand to an object of a hundred bytes.
absl::Status DecodeRequest(const Call& call, const std::string& bytes,
                           google::protobuf::Message* message);
// Like DecodeRequest, but also removes padding from `bytes`: unknown fields, duplicate fields and
// varints that are longer than necessary. Padding would fill the log and the backup, and no quota
// counts it.
absl::Status DecodeAndTrimRequest(const Call& call, std::string& bytes,
                                  google::protobuf::Message* message);
// This overload keeps the encoded bytes, for a service function that needs them.
template <typename Message>
absl::Status DecodeRequest(const Call& call, std::string bytes, Received<Message>* request) {
  request->bytes = std::move(bytes);
  return DecodeAndTrimRequest(call, request->bytes, &request->message);
}

inline std::string BytesOf(const google::protobuf::Message& message) {
  return message.SerializeAsString();
}
template <typename Message>
std::string BytesOf(Encoded<Message> response) {
  return std::move(response.bytes);
}

}  // namespace kv::api
