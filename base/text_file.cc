#include "base/text_file.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_replace.h"
#include "base/status.h"
#include "base/text.h"

namespace kv {
namespace {

constexpr std::string_view kByteOrderMark = "\xef\xbb\xbf";

absl::Status NotTextAt(std::string_view text, size_t offset, std::string_view cause) {
  return InvalidArgument("line {}: {}", std::ranges::count(text.substr(0, offset), '\n') + 1,
                         cause);
}

}  // namespace

absl::Status CheckTextStart(std::string_view first_bytes) {
  static constexpr std::pair<std::string_view, std::string_view> kArchives[] = {
      {"\x1f\x8b", "gzip"}, {"\x28\xb5\x2f\xfd", "zstd"}, {"PK\x03\x04", "zip"}};
  for (const auto& [start, format] : kArchives) {
    if (first_bytes.starts_with(start)) {
      return InvalidArgument("is compressed with {}; decompress it first", format);
    }
  }
  if (first_bytes.starts_with("\xff\xfe") || first_bytes.starts_with("\xfe\xff") ||
      first_bytes.starts_with(std::string_view("\0\0\xfe\xff", 4))) {
    return InvalidArgument("is encoded in UTF-16 or UTF-32; save it as UTF-8");
  }
  return absl::OkStatus();
}

std::string_view WithoutByteOrderMark(std::string_view text) {
  if (text.starts_with(kByteOrderMark)) text.remove_prefix(kByteOrderMark.size());
  return text;
}

absl::StatusOr<std::string> TextOfFile(std::string_view bytes) {
  RETURN_IF_ERROR(CheckTextStart(bytes));
  std::string text =
      absl::StrReplaceAll(std::string(WithoutByteOrderMark(bytes)), {{"\r\n", "\n"}});
  const auto control = std::ranges::find_if(
      text, [](unsigned char byte) { return byte < ' ' && byte != '\n' && byte != '\t'; });
  if (control != text.end()) {
    std::string cause = fmt::format("has the control character 0x{:02x}", int{*control});
    if (*control == '\0') cause = "has a NUL byte, as binary data and UTF-16 do; use UTF-8 text";
    if (*control == '\r') cause = "has a carriage return on its own; end lines with LF or CRLF";
    return NotTextAt(text, static_cast<size_t>(control - text.begin()), cause);
  }
  if (const size_t valid = Utf8Bytes(text); valid != text.size()) {
    return NotTextAt(text, valid, "is not valid UTF-8; save the file as UTF-8");
  }
  // Joining files leaves a mark in the middle, where it would become part of a name.
  const size_t mark =
      text.starts_with(kByteOrderMark) ? 0 : text.find(fmt::format("\n{}", kByteOrderMark));
  if (mark != text.npos) return NotTextAt(text, mark + 1, "begins with a stray byte order mark");
  return text;
}

}  // namespace kv
