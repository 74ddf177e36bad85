#include "server/kv/encode.h"

#include <google/protobuf/io/coded_stream.h>
#include <google/protobuf/wire_format_lite.h>

#include <cstdint>
#include <cstring>

#include "proto/etcd/rpc.pb.h"

namespace kv {
namespace {

using google::protobuf::io::CodedOutputStream;
using WireFormat = google::protobuf::internal::WireFormatLite;

// Counts bytes instead of writing them, because a nested message must be prefixed with its length.
struct ByteCounter {
  size_t bytes = 0;
  void Varint(uint64_t value) { bytes += WireFormat::UInt64Size(value); }
  void Raw(std::string_view part) { bytes += part.size(); }
};
struct ByteWriter {
  uint8_t* next;
  void Varint(uint64_t value) { next = CodedOutputStream::WriteVarint64ToArray(value, next); }
  void Raw(std::string_view part) {
    std::memcpy(next, part.data(), part.size());
    next += part.size();
  }
};

void WriteInteger(auto& out, int field, int64_t value) {
  if (value == 0) return;
  out.Varint(WireFormat::MakeTag(field, WireFormat::WIRETYPE_VARINT));
  out.Varint(static_cast<uint64_t>(value));
}

void WriteLength(auto& out, int field, size_t length) {
  out.Varint(WireFormat::MakeTag(field, WireFormat::WIRETYPE_LENGTH_DELIMITED));
  out.Varint(length);
}

void WriteBytes(auto& out, int field, std::string_view value) {
  if (value.empty()) return;
  WriteLength(out, field, value.size());
  out.Raw(value);
}

void WriteMessage(auto& out, int field, const auto& write_fields) {
  ByteCounter counter;
  write_fields(counter);
  WriteLength(out, field, counter.bytes);
  write_fields(out);
}

// Like WriteMessage, but appends to `response`. Resizes it only once, because appending byte by
// byte is slow.
void AppendMessage(std::string& response, int field, const auto& write_fields) {
  ByteCounter counter;
  write_fields(counter);
  const size_t length = counter.bytes;
  WriteLength(counter, field, length);
  response.resize(response.size() + counter.bytes);
  ByteWriter out{reinterpret_cast<uint8_t*>(response.data() + response.size() - counter.bytes)};
  WriteLength(out, field, length);
  write_fields(out);
}

auto KeyValueFields(std::string_view key, const auto& record) {
  using mvccpb::KeyValue;
  return [key, &record](auto& out) {
    WriteBytes(out, KeyValue::kKeyFieldNumber, key);
    WriteInteger(out, KeyValue::kCreateRevisionFieldNumber, record.create);
    WriteInteger(out, KeyValue::kModRevisionFieldNumber, record.mod);
    WriteInteger(out, KeyValue::kVersionFieldNumber, record.version);
    WriteBytes(out, KeyValue::kValueFieldNumber, record.value);
    WriteInteger(out, KeyValue::kLeaseFieldNumber, record.lease);
  };
}

}  // namespace

void AppendKeyValue(std::string& response, std::string_view key, const RecordView& record) {
  AppendMessage(response, etcdserverpb::RangeResponse::kKvsFieldNumber,
                KeyValueFields(key, record));
}

void AppendEvent(std::string& response, std::string_view key, const KeyRecord& record,
                 const KeyRecord* previous) {
  using mvccpb::Event;
  AppendMessage(response, etcdserverpb::WatchResponse::kEventsFieldNumber, [&](auto& out) {
    WriteInteger(out, Event::kTypeFieldNumber, record.tombstone ? Event::DELETE : Event::PUT);
    WriteMessage(out, Event::kKvFieldNumber, KeyValueFields(key, record));
    if (previous != nullptr) {
      WriteMessage(out, Event::kPrevKvFieldNumber, KeyValueFields(key, *previous));
    }
  });
}

}  // namespace kv
