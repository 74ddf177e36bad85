#include "server/api/services/middleware/log_json.h"

#include <fmt/format.h>
#include <google/protobuf/descriptor.h>
#include <google/protobuf/io/coded_stream.h>
#include <google/protobuf/wire_format_lite.h>

#include <array>

#include "absl/strings/escaping.h"
#include "base/text.h"
#include "proto/etcd/rpc.pb.h"
#include "server/net/http/plain_http.h"

namespace kv::api {

std::string BytesField(std::string_view name, std::string_view bytes) {
  constexpr size_t kBytesMax = 1024;
  size_t size = 0;
  bool printable = true;
  while (size < bytes.size()) {
    const auto [point, length, valid] = FirstRune(bytes.substr(size));
    if (size + length > kBytesMax) break;
    size += length;
    // Control characters are not printable, nor are Unicode's line and paragraph separators.
    if (!valid || point < 0x20 || (point >= 0x7f && point < 0xa0) || point == 0x2028 ||
        point == 0x2029) {
      printable = false;
    }
  }
  const std::string_view shown = bytes.substr(0, size);
  std::string field = printable ? fmt::format(R"(,"{}":{})", name, QuoteJson(shown))
                                : fmt::format(R"(,"{}_base64":"{}")", name,
                                              absl::Base64Escape({shown.data(), shown.size()}));
  if (bytes.size() > kBytesMax) field += fmt::format(R"(,"{}_bytes":{})", name, bytes.size());
  return field;
}

std::string ClientFields(const ClientName& client, std::string_view method) {
  return fmt::format(R"({},"address":"{}","port":{},"method":"{}")",
                     BytesField("user", client.user), client.address, client.port, method);
}

std::string OperationsField(const Operations& operations) {
  constexpr std::array kNames = {"read", "compare", "put", "delete", "grant", "revoke"};
  std::string list;
  for (const Operation& op : operations) {
    list += fmt::format(R"({}{{"op":"{}")", list.empty() ? "" : ",",
                        kNames[static_cast<size_t>(op.kind)]);
    if (op.prefix || !op.key.empty()) list += BytesField(op.prefix ? "prefix" : "key", op.key);
    if (!op.range_end.empty()) list += BytesField("range_end", op.range_end);
    if (op.lease != 0) list += fmt::format(R"(,"lease":"{:016x}")", op.lease);
    if (!op.branch.empty()) list += fmt::format(R"(,"branch":"{}")", op.branch);
    list += '}';
  }
  return fmt::format(R"(,"keys":[{}])", list);
}

std::string ResponseFields(const google::protobuf::Descriptor& type, std::string_view response) {
  using Wire = google::protobuf::internal::WireFormatLite;
  google::protobuf::io::CodedInputStream in(reinterpret_cast<const uint8_t*>(response.data()),
                                            static_cast<int>(response.size()));
  etcdserverpb::ResponseHeader header;
  std::string fields;
  bool succeeded = false;
  while (const uint32_t tag = in.ReadTag()) {
    const auto* field = type.FindFieldByNumber(Wire::GetTagFieldNumber(tag));
    const std::string_view name = field == nullptr ? std::string_view() : field->name();
    if (uint64_t bits = 0;
        Wire::GetTagWireType(tag) == Wire::WIRETYPE_VARINT && in.ReadVarint64(&bits)) {
      const auto number = static_cast<int64_t>(bits);
      if (name == "revision") header.set_revision(number);
      if (name == "succeeded") succeeded = number != 0;
      if (name == "deleted") fields += fmt::format(R"(,"deleted":{})", number);
      if (name == "ID" || name == "lease_id")
        fields += fmt::format(R"(,"lease":"{:016x}")", number);
    } else if (name == "header") {
      if (!Wire::ReadMessage(&in, &header)) break;
    } else if (!Wire::SkipField(&in, tag)) {
      break;
    }
  }
  if (&type == etcdserverpb::TxnResponse::descriptor()) {
    fields += fmt::format(R"(,"branch":"{}")", succeeded ? "success" : "failure");
  }
  if (header.revision() != 0) fields += fmt::format(R"(,"revision":{})", header.revision());
  return fields;
}

}  // namespace kv::api
