#include "server/kv/encode.h"

#include "proto/etcd/rpc.pb.h"
#include "proto/internal/wire_writer.h"

namespace kv {
namespace {

using wire::WriteBytes;
using wire::WriteInteger;
using wire::WriteMessage;

void AppendMessage(std::string& response, int field, const auto& write_fields) {
  wire::Append(response, [&](auto& out) { WriteMessage(out, field, write_fields); });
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
    WriteInteger(out, Event::kTypeFieldNumber, int{record.tombstone ? Event::DELETE : Event::PUT});
    WriteMessage(out, Event::kKvFieldNumber, KeyValueFields(key, record));
    if (previous != nullptr) {
      WriteMessage(out, Event::kPrevKvFieldNumber, KeyValueFields(key, *previous));
    }
  });
}

}  // namespace kv
