// Members of the JSON objects that the audit log and the log of slow requests print. Each result
// begins with a comma. docs/monitoring.md lists the fields.
#pragma once

#include <string>
#include <string_view>

#include "server/http/call_context.h"
#include "server/services/middleware/operations.h"

namespace kv::api {

// `name`, or `name`_base64 if the bytes are not printable UTF-8. Bytes after the first 1024 are
// left out; then `name`_bytes has the whole length.
std::string BytesField(std::string_view name, std::string_view bytes);
std::string CallerFields(const ClientName& client, std::string_view method);
std::string OperationsField(const Operations& operations);
// The revision and the outcome in an encoded response. Skips its keys and values without reading
// them.
std::string ResponseFields(const google::protobuf::Descriptor& type, std::string_view response);

}  // namespace kv::api
