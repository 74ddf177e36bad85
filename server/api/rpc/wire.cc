#include "server/api/rpc/wire.h"

#include <google/protobuf/descriptor.h>
#include <google/protobuf/unknown_field_set.h>

#include <string_view>

#include "base/status.h"
#include "proto/internal/parse.h"

namespace kv::api {
namespace {

absl::Status NotAMessageError(std::string_view bytes) {
  return InternalError("cannot parse the request ({} bytes): not a valid message for this method",
                       bytes.size());
}

// Searches the message and its submessages. Unlike DiscardUnknownFields, this allocates nothing, so
// it is cheap enough to run on every request.
bool HasUnknownFields(const google::protobuf::Message& message) {
  const google::protobuf::Reflection& reflection = *message.GetReflection();
  if (!reflection.GetUnknownFields(message).empty()) return true;
  const google::protobuf::Descriptor& type = *message.GetDescriptor();
  for (int i = 0; i < type.field_count(); ++i) {
    const google::protobuf::FieldDescriptor* field = type.field(i);
    if (field->type() != google::protobuf::FieldDescriptor::TYPE_MESSAGE) continue;
    if (field->is_repeated()) {
      for (int at = reflection.FieldSize(message, field) - 1; at >= 0; --at) {
        if (HasUnknownFields(reflection.GetRepeatedMessage(message, field, at))) return true;
      }
    } else if (reflection.HasField(message, field) &&
               HasUnknownFields(reflection.GetMessage(message, field))) {
      return true;
    }
  }
  return false;
}

absl::Status DecodeBounded(const Call& call, const std::string& bytes,
                           google::protobuf::Message* message) {
  // Every field takes at least one byte, so a short request can't have too many.
  if (bytes.size() <= call.fields_max) return Decode(bytes, message);
  const auto fields = CountFields(bytes, *message->GetDescriptor(), call.fields_max);
  if (!fields) return NotAMessageError(bytes);
  if (*fields <= call.fields_max) return Decode(bytes, message);
  return InvalidArgument(
      "the request has more than {} fields and list elements; split it, or raise --max-txn-ops",
      call.fields_max);
}

}  // namespace

absl::Status DecodeRequest(const Call& call, const std::string& bytes,
                           google::protobuf::Message* message) {
  RETURN_IF_ERROR(DecodeBounded(call, bytes, message));
  // Drop unknown fields. They could end up in the Raft log, and once parsed they take eight times
  // the memory that the client's budget was charged.
  if (HasUnknownFields(*message)) message->DiscardUnknownFields();
  return absl::OkStatus();
}

absl::Status DecodeAndTrimRequest(const Call& call, std::string& bytes,
                                  google::protobuf::Message* message) {
  RETURN_IF_ERROR(DecodeBounded(call, bytes, message));
  if (HasUnknownFields(*message) || message->ByteSizeLong() != bytes.size()) {
    message->DiscardUnknownFields();
    // Swap, because an assignment could keep the old, larger buffer.
    message->SerializeAsString().swap(bytes);
  }
  return absl::OkStatus();
}

absl::Status Decode(const std::string& bytes, google::protobuf::Message* message) {
  // Use the same parser as the state machine, so that the Raft log never gets a command that the
  // state machine cannot parse.
  if (message->ParseFromArray(bytes.data(), static_cast<int>(bytes.size()))) {
    return absl::OkStatus();
  }
  return NotAMessageError(bytes);
}

}  // namespace kv::api
