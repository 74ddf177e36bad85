// Log lines with extra structured fields, for --log-format=json.
#pragma once

#include <spdlog/spdlog.h>

#include <string>
#include <string_view>

namespace kv {

// `fields` are the members of a JSON object, without its braces. A plain text log omits them.
//
// spdlog has no fields, so they take the place of the source location, which kvd does not log. They
// are not part of the text, so no text can forge them.
inline void WarnWithFields(std::string_view text, const std::string& fields) {
  spdlog::log({"", 0, fields.c_str()}, spdlog::level::warn, "{}", text);
}

inline std::string_view FieldsOf(const spdlog::details::log_msg& message) {
  return message.source.funcname == nullptr ? "" : message.source.funcname;
}

}  // namespace kv
