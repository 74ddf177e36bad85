// Log lines with extra structured fields, for --log-format=json.
#pragma once

#include <spdlog/spdlog.h>

#include <string>
#include <string_view>

namespace kv {

// Logs a warning. `fields` is a JSON object without its braces; a plain text log omits it.
//
// spdlog has no structured fields, so `fields` travels as the function name of the source location,
// which kvd has no other use for. That keeps it apart from `text`, which therefore cannot forge a
// field.
inline void WarnWithFields(std::string_view text, const std::string& fields) {
  spdlog::log({"", 0, fields.c_str()}, spdlog::level::warn, "{}", text);
}

inline std::string_view FieldsOf(const spdlog::details::log_msg& message) {
  return message.source.funcname == nullptr ? "" : message.source.funcname;
}

}  // namespace kv
