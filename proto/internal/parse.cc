#include "proto/internal/parse.h"

#include <google/protobuf/descriptor.h>
#include <google/protobuf/io/coded_stream.h>
#include <google/protobuf/message.h>
#include <google/protobuf/stubs/common.h>
#include <google/protobuf/wire_format_lite.h>

#include <cstdint>

#if GOOGLE_PROTOBUF_VERSION < 4022000
#include <google/protobuf/stubs/logging.h>
#else
#include "absl/log/globals.h"
#endif

namespace kv {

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

bool HasMoreFields(std::string_view bytes, const google::protobuf::Descriptor& type, size_t most) {
  if (bytes.size() <= most) return false;
  return bytes.size() > INT32_MAX || CountFields(bytes, type, most).value_or(SIZE_MAX) > most;
}

bool ParseFromPeer(std::string_view bytes, google::protobuf::Message& message) {
  if (HasMoreFields(bytes, *message.GetDescriptor(), kPeerFieldsMax)) return false;
  return message.ParseFromArray(bytes.data(), static_cast<int>(bytes.size()));
}

void SilenceProtobuf() {
#if GOOGLE_PROTOBUF_VERSION < 4022000
  google::protobuf::SetLogHandler(nullptr);
#else
  absl::SetMinLogLevel(absl::LogSeverityAtLeast::kFatal);
#endif
}

}  // namespace kv
