// Appends key-values and events to an encoded protobuf message (proto/internal/wire_writer.h).
#pragma once

#include <string>
#include <string_view>

#include "storage/mvcc/key_record.h"

namespace kv {

// Appends one element of RangeResponse.kvs.
void AppendKeyValue(std::string& response, std::string_view key, const RecordView& record);

// Appends one element of WatchResponse.events. `previous` may be null.
void AppendEvent(std::string& response, std::string_view key, const KeyRecord& record,
                 const KeyRecord* previous);

}  // namespace kv
