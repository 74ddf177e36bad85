#include "client/kvctl/cli/password.h"

#include <fmt/format.h>
#include <sys/prctl.h>
#include <termios.h>
#include <unistd.h>

#include <cerrno>
#include <csignal>
#include <cstdio>
#include <map>

#include "base/password_hash.h"
#include "base/secret_key.h"
#include "base/status.h"
#include "base/text.h"
#include "client/kvctl/cli/etcd_quirks.h"

namespace kv::kvctl {
namespace {

// Disables terminal echo for the lifetime of this object. Restores the echo before a signal kills
// or suspends the process. Only one object may exist at a time.
class EchoOff {
 public:
  explicit EchoOff(int descriptor) {
    terminal = descriptor;
    tcgetattr(terminal, &normal);
    struct sigaction action{};
    action.sa_handler = OnSignal;
    action.sa_flags = SA_NODEFER | SA_RESTART;
    for (const int number : {SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP}) {
      sigaction(number, nullptr, &saved_actions_[number]);
      if (saved_actions_[number].sa_handler != SIG_IGN) sigaction(number, &action, nullptr);
    }
    DisableEcho();
  }
  ~EchoOff() {
    tcsetattr(terminal, TCSAFLUSH, &normal);
    for (const auto& [number, action] : saved_actions_) sigaction(number, &action, nullptr);
  }
  EchoOff(const EchoOff&) = delete;
  EchoOff& operator=(const EchoOff&) = delete;

 private:
  static void DisableEcho() {
    termios silent = normal;
    silent.c_lflag &= ~static_cast<tcflag_t>(ECHO);
    tcsetattr(terminal, TCSAFLUSH, &silent);
  }

  // Restores the echo, then lets the signal take its default action.
  static void OnSignal(int number) {
    tcsetattr(terminal, TCSAFLUSH, &normal);
    struct sigaction default_action{};
    struct sigaction own_action{};
    default_action.sa_handler = SIG_DFL;
    sigaction(number, &default_action, &own_action);
    raise(number);  // Returns only if the process was suspended and has now been resumed.
    sigaction(number, &own_action, nullptr);
    DisableEcho();
  }

  static inline int terminal = -1;
  static inline termios normal{};
  std::map<int, struct sigaction> saved_actions_;
};

}  // namespace

void DisableCoreFiles() { prctl(PR_SET_DUMPABLE, 0); }

std::optional<std::string> AskPassword(const std::string& prompt) {
  std::string password;
  if (Quirks().stdin_is_always_read && isatty(STDIN_FILENO) == 0) {
    std::puts(prompt.c_str());
    for (char c = 0; read(STDIN_FILENO, &c, 1) == 1 && c != '\n';) password += c;
    return password.empty() ? std::nullopt : std::optional(WithoutLineEnd(password));
  }
  FILE* terminal = std::fopen("/dev/tty", "r+");
  if (terminal == nullptr) return std::nullopt;
  {
    const EchoOff hidden(fileno(terminal));
    std::fputs(prompt.c_str(), terminal);
    std::fflush(terminal);
    for (int c = std::fgetc(terminal); c != EOF && c != '\n'; c = std::fgetc(terminal)) {
      password += static_cast<char>(c);
    }
  }
  std::fputs("\n", terminal);
  std::fclose(terminal);
  return password;
}

absl::StatusOr<std::string> RunPasswordCommand(const std::string& command) {
  constexpr size_t kBytesMax = 64 << 10;
  // The command must not read standard input, which may hold the value of a put.
  // NOLINTNEXTLINE(cert-env33-c): the user has chosen the command.
  FILE* const output = popen(("exec </dev/null; " + command).c_str(), "r");
  if (output == nullptr) return absl::ErrnoToStatus(errno, "cannot run the --password-command");
  std::string text(kBytesMax, '\0');
  text.resize(std::fread(text.data(), 1, text.size(), output));
  const bool failed = pclose(output) != 0;
  std::string password = WithoutLineEnd(text.substr(0, text.find('\n')));
  if (!failed && !password.empty()) return password;
  return UnknownError("the --password-command {}: {}", failed ? "failed" : "printed no password",
                      command);
}

std::string HashFileOf(const std::string& password) {
  constexpr int kCost = 10;  // The default of kvd's --bcrypt-cost.
  return fmt::format("{}{}\n", kPasswordHashPrefix,
                     Bcrypt(password, NewBcryptSalt(kCost, NewSecretKey())));
}

}  // namespace kv::kvctl
