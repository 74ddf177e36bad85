#include "server/app/restart.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <fmt/ranges.h>
#include <spdlog/spdlog.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <mutex>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/text.h"
#include "server/app/process_log.h"
#include "storage/disk/pinned_directory.h"

namespace kv {
namespace {

// These variables carry state to the restarted process, because a full or missing disk cannot.
constexpr char kDiskFullVariable[] = "_KVD_DISK_WAS_FULL";
constexpr char kDirectoryChangedVariable[] = "_KVD_DIRECTORY_CHANGED";
constexpr char kHadDataVariable[] = "_KVD_HAD_DATA";
constexpr char kUsedDirectoriesVariable[] = "_KVD_USED_DIRECTORIES";  // IDs, oldest first.

std::mutex restart_mutex;  // RestartProcess never releases it.
std::optional<int> status_instead_of_restart;
std::string directory_in_use;  // Guarded by `restart_mutex`.

std::vector<std::string> UsedDirectories() {
  const char* const ids = std::getenv(kUsedDirectoriesVariable);
  return ids == nullptr ? std::vector<std::string>() : Split(ids, ',');
}

// Moves `directory_in_use` to the end of kUsedDirectoriesVariable in the next process's
// environment. The caller holds `restart_mutex`.
void PassOnDirectoryInUse(std::vector<std::string>& variables) {
  if (directory_in_use.empty()) return;
  std::vector<std::string> ids = UsedDirectories();
  std::erase(ids, directory_in_use);
  ids.push_back(directory_in_use);
  const std::string prefix = fmt::format("{}=", kUsedDirectoriesVariable);
  std::erase_if(variables, [&prefix](const std::string& each) { return each.starts_with(prefix); });
  variables.push_back(fmt::format("{}{}", prefix, fmt::join(ids, ",")));
}

std::vector<std::string> NextEnvironment(bool disk_full) {
  PinnedDirectory& directory = *ThePinnedDirectory();
  // Call HasData before FindChange. In the opposite order, a directory replaced between the two
  // calls would look unchanged and empty, and the new process would not wait for its data.
  const bool had_data = directory.HasData() || MustAwaitData();
  const bool changed = directory.FindChange() || directory.WasEmptied();
  std::vector<std::string> variables;
  for (char** variable = environ; *variable != nullptr; ++variable) {
    variables.emplace_back(*variable);
  }
  for (const auto& [name, is_set] :
       {std::pair<std::string, bool>{kDiskFullVariable, disk_full && !changed},
        {kDirectoryChangedVariable, changed},
        {kHadDataVariable, had_data}}) {
    std::erase(variables, name + "=1");
    if (is_set) variables.push_back(name + "=1");
  }
  return variables;
}

std::vector<char*> PointersTo(std::vector<std::string>& texts) {
  std::vector<char*> pointers;
  for (std::string& text : texts) pointers.push_back(text.data());
  pointers.push_back(nullptr);
  return pointers;
}

}  // namespace

bool RestartedForFullDisk() { return std::getenv(kDiskFullVariable) != nullptr; }

bool MustAwaitData() {
  static const bool must =
      std::getenv(kDirectoryChangedVariable) != nullptr ||
      (std::getenv(kHadDataVariable) != nullptr && !ThePinnedDirectory()->HasData());
  return must;
}

void RecordDirectoryInUse(std::string_view id) {
  const std::scoped_lock lock(restart_mutex);
  directory_in_use = id;
}

bool WasLeftForAnotherDirectory(std::string_view id) {
  const std::vector<std::string> ids = UsedDirectories();
  return std::ranges::count(ids, id) > 0 && ids.back() != id;
}

bool WasLastDirectoryInUse(std::string_view id) {
  const std::vector<std::string> ids = UsedDirectories();
  return !ids.empty() && ids.back() == id;
}

void ExitInsteadOfRestarting(int exit_status) {
  const std::scoped_lock lock(restart_mutex);
  status_instead_of_restart = exit_status;
}

void RestartProcess(std::string_view reason, bool disk_full) {
  // Building the environment may block on the disk. Do it before taking the mutex, which the
  // handling of a stop signal needs too.
  std::vector<std::string> environment = NextEnvironment(disk_full);
  const std::scoped_lock lock(restart_mutex);
  PassOnDirectoryInUse(environment);
  spdlog::warn("{}", reason);
  if (status_instead_of_restart) {
    spdlog::info("stopped instead of restarting, because a shutdown was in progress");
  }
  FlushProcessLog();
  if (status_instead_of_restart) std::_Exit(*status_instead_of_restart);
  std::vector<std::string> arguments;
  std::ifstream line("/proc/self/cmdline");
  for (std::string argument; std::getline(line, argument, '\0');) arguments.push_back(argument);
  const std::vector<char*> pointers = PointersTo(arguments);
  const std::vector<char*> variables = PointersTo(environment);
  // Set FD_CLOEXEC on all descriptors above stderr, because libraries may not have set it.
  std::error_code ignored;
  for (const auto& file : std::filesystem::directory_iterator("/proc/self/fd", ignored)) {
    const int descriptor = ParseNumber<int>(file.path().filename().string()).value_or(0);
    if (descriptor > STDERR_FILENO) fcntl(descriptor, F_SETFD, FD_CLOEXEC);
  }
  // Resolve the link, because otherwise the new process would be named "exe".
  execve(std::filesystem::read_symlink("/proc/self/exe", ignored).c_str(), pointers.data(),
         variables.data());
  // That fails if the binary was deleted or replaced. The link still refers to the running one.
  execve("/proc/self/exe", pointers.data(), variables.data());
  LogAndExit(fmt::format("kvd cannot restart itself: {}; start it again", std::strerror(errno)));
}

}  // namespace kv
