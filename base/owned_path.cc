#include "base/owned_path.h"

#include <fcntl.h>
#include <linux/magic.h>
#include <pwd.h>
#include <sys/syscall.h>
#include <sys/vfs.h>
#include <unistd.h>

#include <array>
#include <cerrno>
#include <climits>
#include <deque>
#include <filesystem>
#include <optional>
#include <utility>
#include <vector>

#include "base/check.h"
#include "base/same_file.h"

namespace kv {
namespace {

constexpr int kLinksInPathMax = 40;  // Linux has the same limit.

// Switches this thread from root to another user. It uses raw system calls because the libc
// wrappers affect all threads. setfsuid is not enough, as it would leave /proc/sys writable.
class ThreadUser {
 public:
  ThreadUser(uid_t user, gid_t group) : groups_(static_cast<size_t>(getgroups(0, nullptr))) {
    KV_CHECK(getgroups(static_cast<int>(groups_.size()), groups_.data()) >= 0);
    // If any of these calls fails, the thread remains root. OwnedPath::Call checks for that.
    if (syscall(SYS_setgroups, 0, nullptr) == 0 && syscall(SYS_setresgid, -1, group, -1) == 0) {
      syscall(SYS_setresuid, -1, user, -1);
    }
  }
  ~ThreadUser() {
    const int error = errno;
    KV_CHECK(geteuid() == 0 || syscall(SYS_setresuid, -1, 0, -1) == 0);
    syscall(SYS_setresgid, -1, group_, -1);
    syscall(SYS_setgroups, groups_.size(), groups_.data());
    errno = error;
  }
  ThreadUser(const ThreadUser&) = delete;
  ThreadUser& operator=(const ThreadUser&) = delete;

 private:
  const gid_t group_ = getegid();
  std::vector<gid_t> groups_;
};

// Returns the primary group of the directory's owner. If the owner has no passwd entry, it uses the
// directory's group, or the owner's uid if that group is root (as `chown USER` leaves it).
gid_t GroupOfOwner(const struct stat& directory) {
  passwd entry{};
  passwd* found = nullptr;
  std::array<char, 4096> texts{};
  getpwuid_r(directory.st_uid, &entry, texts.data(), texts.size(), &found);
  if (found != nullptr) return found->pw_gid;
  return directory.st_gid != 0 ? directory.st_gid : directory.st_uid;
}

// Opens one path component without following a symlink. Links in /proc are followed, because
// readlink may not return a real path for them.
Descriptor OpenPart(const Descriptor& directory, const std::string& name) {
  struct statfs system{};
  const bool follows = fstatfs(directory.get(), &system) == 0 && system.f_type == PROC_SUPER_MAGIC;
  return Descriptor(
      openat(directory.get(), name.c_str(), O_PATH | O_CLOEXEC | (follows ? 0 : O_NOFOLLOW)));
}

void PrependParts(const std::filesystem::path& path, std::deque<std::string>& parts) {
  parts.insert(parts.begin(), path.begin(), path.end());
  std::erase(parts, "");
}

}  // namespace

OwnedPath::OwnedPath(const std::string& path, Use use) : name_(path) {
  if (geteuid() == 0) Resolve(use);
}

// Opens the path one component at a time, and stops at its end, at a missing component, or at a
// symlink that another user controls. This determines as which user Call accesses the file.
void OwnedPath::Resolve(Use use) {
  std::deque<std::string> rest;
  PrependParts(name_, rest);
  resolved_ = Descriptor(open(name_.starts_with('/') ? "/" : ".", O_PATH | O_CLOEXEC));
  struct stat directory{};
  bool passes_other_user = false;
  int links = 0;
  while (!rest.empty() && fstat(resolved_.get(), &directory) == 0) {
    passes_other_user |= directory.st_uid != 0;
    Descriptor part = OpenPart(resolved_, rest.front());
    struct stat info{};
    if (fstat(part.get(), &info) != 0) break;
    const bool is_link = S_ISLNK(info.st_mode);
    const bool is_shared = (directory.st_mode & (S_IWGRP | S_IWOTH)) != 0;
    // A non-root user controls this component if that user owns the directory, or owns the
    // component in a directory that others can write to, such as /tmp.
    const bool is_foreign = directory.st_uid != 0 || (is_shared && info.st_uid != 0);
    if (is_link) ++links;
    has_foreign_link_ = is_link && (is_foreign || links > kLinksInPathMax);
    // For kChange, leave the last component unresolved, so that the directory's owner changes it.
    if (has_foreign_link_ || (rest.size() == 1 && use == Use::kChange)) break;
    rest.pop_front();
    std::array<char, PATH_MAX + 1> target{};
    if (is_link && readlinkat(part.get(), "", target.data(), PATH_MAX) > 0) {
      PrependParts(target.data(), rest);
    } else {
      resolved_ = std::move(part);
    }
  }
  // If root owns every directory on the way, the original path is safe to use. Otherwise, replace
  // the resolved part by its open descriptor, and access the rest as the last directory's owner.
  if (!passes_other_user) return;
  if (!rest.empty()) user_ = directory.st_uid;
  if (user_ != 0) group_ = GroupOfOwner(directory);
  const std::string held = DescriptorPath(resolved_.get());
  if (access(held.c_str(), F_OK) != 0) return;  // A chroot may have no /proc.
  name_ = held;
  for (const std::string& part : rest) name_.append("/").append(part);
}

int OwnedPath::Call(const std::function<int(const char*)>& call) const {
  std::optional<ThreadUser> as_user;
  if (user_ != 0 && geteuid() == 0) as_user.emplace(user_, group_);
  // Never follow another user's symlink as root. The thread is still root here if root owns the
  // directory, or if the process lacks CAP_SETUID.
  if (!has_foreign_link_ || geteuid() != 0) return call(name_.c_str());
  errno = EACCES;
  return -1;
}

}  // namespace kv
