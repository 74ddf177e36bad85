// Appends key-values and events to an encoded protobuf message.
//
// The bytes are those that the generated classes would write. Those copy each value twice, and
// lists and watches consist of little else.
#pragma once

#include <string>
#include <string_view>

#include "storage/key_record.h"

namespace kv {

// Appends a field `kvs` of an etcdserverpb.RangeResponse.
void AppendKeyValue(std::string& response, std::string_view key, const RecordView& record);

// Appends a field `events` of an etcdserverpb.WatchResponse. `previous` may be null.
void AppendEvent(std::string& response, std::string_view key, const KeyRecord& record,
                 const KeyRecord* previous);

}  // namespace kv
