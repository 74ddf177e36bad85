#include "server/rpc/wire.h"

#include "storage/status.h"

namespace kv::api {
namespace {

// Unknown fields of smaller requests are kept, because it costs time to remove them.
constexpr size_t kUnknownBytesMax = 4 << 10;

}  // namespace

absl::Status Decode(const std::string& bytes, google::protobuf::Message* message) {
  // The same parser as in the machine, which parses the bytes of writes again: the log must never
  // contain a command that the machine cannot parse.
  if (message->ParseFromArray(bytes.data(), static_cast<int>(bytes.size()))) {
    // They can take eight times as much memory as their bytes, which is what a request counts.
    if (bytes.size() > kUnknownBytesMax) message->DiscardUnknownFields();
    return absl::OkStatus();
  }
  return MakeStatus(absl::StatusCode::kInternal,
                    "cannot parse the request: its {} bytes are not a valid message of this method",
                    bytes.size());
}

}  // namespace kv::api
