// A path that root uses with the rights of the user who owns its directory.
//
// That user can put links into the directory at any time, and must be able to use the files that
// root creates there. With the user's rights, a link leads to nothing that the user could not
// change anyway, and new files belong to the user. For a process that is not root, this is a plain
// path.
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
    // Reads the file or appends to it. If the file exists and no link of the user leads to it, root
    // keeps its rights. So root can read its own backup in the directory of the service.
    kOpen,
  };
  // Finds the directory and holds it. A later change of the path above it has no effect, and the
  // user needs no access to the directories above it.
  explicit OwnedPath(const std::string& path, Use use = Use::kChange);

  uid_t user() const { return user_; }  // 0: the process keeps its own rights.
  // Whether the process is root, and the path has a link that another user may have made.
  bool has_foreign_link() const { return has_foreign_link_; }

  // Calls `call` with a name of the file, while this thread has the user's rights. As with a system
  // call, a failure returns -1 and sets errno.
  int Call(const std::function<int(const char* name)>& call) const;

 private:
  void Resolve(Use use);

  std::string name_;
  Descriptor held_{-1};
  uid_t user_ = 0;
  gid_t group_ = 0;
  bool has_foreign_link_ = false;  // Root must not use `name_` with its own rights.
};

}  // namespace kv
