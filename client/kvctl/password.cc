#include "client/kvctl/password.h"

#include <sys/prctl.h>
#include <termios.h>

#include <cstdio>

namespace kv::kvctl {

void DisableCoreFiles() { prctl(PR_SET_DUMPABLE, 0); }

std::optional<std::string> AskPassword(const std::string& prompt) {
  FILE* terminal = std::fopen("/dev/tty", "r+");
  if (terminal == nullptr) return std::nullopt;
  termios before{};
  tcgetattr(fileno(terminal), &before);
  termios silent = before;
  silent.c_lflag &= ~static_cast<tcflag_t>(ECHO);
  tcsetattr(fileno(terminal), TCSAFLUSH, &silent);
  std::fputs(prompt.c_str(), terminal);
  std::fflush(terminal);
  std::string password;
  for (int c = std::fgetc(terminal); c != EOF && c != '\n'; c = std::fgetc(terminal)) {
    password += static_cast<char>(c);
  }
  tcsetattr(fileno(terminal), TCSAFLUSH, &before);
  std::fputs("\n", terminal);
  std::fclose(terminal);
  return password;
}

std::string WithoutLineEnd(std::string text) {
  text.erase(text.find_last_not_of("\r\n") + 1);
  return text;
}

}  // namespace kv::kvctl
