// Lets root access a path with the permissions of the user who owns its directory.
//
// This prevents symlink attacks, since a link planted by that user can only reach files that the
// user could change anyway. It also makes new files belong to the user, who needs access to them.
// If the process isn't running as root, an OwnedPath behaves like a plain path.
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
    // Reads or appends. An existing file is opened as root unless the path contains another user's
    // symlink. This lets root read a file of its own, such as a snapshot, in another user's
    // directory.
    kOpen,
  };
  // Resolves the directory and keeps it open, so later changes to its ancestors have no effect and
  // the user needs no access to them.
  explicit OwnedPath(const std::string& path, Use use = Use::kChange);

  // Returns the user as whom Call accesses the file, or 0 if it doesn't switch users.
  uid_t user() const { return user_; }
  // Whether the process runs as root and the path contains a symlink that another user might have
  // created.
  bool has_foreign_link() const { return has_foreign_link_; }

  // Invokes `call` with a path to the file, while this thread has the user's permissions. Like a
  // system call, it returns -1 and sets errno on failure.
  int Call(const std::function<int(const char* name)>& call) const;

 private:
  void Resolve(Use use);

  std::string name_;
  Descriptor resolved_{-1};
  uid_t user_ = 0;
  gid_t group_ = 0;
  bool has_foreign_link_ = false;  // If true, `name_` must not be accessed as root.
};

}  // namespace kv
