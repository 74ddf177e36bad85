// Appends key-values and events to an encoded protobuf message.
//
// The result equals that of the generated protobuf classes. But these classes copy each value
// twice, which would be most of the work for a list or a watch.
#pragma once

#include <string>
#include <string_view>

#include "storage/mvcc/key_record.h"

namespace kv {

// Appends a field `kvs` of an etcdserverpb.RangeResponse.
void AppendKeyValue(std::string& response, std::string_view key, const RecordView& record);

// Appends a field `events` of an etcdserverpb.WatchResponse. `previous` may be null.
void AppendEvent(std::string& response, std::string_view key, const KeyRecord& record,
                 const KeyRecord* previous);

}  // namespace kv
