#pragma once

#include <pwd.h>

#include <array>
#include <string>

namespace kv {

// Returns the user's name, or the numeric id if the user has no name. chown accepts both.
inline std::string UserName(uid_t user) {
  passwd entry{};
  passwd* found = nullptr;
  std::array<char, 4096> texts{};
  getpwuid_r(user, &entry, texts.data(), texts.size(), &found);
  return found != nullptr ? found->pw_name : std::to_string(user);
}

}  // namespace kv
