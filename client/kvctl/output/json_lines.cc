#include "client/kvctl/output/json_lines.h"

#include <cerrno>
#include <cstring>
#include <nlohmann/json.hpp>

#include "base/status.h"
#include "client/kvctl/output/go_text.h"

namespace kv::kvctl {
namespace {

absl::StatusOr<std::string> BytesField(const nlohmann::json& object, const char* name) {
  auto found = object.find(name);
  if (found == object.end()) return std::string();
  if (!found->is_string()) {
    return InvalidArgument("\"{}\" is not a string; it must contain base64", name);
  }
  auto bytes = FromBase64(found->get_ref<const std::string&>());
  if (!bytes) return InvalidArgument("\"{}\" is not valid base64", name);
  return *std::move(bytes);
}

}  // namespace

absl::StatusOr<ImportedPair> ParseLine(std::string_view line) {
  nlohmann::json object = nlohmann::json::parse(line, nullptr, /*allow_exceptions=*/false);
  if (object.is_discarded()) return InvalidArgument("not valid JSON");
  if (!object.is_object()) {
    return InvalidArgument(
        "not a JSON object; expected {\"key\":\"<base64>\",\"value\":\"<base64>\"}");
  }
  ASSIGN_OR_RETURN(std::string key, BytesField(object, "key"));
  if (key.empty()) return InvalidArgument("\"key\" is missing or empty");
  ASSIGN_OR_RETURN(std::string value, BytesField(object, "value"));
  auto lease = object.find("lease");
  bool has_lease = lease != object.end() && !(lease->is_number() && *lease == 0);
  return ImportedPair{.key = std::move(key), .value = std::move(value), .has_lease = has_lease};
}

std::string FormatLine(const mvccpb::KeyValue& pair) { return GoJson(pair) + "\n"; }

absl::StatusOr<std::string> LineReader::Next() {
  std::string line;
  int c = 0;
  while ((c = getc_unlocked(file_)) != EOF && c != '\n' && line.size() <= kLineBytesMax) {
    line += static_cast<char>(c);
  }
  if (c == EOF && std::ferror(file_) != 0) {
    return DataLoss("cannot be read: {}", std::strerror(errno));
  }
  if (c == EOF && line.empty()) return absl::OutOfRangeError("end of file");
  ++lines_;
  bytes_ += line.size() + (c == EOF ? 0 : 1);
  if (line.size() <= kLineBytesMax) return line;
  return InvalidArgument("the line is longer than {} bytes", kLineBytesMax);
}

}  // namespace kv::kvctl
