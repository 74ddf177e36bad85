#include "server/rpc/wire.h"

#include <optional>
#include <string_view>

#include "base/status.h"
#include "proto/internal/parse.h"

namespace kv::api {
namespace {

// Unknown fields of smaller requests are kept, because it costs time to remove them.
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
  // The state machine parses writes again with the same parser. The log must never contain a
  // command that the state machine cannot parse.
  if (message->ParseFromArray(bytes.data(), static_cast<int>(bytes.size()))) {
    // Unknown fields can take eight times their encoded size, but only that size is counted.
    if (bytes.size() > kUnknownBytesMax) message->DiscardUnknownFields();
    return absl::OkStatus();
  }
  return NotAMessageError(bytes);
}

}  // namespace kv::api
