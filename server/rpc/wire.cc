#include "server/rpc/wire.h"

#include <google/protobuf/io/coded_stream.h>
#include <google/protobuf/wire_format_lite.h>

#include <optional>
#include <string_view>

#include "storage/status.h"

namespace kv::api {
namespace {

// Unknown fields of smaller requests are kept, because it costs time to remove them.
constexpr size_t kUnknownBytesMax = 4 << 10;

absl::Status NotAMessageError(std::string_view bytes) {
  return MakeStatus(absl::StatusCode::kInternal,
                    "cannot parse the request: its {} bytes are not a valid message of this method",
                    bytes.size());
}

// Counts until there are more than `enough`. Nothing: the bytes are malformed. The parser must not
// see them then, because it may build all objects before it notices.
std::optional<size_t> CountFields(std::string_view bytes, const google::protobuf::Descriptor& type,
                                  size_t enough, int depth) {
  using Wire = google::protobuf::internal::WireFormatLite;
  google::protobuf::io::CodedInputStream in(reinterpret_cast<const uint8_t*>(bytes.data()),
                                            static_cast<int>(bytes.size()));
  size_t count = 0;
  while (count <= enough && static_cast<size_t>(in.CurrentPosition()) < bytes.size()) {
    const uint32_t tag = in.ReadTag();
    if (tag == 0 || depth > in.RecursionBudget()) return std::nullopt;
    ++count;
    const Wire::WireType kind = Wire::GetTagWireType(tag);
    if (kind == Wire::WIRETYPE_START_GROUP || kind == Wire::WIRETYPE_END_GROUP) continue;
    if (kind != Wire::WIRETYPE_LENGTH_DELIMITED) {
      if (!Wire::SkipField(&in, tag)) return std::nullopt;
      continue;
    }
    int size = 0;
    if (!in.ReadVarintSizeAsInt(&size) || !in.Skip(size)) return std::nullopt;
    const std::string_view content(bytes.data() + in.CurrentPosition() - size,
                                   static_cast<size_t>(size));
    const auto* field = type.FindFieldByNumber(Wire::GetTagFieldNumber(tag));
    if (field == nullptr || count > enough) continue;
    if (field->is_packable()) count += content.size();
    if (field->message_type() == nullptr) continue;
    const auto inner = CountFields(content, *field->message_type(), enough - count, depth + 1);
    if (!inner) return std::nullopt;
    count += *inner;
  }
  return count;
}

}  // namespace

absl::Status DecodeRequest(const Call& call, const std::string& bytes,
                           google::protobuf::Message* message) {
  if (bytes.size() <= call.fields_max) return Decode(bytes, message);
  const auto fields = CountFields(bytes, *message->GetDescriptor(), call.fields_max, 0);
  if (!fields) return NotAMessageError(bytes);
  if (*fields <= call.fields_max) return Decode(bytes, message);
  return MakeStatus(
      absl::StatusCode::kInvalidArgument,
      "the request has more than {} fields and list elements; split it, or raise --max-txn-ops",
      call.fields_max);
}

absl::Status Decode(const std::string& bytes, google::protobuf::Message* message) {
  // The same parser as in the machine, which parses the bytes of writes again: the log must never
  // contain a command that the machine cannot parse.
  if (message->ParseFromArray(bytes.data(), static_cast<int>(bytes.size()))) {
    // They can take eight times as much memory as their bytes, which is what a request counts.
    if (bytes.size() > kUnknownBytesMax) message->DiscardUnknownFields();
    return absl::OkStatus();
  }
  return NotAMessageError(bytes);
}

}  // namespace kv::api
