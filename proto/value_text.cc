#include "proto/value_text.h"

#include <fmt/format.h>
#include <google/protobuf/io/coded_stream.h>

#include <algorithm>
#include <cstdint>
#include <map>
#include <nlohmann/json.hpp>
#include <optional>
#include <utility>
#include <vector>

#include "absl/strings/ascii.h"
#include "absl/strings/escaping.h"
#include "absl/time/time.h"
#include "base/text.h"

namespace kv {
namespace {

constexpr size_t kTextBytesMax = size_t{4} << 20;
constexpr size_t kDepthMax = 24;
constexpr size_t kMessageFieldsMax = 10'000;
constexpr std::string_view kCut = "\n... (the rest is not shown)\n";

bool IsText(std::string_view bytes, std::string_view controls = "\n\r\t") {
  return Utf8Bytes(bytes) == bytes.size() && std::ranges::all_of(bytes, [controls](char c) {
           return !absl::ascii_iscntrl(static_cast<unsigned char>(c)) ||
                  controls.find(c) != std::string_view::npos;
         });
}

// Changes only the white space of valid JSON. A parser would round numbers and drop repeated names.
std::string IndentJson(std::string_view json) {
  std::string text;
  size_t depth = 0;
  char last = 0;
  for (size_t i = 0; i < json.size() && text.size() < kTextBytesMax; ++i) {
    const char c = json[i];
    if (absl::ascii_isspace(static_cast<unsigned char>(c))) continue;
    const bool opened = last == '{' || last == '[';
    const bool closes = c == '}' || c == ']';
    depth = depth + (opened ? 1 : 0) - (closes ? 1 : 0);
    if (opened != closes || last == ',')
      text.append("\n").append(2 * std::min(depth, kDepthMax), ' ');
    if (last == ':') text += ' ';
    const size_t begin = i;
    if (c == '"') {
      for (++i; json[i] != '"'; ++i) i += json[i] == '\\' ? 1U : 0U;
    }
    text += json.substr(begin, i + 1 - begin);
    last = c;
  }
  return text;
}

// A field of a protobuf message. Kubernetes uses only varints and length-delimited fields.
struct Field {
  uint32_t number = 0;
  uint64_t value = 0;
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

Field FieldOf(const Fields& fields, uint32_t number) {
  const auto found = std::ranges::find(fields, number, &Field::number);
  return found == fields.end() ? Field() : *found;
}

std::string Scalar(std::string_view bytes) {
  if (!bytes.empty() && IsText(bytes, "")) return std::string(bytes);
  const absl::string_view view(bytes.data(), bytes.size());
  return '"' + (IsText(bytes) ? absl::Utf8SafeCHexEscape(view) : absl::CHexEscape(view)) + '"';
}

// The messages of k8s.io/apimachinery that all objects share.
enum class Type { kUnknown, kTypeMeta, kObject, kObjectMeta, kOwner, kManager, kTime, kMapEntry };
struct Known {
  std::string name;
  Type type = Type::kUnknown;
};

Known Lookup(Type message, uint32_t number) {
  using enum Type;
  static const std::map<Type, std::map<uint32_t, Known>> known = {
      {kTypeMeta, {{1, {"apiVersion"}}, {2, {"kind"}}}},
      {kObject, {{1, {"metadata", kObjectMeta}}}},
      {kObjectMeta,
       {{1, {"name"}},
        {2, {"generateName"}},
        {3, {"namespace"}},
        {4, {"selfLink"}},
        {5, {"uid"}},
        {6, {"resourceVersion"}},
        {7, {"generation"}},
        {8, {"creationTimestamp", kTime}},
        {9, {"deletionTimestamp", kTime}},
        {10, {"deletionGracePeriodSeconds"}},
        {11, {"labels", kMapEntry}},
        {12, {"annotations", kMapEntry}},
        {13, {"ownerReferences", kOwner}},
        {14, {"finalizers"}},
        {17, {"managedFields", kManager}}}},
      {kOwner,
       {{1, {"kind"}},
        {3, {"name"}},
        {4, {"uid"}},
        {5, {"apiVersion"}},
        {6, {"controller"}},
        {7, {"blockOwnerDeletion"}}}},
      {kManager,
       {{1, {"manager"}},
        {2, {"operation"}},
        {3, {"apiVersion"}},
        {4, {"time", kTime}},
        {6, {"fieldsType"}},
        {7, {"fieldsV1"}},
        {8, {"subresource"}}}}};
  const bool has = known.contains(message) && known.at(message).contains(number);
  return has ? known.at(message).at(number) : Known{fmt::to_string(number)};
}

void PrintFields(const Fields& fields, Type message, size_t depth, std::string& text) {
  const std::string indent(2 * depth, ' ');
  uint32_t previous = 0;
  for (const Field& field : fields) {
    // Skip empty strings, because Kubernetes also encodes the fields that are not set.
    if (field.bytes == "" || text.size() >= kTextBytesMax) continue;
    const auto [name, type] = Lookup(message, field.number);
    const bool repeated = std::exchange(previous, field.number) == field.number;
    // Try to parse a field of unknown type as a nested message, unless it is printable text.
    const bool nests =
        field.bytes && depth < kDepthMax && (type != Type::kUnknown || !IsText(*field.bytes, ""));
    const std::optional<Fields> inner = nests ? ParseFields(*field.bytes) : std::nullopt;
    if (!inner) {
      text += fmt::format(
          "{}{}: {}\n", indent, name,
          field.bytes ? Scalar(*field.bytes) : fmt::to_string(static_cast<int64_t>(field.value)));
    } else if (type == Type::kTime) {
      const absl::Time time = absl::FromUnixSeconds(static_cast<int64_t>(FieldOf(*inner, 1).value));
      text += fmt::format("{}{}: {}\n", indent, name,
                          absl::FormatTime("%Y-%m-%dT%H:%M:%SZ", time, absl::UTCTimeZone()));
    } else if (type == Type::kMapEntry) {
      if (!repeated) text += fmt::format("{}{}:\n", indent, name);
      text += fmt::format("{}  {}: {}\n", indent, Scalar(FieldOf(*inner, 1).bytes.value_or("")),
                          Scalar(FieldOf(*inner, 2).bytes.value_or("")));
    } else {
      text += fmt::format("{}{}:\n", indent, name);
      PrintFields(*inner, type, depth + 1, text);
    }
  }
}

// Decodes a Kubernetes value: "k8s\0", then a runtime.Unknown message with type and object.
std::optional<std::string> PrintKubernetes(std::string_view value) {
  constexpr std::string_view kMagic("k8s\0", 4);
  const auto envelope =
      value.starts_with(kMagic) ? ParseFields(value.substr(kMagic.size())) : std::nullopt;
  if (!envelope) return std::nullopt;
  const auto type = ParseFields(FieldOf(*envelope, 1).bytes.value_or(""));
  const auto object = ParseFields(FieldOf(*envelope, 2).bytes.value_or(""));
  if (!type || !object || type->empty()) return std::nullopt;
  std::string text;
  PrintFields(*type, Type::kTypeMeta, 0, text);
  PrintFields(*object, Type::kObject, 0, text);
  return text;
}

std::string MarkCut(std::string text) {
  if (text.size() >= kTextBytesMax) text += kCut;
  return text;
}

}  // namespace

DecodedValue DecodeValue(std::string_view value) {
  using Formats = kvd::v1::ValueResponse;
  if (auto object = PrintKubernetes(value))
    return {Formats::KUBERNETES, MarkCut(*std::move(object))};
  if (!IsText(value)) return {Formats::BINARY};
  const bool structured = Trim(value).starts_with('{') || Trim(value).starts_with('[');
  if (structured && nlohmann::json::accept(value))
    return {Formats::JSON, MarkCut(IndentJson(value))};
  return {Formats::TEXT};
}

}  // namespace kv
