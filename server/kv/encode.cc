#include "server/kv/encode.h"

#include <google/protobuf/wire_format_lite.h>

#include <cstdint>

#include "proto/etcd/rpc.pb.h"
#include "storage/disk/files.h"

namespace kv {
namespace {

using WireFormat = google::protobuf::internal::WireFormatLite;

// Measures a nested message in a first pass, because protobuf needs its length prefix first.
struct ByteCounter {
  size_t bytes = 0;
  void Varint(uint64_t value) { bytes += WireFormat::UInt64Size(value); }
  void Raw(std::string_view part) { bytes += part.size(); }
};
struct ByteAppender {
  std::string& bytes;
  void Varint(uint64_t value) { PutVarint(bytes, value); }
  void Raw(std::string_view part) { bytes += part; }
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

void WriteKeyValue(auto& parent, int field, std::string_view key, const auto& record) {
  using mvccpb::KeyValue;
  WriteMessage(parent, field, [&](auto& out) {
    WriteBytes(out, KeyValue::kKeyFieldNumber, key);
    WriteInteger(out, KeyValue::kCreateRevisionFieldNumber, record.create);
    WriteInteger(out, KeyValue::kModRevisionFieldNumber, record.mod);
    WriteInteger(out, KeyValue::kVersionFieldNumber, record.version);
    WriteBytes(out, KeyValue::kValueFieldNumber, record.value);
    WriteInteger(out, KeyValue::kLeaseFieldNumber, record.lease);
  });
}

}  // namespace

void AppendKeyValue(std::string& response, std::string_view key, const RecordView& record) {
  ByteAppender out{response};
  WriteKeyValue(out, etcdserverpb::RangeResponse::kKvsFieldNumber, key, record);
}

void AppendEvent(std::string& response, std::string_view key, const KeyRecord& record,
                 const KeyRecord* previous) {
  using mvccpb::Event;
  ByteAppender parent{response};
  WriteMessage(parent, etcdserverpb::WatchResponse::kEventsFieldNumber, [&](auto& out) {
    WriteInteger(out, Event::kTypeFieldNumber, record.tombstone ? Event::DELETE : Event::PUT);
    WriteKeyValue(out, Event::kKvFieldNumber, key, record);
    if (previous != nullptr) WriteKeyValue(out, Event::kPrevKvFieldNumber, key, *previous);
  });
}

}  // namespace kv
