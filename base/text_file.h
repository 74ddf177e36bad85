// Turns the bytes of a file that a person wrote into text. Errors are INVALID_ARGUMENT. They name
// the cause, but neither the file nor any of its contents, which may be secret.
#pragma once

#include <string>
#include <string_view>

#include "absl/status/statusor.h"

namespace kv {

// Returns the text without a UTF-8 byte order mark, and with LF in place of CRLF. Fails for what
// CheckTextStart refuses, and for invalid UTF-8 or a control character, whose line it names.
absl::StatusOr<std::string> TextOfFile(std::string_view bytes);

// Fails if the first bytes of a file show that it is compressed, or is encoded in UTF-16 or UTF-32.
absl::Status CheckTextStart(std::string_view first_bytes);

std::string_view WithoutByteOrderMark(std::string_view text);

}  // namespace kv
