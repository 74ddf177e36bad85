#include "server/process/restart.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <spdlog/spdlog.h>
#include <unistd.h>

#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <string>
#include <vector>

#include "base/text.h"
#include "server/process/process_log.h"

namespace kv {
namespace {

// The environment carries the cause, because a full disk cannot record it.
constexpr char kDiskFullVariable[] = "_KVD_DISK_WAS_FULL";

}  // namespace

bool RestartedForFullDisk() { return std::getenv(kDiskFullVariable) != nullptr; }

void RestartProcess(std::string_view reason, bool disk_full) {
  spdlog::warn("{}", reason);
  FlushProcessLog();
  std::vector<std::string> arguments;
  std::ifstream line("/proc/self/cmdline");
  for (std::string argument; std::getline(line, argument, '\0');) arguments.push_back(argument);
  std::vector<char*> pointers;
  for (std::string& argument : arguments) pointers.push_back(argument.data());
  pointers.push_back(nullptr);
  std::string cause = fmt::format("{}=1", kDiskFullVariable);
  std::vector<char*> variables(disk_full ? 1 : 0, cause.data());
  for (char** variable = environ; *variable != nullptr; ++variable) {
    if (*variable != cause) variables.push_back(*variable);
  }
  variables.push_back(nullptr);
  // Set FD_CLOEXEC on all descriptors above stderr, because libraries may not have set it.
  std::error_code ignored;
  for (const auto& file : std::filesystem::directory_iterator("/proc/self/fd", ignored)) {
    const int descriptor = ParseNumber<int>(file.path().filename().string()).value_or(0);
    if (descriptor > STDERR_FILENO) fcntl(descriptor, F_SETFD, FD_CLOEXEC);
  }
  // Resolve the link, because otherwise the new process would be named "exe".
  execve(std::filesystem::read_symlink("/proc/self/exe", ignored).c_str(), pointers.data(),
         variables.data());
  execve("/proc/self/exe", pointers.data(), variables.data());  // The file may have been replaced.
  EndProcess(fmt::format("kvd cannot restart itself: {}; start it again", std::strerror(errno)));
}

}  // namespace kv
