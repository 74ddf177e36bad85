#include "proto/value_text.h"

#include <algorithm>
#include <nlohmann/json.hpp>
#include <utility>

#include "absl/strings/ascii.h"
#include "base/text.h"
#include "proto/kubernetes/object_yaml.h"

namespace kv {
namespace {

constexpr size_t kTextBytesMax = size_t{4} << 20;
constexpr size_t kDepthMax = 24;
constexpr std::string_view kCut = "\n... (the rest is not shown)\n";

bool IsText(std::string_view bytes) {
  return Utf8Bytes(bytes) == bytes.size() && std::ranges::all_of(bytes, [](unsigned char c) {
           return !absl::ascii_iscntrl(c) || c == '\n' || c == '\r' || c == '\t';
         });
}

// Reindents valid JSON without parsing it, since a parser would round numbers and drop duplicates.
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

std::string MarkCut(std::string text) {
  if (text.size() < kTextBytesMax) return text;
  text.resize(Utf8Bytes(std::string_view(text).substr(0, kTextBytesMax)));
  text += kCut;
  return text;
}

}  // namespace

DecodedValue DecodeValue(std::string_view value) {
  using Formats = kvd::v1::ValueResponse;
  if (auto object = KubernetesYaml(value, kTextBytesMax))
    return {Formats::KUBERNETES, MarkCut(*std::move(object))};
  if (!IsText(value)) return {Formats::BINARY};
  const bool structured = Trim(value).starts_with('{') || Trim(value).starts_with('[');
  if (structured && nlohmann::json::accept(value))
    return {Formats::JSON, MarkCut(IndentJson(value))};
  return {Formats::TEXT};
}

}  // namespace kv
