// Finds the traces that an editor or a shell leaves in a password, which nobody could type later.
#pragma once

#include <string_view>

#include "base/text_file.h"

namespace kv {

// Returns why `password` must not be set, such as "begins with a byte order mark", or null. Check
// only new passwords, because one that is in use must keep working with exactly its bytes.
inline const char* FlawOfNewPassword(std::string_view password) {
  if (!CheckTextStart(password).ok()) return "is compressed or encoded in UTF-16";
  if (WithoutByteOrderMark(password) != password) return "begins with a byte order mark";
  if (password.find('\n') != password.npos) return "has a second line, which may be blank";
  if (password.find('\r') != password.npos) return "contains a carriage return";
  if (!password.empty() && password.find_first_not_of(" \t") == password.npos) return "is blank";
  return nullptr;
}

}  // namespace kv
