#include "proto/kubernetes/object_yaml.h"

#include <fmt/format.h>
#include <google/protobuf/io/coded_stream.h>

#include <algorithm>
#include <cstdint>
#include <map>
#include <nlohmann/json.hpp>
#include <set>
#include <utility>
#include <vector>

#include "absl/strings/ascii.h"
#include "absl/strings/escaping.h"
#include "absl/strings/str_replace.h"
#include "absl/time/time.h"
#include "base/quoting.h"
#include "base/text.h"

namespace kv {
namespace {

constexpr size_t kNestingMax = 24;
constexpr size_t kMessageFieldsMax = 10'000;
constexpr size_t kNowhere = std::string_view::npos;

// A field of a protobuf message. Kubernetes uses only varints and length-delimited fields.
struct Field {
  uint32_t number = 0;
  uint64_t value = 0;  // The varint, or the length of `bytes`.
  std::optional<std::string_view> bytes = {};
};
using Fields = std::vector<Field>;

std::optional<Fields> ParseFields(std::string_view message) {
  google::protobuf::io::CodedInputStream in(reinterpret_cast<const uint8_t*>(message.data()),
                                            static_cast<int>(message.size()));
  Fields fields;
  while (in.CurrentPosition() < std::ssize(message)) {
    const uint32_t tag = in.ReadTag();
    Field& field = fields.emplace_back(Field{tag / 8});
    if (field.number == 0 || fields.size() > kMessageFieldsMax || !in.ReadVarint64(&field.value)) {
      return std::nullopt;
    }
    if (tag % 8 == 0) continue;
    field.bytes = message.substr(static_cast<size_t>(in.CurrentPosition()), field.value);
    if (tag % 8 != 2 || field.bytes->size() != field.value) return std::nullopt;
    if (!in.Skip(static_cast<int>(field.value))) return std::nullopt;
  }
  return fields;
}

std::optional<Fields> NestedFields(const Field& field) {
  return field.bytes ? ParseFields(*field.bytes) : std::nullopt;
}

// Returns the field with this number. A missing field reads as zero or as an empty string.
Field FieldOf(const Fields& fields, uint32_t number) {
  const auto found = std::ranges::find(fields, number, &Field::number);
  return found == fields.end() ? Field{number, 0, ""} : *found;
}

std::string_view BytesOf(const Fields& fields, uint32_t number) {
  return FieldOf(fields, number).bytes.value_or("");
}

// A field in fields.txt, which explains the notation. `type` is empty for an unknown field.
struct FieldSchema {
  std::string_view name = {};
  std::string_view type = {};
  char suffix = 0;
};
using Schemas = std::map<std::string_view, std::map<uint32_t, FieldSchema>>;

std::string_view TakeUntil(char separator, std::string_view& text) {
  const std::string_view taken = text.substr(0, text.find(separator));
  text.remove_prefix(std::min(text.size(), taken.size() + 1));
  return taken;
}

Schemas ParseSchemas() {
  static constexpr const char* kLines[] = {
#include "proto/kubernetes/fields.inc"
  };
  Schemas schemas;
  for (std::string_view line : kLines) {
    auto& message = schemas[TakeUntil(' ', line)];
    while (!line.empty()) {
      FieldSchema& field = message[*ParseNumber<uint32_t>(TakeUntil(':', line))];
      field.name = TakeUntil(':', line);
      const std::string_view type = TakeUntil(' ', line);
      field.type = type.substr(0, type.find_first_of("*%?"));
      if (field.type != type) field.suffix = type.back();
    }
  }
  return schemas;
}

FieldSchema SchemaOf(std::string_view message, uint32_t number) {
  static const Schemas schemas = ParseSchemas();
  const auto found = schemas.find(message);
  const bool known = found != schemas.end() && found->second.contains(number);
  return known ? found->second.at(number) : FieldSchema();
}

bool IsPrintable(std::string_view text, std::string_view forbidden = "\n\t") {
  return text.find_first_of(forbidden) == kNowhere && EscapeForTerminal(text) == text;
}

// Whether a YAML parser could take the text for a number, a date, a constant or syntax.
bool NeedsQuotes(std::string_view text) {
  static const std::set<std::string> constants = {
      "y", "n", "yes", "no", "on", "off", "true", "false", "null", "~", ".inf", ".nan", "<<", "="};
  if (text.find_first_not_of("0123456789_.:+-eEtTZ ") == kNowhere &&
      std::ranges::count(text, '.') < 2)
    return true;
  const std::string start =
      absl::AsciiStrToLower(std::string(text.substr(text[0] == '-' || text[0] == '+' ? 1 : 0, 6)));
  const bool has_base =
      start.starts_with("0x") || start.starts_with("0o") || start.starts_with("0b");
  return constants.contains(start) || (has_base && text.find('-', 1) == kNowhere) ||
         text.substr(0, 1).find_first_of(" !\"#%&'*,:>?@[]`{|}") == 0 || text.starts_with("- ") ||
         text.ends_with(' ') || text.ends_with(':') || text.find(": ") != kNowhere ||
         text.find(" #") != kNowhere || !IsPrintable(text);
}

std::string YamlScalar(std::string_view text) {
  if (!NeedsQuotes(text)) return std::string(text);
  const std::string escaped = absl::StrReplaceAll(
      {text.data(), text.size()}, {{"\\", "\\\\"}, {"\"", "\\\""}, {"\n", "\\n"}, {"\t", "\\t"}});
  return '"' + EscapeForTerminal(escaped) + '"';
}

// A key of a YAML mapping: {0, name}, or {number, ""} for an unknown field. Numbers sort last.
using MappingKey = std::pair<uint32_t, std::string_view>;
struct MappingValue {
  FieldSchema schema = {};
  Fields fields = {};
};
using Mapping = std::map<MappingKey, MappingValue>;

Mapping MessageMapping(const Fields& fields, std::string_view type, Mapping mapping = {}) {
  bool inlined = false;  // Inlining only once limits the size of the mapping.
  for (const Field& field : fields) {
    const FieldSchema schema = SchemaOf(type, field.number);
    if (schema.suffix == '?' && field.value == 0) continue;
    const bool inlines = schema.name.empty() && !schema.type.empty() && !inlined;
    if (inlines) inlined = true;
    if (const auto inner = inlines ? NestedFields(field) : std::nullopt) {
      mapping = MessageMapping(*inner, schema.type, std::move(mapping));
      continue;
    }
    MappingValue& value = mapping[{schema.name.empty() ? field.number : 0, schema.name}];
    value.schema = schema;
    value.fields.push_back(field);
  }
  return mapping;
}

// Protobuf encodes a map as a list of messages with a key and a value.
Mapping MapMapping(const MappingValue& map) {
  Mapping mapping;
  for (const Field& field : map.fields) {
    const Fields entry = NestedFields(field).value_or(Fields{{2, field.value, field.bytes}});
    MappingValue& value = mapping[{0, BytesOf(entry, 1)}];
    value.schema.type = map.schema.type;
    value.fields.push_back(FieldOf(entry, 2));
  }
  return mapping;
}

// Each Write method continues a line that ends with "key:" or "-". `depth` is the indentation level
// of the lines that it adds.
class YamlWriter {
 public:
  YamlWriter(std::string& text, size_t bytes_max) : text_(text), bytes_max_(bytes_max) {}

  void WriteMapping(const Mapping& mapping, size_t depth) {
    if (mapping.empty()) text_ += " {}";
    bool begins_item = text_.ends_with('-');
    for (const auto& [key, value] : mapping) {
      if (Full()) return;
      if (begins_item) {
        text_.push_back(' ');
      } else {
        NewLine(depth);
      }
      begins_item = false;
      text_ += (key.first == 0 ? YamlScalar(key.second) : fmt::to_string(key.first)) + ':';
      if (value.schema.suffix == '%') {
        WriteMapping(MapMapping(value), depth + 1);
      } else if (value.schema.suffix == '*' || value.fields.size() > 1) {
        WriteList(value.fields, value.schema.type, depth);
      } else {
        WriteValue(value.fields[0], value.schema.type, depth + 1);
      }
    }
  }

 private:
  bool Full() const { return text_.size() >= bytes_max_; }
  void NewLine(size_t depth) { text_.append(text_.empty() ? "" : "\n").append(2 * depth, ' '); }

  void WriteList(const Fields& items, std::string_view type, size_t depth) {
    if (items.empty()) text_ += " []";
    for (size_t i = 0; i < items.size() && !Full(); ++i) {
      NewLine(depth);
      text_ += '-';
      WriteValue(items[i], type, depth + 1);
    }
  }

  void WriteValue(const Field& field, std::string_view type, size_t depth) {
    if (!field.bytes) {
      text_ += type == "bool" ? fmt::format(" {}", field.value != 0)
                              : fmt::format(" {}", static_cast<int64_t>(field.value));
      return;
    }
    const std::string_view bytes = *field.bytes;
    if (type == "bytes")
      return WriteString(absl::Base64Escape({bytes.data(), bytes.size()}), depth);
    // An unknown field is a message if it parses as one, unless it looks like text.
    const bool is_string = type == "str" || depth > kNestingMax ||
                           (type.empty() && std::ranges::none_of(bytes, absl::ascii_iscntrl));
    const std::optional<Fields> fields = is_string ? std::nullopt : ParseFields(bytes);
    if (!fields) return WriteString(bytes, depth);
    WriteMessage(*fields, type, depth);
  }

  void WriteMessage(const Fields& fields, std::string_view type, size_t depth) {
    const std::string_view first = BytesOf(fields, 1);
    if (fields.empty() && (type == "time" || type == "microtime")) {
      text_ += " null";
    } else if (type == "time" || type == "microtime") {
      const absl::Time time =
          absl::FromUnixSeconds(static_cast<int64_t>(FieldOf(fields, 1).value)) +
          absl::Nanoseconds(static_cast<int32_t>(FieldOf(fields, 2).value));
      const char* format = type == "time" ? "%E4Y-%m-%dT%H:%M:%SZ" : "%E4Y-%m-%dT%H:%M:%E6SZ";
      WriteString(absl::FormatTime(format, time, absl::UTCTimeZone()), depth);
    } else if (type == "json" && IsPrintable(first) && nlohmann::json::accept(first)) {
      text_.append(" ").append(first);  // JSON is also YAML.
    } else if (type == "json" || type == "quantity") {
      WriteString(first, depth);
    } else if (type == "size") {
      text_ += fmt::format(" ({} bytes, not shown)", first.size());
    } else if (type == "intorstr") {
      WriteValue(FieldOf(fields, FieldOf(fields, 1).value == 0 ? 2 : 3), "str", depth);
    } else if (type == "strings") {
      WriteList(fields, "str", depth - 1);
    } else {
      WriteMapping(MessageMapping(fields, type), depth);
    }
  }

  // Uses a block scalar for multi-line text, so that a diff shows only the lines that changed.
  void WriteString(std::string_view text, size_t depth) {
    if (text.find('\n') == kNowhere || text[0] == ' ' || text[0] == '\n' ||
        text.ends_with("\n\n") || !IsPrintable(text, "\t")) {
      text_.append(" ").append(YamlScalar(text));
      return;
    }
    text_ += text.ends_with('\n') ? " |" : " |-";
    while (!text.empty() && !Full()) {
      NewLine(depth);
      text_ += TakeUntil('\n', text);
    }
  }

  std::string& text_;
  const size_t bytes_max_;
};

}  // namespace

std::optional<std::string> KubernetesYaml(std::string_view value, size_t bytes_max) {
  // The magic bytes are followed by a runtime.Unknown message that wraps the type and the object.
  constexpr std::string_view kMagic("k8s\0", 4);
  const auto envelope =
      value.starts_with(kMagic) ? ParseFields(value.substr(kMagic.size())) : std::nullopt;
  if (!envelope) return std::nullopt;
  const auto type = ParseFields(BytesOf(*envelope, 1));
  const auto object = ParseFields(BytesOf(*envelope, 2));
  if (!type || !object || type->empty()) return std::nullopt;
  std::string kind = fmt::format("{}/{}", BytesOf(*type, 1), BytesOf(*type, 2));
  if (SchemaOf(kind, 1).type.empty()) kind = "UnknownKind";
  const Mapping mapping = MessageMapping(*object, kind, MessageMapping(*type, "TypeMeta"));
  std::string text;
  YamlWriter(text, bytes_max).WriteMapping(mapping, 0);
  return std::move(text) + '\n';
}

}  // namespace kv
