#include "server/rpc/wire.h"

#include <optional>
#include <string_view>

#include "base/status.h"
#include "proto/internal/parse.h"

namespace kv::api {
namespace {

// Decode discards unknown fields only in messages above this size, because discarding takes time.
constexpr size_t kUnknownBytesMax = 4 << 10;

absl::Status NotAMessageError(std::string_view bytes) {
  return MakeStatus(absl::StatusCode::kInternal,
                    "cannot parse the request: its {} bytes are not a valid message of this method",
                    bytes.size());
}

}  // namespace

absl::Status DecodeRequest(const Call& call, const std::string& bytes,
                           google::protobuf::Message* message) {
  if (bytes.size() <= call.fields_max) return Decode(bytes, message);
  const auto fields = CountFields(bytes, *message->GetDescriptor(), call.fields_max);
  if (!fields) return NotAMessageError(bytes);
  if (*fields <= call.fields_max) return Decode(bytes, message);
  return MakeStatus(
      absl::StatusCode::kInvalidArgument,
      "the request has more than {} fields and list elements; split it, or raise --max-txn-ops",
      call.fields_max);
}

absl::Status Decode(const std::string& bytes, google::protobuf::Message* message) {
  // Use the same parser as the state machine, so that the Raft log never gets a command that the
  // state machine cannot parse.
  if (message->ParseFromArray(bytes.data(), static_cast<int>(bytes.size()))) {
    // Discard unknown fields, because they can take eight times the memory that the budget counts.
    if (bytes.size() > kUnknownBytesMax) message->DiscardUnknownFields();
    return absl::OkStatus();
  }
  return NotAMessageError(bytes);
}

}  // namespace kv::api
