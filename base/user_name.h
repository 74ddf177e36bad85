// Names a user of this machine in messages.
#pragma once

#include <pwd.h>

#include <array>
#include <string>

namespace kv {

// The login name. If the user has none, as in a container, the number; chown accepts both.
inline std::string UserName(uid_t user) {
  passwd entry{};
  passwd* found = nullptr;
  std::array<char, 4096> texts{};
  getpwuid_r(user, &entry, texts.data(), texts.size(), &found);
  return found != nullptr ? found->pw_name : std::to_string(user);
}

}  // namespace kv
