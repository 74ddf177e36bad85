#include "server/app/abandoned_directory.h"

#include <fcntl.h>
#include <spdlog/spdlog.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>
#include <filesystem>

#include "base/descriptor.h"
#include "base/same_file.h"
#include "storage/disk/pinned_directory.h"

namespace kv {
namespace {

constexpr char kAbandonedMark[] = "ABANDONED";

bool IsLockedByAnotherProcess(const std::string& data_dir) {
  // Never close this descriptor. If the file is still our own, that would release our lock.
  const int file = open((data_dir + "/LOCK").c_str(), O_RDONLY | O_CLOEXEC);
  struct flock lock{};
  lock.l_type = F_WRLCK;
  return fcntl(file, F_GETLK, &lock) == 0 && lock.l_type != F_UNLCK;
}

// Whether the directory `held` is still at `path`, which no longer leads to it. Only a mount can
// cause that.
bool IsHiddenByMount(const Descriptor& held, const std::string& path) {
  std::error_code error;
  const auto location = std::filesystem::read_symlink(DescriptorPath(held.get()), error);
  return !error && location == std::filesystem::weakly_canonical(
                                   std::filesystem::absolute(path, error), error);
}

bool IsReplaced(const Descriptor& held, const std::string& data_dir) {
  const std::string path = data_dir + "/member";
  struct stat own{};
  struct stat named{};
  if (fstat(held.get(), &own) != 0) return false;
  if (stat(path.c_str(), &named) == 0 ? IsSameFile(own, named) : errno != ENOENT) return false;
  // The member can't continue in a directory that another process is using.
  if (IsLockedByAnotherProcess(data_dir)) return false;
  if (IsHiddenByMount(held, path)) return true;
  return ThePinnedDirectory()->PathHasData() && !IsMarkedAbandoned(data_dir);
}

}  // namespace

std::string AbandonedMarkPath(const std::string& data_dir) {
  return data_dir + "/member/" + kAbandonedMark;
}

bool IsMarkedAbandoned(const std::string& data_dir) {
  return access(AbandonedMarkPath(data_dir).c_str(), F_OK) == 0;
}

// Bypasses the Env, which rejects all writes once the directory has changed.
void MarkAbandonedIfReplaced(const std::string& data_dir) {
  const auto held = ThePinnedDirectory()->DescriptorOf(data_dir + "/member");
  if (held == nullptr || !IsReplaced(*held, data_dir)) return;
  const Descriptor directory(openat(held->get(), ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC));
  const Descriptor mark(
      openat(held->get(), kAbandonedMark, O_WRONLY | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600));
  if (mark.get() >= 0 && fsync(directory.get()) == 0) return;
  spdlog::warn(
      "cannot mark the previous files in {} as outdated: {}; delete them, so that kvd can't start "
      "from them again",
      data_dir, std::strerror(errno));
}

}  // namespace kv
