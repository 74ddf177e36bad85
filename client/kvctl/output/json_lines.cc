#include "client/kvctl/output/json_lines.h"

#include <algorithm>
#include <array>
#include <cerrno>
#include <cstring>
#include <nlohmann/json.hpp>

#include "absl/strings/ascii.h"
#include "base/status.h"
#include "base/text.h"
#include "base/text_file.h"
#include "client/kvctl/output/go_text.h"

namespace kv::kvctl {
namespace {

constexpr int64_t kLineTtlMax = 315'360'000;  // Ten years, the longest TTL that kvd accepts.
constexpr std::string_view kUseTreeAdvice =
    "to import plain text, write it as a YAML or JSON mapping and add --tree PREFIX";

// Collects the fields of one flat object. A parsed document would hide duplicate fields.
class LineFields final : public nlohmann::json::json_sax_t {
 public:
  enum Name : size_t { kKey, kValue, kCreated, kModified, kVersion, kLease, kTtl, kFields };
  static constexpr std::array<std::string_view, kFields> kNames = {
      "key", "value", "create_revision", "mod_revision", "version", "lease", "ttl_seconds"};

  const std::optional<std::string>& operator[](Name name) const { return texts_[name]; }
  const absl::Status& status() const { return status_; }

  bool start_object(size_t /*size*/) override { return !std::exchange(open_, true) || WrongType(); }
  bool end_object() override { return closed_ = true; }
  bool key(std::string& name) override {
    field_ = static_cast<size_t>(std::ranges::find(kNames, name) - kNames.begin());
    if (field_ == kFields) {
      return Refuse(fmt::format(
          R"(unknown field {}; expected "key" and "value" as `kvctl export` writes them; {})",
          GoQuoted(name.substr(0, 64)), kUseTreeAdvice));
    }
    return !texts_[field_] || Refuse(fmt::format("\"{}\" appears twice", name));
  }

  bool string(std::string& text) override {
    // The JSON gateway prints 64-bit numbers as strings.
    if (!open_ || (field_ > kValue && !ParseNumber<int64_t>(text))) return WrongType();
    texts_[field_] = std::move(text);
    return true;
  }
  bool number_integer(int64_t number) override { return Number(std::to_string(number)); }
  bool number_unsigned(uint64_t number) override { return Number(std::to_string(number)); }
  // Tools such as jq turn a large lease ID into a float.
  bool number_float(double /*number*/, const std::string& text) override {
    return field_ == kLease ? Number(text) : WrongType();
  }
  bool null() override { return WrongType(); }
  bool boolean(bool /*value*/) override { return WrongType(); }
  bool binary(binary_t& /*value*/) override { return WrongType(); }
  bool start_array(size_t /*size*/) override { return WrongType(); }
  bool end_array() override { return WrongType(); }

  bool parse_error(size_t column, const std::string& /*token*/,
                   const nlohmann::json::exception& /*error*/) override {
    if (closed_) return Refuse("text follows the JSON object; put each object on its own line");
    return Refuse(fmt::format("not valid JSON at column {}; expected one object per line; {}",
                              column, kUseTreeAdvice));
  }

 private:
  bool Number(std::string text) {
    if (!open_ || field_ <= kValue) return WrongType();
    texts_[field_] = std::move(text);
    return true;
  }
  bool WrongType() {
    if (!open_) {
      return Refuse(
          fmt::format(R"(not a JSON object; expected {{"key":"<base64>","value":"<base64>"}}; {})",
                      kUseTreeAdvice));
    }
    return Refuse(
        fmt::format("\"{}\" is not {}", kNames[field_],
                    field_ <= kValue ? "a string; it must contain base64" : "a whole number"));
  }
  bool Refuse(std::string_view cause) {
    status_ = InvalidArgument(cause);
    return false;
  }

  std::array<std::optional<std::string>, kFields> texts_;
  size_t field_ = kKey;
  bool open_ = false;
  bool closed_ = false;
  absl::Status status_;
};

absl::StatusOr<std::string> BytesField(const LineFields& fields, LineFields::Name name) {
  if (!fields[name]) return std::string();
  std::optional<std::string> bytes = FromBase64(*fields[name]);
  if (bytes) return *std::move(bytes);
  return InvalidArgument("\"{}\" is not valid base64; {}", LineFields::kNames[name],
                         kUseTreeAdvice);
}

bool IsBinaryKey(std::string_view key) {
  return Utf8Bytes(key) < key.size() ||
         std::ranges::any_of(key, [](unsigned char byte) { return byte < ' ' || byte == 0x7f; });
}

bool IsBinaryValue(std::string_view value) {
  return Utf8Bytes(value) < value.size() ||
         std::ranges::any_of(
             value, [](unsigned char byte) { return byte < ' ' && !absl::ascii_isspace(byte); });
}

// Encoded text nearly always has digits, padding or capitals after its first character.
bool LooksLikeWords(std::string_view base64) {
  return std::ranges::all_of(base64.substr(1), [](unsigned char byte) {
    return absl::ascii_islower(byte) || byte == '/';
  });
}

}  // namespace

bool IsBlankLine(std::string_view line) { return Trim(WithoutByteOrderMark(line)).empty(); }

absl::StatusOr<ImportedPair> ParseLine(std::string_view line) {
  using enum LineFields::Name;
  RETURN_IF_ERROR(CheckTextStart(line));
  // The JSON parser would take a NUL for the end of the line.
  if (line.find('\0') != line.npos) {
    return InvalidArgument("has a NUL byte, as binary data and UTF-16 do; use UTF-8 text");
  }
  LineFields fields;
  if (!nlohmann::json::sax_parse(line, &fields)) return fields.status();
  ImportedPair pair;
  const bool is_exported = fields[kCreated] || fields[kModified] || fields[kVersion];
  pair.mod_revision = ParseNumber<int64_t>(fields[kModified].value_or("0")).value_or(0);
  pair.omits_value = !fields[kValue];
  pair.has_lease = fields[kLease].value_or("0") != "0";
  ASSIGN_OR_RETURN(pair.key, BytesField(fields, kKey));
  if (pair.key.empty()) return InvalidArgument("\"key\" is missing or empty");
  // Names such as /app/env happen to be valid base64, but padding shows that a key was encoded.
  if (!is_exported && !fields[kKey]->ends_with('=') && IsBinaryKey(pair.key)) {
    return InvalidArgument(
        "\"key\" must be base64, and {} decodes to binary data; {}. If you do want a binary key, "
        "add \"version\":1 to the line",
        GoQuoted(fields[kKey]->substr(0, 64)), kUseTreeAdvice);
  }
  if (!is_exported && pair.omits_value) {
    return InvalidArgument(R"("value" is missing; for an empty value, write "value":"")");
  }
  ASSIGN_OR_RETURN(pair.value, BytesField(fields, kValue));
  // A few words, such as "file", even decode to text. Then the value gives them away.
  if (!is_exported && LooksLikeWords(*fields[kKey]) && !fields[kValue]->ends_with('=') &&
      IsBinaryValue(pair.value)) {
    return InvalidArgument(
        "\"key\" and \"value\" must be base64, but they decode to {} and binary data; {}. If you "
        "do "
        "want that, add \"version\":1 to the line",
        GoQuoted(pair.key.substr(0, 64)), kUseTreeAdvice);
  }
  if (fields[kTtl]) {
    pair.ttl_seconds = ParseNumber<int64_t>(*fields[kTtl]).value_or(-1);
    if (*pair.ttl_seconds < (pair.has_lease ? 0 : 1) || *pair.ttl_seconds > kLineTtlMax) {
      return InvalidArgument(
          "\"ttl_seconds\" must be between 1 and {}; omit it for a key that doesn't expire",
          kLineTtlMax);
    }
  }
  return pair;
}

std::string FormatLine(const mvccpb::KeyValue& pair, std::optional<int64_t> ttl_seconds) {
  std::string line = GoJson(pair);
  if (ttl_seconds) {
    line.insert(line.size() - 1,
                fmt::format(",\"ttl_seconds\":{}", std::min(*ttl_seconds, kLineTtlMax)));
  }
  line += '\n';
  return line;
}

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
