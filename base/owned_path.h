// A path that root accesses with the permissions of the user who owns its directory.
//
// That user can put links into the directory at any time, and needs access to the files that root
// creates there. With the user's permissions, a link reaches only what the user could change
// anyway, and new files belong to the user. If the process is not root, this is a plain path.
#pragma once

#include <sys/stat.h>

#include <functional>
#include <string>

#include "base/descriptor.h"

namespace kv {

class OwnedPath {
 public:
  enum class Use {
    kChange,  // Creates, overwrites, renames or removes the file.
    // Reads or appends. An existing file is opened as root, unless the path has a symlink of
    // another user. So root can read its own snapshot file in the service's directory.
    kOpen,
  };
  // Finds the directory and keeps it open. A later change of the path above it has no effect, and
  // the user needs no access to the directories above it.
  explicit OwnedPath(const std::string& path, Use use = Use::kChange);

  uid_t user() const { return user_; }  // Returns 0 if the process keeps its own permissions.
  // Whether the process is root, and the path has a link that another user may have made.
  bool has_foreign_link() const { return has_foreign_link_; }

  // Calls `call` with a name of the file, while this thread has the user's permissions. As with a
  // system call, a failure returns -1 and sets errno.
  int Call(const std::function<int(const char* name)>& call) const;

 private:
  void Resolve(Use use);

  std::string name_;
  Descriptor held_{-1};
  uid_t user_ = 0;
  gid_t group_ = 0;
  bool has_foreign_link_ = false;  // If true, `name_` must not be accessed as root.
};

}  // namespace kv
