// Formats JSON fields for the audit log and the slow request log. Each result begins with a comma.
// docs/operate/monitoring.md lists the fields.
#pragma once

#include <string>
#include <string_view>

#include "server/api/services/middleware/operations.h"
#include "server/net/http/call_context.h"

namespace kv::api {

// Returns the field `name`, or `name`_base64 if the bytes are not printable UTF-8. A value over
// 1024 bytes is truncated, and its full length is added as `name`_bytes.
std::string BytesField(std::string_view name, std::string_view bytes);
std::string ClientFields(const ClientName& client, std::string_view method);
std::string OperationsField(const Operations& operations);
// Returns the fields that summarize an encoded response: its revision, lease ID, number of deleted
// keys and transaction branch. Skips the keys and values without decoding them.
std::string ResponseFields(const google::protobuf::Descriptor& type, std::string_view response);

}  // namespace kv::api
