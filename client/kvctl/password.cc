#include "client/kvctl/password.h"

#include <sys/prctl.h>
#include <termios.h>

#include <cerrno>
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

absl::StatusOr<std::string> RunPasswordCommand(const std::string& command) {
  constexpr size_t kBytesMax = 64 << 10;
  // Standard input may hold the value of a put. NOLINTNEXTLINE(cert-env33-c): the user's own
  // command.
  FILE* const output = popen(("exec </dev/null; " + command).c_str(), "r");
  if (output == nullptr) return absl::ErrnoToStatus(errno, "cannot run the --password-command");
  std::string text(kBytesMax, '\0');
  text.resize(std::fread(text.data(), 1, text.size(), output));
  const bool failed = pclose(output) != 0;
  std::string password = WithoutLineEnd(text.substr(0, text.find('\n')));
  if (!failed && !password.empty()) return password;
  return absl::UnknownError(std::string("the --password-command ") +
                            (failed ? "has failed: " : "has printed no password: ") + command);
}

std::string WithoutLineEnd(std::string text) {
  text.erase(text.find_last_not_of("\r\n") + 1);
  return text;
}

}  // namespace kv::kvctl
