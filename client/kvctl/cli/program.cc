#include "client/kvctl/cli/program.h"

#include <spawn.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cerrno>
#include <csignal>
#include <cstring>

#include "client/kvctl/cli/session.h"

namespace kv::kvctl {
namespace {

constexpr int kKilledBySignalExitCode = 255;  // etcdctl uses the same exit code.

std::vector<char*> Pointers(std::vector<std::string>& strings) {
  std::vector<char*> pointers;
  for (std::string& each : strings) pointers.push_back(each.data());
  pointers.push_back(nullptr);
  return pointers;
}

bool IsExecutableFile(const std::string& path) {
  struct stat file{};
  return stat(path.c_str(), &file) == 0 && S_ISREG(file.st_mode) && access(path.c_str(), X_OK) == 0;
}

}  // namespace

ProgramResult ResultOfWait(int status) {
  if (WIFSIGNALED(status)) {
    return {kKilledBySignalExitCode, UnknownError("signal {}", WTERMSIG(status))};
  }
  const int code = WEXITSTATUS(status);
  if (code == 0) return {};
  return {code, UnknownError("exit status {}", code)};
}

absl::Status CannotRun(const std::string& name, std::string_view why) {
  return UnknownError("cannot run {}: {}", GoQuoted(name), why);
}

absl::Status CheckProgram(const std::string& name) {
  if (name.find('/') != std::string::npos) {
    if (IsExecutableFile(name)) return absl::OkStatus();
    return CannotRun(name, "not an executable file");
  }
  for (const std::string& directory : Split(EnvironmentVariable("PATH", "/bin:/usr/bin"), ':')) {
    if (IsExecutableFile((directory.empty() ? "." : directory) + "/" + name)) {
      return absl::OkStatus();
    }
  }
  return CannotRun(name, "not found in $PATH");
}

ProgramResult RunProgram(std::vector<std::string> program, std::vector<std::string> variables) {
  for (char** entry = environ; *entry != nullptr; ++entry) variables.emplace_back(*entry);
  posix_spawnattr_t attributes;
  posix_spawnattr_init(&attributes);
  sigset_t none;
  sigemptyset(&none);
  posix_spawnattr_setsigmask(&attributes, &none);
  posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSIGMASK);
  pid_t child = 0;
  const int error = posix_spawnp(&child, program[0].c_str(), nullptr, &attributes,
                                 Pointers(program).data(), Pointers(variables).data());
  posix_spawnattr_destroy(&attributes);
  if (error != 0) return {.code = 1, .status = CannotRun(program[0], strerror(error))};
  int status = 0;
  while (waitpid(child, &status, 0) < 0 && errno == EINTR) {
  }
  return ResultOfWait(status);
}

}  // namespace kv::kvctl
