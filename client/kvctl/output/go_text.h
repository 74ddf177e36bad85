// Go-compatible text formatting, which lets kvctl match etcdctl's output byte for byte.
#pragma once

#include <google/protobuf/message.h>

#include <cstdint>
#include <nlohmann/json_fwd.hpp>
#include <optional>
#include <string>
#include <string_view>

#include "absl/time/time.h"

namespace kv::kvctl {

// Formats a message the way Go's encoding/json formats its generated struct. With `hex_ids`,
// cluster and member IDs become hexadecimal strings.
std::string GoJson(const google::protobuf::Message& message, bool hex_ids = false);
// etcdctl's output format "fields": one line `"Name" : value` for each field, including the fields
// of nested messages. With `hex`, IDs are in hexadecimal. `prefix` is put before every name.
std::string FieldLines(const google::protobuf::Message& message, bool hex,
                       std::string_view prefix = "");
// A string as Go's encoding/json prints it, quotes included.
std::string GoJsonString(std::string_view text);
// Formats `value` as one newline-terminated line with Go's escapes, replacing invalid UTF-8.
std::string GoJsonLine(const nlohmann::ordered_json& value);
// A string as Go's %q prints it.
std::string GoQuoted(std::string_view text);
std::string GoEscaped(std::string_view text);  // Like GoQuoted, without the quotes.
// A duration as Go prints it, such as "1.5ms" or "2m0s".
std::string GoDuration(absl::Duration duration);
// A size in powers of 1000, such as "20 kB" or "2.1 GB".
std::string HumanBytes(uint64_t bytes);

std::string Base64(std::string_view bytes);
// Decodes standard, padded base64. Returns nullopt for anything else.
std::optional<std::string> FromBase64(std::string_view text);

}  // namespace kv::kvctl
