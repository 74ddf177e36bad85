#include "client/kvctl/keys/program.h"

#include <spawn.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include <atomic>
#include <cerrno>
#include <csignal>
#include <cstring>

#include "absl/cleanup/cleanup.h"
#include "base/descriptor.h"
#include "client/kvctl/cli/environment.h"
#include "client/kvctl/output/go_text.h"

namespace kv::kvctl {
namespace {

constexpr int kKilledBySignalExitCode = 255;  // etcdctl uses the same exit code.

constexpr pid_t kProgramIsStarting = -1;
std::atomic<pid_t> running_program = 0;
std::atomic<bool> got_sigterm = false;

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

// Returns a file in memory. Unlike a pipe, it doesn't depend on the program to read all of it.
absl::StatusOr<Descriptor> InputFile(std::string_view content) {
  Descriptor file(memfd_create("input", MFD_CLOEXEC));
  if (file.get() < 0) return absl::ErrnoToStatus(errno, "cannot create the program's input");
  for (size_t done = 0; done < content.size();) {
    const std::string_view rest = content.substr(done);
    const ssize_t count = pwrite(file.get(), rest.data(), rest.size(), static_cast<off_t>(done));
    if (count < 0) return absl::ErrnoToStatus(errno, "cannot write the program's input");
    done += static_cast<size_t>(count);
  }
  return file;
}

// Adds kvctl's own variables, except for those that `variables` replace.
std::vector<std::string> WithInherited(std::vector<std::string> variables) {
  Variables inherited = ProcessEnvironment();
  for (const std::string& own : variables) inherited.erase(own.substr(0, own.find('=')));
  for (const auto& [name, value] : inherited)
    variables.push_back(fmt::format("{}={}", name, value));
  return variables;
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

ProgramResult RunProgram(std::vector<std::string> program, std::vector<std::string> variables,
                         std::optional<std::string_view> input) {
  variables = WithInherited(std::move(variables));
  const absl::StatusOr<Descriptor> file =
      input ? InputFile(*input) : absl::StatusOr<Descriptor>(Descriptor(-1));
  if (!file.ok()) return {.code = 1, .status = file.status()};
  posix_spawn_file_actions_t actions;
  posix_spawn_file_actions_init(&actions);
  if (input) posix_spawn_file_actions_adddup2(&actions, file->get(), STDIN_FILENO);
  posix_spawnattr_t attributes;
  posix_spawnattr_init(&attributes);
  sigset_t none;
  sigemptyset(&none);
  posix_spawnattr_setsigmask(&attributes, &none);
  posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSIGMASK);
  running_program = kProgramIsStarting;
  const absl::Cleanup end_if_terminated = [] {
    running_program = 0;
    if (got_sigterm) raise(SIGTERM);
  };
  pid_t child = 0;
  const int error = posix_spawnp(&child, program[0].c_str(), &actions, &attributes,
                                 Pointers(program).data(), Pointers(variables).data());
  posix_spawnattr_destroy(&attributes);
  posix_spawn_file_actions_destroy(&actions);
  if (error != 0) return {.code = 1, .status = CannotRun(program[0], strerror(error))};
  running_program = child;
  if (got_sigterm) kill(child, SIGTERM);
  int status = 0;
  while (waitpid(child, &status, 0) < 0 && errno == EINTR) {
  }
  return ResultOfWait(status);
}

void ForwardTermination() {
  struct sigaction action{};
  action.sa_flags = static_cast<int>(SA_RESETHAND | SA_RESTART);
  action.sa_handler = [](int) {
    got_sigterm = true;
    const pid_t program = running_program;
    if (program > 0) kill(program, SIGTERM);
    if (program == 0) raise(SIGTERM);
  };
  sigaction(SIGTERM, &action, nullptr);
}

}  // namespace kv::kvctl
