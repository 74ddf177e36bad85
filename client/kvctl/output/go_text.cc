#include "client/kvctl/output/go_text.h"

#include <fmt/format.h>
#include <google/protobuf/descriptor.h>
#include <google/protobuf/text_format.h>
#include <utf8proc.h>

#include <array>
#include <cmath>
#include <iterator>
#include <nlohmann/json.hpp>

#include "absl/strings/ascii.h"
#include "absl/strings/escaping.h"
#include "absl/strings/str_replace.h"
#include "base/text.h"

namespace kv::kvctl {
namespace {

namespace protobuf = google::protobuf;
using protobuf::FieldDescriptor;

// As in Go, letters, marks, numbers, punctuation, symbols and the space are printable.
bool Printable(uint32_t point) {
  const utf8proc_category_t category = utf8proc_category(static_cast<int32_t>(point));
  return point == ' ' || (category >= UTF8PROC_CATEGORY_LU && category <= UTF8PROC_CATEGORY_SO);
}

// Whether Go's `omitempty` JSON tag would leave the field out.
bool Omitted(const protobuf::Message& message, const FieldDescriptor* field) {
  const protobuf::Reflection* reflection = message.GetReflection();
  if (field->is_repeated()) return reflection->FieldSize(message, field) == 0;
  return !reflection->HasField(message, field);  // In proto3, a zero counts as not set.
}

// Adds the escapes that Go's JSON encoder uses for characters that are special in HTML or
// JavaScript.
std::string WithGoEscapes(const std::string& json) {
  return absl::StrReplaceAll(json, {{"<", "\\u003c"},
                                    {">", "\\u003e"},
                                    {"&", "\\u0026"},
                                    {"\u2028", "\\u2028"},
                                    {"\u2029", "\\u2029"}});
}

std::string QuotedBase64(std::string_view bytes) { return "\"" + Base64(bytes) + "\""; }

// Formats one value of a scalar field. `index` is -1 unless the field is repeated. Strings and
// bytes are formatted with the function `quoted`.
std::string ScalarText(const protobuf::Message& message, const FieldDescriptor* field, int index,
                       std::string (*quoted)(std::string_view)) {
  const protobuf::Reflection* r = message.GetReflection();
  const bool is_singular = index < 0;
  if (field->cpp_type() == FieldDescriptor::CPPTYPE_STRING) {
    return quoted(is_singular ? r->GetString(message, field)
                              : r->GetRepeatedString(message, field, index));
  }
  // Bypass TextFormat, because it prints enums by name and is too slow for int64.
  if (is_singular && field->cpp_type() == FieldDescriptor::CPPTYPE_ENUM) {
    return std::to_string(r->GetEnumValue(message, field));
  }
  if (is_singular && field->cpp_type() == FieldDescriptor::CPPTYPE_INT64) {
    return std::to_string(r->GetInt64(message, field));
  }
  std::string text;
  protobuf::TextFormat::PrintFieldValueToString(message, field, index, &text);
  return text;
}

// Whether the field is the ID of a cluster or a member.
bool IsId(const FieldDescriptor* field) {
  return field->cpp_type() == FieldDescriptor::CPPTYPE_UINT64 &&
         (field->name().ends_with("_id") || field->name().ends_with("ID"));
}

const protobuf::Message& MessageIn(const protobuf::Message& message, const FieldDescriptor* field,
                                   int index) {
  const protobuf::Reflection* r = message.GetReflection();
  return index < 0 ? r->GetMessage(message, field) : r->GetRepeatedMessage(message, field, index);
}

void AppendJson(std::string& out, const protobuf::Message& message, bool hex_ids) {
  const auto* descriptor = message.GetDescriptor();
  // Go's JSON nests the oneof of a ResponseOp in an object named "Response".
  const bool wrapped = descriptor->full_name() == "etcdserverpb.ResponseOp";
  out += wrapped ? "{\"Response\":{" : "{";
  const size_t begin = out.size();
  for (int i = 0; i < descriptor->field_count(); ++i) {
    const FieldDescriptor* field = descriptor->field(i);
    const bool hex = hex_ids && IsId(field);
    const bool is_message = field->cpp_type() == FieldDescriptor::CPPTYPE_MESSAGE;
    // Omit empty fields. With --hex, etcdctl prints IDs and nested messages even if empty.
    if (Omitted(message, field) && !hex && !(hex_ids && is_message)) continue;
    const auto append = [&](int index) {
      if (is_message) {
        AppendJson(out, MessageIn(message, field, index), hex_ids);
      } else if (hex) {
        out += fmt::format("\"{:x}\"", message.GetReflection()->GetUInt64(message, field));
      } else {
        const bool bytes = field->type() == FieldDescriptor::TYPE_BYTES;
        out += ScalarText(message, field, index, bytes ? QuotedBase64 : GoJsonString);
      }
    };
    if (out.size() > begin) out += ",";
    out += "\"" + std::string(field->name()) + "\":";
    if (!field->is_repeated()) {
      append(-1);
      continue;
    }
    out += "[";
    for (int item = 0; item < message.GetReflection()->FieldSize(message, field); ++item) {
      if (item > 0) out += ",";
      append(item);
    }
    out += "]";
  }
  out += wrapped ? "}}" : "}";
}

// Returns etcdctl's name for a field, such as ClusterID for `cluster_id`. Repeated fields get a
// singular name (PeerURL for `peerURLs`), because each element is printed on its own line.
std::string FieldName(const FieldDescriptor* field) {
  std::string name;
  bool at_word_start = true;
  for (char c : field->name()) {
    if (c != '_') name += at_word_start ? absl::ascii_toupper(static_cast<unsigned char>(c)) : c;
    at_word_start = c == '_';
  }
  if (name.ends_with("Id")) name.back() = 'D';
  if (field->is_repeated()) name.pop_back();
  return name;
}

// Appends a line `"Name" : value` for each field, with `prefix` before the name. It copies
// etcdctl's quirks: the header is printed even if unset, the `error` field and a revision of 0 are
// omitted, and an empty line follows each cluster member.
void AppendFieldLines(std::string& out, const protobuf::Message& message, bool hex,
                      std::string_view prefix) {
  const protobuf::Reflection* r = message.GetReflection();
  for (int i = 0; i < message.GetDescriptor()->field_count(); ++i) {
    const FieldDescriptor* field = message.GetDescriptor()->field(i);
    const std::string name(field->name());
    const bool unset = Omitted(message, field);
    // The loops below visit each index of a repeated field, or just -1 for a singular field.
    const int first = field->is_repeated() ? 0 : -1;
    const int end = field->is_repeated() ? r->FieldSize(message, field) : 0;
    if (field->cpp_type() == FieldDescriptor::CPPTYPE_MESSAGE) {
      if (unset && name != "header") continue;
      for (int index = first; index < end; ++index) {
        AppendFieldLines(out, MessageIn(message, field, index), hex,
                         name.starts_with("prev_") ? "Prev" : prefix);
        if (name == "members") out += "\n";
      }
      continue;
    }
    if (name == "error" || (unset && name == "revision")) continue;
    // Member IDs are unsigned, so a field "ID" that fails IsId() is a lease ID.
    const bool lease = name == "lease" || (name == "ID" && !IsId(field));
    for (int index = first; index < end; ++index) {
      std::string value;
      if (hex && IsId(field)) {
        value = fmt::format("{:x}", r->GetUInt64(message, field));
      } else if (hex && lease) {
        value = fmt::format("{:016x}", r->GetInt64(message, field));
      } else {
        value = ScalarText(message, field, index, GoQuoted);
      }
      fmt::format_to(std::back_inserter(out), "\"{}{}\" : {}\n", prefix, FieldName(field), value);
    }
  }
}

}  // namespace

std::string GoJson(const protobuf::Message& message, bool hex_ids) {
  std::string out;
  AppendJson(out, message, hex_ids);
  return out;
}

std::string FieldLines(const protobuf::Message& message, bool hex, std::string_view prefix) {
  std::string out;
  AppendFieldLines(out, message, hex, prefix);
  return out;
}

std::string GoJsonString(std::string_view text) {
  std::string out;
  while (true) {
    const size_t valid = Utf8Bytes(text);
    const std::string quoted = nlohmann::json(text.substr(0, valid)).dump();
    out.append(quoted, 1, quoted.size() - 2);
    if (valid == text.size()) break;
    out += "\\ufffd";  // Go replaces each invalid byte.
    text.remove_prefix(valid + 1);
  }
  return "\"" + WithGoEscapes(out) + "\"";
}

std::string GoJsonLine(const nlohmann::ordered_json& value) {
  return WithGoEscapes(value.dump(-1, ' ', /*ensure_ascii=*/false,
                                  nlohmann::json::error_handler_t::replace)) +
         "\n";
}

std::string GoEscaped(std::string_view text) {
  static constexpr std::string_view kNamed = "abfnrtv\"\\";
  static constexpr std::string_view kNamedBytes = "\a\b\f\n\r\t\v\"\\";
  std::string out;
  auto to = std::back_inserter(out);
  while (!text.empty()) {
    Rune rune = FirstRune(text);
    std::string_view raw = text.substr(0, rune.bytes);
    text.remove_prefix(rune.bytes);
    size_t named = rune.bytes == 1 ? kNamedBytes.find(raw) : std::string_view::npos;
    if (named != std::string_view::npos) {
      out += '\\';
      out += kNamed[named];
    } else if (rune.valid && Printable(rune.point)) {
      out += raw;
    } else if (rune.bytes == 1) {
      fmt::format_to(to, "\\x{:02x}", rune.point);
    } else if (rune.point > 0xFFFF) {
      fmt::format_to(to, "\\U{:08x}", rune.point);
    } else {
      fmt::format_to(to, "\\u{:04x}", rune.point);
    }
  }
  return out;
}

std::string GoQuoted(std::string_view text) { return '"' + GoEscaped(text) + '"'; }

std::string GoDuration(absl::Duration duration) {
  if (duration < absl::ZeroDuration()) return "-" + GoDuration(-duration);
  duration = absl::Nanoseconds(absl::ToInt64Nanoseconds(duration));
  if (duration == absl::ZeroDuration()) return "0s";
  if (duration < absl::Minutes(1)) {
    return absl::StrReplaceAll(absl::FormatDuration(duration), {{"u", "µ"}});
  }
  // Format by hand, because Go prints "2m0s" where Abseil prints "2m".
  const int64_t hours = absl::IDivDuration(duration, absl::Hours(1), &duration);
  const int64_t minutes = absl::IDivDuration(duration, absl::Minutes(1), &duration);
  std::string seconds = fmt::format("{:.9f}", absl::ToDoubleSeconds(duration));
  seconds.erase(seconds.find_last_not_of('0') + 1);
  if (seconds.ends_with('.')) seconds.pop_back();
  return fmt::format("{}{}m{}s", hours > 0 ? fmt::format("{}h", hours) : "", minutes, seconds);
}

std::string HumanBytes(uint64_t bytes) {
  if (bytes < 10) return fmt::format("{} B", bytes);
  static constexpr std::array<std::string_view, 7> kUnits = {"B",  "kB", "MB", "GB",
                                                             "TB", "PB", "EB"};
  double value = static_cast<double>(bytes);
  size_t unit = 0;
  while (value >= 1000 && unit + 1 < kUnits.size()) {
    value /= 1000;
    ++unit;
  }
  value = std::floor(value * 10 + 0.5) / 10;
  return value < 10 ? fmt::format("{:.1f} {}", value, kUnits[unit])
                    : fmt::format("{:.0f} {}", value, kUnits[unit]);
}

std::string Base64(std::string_view bytes) {
  return absl::Base64Escape({bytes.data(), bytes.size()});
}

std::optional<std::string> FromBase64(std::string_view text) {
  std::string bytes;
  // Re-encode to reject what Abseil tolerates: spaces, missing padding, and non-zero unused bits.
  if (!absl::Base64Unescape({text.data(), text.size()}, &bytes) || Base64(bytes) != text) {
    return std::nullopt;
  }
  return bytes;
}

}  // namespace kv::kvctl
